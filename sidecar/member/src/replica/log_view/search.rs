//! Searches the postings of the files and the tag index as one index. It compares hashes, and finds deleted entries too.

use super::cold::{ColdError, evicted_block};
use super::entries::{Page, before, end};
use super::view::{ReadError, ReadView};
use crate::replica::driver::PageSize;
use crate::replica::tag_index::{self, Behind, IndexView};
use crate::runtime::blocking::run_blocking;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use synod_index::{Direction, Matches, Span};
use synod_log::history::{HistoryFile, Range};
use synod_log::query::{TermHasher, TermQuery};
use synod_log::resolver::{FirstMatch, Postings, Search, SearchResult, Source};
use synod_log::value::{Entry, LogEntry};
use synod_log::{Index, limits};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The budget of a search in memory that runs on the request's own thread.
const INLINE_BUDGET: usize = 4_096;
/// The budget of a lookup for queues, and what each match that it may find adds to that.
const LOOKUP_BUDGET: usize = 1_024;
const BUDGET_PER_MATCH: usize = 8;
/// What is read at once of entries that are close together, such as the jobs of an acknowledgement.
const READ_AHEAD: PageSize = PageSize { entries: 128, bytes: 256 << 10 };
/// How long a search is repeated for an evicted entry, before its append is rejected.
const COLD_TIMEOUT: Duration = Duration::from_secs(1);

/// Permits for searches on blocking threads, so that costly queries leave threads for other reads.
static SEARCH_PERMITS: Semaphore = Semaphore::const_new(4);

/// Where one page comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scan {
    /// The indexes to scan, all of which this member has applied.
    pub(crate) range: Range,
    pub(crate) direction: Direction,
    pub(crate) bounds: PageSize,
}

/// The indexes that may match, in the order of the scan, and the last index that was searched for them.
pub(crate) struct Candidates {
    pub(super) indexes: Vec<Index>,
    pub(super) through: Index,
}

impl Scan {
    pub(crate) fn forward(range: Range, bounds: PageSize) -> Scan {
        Scan { range, direction: Direction::Forward, bounds }
    }

    /// Searches the postings for the scan's first candidates; `None` if every entry must be read. The search advances by one index at
    /// least, unless the range is empty.
    pub(crate) async fn candidates(
        mut self,
        view: &ReadView,
        terms: &TermQuery,
        deadline: Instant,
    ) -> Result<Option<Candidates>, ReadError> {
        if terms.matches_all() || self.range.after >= self.range.through {
            return Ok(None);
        }
        let searcher = Searcher::partial(view.clone(), self.range, deadline).await?;
        if searcher.through < self.range.through {
            // The index cannot grow on this disk. Reads and claims must go on, since they may free space.
            let starts_within_index =
                self.direction == Direction::Forward && searcher.through > self.range.after;
            if !starts_within_index {
                return Ok(None);
            }
            self.range.through = searcher.through;
        }
        Ok(Some(self.candidates_of(self.search(searcher, terms).await?)))
    }

    pub(super) fn candidates_of(self, found: Matches) -> Candidates {
        let through = match found.resume_at {
            Some(next) => before(Index(next), self.direction),
            None => end(self.range, self.direction),
        };
        Candidates { indexes: found.indexes.into_iter().map(Index).collect(), through }
    }

    async fn search(self, searcher: Searcher, terms: &TermQuery) -> Result<Matches, ReadError> {
        // A short search in memory costs less than the handover to a blocking thread, so it is tried here first.
        if !searcher.view.has_files_in(self.range) && searcher.index.is_in_memory(self.range) {
            let found = searcher.search(terms, self, &mut { INLINE_BUDGET })?;
            if found.resume_at.is_none() || found.indexes.len() == self.bounds.entries {
                return Ok(found);
            }
        }
        let terms = terms.clone();
        searcher.run(move |searcher| searcher.search(&terms, self, &mut { limits::PAGE_CANDIDATES })).await
    }

