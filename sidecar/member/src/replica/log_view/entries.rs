//! Reads entries as they are stored, from files and from slots. All indexes must be applied.

use super::cold::{FetchPlan, file_of};
use super::view::{ReadError, ReadView};
use crate::replica::driver::PageSize;
use crate::storage::StorageError;
use synod_files::history::PointReader;
use synod_files::index::Direction;
use synod_log::history::Range;
use synod_log::value::LogEntry;
use synod_log::{Index, Time, limits};
use synod_net::runtime::blocking::run_blocking;

/// The most comparisons of a query's terms with the types and tags of one page. They run on the threads that serve all clients,
/// and the largest query would need 256 times as many for the largest page.
const MATCH_BUDGET: usize = 1 << 20;

/// The entries in a part of the log.
#[derive(Debug)]
pub struct Page {
    /// Each with its index, in the order of the scan.
    pub entries: Vec<(Index, LogEntry)>,
    /// The last index that was examined; the lowest one if the scan went backwards.
    pub through: Index,
}

impl Page {
    /// How many entries can be matched at once against a query with this many terms, whatever their tags. At least one.
    pub fn matchable_entries(terms: usize) -> usize {
        (MATCH_BUDGET / (terms.max(1) * (1 + limits::TAGS))).max(1)
    }

    /// Ends the page where matching it against a query with this many terms exceeds the budget.
    pub async fn within_match_budget(mut self, terms: usize) -> Page {
        if self.entries.len() <= Page::matchable_entries(terms) {
            return self;
        }
        let mut comparisons = 0;
        let last = self.entries.iter().position(|(_, logged)| {
            comparisons += terms * (1 + logged.entry.tags().count());
            comparisons > MATCH_BUDGET
        });
        if let Some(last) = last {
            self.through = self.entries[last].0;
            self.entries.truncate(last + 1);
            // Callers read page after page, and nothing else yields while the entries are cached.
            tokio::task::yield_now().await;
        }
        self
    }
}

/// The last index of a range in the order of a scan.
pub(super) fn end(range: Range, direction: Direction) -> Index {
    match direction {
        Direction::Forward => range.through.max(range.after),
        Direction::Backward => range.after.next(),
    }
}

/// The index that a scan reaches just before this one.
pub(super) fn before(index: Index, direction: Direction) -> Index {
    match direction {
        Direction::Forward => index.previous(),
        Direction::Backward => index.next(),
    }
}

fn is_evicted<T>(result: &Result<T, ReadError>) -> bool {
    matches!(result, Err(ReadError::File(synod_files::history::Error::Evicted { .. })))
}

impl ReadView {
    /// The first entries of `range` in this direction. The page is empty only if the range has none.
    pub async fn read_range(
        &self,
        range: Range,
        direction: Direction,
        bounds: PageSize,
    ) -> Result<Page, ReadError> {
        let unsealed = self.unsealed(range);
        // A page comes either from the files or from the slots, whichever the scan reaches first.
        let starts_in_files = direction == Direction::Forward || unsealed.is_none();
        if starts_in_files && self.has_files_in(range) {
            let view = self.clone();
            let sealed = Range { through: range.through.min(self.history.manifest.sealed_through), ..range };
            let page = run_blocking(move || view.scan_files(sealed, direction, bounds)).await?;
            if !page.entries.is_empty() {
                return Ok(page);
            }
        }
        let entries = match (unsealed, direction) {
            (None, _) => Vec::new(),
            (Some(Range { after, through }), Direction::Forward) => {
                self.check_slots(after.next())?;
                let found = self.handle.try_entries(after.next(), through, bounds).await;
                (after.next().0..).map(Index).zip(self.slot_result(after.next(), found)?).collect()
            }
            (Some(Range { after, through }), Direction::Backward) => {
                let indexes: Vec<_> =
                    (after.next().0..=through.0).rev().map(Index).take(bounds.entries).collect();
                self.read_at(&indexes, bounds.bytes).await?.0
            }
        };
        Ok(Page { through: entries.last().map_or(end(range, direction), |(index, _)| *index), entries })
    }

