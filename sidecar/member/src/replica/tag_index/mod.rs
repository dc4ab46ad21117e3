//! Reading the tag index: which applied entries have a type, a tag or an idempotency key (docs: design/storage.md, "The tag
//! index"). The data structure is [`synod_files::index`]; the module `indexer` keeps it in step with the log.

mod state;
mod view;
mod watches;

pub(crate) use state::State;
pub(crate) use view::{IndexView, items};
pub use watches::MatchWatch;

use crate::replica::entry_cache::EntryCache;
use crate::replica::memory_budget::MemoryBudget;
use crate::replica::telemetry::Metrics;
use std::sync::Arc;
use synod_log::Index;
use synod_log::query::TermQuery;
use tokio::time::Instant;

/// The index did not reach the requested entry in time.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "this member's tag index covers the log up to index {through} only, and is catching up: try again, or use another \
     member"
)]
pub struct Behind {
    /// The last index that it covers.
    pub through: Index,
}

/// The tag index of one driver's log; clones share it.
#[derive(Clone, Debug)]
pub struct TagIndex(Arc<State>);

impl TagIndex {
    /// An empty index of the log that `log` follows.
    pub(crate) fn new(log: Arc<EntryCache>, budget: MemoryBudget, metrics: Arc<Metrics>) -> TagIndex {
        TagIndex(Arc::new(State::new(log, budget, metrics)))
    }

    /// For the indexer and the metrics.
    pub fn state(&self) -> &State {
        &self.0
    }

    /// The index as it is now, however far it reaches.
    pub fn current_view(&self) -> IndexView {
        IndexView::new(self.0.clone())
    }

    /// Returns a view that covers `at_least`, which is applied here; a shorter one if the index is
    /// [stalled](State::is_stalled).
    ///
    /// # Errors
    /// [`Behind`] at the deadline.
    pub(crate) async fn view(&self, at_least: Index, deadline: Instant) -> Result<IndexView, Behind> {
        loop {
            // Created before the view, so that no progress is missed.
            let progress = self.0.progress.notified();
            let view = self.current_view();
            if view.through() >= at_least || self.0.is_stalled() {
                return Ok(view);
            }
            let behind = Behind { through: view.through() };
            // A view keeps files from being deleted.
            drop(view);
            self.0.demand.notify_one();
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(deadline) => return Err(behind),
                () = progress => {}
            }
        }
    }

    /// Starts to watch for entries after `after` that may match a query with at least one item.
    pub fn watch(&self, query: &TermQuery, after: Index) -> MatchWatch<'_> {
        let state = &*self.0;
        let (watch, announced) = state.watches.register(&state.log, query, after);
        state.demand.notify_one();
        // What was announced before the registration must be looked up.
        let is_clear = announced <= after || {
            let view = self.current_view();
            view.through() >= announced
                && !view.may_match(query, after)
                && state.log.first_unsealed() <= after.next()
        };
        if !is_clear || (state.is_stalled() && state.log.position().last_tagged > after) {
            watch.trigger();
        }
        watch
    }
}