    /// Reads the first candidates as they are stored.
    pub(crate) async fn read(
        self,
        view: &ReadView,
        candidates: Option<Candidates>,
    ) -> Result<Page, ReadError> {
        let Some(Candidates { indexes, through }) = candidates else {
            return view.read_range(self.range, self.direction, self.bounds).await;
        };
        let (entries, examined) = view.read_at(&indexes, self.bounds.bytes).await?;
        Ok(Page {
            entries,
            through: indexes.get(examined).map_or(through, |unread| before(*unread, self.direction)),
        })
    }
}

/// A view with a tag index that continues where its files end. Its searches do blocking I/O.
pub(crate) struct Searcher {
    view: ReadView,
    index: IndexView,
    /// The files and the tag index together cover the log up to this index.
    through: Index,
}

impl Searcher {
    /// Waits until the tag index covers `range`, which must have been applied before the view was taken.
    pub(crate) async fn new(view: ReadView, range: Range, deadline: Instant) -> Result<Searcher, ReadError> {
        let searcher = Searcher::partial(view, range, deadline).await?;
        if searcher.through < range.through {
            Err(Behind { through: searcher.through }.into())
        } else {
            Ok(searcher)
        }
    }

    /// As [`Searcher::new`], but it ends earlier if the tag index is stalled.
    async fn partial(view: ReadView, range: Range, deadline: Instant) -> Result<Searcher, ReadError> {
        let unsealed = view.unsealed(range);
        let index = view.handle.tag_index().view(unsealed.unwrap_or_default().through, deadline).await?;
        // The index forgets what a later manifest has sealed.
        if unsealed.is_some_and(|unsealed| unsealed.after.next() < view.handle.first_unsealed()) {
            return Err(ReadError::Pending);
        }
        let through = index.through().max(view.history.manifest.sealed_through).min(range.through);
        Ok(Searcher { view, index, through })
    }

    /// Searches the parts of the log one after the other. If the page or the budget ends first, the result says where to resume.
    pub(super) fn search(
        &self,
        query: &TermQuery,
        scan: Scan,
        budget: &mut usize,
    ) -> Result<Matches, ReadError> {
        let Scan { range, direction, bounds } = scan;
        let items = tag_index::items(query);
        let mut indexes = Vec::new();
        for (number, (part, file)) in self.parts(range, direction).enumerate() {
            let span = Span { first: part.after.next().0, last: part.through.0 };
            let limit = bounds.entries - indexes.len();
            // The first part is searched even without a budget, so that every search advances.
            let is_exhausted = number > 0 && *budget == 0;
            if limit == 0 || is_exhausted {
                let start = if direction == Direction::Forward { span.first } else { span.last };
                return Ok(Matches { indexes, resume_at: Some(start) });
            }
            let found = match file {
                Some(file) => self
                    .view
                    .read_file(file, |reader| reader.search(&items, span, direction, limit, budget))?,
                None => {
                    // A damaged tag index is rebuilt, so for the reader it is only behind.
                    let behind =
                        |_| Behind { through: self.view.handle.tag_index().current_view().through() };
                    self.index.search(&items, part, direction, limit, budget).map_err(behind)?
                }
            };
            indexes.extend(found.indexes);
            if found.resume_at.is_some() {
                return Ok(Matches { indexes, ..found });
            }
        }
        Ok(Matches { indexes, resume_at: None })
    }

    /// Splits a range by where its postings are, in the order of the scan: in a file, or in the tag index for `None`.
    fn parts(
        &self,
        range: Range,
        direction: Direction,
    ) -> impl Iterator<Item = (Range, Option<&HistoryFile>)> {
        let files = self.view.files(range, direction).map(move |file| {
            let overlap =
                Range { after: file.after.max(range.after), through: file.through.min(range.through) };
            (overlap, Some(file))
        });
        let unsealed = self.view.unsealed(range).map(|part| (part, None));
        let (before_files, after_files) = match direction {
            Direction::Forward => (None, unsealed),
            Direction::Backward => (unsealed, None),
        };
        before_files.into_iter().chain(files).chain(after_files)
    }

