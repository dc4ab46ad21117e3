//! A member whose WAL ends in unreadable records, which may have held acknowledged votes (docs: design/recovery.md, "An undecided
//! WAL record"; Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018). `tests/sim/spec/log.pml` is
//! the model.
//!
//! Its promise is intact, because that is stored twice. So it votes like any other member. But it cannot testify that it
//! has *not* voted in a slot, so its promises carry a flag until it has applied every slot in which a lost vote can matter.

use crate::io::Notice;
use crate::messages::Heartbeat;
use crate::node::Node;
use crate::status::MemberState;
use crate::storage::{Gated, Write};
use crate::types::{MemberId, Slot};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// Progress of the recovery from an unreadable WAL record.
#[derive(Debug)]
pub(crate) enum Undecided {
    /// Votes may be missing. None after the slot `target` can matter; it is `None` until a leader has named one.
    CatchingUp { target: Option<Slot> },
    /// The write that clears the flag on the disk is in progress.
    Clearing,
}

impl Node {
    /// Handles the durable `undecided` flag at startup.
    pub(crate) fn begin_wal_recovery(&mut self) {
        let may_have_voted = self.genesis_confirmed;
        inject!(UndecidedIgnored, may_have_voted = false);
        if may_have_voted {
            self.undecided = Some(Undecided::CatchingUp { target: None });
            self.shared.emit_notice(Notice::Undecided);
        } else {
            // A member that has not confirmed its genesis has never voted.
            self.shared.disk.write(Write::Undecided(false));
        }
    }

    /// Keeps a lost tail from taking the newest configuration, when the applied `slot` creates it or puts it in force.
    ///
    /// A disk that forgot a promotion might take itself for the only voter. One that forgot that a removal is in force
    /// would wait forever for a voter that has retired.
    pub(crate) fn protect_configuration(&mut self, slot: Slot) {
        inject!(ConfigurationStoredOnce, return);
        let newest = self.shared.state().configurations().latest();
        let is_change = slot == newest.slot || slot.next() == newest.effective_from;
        if is_change {
            self.shared.disk.begin_generation();
        }
    }

    /// The last slot that this member has proposed as a serving leader; `None` if it is not one.
    ///
    /// No vote that exists now can help to choose a value in a later slot, unless its ballot is higher than this leader's:
    /// this leader has proposed nothing there, and its LeaderStart has settled all lower ballots
    /// (docs: design/protocol.md, "Settling earlier requests").
    pub(crate) fn last_proposed_slot(&self) -> Option<Slot> {
        let proposer = self.proposer.as_ref()?;
        let is_serving = proposer.is_serving();
        inject!(RecoveringLeaderDecides, is_serving = true);
        if !is_serving {
            return None;
        }
        inject!(ChosenPrefixDecides, return Some(self.shared.chosen_through));
        Some(proposer.next_slot.previous())
    }

    /// Takes the target from a heartbeat whose ballot is not below this member's promise, and so not below any lost vote.
    pub(crate) fn note_recovery_target(&mut self, beat: &Heartbeat) {
        let Some(Undecided::CatchingUp { target }) = &mut self.undecided else { return };
        let Some(last_proposed) = beat.last_proposed else { return };
        assert!(beat.ballot >= self.promised, "{:?} is below {:?}", beat.ballot, self.promised);

        // A delayed heartbeat may be older than a lost vote. One that names this incarnation is not.
        let own = beat.counters.iter().find(|(member, _)| *member == self.shared.me);
        let is_fresh = own.is_some_and(|(_, counters)| counters.incarnation == self.shared.incarnation);
        inject!(StaleHeartbeatDecides, is_fresh = true);
        if !is_fresh {
            return;
        }
        // Each target is sufficient, so keep the lowest: on a busy log, the newest one is always ahead.
        *target = Some(target.map_or(last_proposed, |known| known.min(last_proposed)));
    }

    /// Clears the flag once the target is applied, or this member's own LeaderStart.
    pub(crate) fn try_clear_undecided(&mut self) {
        let Some(Undecided::CatchingUp { target }) = self.undecided else { return };
        let has_reached_target = target.is_some_and(|slot| slot <= self.shared.chosen_through);
        if has_reached_target || self.is_serving() {
            self.undecided = Some(Undecided::Clearing);
            self.shared.disk.write(Write::Undecided(false));
            self.shared.disk.defer_until_durable(Gated::Decided);
        }
    }

    /// Ends the state: the learnt slot records are durable, so a promise shows them.
    pub(crate) fn finish_wal_recovery(&mut self) {
        self.undecided = None;
        let alone = self.phase_one_voters().is_empty();
        self.shared.emit_notice(Notice::Decided { alone });
    }

    /// The absent voters that an election may have to wait for, with their names; `None` unless this member is undecided.
    pub(crate) fn awaited_voters(&self) -> Option<Vec<(MemberId, String)>> {
        let may_vote = matches!(self.lifecycle, MemberState::Recovering | MemberState::Active);
        if self.undecided.is_none() || !may_vote {
            return None;
        }
        let mut absent = BTreeMap::new();
        for configuration in self.shared.state().configurations().from(self.shared.chosen_through.next()) {
            for (id, member) in &configuration.members {
                let is_present = self.shared.connected.contains(id) && self.handshake.responders.contains(id);
                if member.voter && *id != self.shared.me && !is_present {
                    absent.insert(*id, member.name.clone());
                }
            }
        }
        Some(absent.into_iter().collect())
    }
}
