//! The true time of a run with workloads, against which timers, schedules and locks are checked.

use std::time::Duration;
use synod_log::timers::due;
use synod_log::{MemberId, Time};

/// The true time at which a run begins.
const START: Time = Time(1_800_000_000_000_000);

/// The ranges of delays and of clock errors, in microseconds: from a few ticks to ten years.
pub(crate) const SPANS: [u64; 6] =
    [300_000, 2_000_000, 5_000_000, 40_000_000, 9_000_000_000, 315_000_000_000_000];

/// What all clocks show at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clocks {
    /// The simulated time since the run began.
    pub(crate) elapsed: Duration,
    /// The true time that has passed without being simulated.
    pub(crate) skipped: Duration,
    /// The sum of all jumps of monotonic clocks and of log time.
    pub(crate) jumped: Duration,
    /// The member whose wall clock is wrong, and its error in microseconds.
    pub(crate) wrong: Option<(MemberId, i64)>,
}

impl Clocks {
    pub(crate) fn true_time(&self) -> Time {
        Time(START.0 + due::micros(self.elapsed + self.skipped))
    }

    pub(crate) fn wall_time(&self, member: MemberId) -> Time {
        match self.wrong {
            Some((wrong, error)) if wrong == member => Time(self.true_time().0.saturating_add_signed(error)),
            _ => self.true_time(),
        }
    }

    /// The earliest time that a leader may take for now. It extrapolates old reports of its voters with its monotonic clock,
    /// which is up to 1% slow, and does not see skipped time.
    pub(crate) fn lowest_estimate(&self) -> Time {
        Time(START.0 + due::micros(self.elapsed * 99 / 100))
    }

    /// The latest such time. The delay of a report counts twice, and a wrong clock counts until all voters have reported.
    pub(crate) fn highest_estimate(&self) -> Time {
        match self.wrong {
            Some(_) => Time::LATEST,
            None => Time(self.true_time().0 + due::micros(self.elapsed + self.jumped)),
        }
    }

    /// The most that any monotonic clock has advanced since `earlier`.
    pub(crate) fn longest_span_since(&self, earlier: &Clocks) -> Duration {
        (self.elapsed - earlier.elapsed) * 101 / 100 + (self.jumped - earlier.jumped)
    }
}
