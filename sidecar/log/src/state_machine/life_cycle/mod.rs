//! Where the life cycle meets the features: what it sees of them, and what its side effects do to them.
//!
//! | file | content |
//! |---|---|
//! | `holds` | the features that need entries, as the life cycle sees them |
//! | `queries` | the questions that a member asks of the life cycle |

mod holds;
mod queries;

use super::errors::ApplyError;
use super::outcome::{CommandOutcome, Reply};
use super::{Effect, SystemState};
use crate::life_cycle::retention::SnapshotPoint;
use crate::life_cycle::{HistoryOperation, LifeCycle, LogView, SideEffect, SideEffects};
use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::errors::CommandError;
use crate::model::grants::Share;
use crate::types::Slot;
use holds::FeatureHolds;

/// The life cycle's view of a state, and the holds of that state. These are macros because a method would borrow the whole state, and
/// the life cycle could not be changed meanwhile.
macro_rules! log_view {
    ($state:ident) => {
        LogView {
            applied: $state.applied,
            last_index: $state.last_index,
            stored_bytes: $state.stored_bytes,
            log_time: $state.log_time,
            entry_time: $state.entry_time,
            due_clock: $state.clock.reached(),
            due_position: $state.clock.due_position(),
            timers: $state.clock.timers(),
            released_timers: $state.clock.released(),
            settings: &$state.settings,
            hasher: $state.hasher,
            configurations: $state.configurations.all(),
            recoveries: $state.recoveries,
            is_demoted: $state.demotions.is_demoted(),
        }
    };
}
macro_rules! holds {
    ($state:ident) => {
        FeatureHolds {
            consumers: &$state.consumers,
            checkpoints: &$state.checkpoints,
            queues: &$state.queues,
            keys: &$state.keys,
            log_time: $state.log_time,
            deduplication_window: $state.settings.deduplication_window,
        }
    };
}

impl SystemState {
    #[inline]
    pub(super) fn log_view(&self) -> LogView<'_> {
        log_view!(self)
    }

    pub(super) fn holds(&self) -> FeatureHolds<'_> {
        holds!(self)
    }

    /// Changes the life cycle, and passes the side effects on to the features.
    #[inline]
    pub(super) fn change_life_cycle<T>(
        &mut self,
        change: impl FnOnce(&mut LifeCycle, &LogView<'_>, &FeatureHolds<'_>, &mut SideEffects) -> T,
    ) -> T {
        let mut effects = SideEffects::new();
        let result = change(&mut self.life_cycle, &log_view!(self), &holds!(self), &mut effects);
        for effect in &effects {
            self.pass_on(effect);
        }
        result
    }

    fn pass_on(&mut self, effect: &SideEffect) {
        match *effect {
            SideEffect::TermsRemoved { through } => self.conflicts.evict_through(through),
            SideEffect::KeysDropped { through } => self.keys.note_dropped(through),
            SideEffect::UnsealedEntriesDropped { through } => self.keys.drop_through(through),
            SideEffect::SlotsTrimmed { through } => self.keys.note_trim(through),
            SideEffect::EntriesLost(range) => self.queues.cancel_records(range),
            SideEffect::ReadersOverrun { missed } => self.consumers.note_overrun(missed),
            SideEffect::JobsRemoved { ref indexes, ref overrun, has_timers } => {
                self.queues.drop_jobs(indexes, overrun, has_timers)
            }
            SideEffect::StartMoved { former, current } => self.queues.skip_removed(former, current),
            SideEffect::CheckpointsNeeded { through } => self.extend_idle_checkpoints(through),
            SideEffect::Purged { through } => self.remove_erased_checkpoints(through),
        }
    }

    /// Lets the life cycle follow the log time of a batch. In most batches it has nothing to change, and its arguments are not built.
    pub(super) fn advance_history(&mut self) {
        if self.life_cycle.may_advance(self.log_time) {
            self.change_life_cycle(|life_cycle, log, holds, effects| {
                life_cycle.advance_history(log, holds, effects)
            });
        } else if let Some(purge) = self.history().deletions.purge {
            // This is the only side effect of a purge that waits.
            self.extend_idle_checkpoints(purge.target);
        }
    }

    pub(super) fn change_history(&mut self, operation: HistoryOperation) -> Result<(), ApplyError> {
        if let HistoryOperation::FollowUp(step) = &operation {
            self.follow_up(step, &[])?;
        }
        self.change_life_cycle(|life_cycle, log, holds, effects| {
            life_cycle.change_history(operation, log, holds, effects)
        })?;
        Ok(())
    }

    /// Checks the tombstones among entries that are appended unless this fails, and counts them. `share` is that of their grant.
    pub(super) fn admit_tombstones(
        &mut self,
        entries: &[Entry],
        share: Option<Share>,
    ) -> Result<(), CommandError> {
        self.change_life_cycle(|life_cycle, log, holds, _| {
            life_cycle.admit_tombstones(entries, share, log, holds)
        })?;
        for erasure in entries.iter().filter(|entry| entry.system_kind() == Some(SystemEntryKind::Erase)) {
            erasure.tags().for_each(|tag| self.schedules.remove_for_stream(tag));
        }
        Ok(())
    }

    pub(super) fn add_snapshot_point(&mut self, slot: Slot) -> Effect {
        let point = SnapshotPoint { slot, ..self.end_point() };
        if !self.life_cycle.add_snapshot_point(point) {
            return Effect::None;
        }
        self.keys.note_snapshot_point();
        self.extend_idle_checkpoints(point.index);
        Effect::SnapshotPoint
    }

    pub(super) fn trim(&mut self, through: Slot) -> Option<SnapshotPoint> {
        let point = self.change_life_cycle(|life_cycle, log, holds, effects| {
            life_cycle.trim(through, log, holds, effects)
        })?;
        self.queues.discard_trimmed_dead_letters(self.history().manifest.min_reader_position());
        Some(point)
    }

    pub(super) fn force_trim(&mut self, through: Slot) {
        if self.change_life_cycle(|life_cycle, log, holds, effects| {
            life_cycle.force_trim(through, log, holds, effects)
        }) {
            self.queues.skip_through(self.history().manifest.min_reader_position());
        }
    }

    /// Tells the life cycle of the slot that was just applied, which has this size.
    pub(super) fn note_applied_slot(&mut self, slot_bytes: u64, effect: &Effect) {
        let (commands, entries) = match effect {
            Effect::Batch { commands, entries, .. } => (&commands[..], &entries[..]),
            _ => (&[][..], &[][..]),
        };
        let has_appended =
            |command: &CommandOutcome| matches!(command.result, Ok(Reply::Appended { duplicate: false, .. }));
        if commands.is_empty() || !commands.iter().all(has_appended) {
            self.life_cycle.note_overhead(slot_bytes, entries);
        }
        if matches!(effect, Effect::SnapshotPoint) {
            self.life_cycle.note_overhead_at_point(self.applied);
        }
        self.life_cycle.update_due_points(&log_view!(self));
    }
}
