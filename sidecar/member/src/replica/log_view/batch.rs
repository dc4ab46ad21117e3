//! Pages of many queries with one search and one read, so that they share the handovers between threads, and blocks.

use super::entries::Page;
use super::search::{Candidates, Scan, Searcher};
use super::view::{ReadError, ReadView};
use synod_log::history::Range;
use synod_log::query::TermQuery;
use synod_log::{Index, limits};
use tokio::time::Instant;

impl ReadView {
    /// The candidates of the first of these forward scans, which end at `through`: together at most `limit`, and within the
    /// budget of one page.
    pub(crate) async fn search_batch(
        &self,
        scans: Vec<(Scan, TermQuery)>,
        through: Index,
        mut limit: usize,
        deadline: Instant,
    ) -> Result<Vec<Candidates>, ReadError> {
        let searcher = Searcher::new(self.clone(), Range { after: Index(0), through }, deadline).await?;
        let search = move |searcher: &Searcher| {
            let (mut budget, mut all) = (limits::PAGE_CANDIDATES, Vec::new());
            for (mut scan, query) in scans {
                if limit == 0 || budget == 0 {
                    break;
                }
                scan.bounds.entries = scan.bounds.entries.min(limit);
                let found = searcher.search(&query, scan, &mut budget)?;
                limit -= found.indexes.len();
                all.push(scan.candidates_of(found));
            }
            Ok(all)
        };
        searcher.run(search).await
    }

    /// Reads about `bytes` of the candidates, as they are stored. A page is `None` if not even its first candidate was read.
    pub(crate) async fn read_batch(
        &self,
        all: Vec<Candidates>,
        bytes: usize,
    ) -> Result<Vec<Option<Page>>, ReadError> {
        // One evicted entry would end the read for all.
        let is_local = |found: &Candidates| {
            found.indexes.first().is_none_or(|index| self.evicted_file(*index).is_none())
        };
        let all = Vec::from_iter(all.into_iter().map(|found| Some(found).filter(is_local)));
        let mut wanted = Vec::from_iter(all.iter().flatten().flat_map(|found| &found.indexes).copied());
        wanted.sort_unstable();
        wanted.dedup();
        let (stored, examined) = self.read_at(&wanted, bytes).await?;
        let is_read = |index: &Index| wanted.get(examined).is_none_or(|unread| index < unread);
        let find =
            |index: &Index| Some(stored[stored.binary_search_by_key(index, |(at, _)| *at).ok()?].clone());
        let page = |Candidates { indexes, through }: Candidates| {
            let (read, unread) = indexes.split_at(indexes.partition_point(is_read));
            (!read.is_empty() || unread.is_empty()).then(|| Page {
                entries: read.iter().filter_map(find).collect(),
                through: unread.first().map_or(through, |index| index.previous()),
            })
        };
        Ok(all.into_iter().map(|found| found.and_then(page)).collect())
    }
}
