//! When members may keep only the tables of a file, and when the log no longer depends on its archive (docs: design/backup.md).
//!
//! ```text
//!   None --read back--> Verified <--lost, repaired--> Damaged       only a verified file is evicted
//!     ^                    |
//!     +--------------------+  tiering is off, and a quorum has recalled every file
//! ```

use super::LifeCycle;
use super::command::RemoteCheck;
use super::history::{HistoryFile, LocalCopy, RemoteCopy};
use super::log_view::LogView;
use crate::model::arithmetic::Minus;
use crate::types::Index;
use alloc::sync::Arc;

impl LifeCycle {
    pub(super) fn set_tiering(&mut self, is_enabled: bool, local_bytes: Option<u64>) {
        let tiering = &mut self.history.tiering;
        // A member's report that it has all required bytes means something else after a switch, so it must report again.
        let is_switched = tiering.is_enabled != is_enabled;
        inject!(RecallCountsOldReports, is_switched = is_switched && tiering.epoch <= 1);
        if is_switched {
            tiering.epoch = tiering.epoch.saturating_add(1);
        }
        tiering.is_enabled = is_enabled;
        tiering.local_bytes = local_bytes;
    }

    /// Whether a successful read from the archive makes the file verified, so that members may evict it.
    fn accepts_check(&self, file: &HistoryFile, log: &LogView<'_>) -> bool {
        if file.version > self.history.archived {
            return false;
        }
        // Members may have evicted it already, so a repaired copy counts even during a recall.
        if file.is_remote() {
            return true;
        }
        // An append must not wait for object storage to learn whether it is a retry.
        self.history.tiering.is_enabled && !self.has_recent_keys(file, log)
    }

    /// Whether the file may have an idempotency key within the deduplication window.
    fn has_recent_keys(&self, file: &HistoryFile, log: &LogView<'_>) -> bool {
        if file.expiry.last_key == Index(0) {
            return false;
        }
        let Some(appended_at) = self.timeline.time_of(file.expiry.last_key) else { return true };
        log.log_time.minus(appended_at) < log.settings.deduplication_window
    }

    /// The files that are to be read back from the archive of the trim hold.
    pub(crate) fn unverified_files(&self, log: LogView<'_>) -> impl Iterator<Item = &HistoryFile> {
        let files = self.history.manifest.files.iter();
        files.filter(move |file| file.remote != RemoteCopy::Verified && self.accepts_check(file, &log))
    }

    pub(super) fn record_check(
        &mut self,
        RemoteCheck { destination, version, is_intact }: RemoteCheck,
        log: &LogView<'_>,
    ) {
        let is_current_archive = self.is_current_archive(destination);
        inject!(CheckOfOtherArchive, is_current_archive = true);
        if !is_current_archive {
            return;
        }
        // A rewrite may have replaced the file since.
        let files = &self.history.manifest.files;
        let Some(position) = files.iter().position(|file| file.version == version) else { return };
        let remote = if is_intact && self.accepts_check(&files[position], log) {
            RemoteCopy::Verified
        } else if !is_intact && files[position].is_remote() {
            RemoteCopy::Damaged
        } else {
            return;
        };
        Arc::make_mut(&mut self.history.manifest).files[position].remote = remote;
    }

    /// Whether a member may drop the file's data. The state must be from a linearizable read: in an older one, the member
    /// may not yet have reported a recall on which the log relies.
    pub(crate) fn may_evict(&self, file: &HistoryFile) -> bool {
        let is_enabled = self.history.tiering.is_enabled;
        inject!(EvictedDuringRecall, is_enabled = true);
        if !is_enabled {
            return false;
        }
        // `file` may be from an older manifest, so its own `remote` does not count.
        let current = self.history.manifest.files_in(file.range());
        let Some(listed) = current.iter().find(|listed| listed.digest == file.digest) else { return false };
        let is_verified = listed.remote == RemoteCopy::Verified;
        inject!(DamagedFileEvicted, is_verified = listed.is_remote());
        inject!(
            UnverifiedFileEvicted,
            is_verified = is_verified || (!listed.is_remote() && listed.version <= self.history.archived)
        );
        is_verified
    }

    /// The file to evict at a member whose volume is fuller by `excess_bytes` than it should be.
    pub(crate) fn next_eviction(
        &self,
        excess_bytes: u64,
        copy_of: impl Fn(&HistoryFile) -> LocalCopy,
    ) -> Option<&HistoryFile> {
        let history = &self.history;
        let is_evictable = |file: &&HistoryFile| self.may_evict(file) && copy_of(file) == LocalCopy::Whole;
        let evictable = history.manifest.files.iter().filter(is_evictable);
        let bytes = evictable.clone().fold(0_u64, |sum, file| sum.saturating_add(file.layout.data_bytes));
        let is_over_limit = history.tiering.local_bytes.is_some_and(|limit| bytes > limit);
        if excess_bytes == 0 && !is_over_limit {
            return None;
        }
        let is_task_input =
            |file: &HistoryFile| history.task.as_ref().is_some_and(|task| task.range.contains(file.through));
        // The oldest first, but last those that rewrites would download again and again.
        evictable
            .filter(|file| !is_task_input(file))
            .min_by_key(|file| file.expiry.is_examined_periodically())
    }

    /// Ends the dependence on the archive, if tiering is off and a quorum has had every byte since.
    pub(super) fn finish_recall(&mut self, log: &LogView<'_>) {
        let history = &mut self.history;
        let epoch = history.tiering.epoch;
        inject!(RecallNotAwaited, epoch = 0);
        if history.is_recalling() && history.is_intact_since(epoch, log.configuration()) {
            history.forget_remote_copies();
        }
    }
}