    /// The last match of each query up to `through`, which is applied; index 0 if there is none. The list ends early where
    /// the budget does, and is empty if the tag index is stalled.
    pub(crate) async fn last_matches(
        view: &ReadView,
        queries: Vec<TermQuery>,
        through: Index,
        deadline: Instant,
    ) -> Result<Vec<Index>, ReadError> {
        let range = Range { after: Index(0), through };
        let searcher = Searcher::partial(view.clone(), range, deadline).await?;
        if searcher.through < through {
            return Ok(Vec::new());
        }
        let is_in_memory = view.history.manifest.files.is_empty() && searcher.index.is_in_memory(range);
        let search = move |searcher: &Searcher| {
            let scan = Scan { range, direction: Direction::Backward, bounds: PageSize::ONE };
            let (mut budget, mut indexes) = (limits::PAGE_CANDIDATES, Vec::new());
            for query in &queries {
                let found = searcher.search(query, scan, &mut budget)?;
                match found.indexes.first() {
                    Some(last) => indexes.push(Index(*last)),
                    // The budget ended before the search did.
                    None if found.resume_at.is_some() => break,
                    None => indexes.push(Index(0)),
                }
            }
            Ok(indexes)
        };
        if is_in_memory {
            return search(&searcher);
        }
        searcher.run(search).await
    }

    fn first_matches<const N: usize>(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<[FirstMatch; N], ReadError> {
        let scan =
            Scan::forward(Range { after, through: self.through }, PageSize { entries: N, ..PageSize::ONE });
        let found = self.search(query, scan, budget)?;
        Ok(std::array::from_fn(|at| match (found.indexes.get(at), found.resume_at) {
            (Some(index), _) => FirstMatch::Found(Index(*index)),
            (None, Some(_)) => FirstMatch::Exhausted,
            (None, None) => FirstMatch::Clear,
        }))
    }

    /// Runs lookups on a blocking thread.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        lookups: impl FnOnce(&Searcher) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        // The semaphore is never closed. The permit outlives a request that is cancelled.
        let permit = SEARCH_PERMITS.acquire().await.ok();
        run_blocking(move || {
            let _permit = permit;
            lookups(&self)
        })
        .await
    }

    /// Runs a search of the resolver; `None` if it must be repeated.
    pub(crate) fn resolve(&self, search: &Search) -> Option<SearchResult> {
        let source =
            ResolverSource { searcher: self, recent: RefCell::default(), is_invalid: Cell::default() };
        match search.run(&source) {
            Err(ReadError::Cold(_)) => Some(SearchResult::Unavailable),
            Ok(result) if !source.is_invalid.get() => Some(result),
            Ok(_) | Err(_) => None,
        }
    }
}

impl Postings for Searcher {
    type Error = ReadError;

    fn find(&self, query: &TermQuery, range: Range, limit: usize) -> Result<(Vec<Index>, Index), ReadError> {
        if range.through > self.through {
            return Err(Behind { through: self.through }.into());
        }
        let scan = Scan::forward(range, PageSize { entries: limit, ..PageSize::ONE });
        let found = self.search(query, scan, &mut (LOOKUP_BUDGET + limit * BUDGET_PER_MATCH))?;
        let through = found.resume_at.map_or(range.through, |next| Index(next).previous());
        Ok((found.indexes.into_iter().map(Index).collect(), through))
    }
}

/// The log as one search of the resolver sees it.
struct ResolverSource<'a> {
    searcher: &'a Searcher,
    /// The entries that were last read from the slots, and the index of the first.
    recent: RefCell<(Index, Vec<LogEntry>)>,
    /// Whether the table of tombstones could not be used.
    is_invalid: Cell<bool>,
}

impl ResolverSource<'_> {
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
}

impl Source for ResolverSource<'_> {
    type Error = ReadError;

    fn hasher(&self) -> TermHasher {
        self.searcher.view.handle.hasher()
    }

    fn through(&self) -> Index {
        self.searcher.through
    }

    fn change_count(&self) -> u64 {
        self.searcher.view.history.manifest.change_count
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

    fn view(&self, index: Index, entry: Entry) -> Option<Entry> {
        let Ok(visible) = self.searcher.view.visible(index, entry) else {
            // This method cannot fail, so `resolve` discards the search's result instead.
            self.is_invalid.set(true);
            return None;
        };
        visible
    }
}
