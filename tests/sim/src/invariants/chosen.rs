//! A value is applied only after it was chosen: a quorum of conf(slot) has it on disk under one ballot.
//! Afterwards no member votes for another value in that slot under a higher ballot.
//!
//! Votes are counted on the disks themselves, independently of the members' own bookkeeping.

use crate::violation::{Violation, violation};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::messages::{Learned, Promise};
use synod_paxos::{Ballot, MemberId, Message, Node, Row, Slot};
use xxhash_rust::xxh3::xxh3_64;

type Members = BTreeSet<MemberId>;
type Votes = BTreeMap<(Ballot, u64), Tally>;

/// The votes for one value under one ballot.
#[derive(Debug, Default)]
struct Tally {
    /// Every member that has voted.
    voters: Members,
    /// Those that have not lost their vote.
    holders: Members,
    /// The holders before each loss.
    former_holders: Vec<Members>,
}

impl Tally {
    fn add(&mut self, member: MemberId) {
        self.voters.insert(member);
        self.holders.insert(member);
    }

    fn lose(&mut self, member: MemberId) {
        if self.holders.contains(&member) {
            self.former_holders.push(self.holders.clone());
            self.holders.remove(&member);
        }
    }
}

/// Returns the ballot and the hash of a slot's chosen value: the lowest that a quorum held at one time, or else the lowest
/// that a quorum has voted for.
///
/// If a leader has lost its own vote, a late Accept from its former process chooses nothing: nobody can count both votes. Should
/// a member apply such a value although another one is chosen, that violates agreement.
fn winner(votes: &Votes, is_quorum: impl Fn(&Members) -> bool) -> Option<(Ballot, u64)> {
    let was_held = |tally: &Tally| is_quorum(&tally.holders) || tally.former_holders.iter().any(&is_quorum);
    let held = votes.iter().find(|(_, tally)| was_held(tally));
    held.or_else(|| votes.iter().find(|(_, tally)| is_quorum(&tally.voters))).map(|(key, _)| *key)
}

/// The votes on disks, by slot, ballot and value, and the chosen values.
#[derive(Debug, Default)]
pub struct Chosen {
    votes: BTreeMap<Slot, Votes>,
    /// The hash of the value, and the lowest ballot under which a quorum had it.
    chosen: BTreeMap<Slot, (u64, Ballot)>,
    /// Every value that got a vote, by hash; `None` unless the log is recorded.
    pub values: Option<BTreeMap<u64, Bytes>>,
}

impl Chosen {
    /// Returns the checker of an empty log, which records the values if `keeps_values` is set.
    pub fn new(keeps_values: bool) -> Chosen {
        Chosen { values: keeps_values.then(BTreeMap::new), ..Chosen::default() }
    }

    /// Records a row that became durable at `member`. Learnt rows are not votes.
    ///
    /// # Errors
    /// Returns a violation if another value was chosen in the slot under a lower ballot, or if the row marks
    /// a wrong value as chosen.
    pub fn record_vote(&mut self, member: MemberId, row: &Row) -> Result<(), Violation> {
        if row.chosen {
            return self.check_row(member, row);
        }
        let value = xxh3_64(&row.value);
        if let Some(values) = &mut self.values {
            values.insert(value, row.value.clone());
        }
        match self.chosen.get(&row.slot) {
            None => {
                let votes = self.votes.entry(row.slot).or_default();
                votes.entry((row.ballot, value)).or_default().add(member);
                Ok(())
            }
            Some((chosen, under)) if *under < row.ballot && *chosen != value => violation(
                "a chosen value never changes",
                format!("{member:?} votes {row:?}, another value was chosen under {under:?}"),
            ),
            Some(_) => Ok(()),
        }
    }

    /// Records the votes under its own ballots that `member` has lost with the end of its WAL; any other vote may have reached
    /// its leader. `rows` are those that it still has.
    pub fn record_losses(&mut self, member: MemberId, rows: &BTreeMap<Slot, Row>) {
        for (slot, votes) in &mut self.votes {
            let kept = rows.get(slot).map(|row| row.ballot);
            let lost =
                votes.iter_mut().filter(|((ballot, _), _)| ballot.member == member && Some(*ballot) > kept);
            lost.for_each(|(_, tally)| tally.lose(member));
        }
    }

