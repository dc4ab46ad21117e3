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
    /// It is applied.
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

    /// `None` if every entry is a candidate. The search advances by one index at least, unless the range is empty.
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
            match self.direction {
                Direction::Forward if searcher.through > self.range.after => {
                    self.range.through = searcher.through
                }
                _ => return Ok(None),
            }
        }
        Ok(Some(self.candidates_of(self.search(searcher, terms).await?)))
    }

    pub(super) fn candidates_of(self, found: Matches) -> Candidates {
        let through = found
            .resume_at
            .map_or(end(self.range, self.direction), |next| before(Index(next), self.direction));
        Candidates { indexes: found.indexes.into_iter().map(Index).collect(), through }
    }

    async fn search(self, searcher: Searcher, terms: &TermQuery) -> Result<Matches, ReadError> {
        if searcher.view.files(self.range, self.direction).next().is_none()
            && searcher.index.is_in_memory(self.range)
        {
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

/// A view with a tag index that continues where its files end. Its searches block.
pub(crate) struct Searcher {
    view: ReadView,
    index: IndexView,
    through: Index,
}

impl Searcher {
    /// For searches within `range`, which was applied before the view was taken.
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

    pub(super) fn search(
        &self,
        query: &TermQuery,
        scan: Scan,
        budget: &mut usize,
    ) -> Result<Matches, ReadError> {
        let (Scan { range, direction, bounds }, items) = (scan, tag_index::items(query));
        let files = self.view.files(range, direction).map(|file| {
            (
                Range { after: file.after.max(range.after), through: file.through.min(range.through) },
                Some(file),
            )
        });
        let slots = |when| self.view.unsealed(range).filter(|_| direction == when).map(|range| (range, None));
        let parts = slots(Direction::Backward).into_iter().chain(files).chain(slots(Direction::Forward));
        let mut indexes = Vec::new();
        for (number, (part, file)) in parts.enumerate() {
            let (span, limit) =
                (Span { first: part.after.next().0, last: part.through.0 }, bounds.entries - indexes.len());
            if limit == 0 || number > 0 && *budget == 0 {
                let start = if direction == Direction::Forward { span.first } else { span.last };
                return Ok(Matches { indexes, resume_at: Some(start) });
            }
            let found = match file {
                Some(file) => self
                    .view
                    .read_file(file, |reader| reader.search(&items, span, direction, limit, budget))?,
                None => self
                    .index
                    .search(&items, part, direction, limit, budget)
                    .map_err(|_| Behind { through: self.view.handle.tag_index().current_view().through() })?,
            };
            indexes.extend(found.indexes);
            if found.resume_at.is_some() {
                return Ok(Matches { indexes, ..found });
            }
        }
        Ok(Matches { indexes, resume_at: None })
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
        let search = move || {
            let scan = Scan { range, direction: Direction::Backward, bounds: PageSize::ONE };
            let (mut budget, mut indexes) = (limits::PAGE_CANDIDATES, Vec::new());
            for query in &queries {
                let found = searcher.search(query, scan, &mut budget)?;
                match (found.indexes.first(), found.resume_at) {
                    (None, Some(_)) => break,
                    (index, _) => indexes.push(Index(index.copied().unwrap_or(0))),
                }
            }
            Ok(indexes)
        };
        if is_in_memory {
            return search();
        }
        let permit = SEARCH_PERMITS.acquire().await.ok();
        run_blocking(move || {
            let _permit = permit;
            search()
        })
        .await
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
            result => result.ok().filter(|_| !source.is_invalid.get()),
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
        if let Some(file) = view.evicted_file(index) {
            return Ok(self.evicted_entry(file, index)?.map(|logged| logged.entry));
        }
        if index <= view.history.manifest.sealed_through {
            return Ok(view.sealed_entry(index)?.map(|logged| logged.entry));
        }
        let (first, entries) = &mut *self.recent.borrow_mut();
        let offset = index
            .0
            .checked_sub(first.0)
            .and_then(|offset| usize::try_from(offset).ok())
            .unwrap_or(usize::MAX);
        if let Some(logged) = entries.get(offset) {
            return Ok(Some(logged.entry.clone()));
        }
        let bounds = if offset < entries.len() + READ_AHEAD.entries / 8 { READ_AHEAD } else { PageSize::ONE };
        view.check_slots(index)?;
        (*first, *entries) =
            (index, view.slot_result(index, view.handle.blocking_entries(index, self.through(), bounds))?);
        Ok(entries.first().map(|logged| logged.entry.clone()))
    }

    fn view(&self, index: Index, entry: Entry) -> Option<Entry> {
        self.searcher.view.visible(index, entry).inspect_err(|_| self.is_invalid.set(true)).ok()?
    }
}
