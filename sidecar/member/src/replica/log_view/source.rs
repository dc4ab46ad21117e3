//! This member's log as the source of the searches that `synod-log` decides: for conditions, state reads and follow-up work.

use super::cold::{ColdError, evicted_block};
use super::search::{Scan, Searcher};
use super::view::{ReadError, ReadView};
use crate::replica::driver::PageSize;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use synod_files::index::Direction;
use synod_log::appends::{Search, SearchResult};
use synod_log::history::{History, HistoryFile, Range};
use synod_log::query::{QueryItem, TermHasher, TermQuery};
use synod_log::queues::Postings;
use synod_log::reads::{FirstMatch, RemoteStreams, Source, StateFilter};
use synod_log::retention::Floors;
use synod_log::value::{Entry, LogEntry};
use synod_log::{Index, limits};
use tokio::time::Instant;

/// What is read at once of entries that are close together, such as the jobs of an acknowledgement.
const READ_AHEAD: PageSize = PageSize { entries: 128, bytes: 256 << 10 };
/// How long a search is repeated for an evicted entry, before its append is rejected.
const COLD_TIMEOUT: Duration = Duration::from_secs(1);

impl Searcher {
    /// Runs a search of the resolver; `None` if it must be repeated.
    pub(crate) fn resolve(&self, search: &Search) -> Option<SearchResult> {
        match self.with_source(self.through, |source| search.run(source)) {
            Err(ReadError::Cold(_)) => Some(SearchResult::Unavailable),
            result => result.ok(),
        }
    }

    pub(super) fn with_source<T>(
        &self,
        through: Index,
        search: impl FnOnce(&LogSource<'_>) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let source =
            LogSource { searcher: self, through, recent: RefCell::default(), is_invalid: Cell::default() };
        let result = search(&source)?;
        if source.is_invalid.get() { Err(ReadError::Pending) } else { Ok(result) }
    }
}

impl ReadView {
    /// Runs a search of the log up to `through`, which is applied, on a blocking thread.
    pub async fn search<T: Send + 'static>(
        &self,
        through: Index,
        deadline: Instant,
        search: impl FnOnce(&LogSource<'_>) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let searcher = Searcher::partial(self.clone(), Range { after: Index(0), through }, deadline).await?;
        searcher.run(move |searcher| searcher.with_source(through, search)).await
    }

    /// The filter of a state read at `through`, with the floors of that moment.
    pub async fn state_filter(
        &self,
        floors: &Arc<Floors>,
        items: &[QueryItem],
        through: Index,
        deadline: Instant,
    ) -> Result<StateFilter, ReadError> {
        if let Some(filter) = StateFilter::from_floors(floors, items, through) {
            return Ok(filter);
        }
        let (floors, items) = (floors.clone(), items.to_vec());
        Box::pin(
            self.search(through, deadline, move |source| StateFilter::with_floors(source, &floors, &items)),
        )
        .await
    }

    /// The index at which this view shows a state that the log has had, not before the read point.
    pub fn state_index(&self, read_point: Index) -> Result<Index, ReadError> {
        let through = read_point.max(self.history.min_state_index());
        // The driver publishes history before the entries.
        if through == read_point || through <= self.handle.position().index {
            Ok(through)
        } else {
            Err(ReadError::Pending)
        }
    }
}

/// The log as one search sees it.
pub struct LogSource<'a> {
    searcher: &'a Searcher,
    /// It is beyond the searcher's end while the tag index cannot grow on a full disk.
    through: Index,
    /// The entries that were last read from the slots, and the index of the first.
    recent: RefCell<(Index, Vec<LogEntry>)>,
    /// Whether the table of tombstones could not be used.
    is_invalid: Cell<bool>,
}

impl LogSource<'_> {
    /// Requests the entry's block, and never waits for it: the other searches of the batch would wait too.
    fn evicted_entry(&self, file: &HistoryFile, index: Index) -> Result<Option<LogEntry>, ReadError> {
        let view = &self.searcher.view;
        let Some(bytes) = view.read_file(file, |reader| evicted_block(reader, index))? else {
            return view.sealed_entry(index);
        };
        let read = view.handle.history_store().cold().read(file, bytes);
        match read.try_get() {
            Some(Ok(block)) => view.read_file(file, |reader| {
                reader.with_source(Arc::new(move |_| Some(block.clone()))).entry(index)
            }),
            None if read.age() < COLD_TIMEOUT => Err(ReadError::Pending),
            _ => Err(ColdError::Busy.into()),
        }
    }

    fn unsealed_entry(&self, index: Index) -> Result<Option<LogEntry>, ReadError> {
        let (first, entries) = &mut *self.recent.borrow_mut();
        let end = first.plus(entries.len() as u64);
        if (*first..end).contains(&index) {
            return Ok(Some(entries[(index.0 - first.0) as usize].clone()));
        }
        // Read ahead only if this entry closely follows the last read. Most searches need a single entry.
        let is_sequential = (end..end.plus(READ_AHEAD.entries as u64 / 8)).contains(&index);
        let bounds = if is_sequential { READ_AHEAD } else { PageSize::ONE };
        let view = &self.searcher.view;
        view.check_slots(index)?;
        *entries = view.slot_result(index, view.handle.blocking_entries(index, self.through(), bounds))?;
        *first = index;
        Ok(entries.first().cloned())
    }

    /// Finds matches without the tag index. Expiry must go on then, because it frees the space that the index needs.
    fn scan_unindexed(
        &self,
        query: &TermQuery,
        range: Range,
        limit: usize,
    ) -> Result<(Vec<Index>, Index), ReadError> {
        let (mut matches, hasher) = (Vec::new(), self.hasher());
        for index in (range.after.max(self.searcher.through).next().0..=range.through.0).map(Index) {
            let Some(logged) = self.unsealed_entry(index)? else { continue };
            if query.matches_terms(&Vec::from_iter(logged.entry.terms(hasher))) {
                matches.push(index);
            }
            if matches.len() == limit {
                return Ok((matches, index));
            }
        }
        Ok((matches, range.through))
    }
}

