//! The leader's loop around [`next_tick`].

use super::calendar::CronCalendar;
use crate::failure::{self, Result};
use crate::service::{RequestContext, Service, queues};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use synod_log::schedules::{Schedule, is_previous_job_unfinished, next_tick, reset_schedule, tick_clock};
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
/// A due clock that is older may hide that a tick was missed. In microseconds.
const MAX_CLOCK_AGE: u64 = 10_000_000;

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

impl Service {
    /// Appends the ticks of all schedules whenever this member leads. Runs until it is aborted.
    pub(crate) async fn run_schedules(self: Arc<Self>) {
        loop {
            let handle = self.shared.handle();
            tokio::select! {
                () = self.tick_while_leading(&handle) => {}
                () = handle.stopped() => {}
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Moves the schedules that are ahead of the voters' clocks back to the present. Returns their names.
    pub(crate) async fn reset_schedules(&self, context: &RequestContext) -> Result<Vec<String>> {
        let (handle, deadline) = (self.shared.handle(), Some(context.deadline));
        // The leader fills in the time.
        handle.propose_and_wait(Operation::Clock(ClockOperation::Advance(Time(0))), deadline).await?;
        let read = handle.inspect(|state| (state.schedules().all().clone(), tick_clock(state)));
        let (schedules, now) = read.await?.ok_or_else(failure::stopping)?;
        if now.0.abs_diff(clock::wall_time().0) > MAX_CLOCK_AGE {
            return Err(failure::invalid(
                "the log's clock differs from this member's: correct the clocks of all members, and retry",
            ));
        }
        let mut names = Vec::new();
        for (name, schedule) in schedules {
            let calendar = CronCalendar::parse(&schedule.config.cron, &schedule.config.time_zone)?;
            if let Some(operation) = reset_schedule(&name, &schedule, now, &calendar) {
                handle.propose_and_wait(operation, deadline).await?;
                names.push(name);
            }
        }
        Ok(names)
    }

    async fn tick_while_leading(&self, handle: &Handle) {
        let (mut summary, mut positions, mut checked) = (handle.watch_summary(), handle.watch(), 0);
        while summary.wait_for(|summary| summary.leads && summary.demotion.is_none()).await.is_ok() {
            positions.mark_unchanged();
            let read = handle.inspect(move |state| (pending(state, checked), tick_clock(state)));
            let (schedules, now) = read.await.ok().flatten().unwrap_or_default();
            let is_done =
                schedules.is_empty() || matches!(self.tick_all(handle, &schedules, now).await, Ok(true));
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
        &self,
        handle: &Handle,
        schedules: &[(String, Schedule)],
        mut now: Time,
    ) -> Result<bool> {
        if self.shared.space().rejection_reason().is_some() {
            return Ok(false);
        }
        let (grants, mut allowed) = (self.shared.access().grants(), Vec::new());
        for (name, schedule) in schedules {
            let grant = schedule.owner.as_ref().and_then(|owner| grants.get(owner.as_str())).map(Arc::as_ref);
            if schedule.owner.is_none()
                || grant.is_some_and(|grant| may_append(grant, &schedule.config.entry))
            {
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
                let result = self.tick(handle, name, schedule, grant, now).await;
                result.inspect_err(|failure| {
                    tracing::debug!(schedule = name, error = failure.message, "a tick waits")
                })
            });
        }
        Ok(join_all(steps).await.iter().flatten().count() == schedules.len())
    }

    async fn tick(
        &self,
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
                &self.shared,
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
        self.admit_append(&context, handle, &operation).await?;
        handle.propose_and_wait(operation, Some(context.deadline)).await?;
        Ok(())
    }
}
