//! The leader takes the scans of grouped queues past large backlogs.
//!
//! A claim passes about a thousand blocked jobs. Behind a million jobs of one tenant, another tenant's first job would therefore
//! wait for a thousand claims, however long those jobs take.

use crate::failure::{Result, ensure_writable};
use crate::service::queues::operation;
use crate::service::queues::status::QueueState;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use synod_log::queues::{ClaimStep, Lookahead, QueueAction};
use synod_member::replica::driver::Handle;
use synod_member::replica::shared::Shared;
use tokio::time::Instant;

/// The pause after a round in which no queue has moved.
const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one step.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until it is aborted. In each round, every queue that is behind takes one step.
pub(super) async fn run(shared: Arc<Shared>) {
    let shared = shared.as_ref();
    // By revision, since a change of the queue or of its grant changes which entries are jobs.
    let mut lookaheads = BTreeMap::<u64, Lookahead>::new();
    loop {
        let handle = shared.handle();
        let is_active = handle.summary().leads
            && ensure_writable(shared).is_ok()
            && shared.space().rejection_reason().is_none();
        let mut states = Vec::new();
        if is_active {
            states = QueueState::read_all(shared, &handle).await.unwrap_or_default();
        }
        states.retain(|state| state.may_scan() && !state.is_paused && state.progress.needs_catch_up());
        lookaheads.retain(|revision, _| states.iter().any(|state| state.revision == *revision));
        let mut has_moved = false;
        for state in states {
            match step(&handle, &state, lookaheads.entry(state.revision).or_default()).await {
                Ok(moved) => has_moved |= moved,
                Err(failure) => {
                    tracing::debug!(queue = state.name, error = failure.message, "the scan is behind")
                }
            }
        }
        if !has_moved {
            drop(handle);
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Returns whether there may be more to do.
async fn step(handle: &Handle, state: &QueueState, lookahead: &mut Lookahead) -> Result<bool> {
    let (queue, deadline) = (&state.progress, Instant::now() + handle.extend(TIMEOUT));
    while Instant::now() + TIMEOUT / 2 < deadline {
        match lookahead.catch_up(queue) {
            ClaimStep::NoJob => return Ok(false),
            ClaimStep::Search(search) => {
                let page = state.reader(handle, deadline).page(search, search.limit()).await?;
                lookahead.record(queue, search, page);
            }
            ClaimStep::Propose(scan) => {
                let action = QueueAction::Claim { max: 0, scan, worker: String::new(), id: None };
                handle.propose_and_wait(operation(&state.name, action), Some(deadline)).await?;
                break;
            }
        }
    }
    Ok(true)
}
