//! What the leader does for queues without a request: it keeps them from holding back retention, and samples their metrics.

use super::operation;
use super::status::QueueState;
use crate::api::failure::Result;
use crate::api::service::read::pages::PAGE;
use crate::replica::driver::PageSize;
use crate::replica::shared::Shared;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::state_machine::SystemState;
use synod_log::state_machine::queues::{QueueAction, Scan};
use synod_proto::v1;
use tokio::time::Instant;

/// Pause between two rounds. After a costly round it is longer, so that this takes at most a tenth of the time.
const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of the work for one queue.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The queues as the leader saw them last; empty at other members.
pub(crate) type QueueStats = Arc<Mutex<Vec<v1::Queue>>>;

/// Runs until it is aborted.
pub(crate) async fn monitor(shared: Arc<Shared>, stats: QueueStats) {
    loop {
        let (started, leads) = (Instant::now(), shared.handle().summary().leads);
        let mut sampled = Vec::new();
        let states = if leads { shared.handle().inspect(read_states).await.ok().flatten() } else { None };
        for (state, point) in states.unwrap_or_default() {
            let deadline = Instant::now() + TIMEOUT;
            if let Some(point) = point.filter(|_| state.compacted.is_none())
                && let Err(failure) = advance(&shared, &state, point, deadline).await
            {
                tracing::debug!(queue = state.name, error = failure.message, "the queue was not advanced");
            }
            sampled.extend(state.describe(&shared, deadline).await);
        }
        *stats.lock() = sampled;
        tokio::time::sleep(INTERVAL.max(started.elapsed() * 9)).await;
    }
}

/// Each queue, with the first index to which it is worth moving: a snapshot point, or the end of the deleted entries and gaps
/// that its backlog would count.
fn read_states(system: &SystemState) -> Vec<(QueueState, Option<Index>)> {
    let ends = [system.history.deletions.last_tombstone, system.history.manifest.sealed];
    let points = system.trimming.points.iter().map(|point| point.index).chain(ends);
    let next_point = |scanned| points.clone().filter(|index| *index > scanned).min();
    let queues = system.queues.all().iter();
    queues.map(|(name, queue)| (QueueState::new(name, queue, system), next_point(queue.scanned))).collect()
}

/// Moves the queue over entries that are no jobs, if that takes it to `point`. Otherwise an idle queue writes nothing.
async fn advance(shared: &Shared, state: &QueueState, point: Index, deadline: Instant) -> Result<()> {
    let (handle, mut through) = (shared.handle(), state.progress.scanned);
    handle.applied(state.progress.last_index, deadline).await?;
    let mut bounds = PageSize::ONE;
    while through < state.progress.last_index && Instant::now() + TIMEOUT / 2 < deadline {
        let range = Range { after: through, through: state.progress.last_index };
        let found = state.reader(&handle, deadline).search(range, bounds).await?;
        match found.entries.first() {
            Some((job, _)) if *job <= point => return Ok(()),
            Some((job, _)) => {
                through = job.previous();
                break;
            }
            // More deleted entries may follow.
            None => (through, bounds) = (found.through, PAGE),
        }
    }
    let scan = Scan { queue: state.progress.id, after: state.progress.scanned, through, matches: Vec::new() };
    handle
        .propose_and_wait(operation(&state.name, QueueAction::Claim { max: 0, scan }), Some(deadline))
        .await?;
    Ok(())
}
