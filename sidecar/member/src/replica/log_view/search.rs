//! Searches the postings of the files and the tag index as one index. It compares hashes, and finds deleted entries too.

use super::entries::{Page, before, end};
use super::view::{ReadError, ReadView};
use crate::replica::driver::PageSize;
use crate::replica::tag_index::{self, Behind, IndexView};
use synod_files::index::{Direction, Item, Matches, Span};
use synod_log::history::Range;
use synod_log::query::TermQuery;
use synod_log::queues::Postings;
use synod_log::reads::FirstMatch;
use synod_log::{Index, limits};
use synod_net::runtime::blocking::run_blocking;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The budget of a search in memory that runs on the request's own thread.
const INLINE_BUDGET: usize = 4_096;
/// The budget of a lookup for queues, and what each match that it may find adds to that.
const LOOKUP_BUDGET: usize = 1_024;
const BUDGET_PER_MATCH: usize = 8;

/// Permits for searches on blocking threads, so that costly queries leave threads for other reads.
static SEARCH_PERMITS: Semaphore = Semaphore::const_new(4);

/// Where one page comes from.
#[derive(Clone, Copy, Debug)]
pub struct Scan {
    /// The indexes to scan, all of which this member has applied.
    pub range: Range,
    /// Whether the oldest or the newest entries come first.
    pub direction: Direction,
    /// The limits of one page.
    pub bounds: PageSize,
}

/// The indexes that may match, in the order of the scan, and the last index that was searched for them.
pub struct Candidates {
    pub(super) indexes: Vec<Index>,
    pub(super) through: Index,
}

impl Candidates {
    /// Their number.
    pub fn count(&self) -> usize {
        self.indexes.len()
    }
}

/// Where the postings of a range are.
enum Tier {
    Files,
    TagIndex,
}

impl Scan {
    /// A scan that begins with the oldest entry of `range`.
    pub fn forward(range: Range, bounds: PageSize) -> Scan {
        Scan { range, direction: Direction::Forward, bounds }
    }

    /// Searches the postings for the scan's first candidates; `None` if every entry must be read. The search advances by one index at
    /// least, unless the range is empty.
    pub async fn candidates(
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

    /// Joins the matches in parts of the range, which are given in the order of the log. There must be no match between them.
    fn search_parts<T>(
        self,
        mut parts: impl DoubleEndedIterator<Item = (Range, T)>,
        budget: &mut usize,
        search: impl Fn(Scan, T, &mut usize) -> Result<Matches, ReadError>,
    ) -> Result<Matches, ReadError> {
        let is_forward = self.direction == Direction::Forward;
        let in_scan_order = std::iter::from_fn(|| if is_forward { parts.next() } else { parts.next_back() });
        let mut indexes = Vec::new();
        for (number, (range, source)) in in_scan_order.enumerate() {
            let bounds = PageSize { entries: self.bounds.entries - indexes.len(), ..self.bounds };
            // The first part is searched even without a budget, so that every search advances.
            let is_exhausted = number > 0 && *budget == 0;
            if bounds.entries == 0 || is_exhausted {
                let start = if is_forward { range.after.next() } else { range.through };
                return Ok(Matches { indexes, resume_at: Some(start.0) });
            }
            let found = search(Scan { range, bounds, ..self }, source, budget)?;
            indexes.extend(found.indexes);
            if found.resume_at.is_some() {
                return Ok(Matches { indexes, ..found });
            }
        }
        Ok(Matches { indexes, resume_at: None })
    }

    /// Reads the first candidates as they are stored.
    pub async fn read(self, view: &ReadView, candidates: Option<Candidates>) -> Result<Page, ReadError> {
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
pub struct Searcher {
    pub(super) view: ReadView,
    index: IndexView,
    /// The files and the tag index together cover the log up to this index.
    pub(super) through: Index,
}

impl Searcher {
    /// Waits until the tag index covers `range`, which must have been applied before the view was taken.
    pub async fn new(view: ReadView, range: Range, deadline: Instant) -> Result<Searcher, ReadError> {
        let searcher = Searcher::partial(view, range, deadline).await?;
        if searcher.through < range.through {
            Err(Behind { through: searcher.through }.into())
        } else {
            Ok(searcher)
        }
    }

    /// As [`Searcher::new`], but it ends earlier if the tag index is stalled.
    pub(super) async fn partial(
        view: ReadView,
        range: Range,
        deadline: Instant,
    ) -> Result<Searcher, ReadError> {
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
        let items = tag_index::items(query);
        let sealed_through = self.view.history.manifest.sealed_through;
        let sealed = Range { through: scan.range.through.min(sealed_through), ..scan.range };
        let parts = [
            self.view.has_files_in(scan.range).then_some((sealed, Tier::Files)),
            self.view.unsealed(scan.range).map(|unsealed| (unsealed, Tier::TagIndex)),
        ];
        scan.search_parts(parts.into_iter().flatten(), budget, |part, tier, budget| match tier {
            Tier::Files => self.search_files(&items, part, budget),
            Tier::TagIndex => {
                // A damaged tag index is rebuilt, so for the reader it is only behind.
                let behind =
                    |_| Behind { through: self.view.handle.tag_index().current_view().through() }.into();
                self.index
                    .search(&items, part.range, part.direction, part.bounds.entries, budget)
                    .map_err(behind)
            }
        })
    }

    /// Searches the files that the file index does not rule out.
    fn search_files(&self, items: &[Item], scan: Scan, budget: &mut usize) -> Result<Matches, ReadError> {
        let (store, range) = (self.view.handle.history_store(), scan.range);
        let files = store.file_index().select(&self.view.history.manifest, range, items, budget);
        let parts = files.into_iter().map(|file| {
            (Range { after: file.after.max(range.after), through: file.through.min(range.through) }, file)
        });
        scan.search_parts(parts, budget, |Scan { range, direction, bounds }, file, budget| {
            store.metrics().history_files_searched.inc();
            let span = Span { first: range.after.next().0, last: range.through.0 };
            self.view.read_file(file, |reader| reader.search(items, span, direction, bounds.entries, budget))
        })
    }

    /// Whether a search of the range does no I/O.
    pub(super) fn is_in_memory(&self, range: Range) -> bool {
        range.through <= self.through && !self.view.has_files_in(range) && self.index.is_in_memory(range)
    }

    /// The last match of each query up to `through`, which is applied; index 0 if there is none. The list ends early where
    /// the budget does, and is empty if the tag index is stalled.
    pub async fn last_matches(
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
        let is_in_memory = searcher.is_in_memory(range);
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

    pub(super) fn first_matches<const N: usize>(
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
    pub async fn run<T: Send + 'static>(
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
