//! The leader's loop around [`next_tick`].

use crate::failure::{self, Result};
use crate::service::schedules::calendar::CronCalendar;
use crate::service::schedules::reset::MAX_CLOCK_AGE;
use crate::service::{RequestContext, Service, queues};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use synod_log::schedules::{Schedule, is_previous_job_unfinished, next_tick, tick_clock};
use synod_log::value::{ClockOperation, Entry, Operation};
use synod_log::{SystemState, Time};
use synod_member::replica::driver::Handle;
use synod_net::access::{Cost, Grant, Permission, RateClass};
use synod_net::runtime::clock;
use tokio::time::Instant;
use tonic::Extensions;

/// The least time between two rounds, which also limits the rate at which a schedule catches up.
const INTERVAL: Duration = Duration::from_millis(20);
/// The same while a tick cannot be appended.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(5);

fn may_append(grant: &Grant, entry: &Entry) -> bool {
    [Permission::Schedule, Permission::Append].iter().all(|permission| grant.allow.contains(permission))
        && grant.categories.may_append(entry.tags())
}

/// The schedules that are due, or that have changed since the revision `checked`.
fn pending(state: &SystemState, checked: u64) -> Vec<(String, Schedule)> {
    let is_due = |schedule: &Schedule| schedule.cursor.next.is_some_and(|next| next <= tick_clock(state));
    let pending = state
        .schedules()
        .all()
        .iter()
        .filter(|(_, schedule)| schedule.revision > checked || is_due(schedule));
    pending.map(|(name, schedule)| (name.clone(), schedule.clone())).collect()
}

/// Appends the ticks of all schedules whenever this member leads. Runs until it is aborted.
pub(super) async fn run(service: Arc<Service>) {
    loop {
        let handle = service.shared.handle();
        tokio::select! {
            () = tick_while_leading(&service, &handle) => {}
            () = handle.stopped() => {}
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn tick_while_leading(service: &Service, handle: &Handle) {
    let (mut summary, mut positions, mut checked) = (handle.watch_summary(), handle.watch(), 0);
    while summary.wait_for(|summary| summary.leads && summary.demotion.is_none()).await.is_ok() {
        positions.mark_unchanged();
        let read = handle.inspect(move |state| (pending(state, checked), tick_clock(state)));
        let (schedules, now) = read.await.ok().flatten().unwrap_or_default();
        let is_done =
            schedules.is_empty() || matches!(tick_all(service, handle, &schedules, now).await, Ok(true));
        if is_done {
            checked = schedules.iter().map(|(_, schedule)| schedule.revision).fold(checked, u64::max);
            // The handle keeps the sender alive.
            drop(positions.changed().await);
        }
        tokio::time::sleep(if is_done { INTERVAL } else { RETRY_INTERVAL }).await;
    }
}

/// Takes one step for each schedule. Returns whether none must be tried again.
async fn tick_all(
    service: &Service,
    handle: &Handle,
    schedules: &[(String, Schedule)],
    mut now: Time,
) -> Result<bool> {
    if service.shared.space().rejection_reason().is_some() {
        return Ok(false);
    }
    let (grants, mut allowed) = (service.shared.access().grants(), Vec::new());
    for (name, schedule) in schedules {
        let grant = schedule.owner.as_ref().and_then(|owner| grants.get(owner.as_str())).map(Arc::as_ref);
        if schedule.owner.is_none() || grant.is_some_and(|grant| may_append(grant, &schedule.config.entry)) {
            allowed.push((name, schedule, grant));
        }
    }
    let is_any_due =
        allowed.iter().any(|(_, schedule, _)| schedule.cursor.next.is_some_and(|next| next <= now));
    if is_any_due && clock::wall_time().0.saturating_sub(now.0) > MAX_CLOCK_AGE {
        let advance = Operation::Clock(ClockOperation::Advance(Time(0)));
        handle.propose_and_wait(advance, Some(Instant::now() + handle.extend(TIMEOUT))).await?;
        now = handle.inspect(tick_clock).await?.unwrap_or(now);
    }
    let mut steps = Vec::new();
    for (name, schedule, grant) in allowed {
        steps.push(async move {
            let result = tick(service, handle, name, schedule, grant, now).await;
            result.inspect_err(|failure| {
                tracing::debug!(schedule = name, error = failure.message, "a tick waits")
            })
        });
    }
    Ok(join_all(steps).await.iter().flatten().count() == schedules.len())
}

async fn tick(
    service: &Service,
    handle: &Handle,
    name: &str,
    schedule: &Schedule,
    grant: Option<&Grant>,
    now: Time,
) -> Result<()> {
    let calendar = CronCalendar::parse(&schedule.config.cron, &schedule.config.time_zone)?;
    let mut skips = false;
    if let Some(queue) = &schedule.config.skip_if_unfinished_in {
        let job = queues::find_unreached_job(
            &service.shared,
            queue,
            schedule.last_index,
            Instant::now() + handle.extend(TIMEOUT),
        )
        .await?;
        let schedule = schedule.clone();
        let read = handle.inspect(move |state| is_previous_job_unfinished(&schedule, job, state));
        skips = read.await?.ok_or_else(failure::stopping)?;
    }
    let Some(operation) = next_tick(name, schedule, now, skips, &calendar) else { return Ok(()) };
    if let Some(grant) = grant {
        // It does not wait for a short delay, which would hold up the schedules of other grants.
        grant.quota.reserve(RateClass::General, Cost::Bytes(operation.size()))?;
    }
    let context = RequestContext::new(&Extensions::new(), Some(handle.extend(TIMEOUT)));
    service.admit_append(&context, handle, &operation).await?;
    handle.propose_and_wait(operation, Some(context.deadline)).await?;
    Ok(())
}