    /// Whether a quorum of the slot's configuration has voted for `row`, in a slot that no member had applied
    /// before this step.
    pub fn has_quorum_of_votes(&self, node: &Node, row: &Row) -> bool {
        let tally = self.votes.get(&row.slot).and_then(|v| v.get(&(row.ballot, xxh3_64(&row.value))));
        let configuration = node.system().map(|system| system.configurations.at(row.slot));
        tally.zip(configuration).is_some_and(|(tally, configuration)| configuration.has_quorum(&tally.voters))
    }

    /// The chosen values from the first slot on, if they were recorded.
    pub fn log(&self) -> Vec<Bytes> {
        self.chosen.values().map_while(|(hash, _)| self.values.as_ref()?.get(hash).cloned()).collect()
    }

    /// The value chosen in `slot`, if a member has applied it and values are recorded.
    pub fn recorded_value(&self, slot: Slot) -> Option<&Bytes> {
        self.values.as_ref()?.get(&self.value(slot)?)
    }

    /// The hash of the value chosen in `slot`, if a member has applied it.
    pub fn value(&self, slot: Slot) -> Option<u64> {
        self.chosen.get(&slot).map(|(value, _)| *value)
    }

    /// Checks that the slots up to `applied`, which `node` has applied, were chosen.
    ///
    /// # Errors
    /// Returns a violation if a slot was applied without a quorum of durable votes for one value under one
    /// ballot.
    pub fn check(&mut self, node: &Node, applied: Slot) -> Result<(), Violation> {
        let Some(system) = node.system() else { return Ok(()) };
        let mut slot = self.chosen.last_key_value().map_or(Slot(1), |(last, _)| last.next());
        while slot <= applied {
            let configuration = system.configurations.at(slot);
            let votes = self.votes.remove(&slot).unwrap_or_default();
            let Some((ballot, value)) = winner(&votes, |members| configuration.has_quorum(members)) else {
                let evidence = format!("{slot:?} applied with only these durable votes: {votes:?}");
                return violation("applied only if chosen", evidence);
            };
            self.chosen.insert(slot, (value, ballot));
            slot = slot.next();
        }
        Ok(())
    }
}

impl Chosen {
    /// Checks a row that is marked as chosen, if the chosen value is known.
    ///
    /// # Errors
    /// Returns a violation if the row has another value.
    fn check_row(&self, member: MemberId, row: &Row) -> Result<(), Violation> {
        match self.value(row.slot) {
            Some(value) if row.chosen && value != xxh3_64(&row.value) => violation(
                "a value reported as chosen is chosen",
                format!("{member:?} has {row:?} as chosen, but another value is"),
            ),
            _ => Ok(()),
        }
    }

    /// Checks the rows of a message when it is sent.
    ///
    /// # Errors
    /// Returns a violation if one is marked as chosen and has another value.
    pub fn check_reported(&self, member: MemberId, message: &Message) -> Result<(), Violation> {
        match message {
            Message::Learned(Learned { rows, .. }) | Message::Promise(Promise { rows, .. }) => {
                rows.iter().filter(|row| row.chosen).try_for_each(|row| self.check_row(member, row))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three voters. Members 1 and 2 vote for the value 1, and member 1 loses its vote before or after member 2 votes.
    fn chosen_value(is_lost_first: bool, has_later_quorum: bool) -> Option<u64> {
        let key = |round| (Ballot { round, member: MemberId(1) }, round);
        let mut votes = Votes::new();
        let first = votes.entry(key(1)).or_default();
        first.add(MemberId(1));
        if is_lost_first {
            first.lose(MemberId(1));
        }
        first.add(MemberId(2));
        first.lose(MemberId(1));
        if has_later_quorum {
            let later = votes.entry(key(2)).or_default();
            later.add(MemberId(1));
            later.add(MemberId(3));
        }
        winner(&votes, |members| members.len() >= 2).map(|(_, value)| value)
    }

    #[test]
    fn value_that_a_quorum_held_stays_chosen_after_a_loss() {
        assert_eq!(chosen_value(false, true), Some(1));
    }

    #[test]
    fn value_that_no_quorum_held_at_one_time_yields_to_one_that_did() {
        assert_eq!(chosen_value(true, true), Some(2));
        assert_eq!(chosen_value(true, false), Some(1));
    }
}
