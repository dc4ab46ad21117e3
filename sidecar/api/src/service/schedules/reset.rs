//! Brings schedules back to the present after the log's clock was ahead.

use super::calendar::CronCalendar;
use crate::failure::{self, Result};
use crate::service::{RequestContext, Service};
use synod_log::Time;
use synod_log::schedules::{reset_schedule, tick_clock};
use synod_log::value::{ClockOperation, Operation};
use synod_net::runtime::clock;

/// A due clock that is older may hide that a tick was missed. In microseconds.
pub(crate) const MAX_CLOCK_AGE: u64 = 10_000_000;

impl Service {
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
}
