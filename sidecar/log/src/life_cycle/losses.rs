//! Entries that are gone although nobody has asked for that. Their readers fail until an administrator accepts the loss.

use super::LifeCycle;
use super::command::AcceptedLoss;
use super::holds::{Holds, JobHolder};
use super::log_view::LogView;
use super::side_effects::{SideEffect, SideEffects};
use crate::model::range::Range;
use crate::types::Index;
use crate::types::settings::Settings;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl LifeCycle {
    /// Records a loss, before the manifest's watermarks rise. Nothing tells which streams had entries there, so it concerns all.
    pub(super) fn note_loss<H: Holds>(
        &mut self,
        range: Range,
        log: &LogView<'_>,
        holds: &H,
        effects: &mut SideEffects,
    ) {
        let is_spared = |queue: &&H::Queue| {
            let had_jobs =
                queue.oldest_pending(log.timers) < range.through || !queue.records_in(range).is_empty();
            !had_jobs && !self.may_have_lost_jobs(*queue)
        };
        let spared = Vec::from_iter(holds.queues().filter(is_spared).map(JobHolder::generation));
        effects.push(SideEffect::EntriesLost(range));
        let truncated = self.history.truncated_through();
        let gaps = Arc::make_mut(&mut self.history.removals.gaps);
        gaps.truncated_through = Some(truncated);
        gaps.lost_through = gaps.lost_through.max(range.through);
        gaps.unaccepted_loss = gaps.unaccepted_loss.max(range.through);
        gaps.spared_queues = spared;
        let floors = Arc::make_mut(&mut self.history.removals.floors);
        floors.restart_scans();
        floors.note_change(log.last_index);
        // Like new rules, a loss can change any stream, so cached and remembered states must be read again.
        self.history.removals.rules_changed_at = self.history.change_count();
    }

    /// Whether the queue may have had unfinished jobs among lost entries, and nobody has accepted that. Its claims must fail.
    pub(crate) fn may_have_lost_jobs(&self, queue: &impl JobHolder) -> bool {
        let gaps = &self.history.removals.gaps;
        queue.filter().start() < gaps.unaccepted_loss && !gaps.spared_queues.contains(&queue.generation())
    }

    /// The index up to which apply ignores the jobs that a request carries, because the log has no entries there.
    ///
    /// A member may have found a timer just before its file was abandoned. No cursor has passed it, because timers are scanned by
    /// their due times. With a record for it, a grant's queue would seem to have exceeded its hold limit, and would stop.
    pub(crate) fn jobs_gone_through(&self, log: &LogView<'_>) -> Index {
        if log.settings.format_level < Settings::LOST_TIMERS_LEVEL {
            return Index(0);
        }
        self.history.manifest.min_reader_position()
    }

    pub(super) fn accept_loss(&mut self, loss: &AcceptedLoss, log: &LogView<'_>) {
        let gaps = Arc::make_mut(&mut self.history.removals.gaps);
        let types = loss.types.iter().map(|name| log.hasher.event_type(name));
        for name in types.chain(loss.categories.iter().map(|name| log.hasher.category(name))) {
            gaps.accept_truncation(name);
        }
        if loss.lost_files {
            gaps.unaccepted_loss = Index(0);
            gaps.spared_queues.clear();
        }
    }

    /// Gives up lost files.
    pub(super) fn abandon(
        &mut self,
        range: Range,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) {
        if self.whole_files(range).is_none() {
            return;
        }
        self.note_loss(range, log, holds, effects);
        // The task in progress may depend on these files.
        self.history.end_task();
        let manifest = Arc::make_mut(&mut self.history.manifest);
        let former_min_position = manifest.min_reader_position();
        manifest.files.drain(manifest.positions(range));
        manifest.last_expired_by_default = manifest.last_expired_by_default.max(range.through);
        // Some members may have loaded tombstones from the files, and others not. All must hide the same entries.
        let deletions = &mut self.history.deletions;
        let may_lose_tombstones =
            range.after.max(manifest.purged_through) < range.through.min(deletions.last);
        if may_lose_tombstones {
            deletions.losses = deletions.losses.wrapping_add(1);
        }
        effects.push(SideEffect::KeysDropped { through: range.through });
        self.note_removal(range.through, Index(0), effects);
        let current = self.history.manifest.min_reader_position();
        effects.push(SideEffect::StartMoved { former: former_min_position, current });
    }
}
