//! Reads entries from the slots, as they were appended, and has damaged slot records repaired.

use super::handle::{Command, Handle};
use crate::storage::{ScrubPosition, ScrubReport, StorageError};
use std::time::Duration;
use synod_log::value::LogEntry;
use synod_log::{Index, Slot};
use synod_net::runtime::blocking::run_blocking;
use tokio::time::Instant;

/// Bytes of records after a damaged one that are checked for further damage.
const SCRUB_AHEAD_BYTES: u64 = 16 << 20;
/// How long a reader waits for a damaged record to be repaired from peers.
const HEAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The limits of one read from the log.
#[derive(Clone, Copy, Debug)]
pub struct PageSize {
    /// At most this many entries.
    pub entries: usize,
    /// About this many bytes.
    pub bytes: usize,
}

impl PageSize {
    /// A single entry, of any size.
    pub const ONE: PageSize = PageSize { entries: 1, bytes: 1 };
}

impl Handle {
    /// Returns entries `from ..= through`, where `through` is applied: from memory, or else from the disk on
    /// a thread that may block. It returns at most `entries` and about `bytes`, but at least one entry. If
    /// the first one's record is damaged, it asks the peers for the record and waits.
    ///
    /// # Errors
    /// If the disk cannot be read, or no peer supplies the record within [`HEAL_TIMEOUT`].
    pub async fn entries(
        &self,
        from: Index,
        through: Index,
        bounds: PageSize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        self.with_repair(|| self.try_entries(from, through, bounds)).await
    }

    /// As [`Handle::entries`], but does not wait for the repair.
    pub(crate) async fn try_entries(
        &self,
        from: Index,
        through: Index,
        PageSize { entries, bytes }: PageSize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let stored = match self.0.cache.entries(from..=through, entries, bytes) {
            Ok(found) => return Ok(found),
            Err(stored) => stored,
        };
        let reader = self.0.reader.clone();
        let found = run_blocking(move || reader.entries(from, stored, entries, bytes)).await;
        if let Err(StorageError::DamagedRecord { slot }) = found {
            self.request_repair(slot).await;
        }
        found
    }

    /// As [`Handle::try_entries`], for a thread that may block.
    pub(crate) fn blocking_entries(
        &self,
        from: Index,
        through: Index,
        PageSize { entries, bytes }: PageSize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let cached = self.0.cache.entries(from..=through, entries, bytes);
        let found = cached.or_else(|stored| self.0.reader.entries(from, stored, entries, bytes));
        if let Err(StorageError::DamagedRecord { slot }) = found {
            self.report_damaged_record(slot);
        }
        found
    }

    /// As [`Handle::blocking_entries_at`], if all those entries are in memory.
    pub(crate) fn cached_entries_at(&self, indexes: &[Index], bytes: usize) -> Option<Vec<LogEntry>> {
        let (mut found, mut left) = (Vec::new(), bytes.max(1));
        while let Some(&next) = indexes.get(found.len()).filter(|_| left > 0) {
            let entry = self.0.cache.entries(next..=next, 1, 1).ok()?.pop()?;
            left = left.saturating_sub(entry.entry.size());
            found.push(entry);
        }
        Some(found)
    }

    /// Returns the entries at these applied indexes, and ends after about `bytes`, with one entry at least. If they are sorted,
    /// each page is read once. Does blocking I/O, and requests no repair of a damaged record.
    pub(crate) fn blocking_entries_at(
        &self,
        indexes: &[Index],
        bytes: usize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let cached = |index: Index| self.0.cache.entries(index..=index, 1, 1).ok();
        let (mut found, mut left) = (Vec::new(), bytes.max(1));
        while let Some((next, rest)) = indexes[found.len()..].split_first().filter(|_| left > 0) {
            let more = match cached(*next) {
                Some(entry) => entry,
                None => {
                    let following = rest.iter().take_while(|index| cached(**index).is_none());
                    let stored = Vec::from_iter(std::iter::once(next).chain(following).copied());
                    self.0.reader.entries_at(&stored, left)?
                }
            };
            if more.is_empty() {
                return Err(StorageError::Damaged {
                    what: "the log",
                    why: format!("entry {next} is missing"),
                });
            }
            left = left.saturating_sub(more.iter().map(|logged| logged.entry.size()).sum());
            found.extend(more);
        }
        Ok(found)
    }

    /// Asks the peers for a record that a read has found damaged, unless that has been done.
    pub(crate) async fn request_repair(&self, slot: Slot) {
        if self.status().await.is_ok_and(|report| report.status.damaged.contains(&slot)) {
            return;
        }
        // The records after a damaged one are often damaged as well: request all of them at once.
        let more =
            self.scrub(ScrubPosition::Record(slot), SCRUB_AHEAD_BYTES).await.map(|found| found.damaged);
        self.report_damaged_record(slot);
        more.unwrap_or_default().into_iter().for_each(|slot| self.report_damaged_record(slot));
    }

    /// Runs `attempt`, and again after each repair while it meets a damaged record, for up to [`HEAL_TIMEOUT`]. Whatever an
    /// attempt has acquired is released during the wait.
    pub(crate) async fn with_repair<T, F: Future<Output = Result<T, StorageError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, StorageError> {
        let (mut healed, mut until) = (self.0.healed.clone(), None);
        loop {
            // Before the disk is read, so that a record that is repaired in the meantime is noticed.
            healed.mark_unchanged();
            let found = attempt().await;
            let Err(StorageError::DamagedRecord { .. }) = found else { return found };
            let until = *until.get_or_insert_with(|| Instant::now() + self.extend(HEAL_TIMEOUT));
            match tokio::time::timeout_at(until, healed.changed()).await {
                Ok(Ok(())) => {}
                // No peer has the record, or the driver has ended.
                Ok(Err(_)) | Err(_) => return found,
            }
        }
    }

    /// Rereads about `bytes` of the log and reports the damage, on a thread that may block.
    ///
    /// # Errors
    /// If the newest segment cannot be read.
    pub(crate) async fn scrub(&self, from: ScrubPosition, bytes: u64) -> Result<ScrubReport, StorageError> {
        let reader = self.0.reader.clone();
        let reading = tokio::task::spawn_blocking(move || reader.scrub(from, bytes));
        reading.await.map_err(|e| StorageError::Damaged { what: "the log", why: e.to_string() })?
    }

    /// Reports the record of `slot` as damaged on this disk, so that it is repaired.
    pub(crate) fn report_damaged_record(&self, slot: Slot) {
        self.send_command(Command::Damaged(slot));
    }

    /// Reports the snapshot at `slot` as damaged on this disk, so that it is rewritten.
    pub(crate) fn report_damaged_snapshot(&self, slot: Slot) {
        self.send_command(Command::DamagedSnapshot(slot));
    }
}
