//! Pages of the entries that match a query: the tag index proposes candidates, and the entries themselves decide.

use super::pages::{self, PagePermit};
use crate::api::convert;
use crate::api::failure::{self, Result};
use crate::replica::driver::{Handle, PageSize};
use crate::replica::shared::Shared;
use crate::replica::tag_index::{Behind, IndexError, IndexRange, IndexView, TagIndex};
use crate::runtime::blocking::run_blocking;
use std::time::Duration;
use synod_index::Direction;
use synod_log::query::{Query, TermQuery};
use synod_log::value::LogEntry;
use synod_log::{Index, limits};
use synod_proto::v1;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The budget of a search in memory that runs on the request's own thread.
const INLINE_BUDGET: usize = 4_096;
/// Pause before a search that failed is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Permits for searches on blocking threads, so that costly queries leave threads for other reads.
static SEARCH_PERMITS: Semaphore = Semaphore::const_new(4);

/// The matches in a part of the log.
#[derive(Debug)]
pub(in crate::api) struct Matches {
    /// Each with its index, in the order of the search.
    pub(in crate::api) entries: Vec<(Index, LogEntry)>,
    /// The last index that was searched; the lowest one if the search went backwards.
    pub(in crate::api) through: Index,
}

/// A search for one page.
#[derive(Clone, Copy)]
struct PageSearch<'a> {
    query: &'a Query,
    /// It is applied.
    range: IndexRange,
    direction: Direction,
    bounds: PageSize,
}

/// The indexes that may match, in the order of the search, and the last index that was searched for them.
struct Candidates {
    indexes: Vec<Index>,
    through: Index,
}

/// Returns the first matches in `range`, which is applied, oldest first, within `bounds`.
/// The search advances by one index at least, unless the range is empty.
///
/// # Errors
/// `COMPACTED` if entries after `range.after` were trimmed, `BEHIND` at the deadline, or an error of the storage.
pub(in crate::api) async fn matches(
    shared: &Shared,
    query: &Query,
    range: IndexRange,
    bounds: PageSize,
    deadline: Instant,
) -> Result<Matches> {
    Ok(first_matches(&shared.handle(), query, range, bounds, deadline).await?.0)
}

/// As [`matches`], with the permit for the page's memory.
pub(in crate::api) async fn first_matches(
    handle: &Handle,
    query: &Query,
    range: IndexRange,
    bounds: PageSize,
    deadline: Instant,
) -> Result<(Matches, Option<PagePermit>)> {
    PageSearch { query, range, direction: Direction::Forward, bounds }.run(handle, deadline).await
}

/// Returns the last matches up to `newest`, which is applied, among the retained entries, newest first.
///
/// # Errors
/// `BEHIND` at the deadline, or an error of the storage.
pub(in crate::api) async fn last_matches(
    handle: &Handle,
    query: &Query,
    newest: Index,
    bounds: PageSize,
    deadline: Instant,
) -> Result<(Matches, Option<PagePermit>)> {
    loop {
        let first = handle.first_index();
        let search = PageSearch {
            query,
            range: IndexRange { after: first.previous(), through: newest },
            direction: Direction::Backward,
            bounds,
        };
        match search.run(handle, deadline).await {
            Err(_) if handle.first_index() > first && Instant::now() < deadline => {}
            page => return page,
        }
    }
}

impl Matches {
    /// The entries, as messages.
    pub(in crate::api) fn into_messages(self) -> Vec<v1::Entry> {
        self.entries.into_iter().map(|(index, logged)| convert::entry(index.0, logged)).collect()
    }
}

