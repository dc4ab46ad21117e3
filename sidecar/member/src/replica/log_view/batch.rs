//! Pages of many queries with one search and one read, so that they share the handovers between threads, and blocks.
//!
//! A page that the shared budgets would cut short is left out. Otherwise even a short stream could take two pages, and a deletion
//! could fall between them.

use super::entries::Page;
use super::search::{Candidates, Scan, Searcher};
use super::view::{ReadError, ReadView};
use synod_log::history::Range;
use synod_log::query::{QueryItem, TermQuery};
use synod_log::reads::StateFilter;
use synod_log::value::LogEntry;
use synod_log::{Index, limits};
use tokio::time::Instant;

/// A query with more candidates is left out, so that it does not use the budget of the others.
const MAX_CANDIDATES: usize = 256;

impl ReadView {
    /// Searches for the candidates of these forward scans, which end at `through`. They share `limit` and the budget of one page. A
    /// scan that was cut short gives `None`, and the list ends early when the limit or the budget is used up. Each scan has the items of its
    /// query if it reads state, and gets their filter.
    pub async fn search_batch(
        &self,
        scans: Vec<(Scan, TermQuery, Vec<QueryItem>)>,
        through: Index,
        mut limit: usize,
        deadline: Instant,
    ) -> Result<Vec<(Option<Candidates>, StateFilter)>, ReadError> {
        let searcher = Searcher::new(self.clone(), Range { after: Index(0), through }, deadline).await?;
        let search = move |searcher: &Searcher| {
            let (mut budget, mut all) = (limits::PAGE_CANDIDATES, Vec::new());
            for (mut scan, query, items) in scans {
                if limit == 0 || budget == 0 {
                    break;
                }
                let filter = searcher.with_source(through, |source| StateFilter::load(source, &items))?;
                scan.range.after = scan.range.after.max(filter.start(&items));
                let wanted = scan.bounds.entries;
                scan.bounds.entries = wanted.min(limit).min(MAX_CANDIDATES);
                let found = searcher.search(&query, scan, &mut budget)?;
                let is_cut_short = found.resume_at.is_some() && found.indexes.len() != wanted;
                if is_cut_short {
                    all.push((None, filter));
                    continue;
                }
                limit -= found.indexes.len();
                all.push((Some(scan.candidates_of(found)), filter));
            }
            Ok(all)
        };
        searcher.run(search).await
    }

    /// Reads about `bytes` of the candidates, as they are stored. A page is `None` unless all its candidates were read.
    pub async fn read_batch(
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
        let (stored, examined) = self.read_at(&wanted, bytes).await?;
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
