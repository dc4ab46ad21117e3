//! Pages of many queries with one search and one read, so that they share the handovers between threads, and blocks.
//!
//! A page that the shared budgets would cut short is left out. Otherwise even a short stream could take two pages, and a deletion
//! could fall between them.

use super::entries::Page;
use super::search::{Candidates, Scan, Searcher};
use super::view::{ReadError, ReadView};
use synod_log::history::Range;
use synod_log::query::TermQuery;
use synod_log::{Index, limits};
use tokio::time::Instant;

/// A query with more candidates is left out, so that it does not use the budget of the others.
const MAX_CANDIDATES: usize = 256;

impl ReadView {
    /// The candidates of the first of these forward scans, which end at `through`: together at most `limit`, and within the
    /// budget of one page.
    pub(crate) async fn search_batch(
        &self,
        scans: Vec<(Scan, TermQuery)>,
        through: Index,
        mut limit: usize,
        deadline: Instant,
    ) -> Result<Vec<Option<Candidates>>, ReadError> {
        let searcher = Searcher::new(self.clone(), Range { after: Index(0), through }, deadline).await?;
        let search = move |searcher: &Searcher| {
            let (mut budget, mut all) = (limits::PAGE_CANDIDATES, Vec::new());
            for (mut scan, query) in scans {
                if limit == 0 || budget == 0 {
                    break;
                }
                let wanted = scan.bounds.entries;
                scan.bounds.entries = wanted.min(limit).min(MAX_CANDIDATES);
                let found = Some(searcher.search(&query, scan, &mut budget)?)
                    .filter(|found| found.resume_at.is_none() || found.indexes.len() == wanted);
                limit -= found.as_ref().map_or(0, |found| found.indexes.len());
                all.push(found.map(|found| scan.candidates_of(found)));
            }
            Ok(all)
        };
        searcher.run(search).await
    }

    /// Reads about `bytes` of the candidates, as they are stored. A page is `None` unless all its candidates were read.
    pub(crate) async fn read_batch(
        &self,
        all: Vec<Option<Candidates>>,
        bytes: usize,
    ) -> Result<Vec<Option<Page>>, ReadError> {
        // One evicted entry would end the read for all.
        let is_local = |found: &Candidates| {
            found.indexes.first().is_none_or(|index| self.evicted_file(*index).is_none())
        };
        let all = Vec::from_iter(all.into_iter().map(|found| found.filter(is_local)));
        let mut wanted = Vec::from_iter(all.iter().flatten().flat_map(|found| &found.indexes).copied());
        wanted.sort_unstable();
        wanted.dedup();
        let (stored, examined) = self.read_at(&wanted, bytes).await?;
        let is_read = |index: &Index| wanted.get(examined).is_none_or(|unread| index < unread);
        let find =
            |index: &Index| Some(stored[stored.binary_search_by_key(index, |(at, _)| *at).ok()?].clone());
        let page = |Candidates { indexes, through }: Candidates| {
            indexes
                .last()
                .is_none_or(is_read)
                .then(|| Page { entries: indexes.iter().filter_map(find).collect(), through })
        };
        Ok(all.into_iter().map(|found| found.and_then(page)).collect())
    }
}