impl PageSearch<'_> {
    /// Returns the page, and the permit for its memory. Fails as [`matches`] does, but backwards only if a trim has
    /// removed entries that the page covers.
    async fn run(self, handle: &Handle, deadline: Instant) -> Result<(Matches, Option<PagePermit>)> {
        let check_retained = |lowest: Index| match handle.first_index() {
            first if lowest < first => Err(Box::new(failure::compacted(first, None))),
            _ => Ok(()),
        };
        let is_forward = self.direction == Direction::Forward;
        if is_forward {
            check_retained(self.range.after.next())?;
        }
        let Candidates { indexes, mut through } = self.candidates(handle.tag_index(), deadline).await?;
        let found = match indexes.is_empty() {
            true => Ok((Vec::new(), None)),
            false => {
                pages::read_with_permit(handle, || handle.try_entries_at(&indexes, self.bounds.bytes)).await
            }
        };
        if let Ok((found, _)) = &found
            && let Some(unread) = indexes.get(found.len())
        {
            through = self.before(*unread);
        }
        // Checked last: a trim takes entries from the index and from the disk.
        check_retained(if is_forward { self.range.after.next() } else { through })?;
        let (found, permit) = found.map_err(|error| {
            tracing::error!(%error, "the log cannot be read");
            failure::storage_error(&error)
        })?;
        let entries = indexes.into_iter().zip(found).filter(|(_, logged)| self.query.matches(&logged.entry));
        Ok((Matches { entries: entries.collect(), through }, permit))
    }

    /// The index that the search reaches just before this one.
    fn before(&self, index: Index) -> Index {
        match self.direction {
            Direction::Forward => index.previous(),
            Direction::Backward => index.next(),
        }
    }

    /// The last index of the range in the order of the search.
    fn end(&self) -> Index {
        match self.direction {
            Direction::Forward => self.range.through.max(self.range.after),
            Direction::Backward => self.range.after.next(),
        }
    }

    /// Every index is a candidate.
    fn scan(&self) -> Candidates {
        let all = (self.range.after.0.saturating_add(1)..=self.range.through.0).map(Index);
        let indexes: Vec<Index> = match self.direction {
            Direction::Forward => all.take(self.bounds.entries.max(1)).collect(),
            Direction::Backward => all.rev().take(self.bounds.entries.max(1)).collect(),
        };
        Candidates { through: indexes.last().copied().unwrap_or(self.end()), indexes }
    }

    async fn candidates(mut self, index: &TagIndex, deadline: Instant) -> Result<Candidates, Behind> {
        if self.query.matches_all() || self.range.after >= self.range.through {
            return Ok(self.scan());
        }
        let terms = self.query.terms();
        loop {
            let view = index.view_unless_stalled(self.range.through, deadline).await?;
            let covered = view.through();
            if covered < self.range.through {
                // The index cannot grow on this disk. Reads and claims must go on, since they may lead to a trim.
                match self.direction {
                    Direction::Forward if covered > self.range.after => self.range.through = covered,
                    _ => return Ok(self.scan()),
                }
            }
            match self.search(view, &terms).await {
                Ok(found) => {
                    let through = found.resume_at.map_or(self.end(), |next| self.before(Index(next)));
                    return Ok(Candidates {
                        indexes: found.indexes.into_iter().map(Index).collect(),
                        through,
                    });
                }
                Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_DELAY).await,
                Err(_) => return Err(Behind { through: index.current_view().through() }),
            }
        }
    }

    async fn search(&self, view: IndexView, terms: &TermQuery) -> Result<synod_index::Matches, IndexError> {
        let (range, direction, limit) = (self.range, self.direction, self.bounds.entries.max(1));
        if view.is_in_memory(self.range) {
            let found = view.search(terms, range, direction, limit, &mut { INLINE_BUDGET })?;
            if found.resume_at.is_none() || found.indexes.len() == limit {
                return Ok(found);
            }
        }
        // The semaphore is never closed. The permit outlives a request that is cancelled.
        let (permit, terms) = (SEARCH_PERMITS.acquire().await.ok(), terms.clone());
        run_blocking(move || {
            let _permit = permit;
            view.search(&terms, range, direction, limit, &mut { limits::PAGE_CANDIDATES })
        })
        .await
    }
}
