//! Runs the resolver's searches for the conditions and idempotency keys of waiting appends.

use crate::replica::driver::{Handle, PageSize};
use crate::runtime::blocking::run_blocking;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::query::{TermHash, TermQuery};
use synod_log::resolver::{Finding, FirstMatch, Search, SearchResult};
use synod_log::value::{Entry, IndexCheck};
use synod_log::{Index, RequestId};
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
    let (deadline, mut results) = (Instant::now() + BATCH_TIMEOUT, BTreeMap::new());
    let Ok(view) = handle.tag_index().view(handle.position().index, deadline).await else { return results };
    let (trimmed, through) = (handle.first_index().previous(), view.through());
    let run = move |search: Search| {
        let finding =
            search.run(trimmed, through, |query, after, budget| view.first_match(query, after, budget));
        Some((search.request, finding.ok()?))
    };
    let findings: Vec<_> = run_blocking(move || searches.into_iter().filter_map(run).collect()).await;
    // Read again: entries that were trimmed during the search may have been missed.
    let trimmed = handle.first_index().previous();
    for (request, finding) in findings {
        let result = match finding {
            Finding::Key(index) => read_fields(handle, index, deadline)
                .await
                .map(|entry| SearchResult::KeyFound { index, entry }),
            Finding::Conflict(conflict) => {
                Some(SearchResult::Checked(IndexCheck { trimmed, through, conflict }))
            }
            Finding::Exhausted => Some(SearchResult::Exhausted),
        };
        results.extend(result.map(|result| (request, result)));
    }
    results
}

/// The entry at `index` without its payload; `None` if it cannot be read by the deadline. It does not wait for a repair, which
/// would use up the time of the other searches in its batch.
async fn read_fields(handle: &Handle, index: Index, deadline: Instant) -> Option<Entry> {
    let reading = handle.try_entries(index, index, PageSize::ONE);
    let mut entry = tokio::time::timeout_at(deadline, reading).await.ok()?.ok()?.pop()?.entry;
    entry.payload.clear();
    Some(entry.copied())
}

/// The first retained entry with the hash of this idempotency key, if it can be found by the deadline.
pub(crate) async fn find_key(handle: &Handle, key: &[u8], deadline: Instant) -> Option<(Index, Entry)> {
    let view = handle.tag_index().view_unless_stalled(handle.position().index, deadline).await.ok()?;
    let (query, trimmed) = (TermQuery::of(TermHash::key(key)), handle.first_index().previous());
    match run_blocking(move || view.first_match(&query, trimmed, &mut { Search::FULL_BUDGET })).await.ok()? {
        FirstMatch::Found(index) => Some((index, read_fields(handle, index, deadline).await?)),
        FirstMatch::Clear | FirstMatch::Exhausted => None,
    }
}
