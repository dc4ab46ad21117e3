//! What the leader proposes for a schedule (docs: design/state.md, "Schedules").

use crate::features::schedules::{
    Advance, MissedTicks, Schedule, ScheduleAction, ScheduleOperation, TICK_HEADERS, Tick, TickCursor,
};
use crate::features::sessions::Identity;
use crate::model::jobs::Match;
use crate::state_machine::SystemState;
use crate::state_machine::appends::{Append, Preconditions};
use crate::state_machine::command::Operation;
use crate::types::Time;
use alloc::boxed::Box;
use alloc::string::String;

/// A tick is missed once it is this late, in microseconds.
const MISSED_AFTER_MICROS: u64 = 60_000_000;

/// A cron expression in its time zone.
pub trait Calendar {
    /// The first tick after `time`, if there is one.
    fn next_after(&self, time: Time) -> Option<Time>;

    /// A tick's time as its header has it.
    fn format(&self, time: Time) -> String;
}

/// The time up to which ticks are due.
pub fn tick_clock(state: &SystemState) -> Time {
    inject!(TickByLeadersClock, return state.entry_time());
    state.due_clock()
}

/// Whether the schedule must skip its ticks, because the job of its last one is unfinished. `job` is that tick's entry, if it is a
/// job of the queue and not withdrawn. It is needed only if the queue may not have reached it.
pub fn is_previous_job_unfinished(schedule: &Schedule, job: Option<Match>, state: &SystemState) -> bool {
    inject!(TickOverlapsJob, return false);
    let name = schedule.config.skip_if_unfinished_in.as_ref();
    let Some(queue) = name.and_then(|name| state.queues().all().get(name)) else { return false };
    queue.jobs.records().contains_key(&schedule.last_index) || job.is_some_and(|job| queue.is_pending(&job))
}

fn without_entry(name: &str, advance: Advance) -> Operation {
    Operation::Schedule(Box::new(ScheduleOperation {
        name: name.into(),
        action: ScheduleAction::Advance(advance),
    }))
}

/// The operation that lets a schedule continue from `now`, if wrong clocks have taken it further.
pub fn reset_schedule(
    name: &str,
    schedule: &Schedule,
    now: Time,
    calendar: &impl Calendar,
) -> Option<Operation> {
    let cursor = TickCursor { through: now, next: calendar.next_after(now) };
    (schedule.cursor.through > now)
        .then(|| without_entry(name, Advance { revision: schedule.revision, cursor }))
}

/// The next operation for a schedule at the [`tick_clock`] `now`; `None` if it waits. Both may be out of date: apply rejects
/// the operation if the schedule has changed. `skips` is the result of [`is_previous_job_unfinished`].
pub fn next_tick(
    name: &str,
    schedule: &Schedule,
    now: Time,
    skips: bool,
    calendar: &impl Calendar,
) -> Option<Operation> {
    let advance_to = |through| Advance {
        revision: schedule.revision,
        cursor: TickCursor { through, next: calendar.next_after(through) },
    };
    // The member that took the Put may have had a wrong clock, and an upgrade may change the rules of a time zone.
    let corrected = advance_to(schedule.cursor.through);
    let needs_correction = corrected.cursor != schedule.cursor;
    inject!(FirstTickUncorrected, needs_correction = false);
    if needs_correction {
        return Some(without_entry(name, corrected));
    }
    let time = schedule.cursor.next.filter(|next| *next <= now)?;
    if skips {
        return Some(without_entry(name, advance_to(now)));
    }
    let missed_through = Time(now.0.saturating_sub(MISSED_AFTER_MICROS));
    let advance = match schedule.config.missed {
        MissedTicks::Skip if time <= missed_through => {
            return Some(without_entry(name, advance_to(missed_through)));
        }
        MissedTicks::Once => advance_to(time.max(missed_through)),
        MissedTicks::Skip | MissedTicks::All => advance_to(time),
    };
    let mut headers = schedule.config.entry.headers();
    headers.extend(TICK_HEADERS.map(String::from).into_iter().zip([name.into(), calendar.format(time)]));
    // Put has checked that these headers fit.
    let mut entry = schedule.config.entry.clone().with_headers(&headers).ok()?;
    entry.grant.clone_from(&schedule.owner);
    let tick = Some(Tick { name: name.into(), advance });
    let preconditions = Some(Box::new(Preconditions { tick, ..Preconditions::default() }));
    Some(Operation::Append(Append { identity: Identity::None, entries: [entry].into(), preconditions }))
}
