//! A member whose WAL ends in an unreadable record, which may have held acknowledged promises and votes (docs:
//! protocol.md, "An undecided WAL record"; Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
//! Storage", FAST 2018).
//!
//! ```text
//!  no part in any quorum --every voter answered twice--> votes; its promises are flagged --slots settled--> normal
//!                        <--------a new voter---------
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
    Polling(Poll),
    /// A response shows every forgotten vote that matters, unless a voter was not polled.
    Bounded(Poll),
    /// The write that clears the flag on the disk is in progress.
    Clearing,
}

/// The voters' responses, in rounds. A round begins when the one before it is complete.
///
/// One round is not enough: a leader may count the forgotten vote and one that a voter gives after its response, and then
/// lose its own unsynced row before it responds. If the leader's process did not respond in one round, it had ended before the
/// next, which therefore sees every other vote that it has counted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Poll {
    earlier: Vec<(MemberId, VoterState)>,
    current: BTreeMap<MemberId, VoterState>,
}

impl Poll {
    fn states(&self) -> impl Iterator<Item = &VoterState> {
        self.earlier.iter().map(|(_, state)| state).chain(self.current.values())
    }

    fn has_earlier_response(&self, voter: MemberId) -> bool {
        self.earlier.iter().any(|(member, _)| *member == voter)
    }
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
            self.undecided = Some(Undecided::Polling(Poll::default()));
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

    /// Records a voter's response. Any one of a round will do, so the lowest slots count: those of a busy log would
    /// never be reached otherwise.
    pub(crate) fn note_voter_state(&mut self, from: MemberId, welcome: &Welcome) {
        let Some(Undecided::Polling(poll)) = &mut self.undecided else { return };
        let Welcome { promised, chosen_through, last_slot, .. } = *welcome;
        let known = poll.current.entry(from).or_insert(VoterState { promised, chosen_through, last_slot });
        known.promised = known.promised.max(promised);
        known.chosen_through = known.chosen_through.min(chosen_through);
        known.last_slot = known.last_slot.min(last_slot);
    }

    /// Adopts the highest promise once every voter has answered in two rounds. Returns whether this member may vote.
    /// It must have learnt what they know to be chosen, or it might not know all voters.
    pub(crate) fn try_adopt_promise(&mut self) -> bool {
        let Some(Undecided::Polling(poll)) = &self.undecided else { return true };
        let (voters, chosen_through) = (self.phase_one_voters(), self.shared.chosen_through);
        let is_settled =
            |voter| poll.current.get(voter).is_some_and(|state| state.chosen_through <= chosen_through);
        if !voters.iter().all(is_settled) {
            return false;
        }
        let mut poll = poll.clone();
        if !voters.iter().all(|voter| poll.has_earlier_response(*voter)) && !mutant!(VotersPolledOnce) {
            poll.earlier.extend(core::mem::take(&mut poll.current));
            self.undecided = Some(Undecided::Polling(poll));
            self.handshake.nonce = self.shared.random.next();
            voters.into_iter().for_each(|voter| self.send_hello(voter));
            return false;
        }
        if voters.is_empty() {
            // A sole voter may have the only row of a promotion.
            let own = VoterState { promised: self.promised, chosen_through, last_slot: self.last_slot() };
            poll.earlier.push((self.shared.me, own));
        }
        // A candidate's own promise is durable before it sends a Prepare, so one of the responses covers it.
        let ballot = poll.states().map(|state| state.promised).fold(self.promised, Ballot::max);
        if ballot > self.promised {
            self.raise_promise(self.clock, ballot);
        }
        // The forgotten promise may have been this member's own next ballot, which must not be used twice.
        self.election.note_round(ballot.round + 1);
        self.undecided = Some(Undecided::Bounded(poll));
        true
    }

    /// Stops voting and polls again if this member has learnt of a voter that it has not polled. A promotion can be
    /// chosen although no response said so, and the new voter may hold the only copy of a forgotten vote or promise.
    pub(crate) fn poll_new_voters(&mut self) {
        let Some(Undecided::Bounded(poll)) = &self.undecided else { return };
        let is_polled =
            |voter: &MemberId| poll.current.contains_key(voter) && poll.has_earlier_response(*voter);
        let has_polled_all = self.phase_one_voters().iter().all(is_polled) || mutant!(VotersPolledOnce);
        if has_polled_all || !self.is_active() || mutant!(NewVoterNotPolled) {
            return;
        }
        self.undecided = Some(Undecided::Polling(poll.clone()));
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
        let Some(Undecided::Bounded(poll)) = &self.undecided else { return };
        let started = self.shared.state().newest_leader().map(|(_, ballot)| ballot);
        let is_settled = |state: &VoterState| {
            self.shared.chosen_through >= state.last_slot || started > Some(state.promised)
        };
        if poll.states().all(is_settled) {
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
            Undecided::Polling(poll) => poll.current.keys().copied().collect(),
            Undecided::Bounded(_) | Undecided::Clearing => self.shared.connected.clone(),
        };
        let configurations = self.shared.state().configurations.from(self.shared.chosen_through.next());
        let voters = configurations.flat_map(|c| &c.members).filter(|(_, member)| member.voter);
        let absent = voters.filter(|(id, _)| **id != self.shared.me && !present.contains(id));
        let named: BTreeMap<MemberId, String> =
            absent.map(|(id, member)| (*id, member.name.clone())).collect();
        Some(named.into_iter().collect())
    }
}
