//! Runs the resolver's searches for the conditions and idempotency keys of waiting appends.

use crate::replica::driver::{Handle, PageSize};
use crate::replica::log_view::{ReadView, Scan, Searcher};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::appends::{Search, SearchResult};
use synod_log::history::Range;
use synod_log::query::TermQuery;
use synod_log::value::Entry;
use synod_log::{Index, RequestId};
use synod_net::runtime::blocking::run_blocking;
use tokio::time::Instant;

/// How long a batch waits for the index or the log before the driver is asked which appends still wait.
const BATCH_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause around a batch that makes no progress.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Runs the driver's searches until it ends.
pub(super) async fn run_searches(handle: &Handle) {
    let mut results = BTreeMap::new();
    while let Some(searches) = handle.next_searches(std::mem::take(&mut results)).await {
        if searches.is_empty() {
            continue;
        }
        if searches.iter().all(|search| search.is_repeated) {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        results = run_batch(handle, searches).await;
        if results.is_empty() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Searches that cannot be finished now have no result, and the driver sends them again.
async fn run_batch(handle: &Handle, searches: Vec<Search>) -> BTreeMap<RequestId, SearchResult> {
    let (deadline, through) = (Instant::now() + BATCH_TIMEOUT, handle.position().index);
    let all = Range { after: Index(0), through };
    let Ok(searcher) = Searcher::new(ReadView::new(handle).at(through), all, deadline).await else {
        return BTreeMap::new();
    };
    let run = move |search: Search| Some((search.request, searcher.resolve(&search)?));
    run_blocking(move || searches.into_iter().filter_map(run).collect()).await
}

/// The first stored entry with the hash of this idempotency key, if it can be found by the deadline.
pub async fn find_key(handle: &Handle, key: &[u8], deadline: Instant) -> Option<(Index, Entry)> {
    let scan = Scan::forward(Range { after: Index(0), through: handle.position().index }, PageSize::ONE);
    let view = ReadView::new(handle);
    let candidates =
        scan.candidates(&view, &TermQuery::of(handle.hasher().key(key)), deadline).await.ok()??;
    let (index, logged) = scan.read(&view, Some(candidates)).await.ok()?.entries.pop()?;
    Some((index, logged.entry))
}
