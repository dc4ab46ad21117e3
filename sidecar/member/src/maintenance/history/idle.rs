//! The leader appends a marker to each stream that has exceeded its `maxIdle`. The marker expects the stream's version, so
//! it fails if the stream has grown meanwhile.

use super::storage::with_storage;
use crate::replica::driver::{Handle, RequestError};
use crate::replica::shared::Shared;
use crate::runtime::space::SpaceLevel;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::history::idle_streams;
use synod_log::value::{Append, Operation};
use synod_log::{Index, SystemState};
use synod_paxos::Rejection;
use tokio::time::{Instant, sleep};

const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a pass is at least this many times as long as the pass.
const PAUSE_FACTOR: u32 = 4;
/// Interval at which streams are tried again: one whose newer entries have expired is idle at an old version.
const FULL_PASS_INTERVAL: Duration = Duration::from_secs(600);
/// Markers in flight.
const PAGE: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(super) async fn run(shared: &Shared, handle: &Handle) {
    // For each category: the streams whose versions are at most this have been tried.
    let (mut tried, mut tried_since) = (BTreeMap::<String, Index>::new(), Instant::now());
    let mut history = handle.watch_history();
    while history.wait_for(|history| !history.rules.is_empty()).await.is_ok() {
        let began = Instant::now();
        if tried_since.elapsed() >= FULL_PASS_INTERVAL {
            (tried, tried_since) = (BTreeMap::new(), began);
        }
        let sealed = history.borrow().manifest.sealed_through;
        let cutoffs = move |state: &SystemState| {
            Vec::from_iter(
                state.idle_cutoffs().map(|(category, cutoff)| (category.clone(), cutoff.min(sealed))),
            )
        };
        for (category, cutoff) in handle.inspect(cutoffs).await.ok().flatten().unwrap_or_default() {
            let after = tried.get(&category).copied().unwrap_or_default();
            if cutoff > after && mark_streams(shared, handle, &category, after, cutoff).await {
                tried.insert(category, cutoff);
            }
        }
        sleep(MIN_INTERVAL.max(began.elapsed() * PAUSE_FACTOR)).await;
    }
}

/// Marks the streams whose versions are in `(after, cutoff]`, and returns whether the log has decided on all.
async fn mark_streams(shared: &Shared, handle: &Handle, category: &str, after: Index, cutoff: Index) -> bool {
    let mut last_tag = String::new();
    while handle.summary().leads && shared.space().level() < SpaceLevel::Spent {
        let (manifest, category) = (handle.watch_history().borrow().manifest.clone(), category.to_owned());
        let page = with_storage(shared, handle, move |storage| {
            idle_streams(storage, &manifest, &category, cutoff, &last_tag, PAGE)
        });
        let Ok(page) = page.await else { break };
        let Some((last, _)) = page.last() else { return true };
        last_tag = last.clone();
        let mut proposals = Vec::new();
        for (tag, version) in page {
            if let Some(marker) =
                Append::idle_marker(&tag, version, handle.hasher()).ok().filter(|_| version > after)
            {
                proposals
                    .push(handle.propose_and_wait(Operation::Append(marker), Some(Instant::now() + TIMEOUT)));
            }
        }
        let outcomes = futures::future::join_all(proposals).await;
        if !outcomes
            .iter()
            .all(|outcome| matches!(outcome, Ok(_) | Err(RequestError::Rejected(Rejection::State(_)))))
        {
            break;
        }
    }
    false
}
