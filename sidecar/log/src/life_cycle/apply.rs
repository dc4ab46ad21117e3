//! The dispatch of the operations on history, and what follows every change of the life cycle.

use super::LifeCycle;
use super::command::HistoryOperation;
use super::holds::Holds;
use super::log_view::LogView;
use super::side_effects::{SideEffect, SideEffects};
use crate::model::errors::CommandError;
use crate::types::Index;
use alloc::sync::Arc;
use core::time::Duration;

impl LifeCycle {
    /// Applies an operation. Only a policy can be rejected.
    pub(crate) fn change_history(
        &mut self,
        operation: HistoryOperation,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) -> Result<(), CommandError> {
        match operation {
            HistoryOperation::SetPolicy(policy) => self.set_policy(policy, log)?,
            HistoryOperation::Purge => self.start_purge(Duration::ZERO, log),
            HistoryOperation::Begin(work) => self.begin_task(work, log, holds),
            HistoryOperation::Report(report) => self.record_report(*report, log, holds, effects),
            HistoryOperation::Progress(member, mut progress) => {
                // A commit may have raised it since the member read its state.
                progress.version = progress.version.max(self.history.progress_of(member).version);
                self.history.progress.insert(member, progress);
            }
            HistoryOperation::SetEpochTime(time) => {
                self.copies.set_epoch_time(time, log.applied, log.recoveries)
            }
            HistoryOperation::Restored(record) => self.copies.record_restore(&record, log.configurations),
            HistoryOperation::Inventory(inventory) => {
                self.copies.record_inventory(inventory, self.history.deletions.trimmed, log.log_time)
            }
            HistoryOperation::ForgetCopy(name) => {
                self.copies.forget_copy(&name, self.archive.is_some(), log.configurations)
            }
            HistoryOperation::Archived { destination, version } => {
                if self.is_current_archive(destination) {
                    self.history.archived = self.history.archived.max(version);
                }
            }
            HistoryOperation::ArchivePurged { destination, through } => {
                if self.is_current_archive(destination) {
                    self.history.deletions.archive_purged = through;
                }
            }
            HistoryOperation::Abandon(range) => self.abandon(range, log, holds, effects),
            HistoryOperation::AcceptLoss(loss) => self.accept_loss(&loss, log),
            // A step can concern queues too, so the state machine has taken it before this call.
            HistoryOperation::FollowUp(_) => {}
            HistoryOperation::SetTiering { is_enabled, local_bytes } => {
                self.set_tiering(is_enabled, local_bytes)
            }
            HistoryOperation::Checked(check) => self.record_check(check, log),
            HistoryOperation::ResetTiering => {
                self.set_tiering(false, None);
                self.history.forget_remote_copies();
            }
        }
        self.finish_recall(log);
        let members = &log.configuration().members;
        self.history.progress.retain(|member, _| members.contains_key(member));
        self.advance_history(log, holds, effects);
        Ok(())
    }

    /// Whether [`LifeCycle::advance_history`] may change the life cycle at log time `now`.
    pub(crate) fn may_advance(&self, now: Duration) -> bool {
        self.history.rules.lapsed(now) > 0 || self.may_advance_purge(now)
    }

    /// Ends grace periods, and advances the purge.
    pub(crate) fn advance_history(
        &mut self,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) {
        if self.history.rules.lapsed(log.log_time) > 0 {
            Arc::make_mut(&mut self.history.rules).end_grace(log.log_time);
            self.follow_rules(log);
        }
        if self.history.deletions.last > Index(0) {
            self.advance_purge(log, holds, effects);
        }
    }

    /// Records that entries were removed or changed, of which `last_changed` is the last; 0 for none.
    pub(super) fn note_removal(
        &mut self,
        last_changed: Index,
        last_expired_by_default: Index,
        effects: &mut SideEffects,
    ) {
        if last_changed == Index(0) {
            return;
        }
        let manifest = Arc::make_mut(&mut self.history.manifest);
        manifest.last_changed = manifest.last_changed.max(last_changed);
        manifest.last_expired_by_default = manifest.last_expired_by_default.max(last_expired_by_default);
        if self.history.removals.gaps.truncated_through.is_some_and(|index| index < last_expired_by_default) {
            Arc::make_mut(&mut self.history.removals.gaps).truncated_through = Some(last_expired_by_default);
        }
        inject!(RemovalKeepsChecks, return);
        // No condition may fail because of an entry that is gone. So searches in flight become out of date, and the conflict
        // window forgets these entries.
        manifest.change_count = manifest.change_count.wrapping_add(1);
        effects.push(SideEffect::TermsRemoved { through: last_changed });
    }

    /// Forgets what is known of the members and the archive of a former cluster id.
    pub(crate) fn recover(&mut self) {
        self.history.recover();
    }
}
