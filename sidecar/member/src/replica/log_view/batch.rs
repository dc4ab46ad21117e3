//! Pages of many queries with one search and one read, so that they share the handovers between threads, and blocks.
//!
//! A page that the shared budgets would cut short is left out. Otherwise even a short stream could take two pages, and a deletion
//! could fall between them.

use super::entries::Page;
use super::search::{Candidates, Scan, Searcher};
use super::view::{ReadError, ReadView};
use crate::replica::driver::PageSize;
use synod_log::query::{QueryItem, TermQuery};
use synod_log::reads::StateFilter;
use synod_log::value::LogEntry;
use synod_log::{Index, limits};

/// A query with more candidates is left out, so that it does not use the budget of the others.
const MAX_CANDIDATES: usize = 256;

/// One forward scan of a batch.
pub struct BatchScan {
    /// Its range and limits.
    pub scan: Scan,
    /// The terms that its entries have.
    pub query: TermQuery,
    /// The items of the query if the scan reads state, and otherwise none.
    pub state_items: Vec<QueryItem>,
}

impl Searcher {
    /// Searches and reads scans that end where this searcher does, in one handover to a blocking thread. The scans share `bounds` and
    /// the search budget of one page. Each gets the filter of its state, and its entries as they are stored, or `None` if they were
    /// cut short. The list ends early when the bounds or the budget are used up.
    pub async fn read_batch(
        self,
        scans: Vec<BatchScan>,
        bounds: PageSize,
    ) -> Result<Vec<(Option<Page>, StateFilter)>, ReadError> {
        self.run(move |searcher| {
            let (candidates, filters): (Vec<_>, Vec<_>) =
                searcher.search_batch(scans, bounds.entries)?.into_iter().unzip();
            let pages = searcher.view.read_candidates(candidates, bounds.bytes)?;
            Ok(pages.into_iter().zip(filters).collect())
        })
        .await
    }

    fn search_batch(
        &self,
        scans: Vec<BatchScan>,
        mut limit: usize,
    ) -> Result<Vec<(Option<Candidates>, StateFilter)>, ReadError> {
        let (mut budget, mut all) = (limits::PAGE_CANDIDATES, Vec::new());
        for BatchScan { mut scan, query, state_items } in scans {
            if limit == 0 || budget == 0 {
                break;
            }
            let filter = self.with_source(self.through, |source| StateFilter::load(source, &state_items))?;
            scan.range.after = scan.range.after.max(filter.start(&state_items));
            let wanted = scan.bounds.entries;
            scan.bounds.entries = wanted.min(limit).min(MAX_CANDIDATES);
            let found = self.search(&query, scan, &mut budget)?;
            let is_cut_short = found.resume_at.is_some() && found.indexes.len() != wanted;
            if is_cut_short {
                all.push((None, filter));
                continue;
            }
            limit -= found.indexes.len();
            all.push((Some(scan.candidates_of(found)), filter));
        }
        Ok(all)
    }
}

impl ReadView {
    /// Reads about `bytes` of the candidates, as they are stored. A page is `None` unless all its candidates were read. Does
    /// blocking I/O.
    fn read_candidates(
        &self,
        mut all: Vec<Option<Candidates>>,
        bytes: usize,
    ) -> Result<Vec<Option<Page>>, ReadError> {
        // Leave out queries that need object storage: the batch shares one read, which would fail for all of them.
        for query in &mut all {
            query.take_if(|found| {
                found.indexes.first().is_some_and(|index| self.evicted_file(*index).is_some())
            });
        }
        let mut wanted = Vec::from_iter(all.iter().flatten().flat_map(|found| &found.indexes).copied());
        wanted.sort_unstable();
        wanted.dedup();
        let (stored, examined) = self.blocking_read_at(&wanted, bytes)?;
        let first_unread = wanted.get(examined).copied();
        Ok(all.into_iter().map(|found| complete_page(found?, &stored, first_unread)).collect())
    }
}

/// Takes one query's page from the entries that the batch has read; `None` if that read ended before its last candidate.
fn complete_page(
    candidates: Candidates,
    stored: &[(Index, LogEntry)],
    first_unread: Option<Index>,
) -> Option<Page> {
    if let (Some(last), Some(first_unread)) = (candidates.indexes.last(), first_unread)
        && *last >= first_unread
    {
        return None;
    }
    let mut entries = Vec::with_capacity(candidates.indexes.len());
    for index in &candidates.indexes {
        if let Ok(position) = stored.binary_search_by_key(index, |(at, _)| *at) {
            entries.push(stored[position].clone());
        }
    }
    Some(Page { entries, through: candidates.through })
}
