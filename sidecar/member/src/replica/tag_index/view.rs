//! Searches in the index as it was at one moment.

use super::state::State;
use std::sync::Arc;
use synod_index::{Direction, Item, Matches, Span};
use synod_log::query::{QueryItem, TermHash, TermQuery};
use synod_log::resolver::FirstMatch;
use synod_log::{Index, limits};

/// Why a search failed. After damage, a rebuild is under way, and a later view can be searched again.
pub(crate) type IndexError = synod_index::Error;

/// Matches that a count keeps in memory.
const COUNT_PAGE: u64 = 4_096;
/// A count's budget for each match that it may find.
const COUNT_BUDGET_PER_MATCH: u64 = 4;

/// The indexes `(after, through]`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexRange {
    pub(crate) after: Index,
    pub(crate) through: Index,
}

/// The index at one moment. It covers every retained entry up to [`IndexView::through`], without a hole.
///
/// Trimmed entries may be missing: the log's first index *after* a search says what it covered. Searches compare hashes,
/// and their queries need at least one item.
#[derive(Clone, Debug)]
pub(crate) struct IndexView {
    state: Arc<State>,
    view: synod_index::View,
    through: Index,
}

impl IndexView {
    pub(super) fn new(state: Arc<State>) -> IndexView {
        let (view, position) = (state.index.view(), state.log.position());
        // Entries after the last one with terms need no index.
        let through = match Index(view.through()) {
            covered if covered < position.last_tagged => covered,
            _ => position.index,
        };
        IndexView { state, view, through }
    }

    /// The last index that the view covers. It is applied here.
    pub(crate) fn through(&self) -> Index {
        self.through
    }

    fn span(&self, IndexRange { after, through }: IndexRange) -> Span {
        Span { first: after.0.saturating_add(1), last: through.min(self.through).0 }
    }

    /// False only if certainly no entry in `(after, through()]` matches. Never blocks.
    pub(super) fn may_match(&self, query: &TermQuery, after: Index) -> bool {
        let may_exist = |term: &TermHash| {
            !self.view.is_absent(term.0, self.span(IndexRange { after, through: self.through }))
        };
        let may_match = |item: &QueryItem<TermHash>| {
            item.tags.iter().all(may_exist) && (item.types.is_empty() || item.types.iter().any(may_exist))
        };
        query.matches_all() || query.items.iter().any(may_match)
    }

    /// Whether a search in `range` reads no file.
    pub(crate) fn is_in_memory(&self, range: IndexRange) -> bool {
        self.view.is_in_memory(self.span(range))
    }

    /// Finds up to `limit` matches in `range`, as far as the view covers that. Blocks. See
    /// [`synod_index::View::search`] for the budget.
    ///
    /// # Panics
    /// If the query has no items: the index would find nothing where everything matches.
    pub(crate) fn search(
        &self,
        query: &TermQuery,
        range: IndexRange,
        direction: Direction,
        limit: usize,
        budget: &mut usize,
    ) -> Result<Matches, IndexError> {
        assert!(!query.matches_all(), "a query without items needs no index");
        let hashes = |terms: &[TermHash]| terms.iter().map(|term| term.0).collect();
        let item =
            |item: &QueryItem<TermHash>| Item { any_of: hashes(&item.types), all_of: hashes(&item.tags) };
        let items: Vec<Item> = query.items.iter().map(item).collect();
        let found = self.view.search(&items, self.span(range), direction, limit, budget);
        found.inspect_err(|error| self.state.report(error))
    }

    /// Finds the first match in `(after, through()]`. Blocks.
    pub(crate) fn first_match(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, IndexError> {
        let found =
            self.search(query, IndexRange { after, through: self.through }, Direction::Forward, 1, budget)?;
        Ok(match (found.indexes.first(), found.resume_at) {
            (Some(index), _) => FirstMatch::Found(Index(*index)),
            (None, Some(_)) => FirstMatch::Exhausted,
            (None, None) => FirstMatch::Clear,
        })
    }

    /// Counts the matches in `(after, through()]`, up to `limit`. Blocks. Its work is proportional to `limit`, so for a
    /// query whose candidates rarely match the result is a lower bound.
    pub(crate) fn count(&self, query: &TermQuery, mut after: Index, limit: u64) -> Result<u64, IndexError> {
        let budget = usize::try_from(limit.saturating_mul(COUNT_BUDGET_PER_MATCH)).unwrap_or(usize::MAX);
        let (mut budget, mut count) = (budget.max(limits::PAGE_CANDIDATES), 0);
        while count < limit && budget > 0 {
            let page = (limit - count).min(COUNT_PAGE) as usize;
            let found = self.search(
                query,
                IndexRange { after, through: self.through },
                Direction::Forward,
                page,
                &mut budget,
            )?;
            count += found.indexes.len() as u64;
            let Some(next) = found.resume_at else { break };
            after = Index(next).previous();
        }
        Ok(count)
    }
}
