//! A member whose WAL ends in an unreadable record, which may have held acknowledged promises and votes (docs:
//! protocol.md, "An undecided WAL record"; Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
//! Storage", FAST 2018).
//!
//! ```text
//!  no part in any quorum --every voter answered--> votes; its promises are flagged --slots settled--> normal
//!                        <----a new voter-------
//! ```

use crate::io::Notice;
use crate::messages::Welcome;
use crate::node::Node;
use crate::status::MemberState;
use crate::storage::{Gated, Write};
use crate::types::{Ballot, MemberId, Slot};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

/// Progress of the recovery from an unreadable WAL record.
#[derive(Debug)]
pub(crate) enum Undecided {
    /// The member collects what each other voter holds.
    Polling(BTreeMap<MemberId, VoterState>),
    /// A forgotten vote that matters has at most this ballot and this slot, unless a voter is missing in `responses`.
    Bounded { ballot: Ballot, last_slot: Slot, responses: BTreeMap<MemberId, VoterState> },
    /// The write that clears the flag on the disk is in progress.
    Clearing,
}

/// What a voter reported after this member started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoterState {
    promised: Ballot,
    chosen_through: Slot,
    last_slot: Slot,
}

impl Node {
    /// Handles the durable `undecided` flag at startup.
    pub(crate) fn begin_wal_recovery(&mut self) {
        if self.genesis_confirmed && !mutant!(UndecidedIgnored) {
            self.undecided = Some(Undecided::Polling(BTreeMap::new()));
            self.shared.emit_notice(Notice::Undecided);
        } else {
            // A member that has not confirmed its genesis has never promised or voted.
            self.shared.disk.write(Write::Undecided(false));
        }
    }

    /// The last slot in which this member has a value that may be chosen, including one that is not durable yet:
    /// a leader may already have counted the votes of others for it.
    pub(crate) fn last_slot(&self) -> Slot {
        let started = self.shared.system.as_ref().and_then(|system| system.newest_leader());
        // After a LeaderStart, no value is chosen under a lower ballot (docs: decisions/0002).
        let floor = started.map(|(_, ballot)| ballot).filter(|ballot| *ballot <= self.promised);
        let row = self.rows.all().rfind(|row| row.chosen || Some(row.ballot) >= floor);
        let slots = row.map(|row| row.slot).into_iter().chain(self.rows.damaged_slots().last().copied());
        slots.fold(self.shared.chosen_through, Slot::max)
    }

    /// Whether this member still collects responses. It polls repeatedly, since a voter that restarts may know
    /// fewer chosen slots than it reported.
    pub(crate) fn is_polling_voters(&self) -> bool {
        matches!(self.undecided, Some(Undecided::Polling(_)))
    }

    /// Records a voter's response. Each response is a valid bound, so the lowest slots count: those of a busy log
    /// would never be reached otherwise.
    pub(crate) fn note_voter_state(&mut self, from: MemberId, welcome: &Welcome) {
        let Some(Undecided::Polling(responses)) = &mut self.undecided else { return };
        let Welcome { promised, chosen_through, last_slot, .. } = *welcome;
        let known = responses.entry(from).or_insert(VoterState { promised, chosen_through, last_slot });
        known.promised = known.promised.max(promised);
        known.chosen_through = known.chosen_through.min(chosen_through);
        known.last_slot = known.last_slot.min(last_slot);
    }

    /// Adopts the highest promise once every voter has answered. Returns whether this member may vote. It must
    /// have learnt what they know to be chosen, or it might not know all voters.
    pub(crate) fn try_adopt_promise(&mut self) -> bool {
        let Some(Undecided::Polling(responses)) = &self.undecided else { return true };
        let voters = self.phase_one_voters();
        let is_settled = |voter| {
            responses.get(voter).is_some_and(|state| state.chosen_through <= self.shared.chosen_through)
        };
        if !voters.iter().all(is_settled) {
            return false;
        }
        // A candidate's own promise is durable before it sends a Prepare, so one of the responses covers it.
        let ballot = responses.values().map(|state| state.promised).fold(self.promised, Ballot::max);
        let last_slot = responses.values().map(|state| state.last_slot).max().unwrap_or_default();
        let responses = responses.clone();
        if ballot > self.promised {
            self.raise_promise(self.clock, ballot);
        }
        // The forgotten promise may have been this member's own next ballot, which must not be used twice.
        self.election.note_round(ballot.round + 1);
        self.undecided = Some(Undecided::Bounded { ballot, last_slot, responses });
        true
    }

    /// Stops voting and polls again if this member has learnt of a voter that it has not polled. A promotion can be
    /// chosen although no response said so, and the new voter may hold the only copy of a forgotten vote or promise.
    pub(crate) fn poll_new_voters(&mut self) {
        let Some(Undecided::Bounded { responses, .. }) = &self.undecided else { return };
        let has_polled_all = self.phase_one_voters().iter().all(|voter| responses.contains_key(voter));
        if has_polled_all || !self.is_active() || mutant!(NewVoterNotPolled) {
            return;
        }
        self.undecided = Some(Undecided::Polling(responses.clone()));
        self.lifecycle = MemberState::Recovering;
        self.step_down("must poll a new voter");
        self.forget_leader();
    }

    /// Whether this member may have forgotten a promise to a voter of `slot`, because it does not know those voters yet.
    pub(crate) fn may_have_unpolled_voters(&self, slot: Slot) -> bool {
        self.undecided.is_some()
            && slot > self.shared.chosen_through.plus(self.shared.state().configurations.alpha())
            && !mutant!(UndecidedVotesAhead)
    }

    /// Clears the flag once every slot in which a forgotten vote could matter is applied, or a later leader has
    /// recovered the log.
    pub(crate) fn try_clear_undecided(&mut self) {
        self.poll_new_voters();
        let Some(Undecided::Bounded { ballot, last_slot, .. }) = self.undecided else { return };
        let recovered = self.shared.state().newest_leader().is_some_and(|(_, started)| started > ballot);
        if recovered || self.shared.chosen_through >= last_slot {
            self.undecided = Some(Undecided::Clearing);
            self.shared.disk.write(Write::Undecided(false));
            self.shared.disk.defer_until_durable(Gated::Decided);
        }
    }

    /// Ends the state: the learnt rows are durable, so a promise shows them.
    pub(crate) fn finish_wal_recovery(&mut self) {
        self.undecided = None;
        let alone = self.phase_one_voters().is_empty();
        self.shared.emit_notice(Notice::Decided { alone });
    }

    /// The voters that this member waits for, with their names; `None` unless it is undecided.
    pub(crate) fn awaited_voters(&self) -> Option<Vec<(MemberId, String)>> {
        let present: BTreeSet<MemberId> = match self.undecided.as_ref()? {
            _ if !matches!(self.lifecycle, MemberState::Recovering | MemberState::Active) => return None,
            Undecided::Polling(responses) => responses.keys().copied().collect(),
            Undecided::Bounded { .. } | Undecided::Clearing => self.shared.connected.clone(),
        };
        let configurations = self.shared.state().configurations.from(self.shared.chosen_through.next());
        let voters = configurations.flat_map(|c| &c.members).filter(|(_, member)| member.voter);
        let absent = voters.filter(|(id, _)| **id != self.shared.me && !present.contains(id));
        let named: BTreeMap<MemberId, String> =
            absent.map(|(id, member)| (*id, member.name.clone())).collect();
        Some(named.into_iter().collect())
    }
}
