//! Properties that must hold in every state. They are checked on the votes on disks and on the applied log,
//! independently of what the core reports.
//!
//! | property | source |
//! |---|---|
//! | agreement | *Paxos Made Simple*, 2.1: "only a single value is chosen" |
//! | a chosen value stays | P2b: every higher-numbered proposal *issued* has the chosen value |
//! | only chosen values are applied | 2.1: "a process never learns that a value has been chosen unless it actually has been" |
//! | validity | 2.1: "only a value that has been proposed may be chosen" |
//! | no promise is taken back | P1a; [`crate::member`] notes it at every write |

use super::{Model, State};
use crate::verdict::Verdict;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_log::membership::Change;
use synod_log::state_machine::SystemState;
use synod_log::value::{Operation, Value};
use synod_log::{Ballot, MemberId, Slot};

/// The chosen values of each slot, with their ballots.
type Chosen = BTreeMap<Slot, Vec<(Ballot, Bytes)>>;

/// Counts votes. A value is chosen in a slot when a majority of the slot's voters has had it on disk under
/// one ballot. If an entry chosen in slot i makes a member a voter, its votes count from slot i + alpha on.
fn chosen_values(model: &Model, state: &State) -> Chosen {
    let mut ballots: BTreeMap<(Slot, Ballot), (BTreeSet<MemberId>, &Bytes)> = BTreeMap::new();
    for (member, slot, ballot, value) in state.votes() {
        ballots.entry((slot, ballot)).or_insert((BTreeSet::new(), value)).0.insert(member);
    }
    let bootstrap_members: BTreeSet<MemberId> = model.genesis.members.keys().copied().collect();
    let mut joined: Vec<(Slot, MemberId)> = Vec::new();
    let mut chosen = Chosen::new();
    for ((slot, ballot), (members, value)) in ballots {
        let later = joined.iter().filter(|(from, _)| *from <= slot).map(|(_, member)| *member);
        let voters: BTreeSet<MemberId> = bootstrap_members.iter().copied().chain(later).collect();
        if members.intersection(&voters).count() <= voters.len() / 2 {
            continue;
        }
        if let Ok(Value::Configuration(entry)) = Value::decode(value.clone())
            && let Change::Promote { member } = entry.change
        {
            joined.push((slot.plus(u64::from(model.genesis.alpha)), member));
        }
        chosen.entry(slot).or_default().push((ballot, value.clone()));
    }
    chosen
}

/// Checks a state.
pub fn check(model: &Model, state: &State) -> Verdict {
    let chosen = chosen_values(model, state);
    Verdict {
        agreement: agreement_holds(&chosen),
        chosen_stays: chosen_is_stable(&chosen, state),
        applied_is_chosen: applied_is_chosen(model, &chosen, state),
        validity: validity_holds(state),
        unbroken: state.seats.iter().all(|seat| seat.facts.broken.is_none()),
        last_slot_chosen: chosen.contains_key(&Slot(model.bounds.slots)),
    }
}

fn agreement_holds(chosen: &Chosen) -> bool {
    chosen.values().all(|all| all.windows(2).all(|pair| pair[0].1 == pair[1].1))
}

fn chosen_is_stable(chosen: &Chosen, state: &State) -> bool {
    state.votes().all(|(_, slot, ballot, value)| {
        chosen
            .get(&slot)
            .is_none_or(|all| all.iter().all(|(under, chosen)| ballot < *under || value == chosen))
    })
}

/// Whether the chain of every applied log is that of the chosen values.
fn applied_is_chosen(model: &Model, chosen: &Chosen, state: &State) -> bool {
    let mut log = SystemState::new(&model.genesis);
    let mut chains = BTreeMap::from([(log.applied(), log.chain().head)]);
    while let Some(all) = chosen.get(&log.applied().next()) {
        if log.apply(log.applied().next(), &all[0].1).is_err() {
            return false;
        }
        chains.insert(log.applied(), log.chain().head);
    }
    let mut applied = state.seats.iter().filter_map(|seat| seat.facts.applied);
    applied.all(|(slot, chain)| chains.get(&slot) == Some(&chain))
}

/// Whether every vote is for a value that was proposed: an append, a no-op, the LeaderStart of a ballot at or
/// below the vote's, or the only change of the search.
fn validity_holds(state: &State) -> bool {
    state.votes().all(|(_, _, ballot, value)| match Value::decode(value.clone()) {
        Ok(Value::NoOp | Value::Configuration(_)) => true,
        Ok(Value::LeaderStart { ballot: started, .. }) => started <= ballot,
        Ok(Value::Batch { commands, .. }) => commands.iter().all(|command| match &command.operation {
            Operation::Append(append) => {
                append.entries.iter().all(|e| e.payload.len() as u64 == command.origin.member.0)
            }
            _ => false,
        }),
        _ => false,
    })
}
