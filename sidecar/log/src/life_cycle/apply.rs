//! Applies the operations on history, and the changes of the manifest that need no task: trims and abandoned files.

use super::command::HistoryOperation;
use crate::state_machine::{ApplyError, SystemState};
use crate::types::Index;
use alloc::sync::Arc;
use core::time::Duration;

impl SystemState {
    pub(crate) fn change_history(&mut self, operation: HistoryOperation) -> Result<(), ApplyError> {
        match operation {
            HistoryOperation::SetPolicy(policy) => self.set_policy(policy)?,
            HistoryOperation::Purge => self.start_purge(Duration::ZERO),
            HistoryOperation::Begin(work) => self.begin_task(work),
            HistoryOperation::Report(report) => self.record_report(*report),
            HistoryOperation::Progress(member, mut progress) => {
                // A commit may have raised it since the member read its state.
                progress.version = progress.version.max(self.history.progress_of(member).version);
                self.history.progress.insert(member, progress);
            }
            HistoryOperation::SetEpochTime(time) => self.set_epoch_time(time),
            HistoryOperation::Restored(record) => self.record_restore(&record),
            HistoryOperation::Inventory(inventory) => {
                self.copies.record_inventory(inventory, self.history.deletions.trimmed, self.log_time)
            }
            HistoryOperation::ForgetCopy(name) => self.forget_copy(&name),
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
            HistoryOperation::Abandon(range) => self.abandon(range),
            HistoryOperation::AcceptLoss(loss) => self.accept_loss(&loss),
            HistoryOperation::FollowUp(step) => self.follow_up(&step, &[])?,
            HistoryOperation::SetTiering { is_enabled, local_bytes } => {
                self.set_tiering(is_enabled, local_bytes)
            }
            HistoryOperation::Checked(check) => self.record_check(check),
            HistoryOperation::ResetTiering => {
                self.set_tiering(false, None);
                self.history.forget_remote_copies();
            }
        }
        self.finish_recall();
        let members = &self.configurations.latest().members;
        self.history.progress.retain(|member, _| members.contains_key(member));
        self.advance_history();
        Ok(())
    }

    /// Ends grace periods, and advances the purge.
    pub(crate) fn advance_history(&mut self) {
        if self.history.rules.lapsed(self.log_time) > 0 {
            Arc::make_mut(&mut self.history.rules).end_grace(self.log_time);
            self.follow_rules();
        }
        if self.history.deletions.last > Index(0) {
            self.advance_purge();
        }
    }

    /// Records that entries were removed or changed, of which `last_changed` is the last; 0 for none.
    pub(crate) fn note_removal(&mut self, last_changed: Index, last_expired_by_default: Index) {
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
        self.conflicts.evict_through(last_changed);
    }
}