impl Postings for LogSource<'_> {
    type Error = ReadError;

    fn find(&self, query: &TermQuery, range: Range, limit: usize) -> Result<(Vec<Index>, Index), ReadError> {
        if range.after >= self.searcher.through {
            return self.scan_unindexed(query, range, limit);
        }
        self.searcher.find(query, Range { through: range.through.min(self.searcher.through), ..range }, limit)
    }
}

impl Source for LogSource<'_> {
    fn hasher(&self) -> TermHasher {
        self.searcher.view.handle.hasher()
    }

    fn through(&self) -> Index {
        self.through
    }

    fn history(&self) -> &History {
        &self.searcher.view.history
    }

    fn last_matches(
        &self,
        query: &TermQuery,
        mut range: Range,
        limit: usize,
    ) -> Result<Vec<Index>, ReadError> {
        let (mut matches, _) = self.scan_unindexed(query, range, usize::MAX)?;
        matches.reverse();
        matches.truncate(limit);
        range.through = range.through.min(self.searcher.through);
        while range.after < range.through && matches.len() < limit {
            let bounds = PageSize { entries: limit - matches.len(), ..PageSize::ONE };
            let scan = Scan { range, direction: Direction::Backward, bounds };
            let found = self.searcher.search(query, scan, &mut { limits::PAGE_CANDIDATES })?;
            matches.extend(found.indexes.into_iter().map(Index));
            range.through = found.resume_at.map_or(range.after, Index);
        }
        Ok(matches)
    }

    fn remote_streams(&self, category: &str, range: Range) -> Result<RemoteStreams, ReadError> {
        let (view, prefix) = (&self.searcher.view, format!("{category}:"));
        let file = view.evicted_file(range.after.next()).ok_or(ReadError::Pending)?;
        view.read_file(file, |reader| {
            let mut streams = Vec::new();
            for listed in reader.streams(&prefix) {
                let listed = listed?;
                if !listed.tag.starts_with(&prefix) {
                    break;
                }
                if range.contains(listed.last) && listed.last != listed.tombstone {
                    streams.push((listed.last, listed.tag));
                }
            }
            Ok((streams, file.through))
        })
    }

    fn first_match(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, ReadError> {
        self.searcher.first_matches(query, after, budget).map(|[first]| first)
    }

    fn first_two_matches(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<[FirstMatch; 2], ReadError> {
        self.searcher.first_matches(query, after, budget)
    }

    fn is_remote(&self, index: Index) -> bool {
        self.searcher.view.evicted_file(index).is_some()
    }

    fn tombstone(&self, index: Index) -> Result<Option<Entry>, ReadError> {
        let view = &self.searcher.view;
        let Some(file) = view.evicted_file(index) else {
            return Ok(self.entry(index)?.filter(Entry::is_tombstone));
        };
        let newest = view.read_file(file, |reader| reader.tombstones(index).next().transpose())?;
        Ok(newest.filter(|(at, _)| *at == index).map(|(_, entry)| entry))
    }

    fn has_tag(&self, index: Index, tag: &str) -> Result<bool, ReadError> {
        let view = &self.searcher.view;
        let file = view.evicted_file(index).ok_or(ReadError::Pending)?;
        let stream = view.read_file(file, |reader| reader.streams(tag).next().transpose())?;
        Ok(stream.is_some_and(|stream| stream.tag == tag && stream.entries > 0 && stream.last >= index))
    }

    fn entry(&self, index: Index) -> Result<Option<Entry>, ReadError> {
        let view = &self.searcher.view;
        let logged = if let Some(file) = view.evicted_file(index) {
            self.evicted_entry(file, index)?
        } else if index <= view.history.manifest.sealed_through {
            view.sealed_entry(index)?
        } else {
            self.unsealed_entry(index)?
        };
        Ok(logged.map(|logged| logged.entry))
    }

    fn view_at(&self, index: Index, entry: Entry, through: Index) -> Option<Entry> {
        let Ok(visible) = self.searcher.view.visible(index, entry, through) else {
            // This method cannot fail, so `with_source` discards the search's result instead.
            self.is_invalid.set(true);
            return None;
        };
        visible
    }
}
