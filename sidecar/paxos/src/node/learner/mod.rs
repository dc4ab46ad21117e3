//! Learning which slots are chosen, and applying them (docs: protocol.md, "Leader" rule 6).

pub(crate) mod catch_up;
pub(crate) mod catch_up_rate;
pub(crate) mod record_repair;
pub(crate) mod snapshots;
pub(crate) mod window;

use super::Node;
use super::proposer::Phase;
use crate::io::{Applied, Notice, Output};
use crate::status::MemberState;
use crate::types::{Ballot, Index, Slot};
use alloc::vec::Vec;
use bytes::Bytes;
use synod_log::state_machine::Effect;

/// A member is behind once it has not applied a chosen slot for this many election timeouts, and as many commits.
const BEHIND_TIMEOUTS: u32 = 2;

impl Node {
    /// Whether this member lags so far that it would not apply a new command in time to respond to it.
    pub fn is_behind(&self) -> bool {
        self.unapplied.is_some_and(|(slot, since)| {
            slot > self.shared.chosen_through
                && (self.is_out_of_space()
                    || self.clock.since(since)
                        >= (self.shared.settings().timeout + self.commit_latency()) * BEHIND_TIMEOUTS)
        })
    }

    /// The leader under `ballot` reports that every slot up to `through` is chosen. This member knows the
    /// value of a slot only if its record has *exactly* that ballot; otherwise it asks for the value.
    pub(crate) fn note_chosen_by_leader(&mut self, ballot: Ballot, through: Slot) {
        self.catch_up.note_chosen(ballot.member, through);
        if through <= self.shared.chosen_through {
            return;
        }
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
        let read = self.decode_cache.take(slot, &bytes).map_or_else(|| self.read_value(&bytes), Ok);
        let Some(system) = self.shared.system.as_mut() else { return };
        let effect = match read {
            Ok(value) => system.apply_decoded(slot, &bytes, value),
            Err(_) => {
                // Guessing would make this member diverge, so it halts and reports why.
                self.step_down("an undecodable value was chosen");
                self.halted = true;
                self.lifecycle = MemberState::Halted(
                    "it cannot decode a chosen entry: run the version that wrote it, or a newer one".into(),
                );
                return self.shared.emit_notice(Notice::Undecodable { slot });
            }
        };
        self.shared.chosen_through = slot;
        self.shared.record_chain();
        self.protect_configuration(slot);
        self.catch_up.note_progress();
        self.rate_limiter.note_applied(
            bytes.len(),
            matches!(&effect, Effect::Batch { entries, .. } if !entries.is_empty()),
        );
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
                for command in commands {
                    self.complete_command(command);
                }
            }
            Effect::Configuration { operation, result } => self.apply_configuration(operation, result),
            Effect::SnapshotPoint => self.snapshots.take(&mut self.shared, slot),
            Effect::Trim(point) => self.snapshots.trim(&mut self.shared, point),
        }
        self.shared.output(Output::Applied(Applied { slot, first, time, entries, skipped }));
        self.reads.complete_ready(&mut self.shared);
    }

    /// LeaderStart settles every earlier ballot: what was proposed under one and is not applied by now never
    /// will be (docs: decisions/0002).
    fn apply_leader_start(&mut self, slot: Slot, ballot: Ballot) {
        self.shared.disk.note_system_changed();
        let serving =
            self.proposer.as_mut().filter(|p| p.ballot == ballot && p.phase == Phase::Proposed(slot));
        if let Some(proposer) = serving {
            proposer.phase = Phase::Serving(slot);
            proposer.probe = None;
            // Count the time since the last leader's newest batch, as far as this member saw it pass. But no
            // client could renew a lease without a leader.
            let has_leases = self.shared.state().has_client_leases();
            proposer
                .last_batch_at
                .get_or_insert(self.log_time_seen.filter(|_| !has_leases).unwrap_or(self.clock));
            let epoch = self.shared.state().fencing_epoch();
            self.shared.emit_notice(Notice::Leading { ballot, epoch });
        }
        self.appends.resolve_earlier_ballots(&mut self.shared, ballot);
    }
}
