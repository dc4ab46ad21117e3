//! Searches in the index as it was at one moment.

use super::state::State;
use std::sync::Arc;
use synod_files::index::{Direction, Item, Matches, Span};
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::{QueryItem, TermHash, TermQuery};

/// A query as the tag index and history files take it.
///
/// # Panics
/// If the query has no items: an index would find nothing where everything matches.
pub(crate) fn items(query: &TermQuery) -> Vec<Item> {
    assert!(!query.matches_all(), "a query without items needs no index");
    let hashes = |terms: &[TermHash]| terms.iter().map(|term| term.0).collect();
    let item = |item: &QueryItem<TermHash>| Item { any_of: hashes(&item.types), all_of: hashes(&item.tags) };
    query.items.iter().map(item).collect()
}

/// The index at one moment. It covers every entry up to [`IndexView::through`] that was not sealed or trimmed by then, without
/// a hole. Searches compare hashes.
#[derive(Clone, Debug)]
pub struct IndexView {
    state: Arc<State>,
    view: synod_files::index::View,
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
    pub fn through(&self) -> Index {
        self.through
    }

    fn span(&self, Range { after, through }: Range) -> Span {
        Span { first: after.0.saturating_add(1), last: through.min(self.through).0 }
    }

    /// False only if certainly no entry in `(after, through()]` matches. Never blocks.
    pub(super) fn may_match(&self, query: &TermQuery, after: Index) -> bool {
        let may_exist =
            |term: &TermHash| !self.view.is_absent(term.0, self.span(Range { after, through: self.through }));
        let may_match = |item: &QueryItem<TermHash>| {
            item.tags.iter().all(may_exist) && (item.types.is_empty() || item.types.iter().any(may_exist))
        };
        query.matches_all() || query.items.iter().any(may_match)
    }

    /// Whether a search in `range` reads no file.
    pub(crate) fn is_in_memory(&self, range: Range) -> bool {
        self.view.is_in_memory(self.span(range))
    }

    /// Finds up to `limit` matches in `range`, as far as the view covers that. Blocks. See
    /// [`synod_files::index::View::search`] for the budget. After damage, a rebuild is under way, and a later view can be searched.
    pub(crate) fn search(
        &self,
        items: &[Item],
        range: Range,
        direction: Direction,
        limit: usize,
        budget: &mut usize,
    ) -> Result<Matches, synod_files::index::Error> {
        let found = self.view.search(items, self.span(range), direction, limit, budget);
        found.inspect_err(|error| self.state.report(error))
    }
}
