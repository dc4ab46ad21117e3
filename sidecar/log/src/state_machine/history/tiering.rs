//! When members may keep only the tables of a file, and when the log no longer depends on its archive (docs: tiering.md).
//!
//! ```text
//!   None --read back--> Verified <--lost, repaired--> Damaged       only a verified file is evicted
//!     ^                    |
//!     +--------------------+  tiering is off, and a quorum has recalled every file
//! ```

use super::operation::RemoteCheck;
use crate::history::{HistoryFile, LocalCopy, RemoteCopy};
use crate::state_machine::SystemState;
use crate::types::Index;
use alloc::sync::Arc;

impl SystemState {
    pub(super) fn set_tiering(&mut self, is_enabled: bool, local_bytes: Option<u64>) {
        let tiering = &mut self.history.tiering;
        if tiering.is_enabled != is_enabled && !(mutant!(RecallCountsOldReports) && tiering.epoch > 1) {
            tiering.epoch = tiering.epoch.saturating_add(1);
        }
        (tiering.is_enabled, tiering.local_bytes) = (is_enabled, local_bytes);
    }

    /// Whether a check of the archive's copy counts. Key records stay local for as long as appends look for them.
    fn accepts_check(&self, file: &HistoryFile) -> bool {
        let (last_key, window) = (file.expiry.last_key, self.settings.deduplication_window);
        let are_keys_old = last_key == Index(0)
            || self
                .timeline
                .time_of(last_key)
                .is_some_and(|time| time.saturating_add(window) <= self.log_time);
        file.version <= self.history.archived
            && (file.is_remote() || self.history.tiering.is_enabled && are_keys_old)
    }

    /// The files that are to be read back from the archive of the trim hold.
    pub fn unverified_files(&self) -> impl Iterator<Item = &HistoryFile> {
        let files = self.history.manifest.files.iter();
        files.filter(|file| file.remote != RemoteCopy::Verified && self.accepts_check(file))
    }

    pub(super) fn record_check(&mut self, RemoteCheck { destination, version, is_intact }: RemoteCheck) {
        let is_held =
            self.archive.is_some_and(|hold| hold.destination == destination) || mutant!(CheckOfOtherArchive);
        let is_checked = |file: &HistoryFile| {
            file.version == version && if is_intact { self.accepts_check(file) } else { file.is_remote() }
        };
        if let Some(position) = self.history.manifest.files.iter().position(is_checked).filter(|_| is_held) {
            Arc::make_mut(&mut self.history.manifest).files[position].remote =
                if is_intact { RemoteCopy::Verified } else { RemoteCopy::Damaged };
        }
    }

    /// Whether a member may drop the file's data. The state must be from a linearizable read: in an older one, the member
    /// may not yet have reported a recall on which the log relies.
    pub fn may_evict(&self, file: &HistoryFile) -> bool {
        let is_verified = |listed: &HistoryFile| match listed.remote {
            RemoteCopy::Verified => true,
            RemoteCopy::None => listed.version <= self.history.archived && mutant!(UnverifiedFileEvicted),
            RemoteCopy::Inherited | RemoteCopy::Damaged => mutant!(DamagedFileEvicted),
        };
        let mut listed = self.history.manifest.files_in(file.range()).iter();
        (self.history.tiering.is_enabled || mutant!(EvictedDuringRecall))
            && listed.any(|listed| listed.digest == file.digest && is_verified(listed))
    }

    /// The file to evict at a member whose volume is fuller by `excess_bytes` than it should be.
    pub fn next_eviction(
        &self,
        excess_bytes: u64,
        copy_of: impl Fn(&HistoryFile) -> LocalCopy,
    ) -> Option<&HistoryFile> {
        let history = &self.history;
        let evictable = history
            .manifest
            .files
            .iter()
            .filter(|file| self.may_evict(file) && copy_of(file) == LocalCopy::Whole);
        let bytes = evictable.clone().fold(0_u64, |sum, file| sum.saturating_add(file.layout.data_bytes));
        if excess_bytes == 0 && history.tiering.local_bytes.is_none_or(|limit| bytes <= limit) {
            return None;
        }
        let is_input =
            |file: &HistoryFile| history.task.as_ref().is_some_and(|task| task.range.contains(file.through));
        // The oldest first, but last those that rewrites read again and again.
        evictable.filter(|file| !is_input(file)).min_by_key(|HistoryFile { expiry, .. }| {
            expiry.streams_through.is_some() || expiry.held.or(expiry.jobs).is_some()
        })
    }

    /// Ends the dependence on the archive, if tiering is off and a quorum has had every byte since.
    pub(super) fn finish_recall(&mut self) {
        let history = &mut self.history;
        let epoch = if mutant!(RecallNotAwaited) { 0 } else { history.tiering.epoch };
        if history.is_recalling() && history.is_intact_since(epoch, self.configurations.latest()) {
            history.forget_remote_copies();
        }
    }
}