    /// Reads one page of a sealed range. Does blocking I/O.
    fn scan_files(&self, range: Range, direction: Direction, bounds: PageSize) -> Result<Page, ReadError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for file in self.files(range, direction) {
            let full_at = self.read_file(file, |reader| {
                for read in reader.entries(range.after.next()..=range.through, direction) {
                    let (index, logged) = read?;
                    bytes += logged.entry.size();
                    entries.push((index, logged));
                    if entries.len() >= bounds.entries || bytes >= bounds.bytes {
                        return Ok(Some(index));
                    }
                }
                Ok(None)
            });
            if entries.is_empty() && is_evicted(&full_at) {
                let (store, files) = (self.handle.history_store(), self.files(range, direction));
                return Err(ReadError::Evicted(FetchPlan::of_range(store, files, range, direction, bounds)?));
            }
            match full_at {
                Ok(None) => {}
                Ok(Some(through)) => return Ok(Page { entries, through }),
                // Return what can be read first; the next page reports the error.
                Err(error) => {
                    let Some(&(through, _)) = entries.last() else { return Err(error) };
                    return Ok(Page { entries, through });
                }
            }
        }
        Ok(Page { entries, through: end(range, direction) })
    }

    /// The entries that remain at these indexes, which ascend or descend. It ends after about `bytes` or at an evicted
    /// entry, and also returns the number of indexes that it has examined.
    pub async fn read_at(
        &self,
        indexes: &[Index],
        bytes: usize,
    ) -> Result<(Vec<(Index, LogEntry)>, usize), ReadError> {
        let Some(&lowest) = indexes.iter().min() else { return Ok((Vec::new(), 0)) };
        // Entries in memory cost less than the handover to a blocking thread.
        if lowest > self.history.manifest.sealed_through
            && let Some(cached) = self.handle.cached_entries_at(indexes, bytes)
        {
            let entries = Vec::from_iter(indexes.iter().copied().zip(self.slot_result(lowest, Ok(cached))?));
            let examined = entries.len();
            return Ok((entries, examined));
        }
        let (view, indexes) = (self.clone(), indexes.to_vec());
        let read = run_blocking(move || view.blocking_read_at(&indexes, bytes)).await;
        if let Err(ReadError::Storage(StorageError::DamagedRecord { slot })) = read {
            self.handle.request_repair(slot).await;
        }
        read
    }

    /// As [`ReadView::read_at`], but it does blocking I/O, and requests no repair of a damaged record.
    pub(super) fn blocking_read_at(
        &self,
        indexes: &[Index],
        bytes: usize,
    ) -> Result<(Vec<(Index, LogEntry)>, usize), ReadError> {
        let is_sealed = |index: Index| index <= self.history.manifest.sealed_through;
        let mut entries = Vec::new();
        let mut examined = 0;
        // At least one entry is read, so that every reader makes progress.
        let mut bytes_left = bytes.max(1);
        while bytes_left > 0 && examined < indexes.len() {
            // The next indexes that are all in files, or all in slots.
            let rest = &indexes[examined..];
            let is_in_files = is_sealed(rest[0]);
            let run = &rest[..rest.partition_point(|index| is_sealed(*index) == is_in_files)];
            let found = if is_in_files {
                match self.sealed_entries(run, bytes_left) {
                    // What was read does not wait for object storage. The next page fetches these blocks.
                    Err(ReadError::Evicted(_)) if examined > 0 => break,
                    found => found?,
                }
            } else {
                let lowest = run.iter().copied().fold(rest[0], Index::min);
                self.check_slots(lowest)?;
                let read = self.handle.blocking_entries_at(run, bytes_left);
                self.slot_result(lowest, read)?.into_iter().map(Some).collect()
            };
            examined += found.len();
            for (index, logged) in run.iter().zip(found) {
                let Some(logged) = logged else { continue };
                bytes_left = bytes_left.saturating_sub(logged.entry.size());
                entries.push((*index, logged));
            }
        }
        Ok((entries, examined))
    }

    /// Reads the first of these entries from the files, with `None` for each that was removed. Does blocking I/O.
    fn sealed_entries(
        &self,
        indexes: &[Index],
        max_bytes: usize,
    ) -> Result<Vec<Option<LogEntry>>, ReadError> {
        let mut found = Vec::new();
        let mut bytes = 0;
        while let Some(&next) = indexes.get(found.len()).filter(|_| bytes < max_bytes) {
            let Some(file) = file_of(&self.history.manifest, next) else {
                found.push(None);
                continue;
            };
            let in_file = indexes[found.len()..].iter().take_while(|index| file.range().contains(**index));
            let read = self.read_file(file, |reader| {
                let mut reader = PointReader::new(reader);
                for index in in_file {
                    let logged = reader.entry(*index)?;
                    bytes += logged.as_ref().map_or(0, |logged| logged.entry.size());
                    found.push(logged);
                    if bytes >= max_bytes {
                        break;
                    }
                }
                Ok(())
            });
            if is_evicted(&read) {
                if !found.is_empty() {
                    break;
                }
                let plan =
                    FetchPlan::of_indexes(self.handle.history_store(), &self.history.manifest, indexes)?;
                return Err(ReadError::Evicted(plan));
            }
            read?;
        }
        Ok(found)
    }

    /// Reads one entry from its file; `None` if it was removed. Does blocking I/O.
    pub(super) fn sealed_entry(&self, index: Index) -> Result<Option<LogEntry>, ReadError> {
        let Some(file) = file_of(&self.history.manifest, index) else { return Ok(None) };
        self.read_file(file, |reader| reader.entry(index))
    }

    /// The time of the first stored entry after `range.after`, and an index with that time. It needs no object storage.
    pub async fn first_time(&self, range: Range) -> Result<Option<(Index, Option<Time>)>, ReadError> {
        let view = self.clone();
        if let Some(found) = run_blocking(move || view.first_sealed_time(range)).await? {
            return Ok(Some(found));
        }
        let Some(unsealed) = self.unsealed(range) else { return Ok(None) };
        let page = self.read_range(unsealed, Direction::Forward, PageSize::ONE).await?;
        Ok(page.entries.first().map(|(index, logged)| (*index, logged.time)))
    }

    /// As [`ReadView::first_time`], among the files. Does blocking I/O.
    pub(super) fn first_sealed_time(&self, range: Range) -> Result<Option<(Index, Option<Time>)>, ReadError> {
        for file in self.files(range, Direction::Forward) {
            if let Some(found) = self.read_file(file, |reader| reader.time_from(range.after.next()))? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Fails if the slots begin after this index. A later manifest says where its entry is.
    pub(super) fn check_slots(&self, index: Index) -> Result<(), ReadError> {
        if index < self.handle.first_slot_index() { Err(ReadError::Pending) } else { Ok(()) }
    }

    /// The result of a read of the slots from `first` on: at least one entry.
    pub(super) fn slot_result(
        &self,
        first: Index,
        found: Result<Vec<LogEntry>, StorageError>,
    ) -> Result<Vec<LogEntry>, ReadError> {
        // Checked after the read, so that a concurrent trim is not reported as damage (docs: reference/reliability.md, fault 41).
        self.check_slots(first)?;
        let entries = found?;
        if entries.is_empty() {
            let why = format!("entry {first} is missing");
            return Err(StorageError::Damaged { what: "the log", why }.into());
        }
        Ok(entries)
    }
}
