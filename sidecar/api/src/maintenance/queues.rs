//! What the leader does for queues without a request: it keeps them from holding back retention, finds the next timer, and
//! samples their metrics. Every member also records a change of their grants.

use crate::failure::{Result, ensure_active, ensure_writable};
use crate::service::queues::{jobs::look_up, operation, status::QueueState};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use synod_log::Index;
use synod_log::queues::{JobPosition, Lookahead, QueueAction, TimerSearch};
use synod_log::state_machine::SystemState;
use synod_log::timers::TIMER_STEP;
use synod_log::value::{ClockOperation, Operation};
use synod_member::replica::log_view::Searcher;
use synod_member::replica::shared::Shared;
use synod_proto::v1;
use tokio::time::Instant;

/// Pause between two rounds. After a costly round it is longer, so that this takes at most a tenth of the time.
const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of the work for one queue.
const TIMEOUT: Duration = Duration::from_secs(5);
/// After a round that has counted this many jobs, the pause is five times as long in proportion.
const LARGE_COUNT: u64 = 100_000;

/// The queues as the leader saw them last; empty at other members.
pub type QueueStats = Arc<Mutex<Vec<v1::Queue>>>;

/// Runs until it is aborted.
pub(super) async fn run(shared: Arc<Shared>, stats: QueueStats) {
    tokio::join!(follow_grants(&shared), maintain_queues(shared.clone(), stats));
}

/// Records a changed grant even if no worker uses this member, so that members with the former file stop skipping its jobs.
async fn follow_grants(shared: &Shared) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let handle = shared.handle();
        if ensure_active(shared).is_err() || ensure_writable(shared).is_err() {
            continue;
        }
        for state in QueueState::read_all(shared, &handle).await.unwrap_or_default() {
            let Some(update) = state.grant_update().filter(|_| state.compacted.is_none()) else { continue };
            let deadline = Some(Instant::now() + handle.extend(TIMEOUT));
            if let Err(error) = handle.propose_and_wait(operation(&state.name, update), deadline).await {
                tracing::debug!(queue = state.name, %error, "the queue's grant was not recorded");
                break;
            }
        }
    }
}

async fn maintain_queues(shared: Arc<Shared>, stats: QueueStats) {
    loop {
        let (started, leads) = (Instant::now(), shared.handle().summary().leads);
        let mut sampled = Vec::<v1::Queue>::new();
        let read = |system: &SystemState| (read_states(system), next_timer_search(system));
        let found = if leads { shared.handle().inspect(read).await.ok().flatten() } else { None };
        let (states, search) = found.unwrap_or_default();
        if let Some(search) = search
            && let Err(failure) = report_next_timer(&shared, search).await
        {
            tracing::debug!(error = failure.message, "the next timer was not found");
        }
        for (state, point) in states {
            let (state, deadline) =
                (state.within_grant(&shared), Instant::now() + shared.handle().extend(TIMEOUT));
            if state.may_scan()
                && let Err(failure) = advance(&shared, &state, point, deadline).await
            {
                tracing::debug!(queue = state.name, error = failure.message, "the queue was not advanced");
            }
            sampled.extend(state.describe(&shared, deadline).await);
        }
        let counted: u64 = sampled.iter().map(|queue| queue.backlog + queue.scheduled).sum();
        let long_pause =
            if counted > LARGE_COUNT { (started.elapsed() * 45).min(4 * TIMEOUT) } else { INTERVAL };
        *stats.lock() = sampled;
        tokio::time::sleep(INTERVAL.max(long_pause).max(started.elapsed() * 9)).await;
    }
}

/// Each queue, with the first index to which it is worth moving: a snapshot point, or the end of the deleted entries and gaps
/// that its backlog would count.
fn read_states(system: &SystemState) -> Vec<(QueueState, Option<Index>)> {
    let ends = [system.history().deletions.last_tombstone, system.history().manifest.sealed_through];
    let points = system.trimming().points.iter().map(|point| point.index).chain(ends);
    let next_point = |scanned| points.clone().filter(|index| *index > scanned).min();
    let queues = system.queues().all().iter();
    queues
        .map(|(name, queue)| (QueueState::new(name, queue, system), next_point(queue.scanned.index)))
        .collect()
}

/// The search for the next timer, if the state does not know its jiffy.
fn next_timer_search(system: &SystemState) -> Option<TimerSearch> {
    let now = system.due_end().timer;
    (system.timers().next_jiffy? < now.jiffy && !system.is_demoted())
        .then(|| TimerSearch::all(now, system.timers().last_index))
}

/// Lets the due clock rest until the next timer. Without this report, no timer is late, but the log is not idle.
async fn report_next_timer(shared: &Shared, search: TimerSearch) -> Result<()> {
    let (handle, deadline, checked) =
        (shared.handle(), Instant::now() + shared.handle().extend(TIMEOUT), search.range.through);
    handle.applied(checked, deadline).await?;
    let from = search.after.jiffy;
    let until =
        look_up(&handle, checked, deadline, move |postings: &Searcher| search.first_jiffy(postings)).await?;
    handle
        .propose_and_wait(Operation::Clock(ClockOperation::Sleep { from, until, checked }), Some(deadline))
        .await?;
    Ok(())
}

/// Moves the queue over entries that are no jobs, if that takes it to `point`, or well along the timers. Otherwise an idle
/// queue writes nothing.
async fn advance(shared: &Shared, state: &QueueState, point: Option<Index>, deadline: Instant) -> Result<()> {
    let (handle, queue) = (shared.handle(), &state.progress);
    let is_timer_step = |to: JobPosition| {
        queue.may_have_timers(queue.scanned.timer)
            && (to.jiffy >= queue.scanned.timer.jiffy + TIMER_STEP || !queue.may_have_timers(to))
    };
    if point.is_none() && !is_timer_step(queue.end.timer) {
        return Ok(());
    }
    let (mut lookahead, mut limit) = (Lookahead::default(), 1);
    while Instant::now() + TIMEOUT / 2 < deadline
        && let Some(search) = lookahead.search_first_jobs(queue)
    {
        lookahead.record(queue, search, state.reader(&handle, deadline).page(search, limit).await?);
        // More deleted entries may follow.
        limit = search.limit();
    }
    let (is_unfinished, scan) = (lookahead.search_first_jobs(queue).is_some(), lookahead.empty_scan(queue));
    let through = scan.main.through;
    if is_unfinished || is_timer_step(through.timer) || point.is_some_and(|point| through.index >= point) {
        let action = QueueAction::Claim { max: 0, scan, worker: String::new(), id: None };
        handle.propose_and_wait(operation(&state.name, action), Some(deadline)).await?;
    }
    Ok(())
}
