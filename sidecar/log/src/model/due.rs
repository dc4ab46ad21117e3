//! Due times, and how a leader derives the time from the clocks of the voters (docs: design/queues.md, "Delayed jobs").

use crate::types::Time;
use alloc::vec::Vec;
use core::time::Duration;

/// Timers are ordered by *jiffies* of this many microseconds, as in Linux's timer wheel.
const JIFFY_MICROS: u64 = 1 << 16;
/// Each level of the timing wheel has buckets of 2 to this power of those of the level below.
pub(crate) const WHEEL_BITS: u32 = 8;
/// The level whose only bucket has all timers. The buckets of level 0 are jiffies.
pub(crate) const WHEEL_ROOT: u32 = 5;
/// The last jiffy, in the year 4253.
pub const LAST_JIFFY: u64 = (1 << (WHEEL_BITS * WHEEL_ROOT)) - 1;

/// When a client wants queues to deliver an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// This long after the append.
    After(Duration),
    /// At this time.
    At(Time),
}

/// The first jiffy that begins at or after `time`.
pub(crate) fn jiffy_at(time: Time) -> u64 {
    time.0.div_ceil(JIFFY_MICROS).min(LAST_JIFFY)
}

/// The first jiffy that is not due at `clock`.
pub(crate) fn jiffy_after(clock: Time) -> u64 {
    (clock.0 / JIFFY_MICROS + 1).min(LAST_JIFFY)
}

/// The time at which a jiffy is due.
pub fn jiffy_time(jiffy: u64) -> Time {
    Time(jiffy.min(LAST_JIFFY) * JIFFY_MICROS)
}

/// A duration in microseconds, rounded up.
pub fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX)
}

/// The latest time that a majority of `voters` have reached; `None` if fewer have reported.
pub fn majority_time(mut reports: Vec<Time>, voters: usize) -> Option<Time> {
    reports.sort_unstable();
    inject!(DueClockByOneVoter, return reports.last().copied());
    reports.into_iter().nth_back(voters / 2)
}

/// The earliest time that a majority of `voters` have not passed; `None` if fewer have reported. Delays count from it, so
/// that a slow clock does not shorten them.
pub fn delay_start(mut reports: Vec<Time>, voters: usize) -> Option<Time> {
    reports.sort_unstable();
    inject!(DelayBySlowestClock, return reports.first().copied());
    reports.into_iter().nth(voters / 2)
}

/// Whether the due clock must be rewound, if a majority of the voters has not passed `now`. A smaller lead than two seconds
/// ends sooner by waiting.
pub fn is_ahead(due_clock: Time, now: Time) -> bool {
    due_clock.0 > now.0.saturating_add(2_000_000)
}

/// What a leader knows of the time when it proposes a batch.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// The highest [`majority_time`] so far. The due clock is not beyond it when the batch is applied, unless it awaits a rewind.
    pub reached: Time,
    /// See [`delay_start`].
    pub delay_start: Time,
}
