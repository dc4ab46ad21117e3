//! Learning which slots are chosen, and applying them (docs: design/protocol.md, "Leader" rule 6).

pub(crate) mod catch_up;
pub(crate) mod catch_up_rate;
pub(crate) mod record_repair;
pub(crate) mod snapshots;
pub(crate) mod vote_pairs;
pub(crate) mod window;

use super::Node;
use super::proposer::Phase;
use crate::io::{Applied, Notice, Output};
use crate::log::Effect;
use crate::status::MemberState;
use crate::types::{Ballot, Index, Slot};
use alloc::vec::Vec;
use bytes::Bytes;

/// A member is behind once it has not applied a chosen slot for this many election timeouts, and as many commits.
const BEHIND_TIMEOUTS: u32 = 2;

impl Node {
    /// Whether this member lags so far that it would not apply a new command in time to respond to it.
    pub fn is_behind(&self) -> bool {
        let Some((slot, since)) = self.unapplied else { return false };
        if slot <= self.shared.chosen_through {
            return false;
        }
        // A member without space drops entries, so waiting would not help.
        if self.is_out_of_space() {
            return true;
        }
        let allowed_lag = (self.shared.settings().timeout + self.commit_latency()) * BEHIND_TIMEOUTS;
        self.clock.since(since) >= allowed_lag
    }

    /// The leader under `ballot` reports that every slot up to `through` is chosen. This member knows the
    /// value of a slot only if its record has *exactly* that ballot; otherwise it asks for the value.
    pub(crate) fn note_chosen_by_leader(&mut self, ballot: Ballot, through: Slot) {
        self.catch_up.note_chosen(ballot.member, through);
        if through <= self.shared.chosen_through {
            return;
        }
        // The lag is measured on one slot at a time, until that slot is applied.
        if self.unapplied.is_none_or(|(slot, _)| slot <= self.shared.chosen_through) {
            self.unapplied = Some((through, self.clock));
        }
        loop {
            let (before, window) = (self.shared.chosen_through, self.shared.accept_window());
            self.records.note_chosen_through(ballot, through, window);
            self.advance();
            // After a gap is closed, more than one window of records may be held.
            if self.shared.chosen_through < before.plus(window) {
                return;
            }
        }
    }

    /// Applies chosen records up to the first gap.
    pub(crate) fn advance(&mut self) {
        while !self.halted
            && let Some((slot, value)) = self.records.take_chosen(&self.shared)
        {
            self.apply(slot, value);
        }
    }

    fn apply(&mut self, slot: Slot, bytes: Bytes) {
        debug_assert_eq!(slot, self.shared.chosen_through.next(), "slots are applied in order");
        let decoded = match self.decode_cache.take(slot, &bytes) {
            Some(value) => Ok(value),
            None => self.read_value(&bytes),
        };
        let Some(system) = self.shared.system.as_mut() else { return };
        let Ok(value) = decoded else { return self.halt_at_undecodable_value(slot) };
        let effect = system.apply_decoded(slot, &bytes, value);
        self.shared.chosen_through = slot;
        self.shared.record_chain();
        self.protect_configuration(slot);
        self.catch_up.note_progress();
        let has_entries = matches!(&effect, Effect::Batch { entries, .. } if !entries.is_empty());
        self.rate_limiter.note_applied(bytes.len(), has_entries);
        if let Some(proposer) = self.proposer.as_mut() {
            proposer.remove_in_flight(slot);
        }
        let (mut first, mut time, mut entries, mut skipped) = (Index(0), None, Vec::new(), Vec::new());
        match effect {
            Effect::None => {}
            Effect::LeaderStart(ballot) => self.apply_leader_start(slot, ballot),
            Effect::Batch { first: index, time: at, entries: added, skipped: not_added, commands } => {
                self.log_time_seen = Some(self.clock);
                self.shared.disk.note_applied(added.len());
                (first, time, entries, skipped) = (index, at, added, not_added);
                for group in commands.chunk_by(|one, next| one.origin == next.origin) {
                    self.complete_group(group);
                }
            }
            Effect::Configuration { operation, result } => self.apply_configuration(operation, result),
            Effect::SnapshotPoint => self.snapshots.take(&mut self.shared, slot),
            Effect::Trim(point) => self.snapshots.trim(&mut self.shared, point),
        }
        self.shared.output(Output::Applied(Applied { slot, first, time, entries, skipped }));
        self.reads.complete_ready(&mut self.shared);
    }

    /// Halts and reports why. Skipping the value, or guessing its meaning, would make this member diverge.
    fn halt_at_undecodable_value(&mut self, slot: Slot) {
        self.step_down("an undecodable value was chosen");
        self.halted = true;
        self.lifecycle = MemberState::Halted(
            "it cannot decode a chosen entry or a snapshot: run the version that wrote it, or a newer one"
                .into(),
        );
        self.shared.emit_notice(Notice::Undecodable { slot });
    }

    /// LeaderStart settles every earlier ballot: what was proposed under one and is not applied by now never
    /// will be (docs: design/protocol.md, "Settling earlier requests").
    fn apply_leader_start(&mut self, slot: Slot, ballot: Ballot) {
        self.shared.disk.note_system_changed();
        if let Some(proposer) = &mut self.proposer
            && proposer.ballot == ballot
            && proposer.phase == Phase::Proposed(slot)
        {
            proposer.phase = Phase::Serving(slot);
            proposer.probe = None;
            // Count the time since the last leader's newest batch, as far as this member saw it pass. But no
            // client could renew a lease without a leader.
            let counted_from = match self.log_time_seen {
                Some(seen) if !self.shared.state().has_client_leases() => seen,
                _ => self.clock,
            };
            proposer.last_batch_at.get_or_insert(counted_from);
            let epoch = self.shared.state().fencing_epoch();
            self.shared.emit_notice(Notice::Leading { ballot, epoch });
        }
        self.appends.retry_earlier_ballots(&mut self.shared, ballot);
    }
}
