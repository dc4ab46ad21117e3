//! The member's clock.

use rustix::time::{ClockId, clock_gettime};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_paxos::{Instant, Time};

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
/// Unlike that of Linux, this clock keeps running while the machine sleeps.
#[cfg(target_os = "macos")]
const CLOCK: ClockId = ClockId::Monotonic;

/// Nanoseconds since the machine booted, suspended time included (CLOCK_BOOTTIME). Leases and timeouts are
/// measured with it (docs: design/protocol.md, "Leases and reads").
pub fn now() -> Instant {
    let time = clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Instant(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

/// Microseconds by which a dev cluster has advanced the wall clock; 0 in any other process (docs: design/time.md, "Time
/// in a dev cluster").
static DEV_OFFSET: AtomicU64 = AtomicU64::new(0);

/// Sets how far [`wall_time`] is ahead of the system's clock.
pub fn set_dev_offset(offset: Duration) {
    DEV_OFFSET.store(synod_log::timers::due::micros(offset), Ordering::Relaxed);
}

/// Converts a [`system_time`] to a [`wall_time`].
pub fn with_dev_offset(time: Time) -> Time {
    Time(time.0.saturating_add(DEV_OFFSET.load(Ordering::Relaxed)).min(Time::LATEST.0))
}

/// The wall clock's time. It may go backwards, so no decision depends on one clock (docs: design/time.md, "Timers").
pub fn wall_time() -> Time {
    with_dev_offset(system_time())
}

/// The system's wall clock, which a dev cluster does not advance.
pub fn system_time() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time(u64::try_from(since.as_micros()).unwrap_or(u64::MAX).min(Time::LATEST.0))
}

/// Largest forward step of the wall clock that is followed at once.
const MAX_STEP: Duration = Duration::from_secs(60);
/// Time for which a larger step must last before it is followed.
const STEP_DELAY: Duration = Duration::from_secs(300);

/// The source of entry times: the wall clock without short jumps into the future (docs: design/time.md, "Entry times").
///
/// Entry times never decrease, so one entry with a time far ahead would freeze them until then.
#[derive(Debug)]
pub struct EntryClock {
    /// The last wall-clock reading that was followed, and when it was taken.
    trusted: (Time, Instant),
    /// Since when the wall clock has been more than [`MAX_STEP`] ahead.
    ahead_since: Option<Instant>,
}

impl EntryClock {
    /// Starts from a reading of both clocks.
    pub fn new(wall: Time, now: Instant) -> EntryClock {
        EntryClock { trusted: (wall, now), ahead_since: None }
    }

    /// The time for new entries, given a reading of both clocks.
    pub fn read(&mut self, wall: Time, now: Instant) -> Time {
        let elapsed = u64::try_from(now.since(self.trusted.1).as_micros()).unwrap_or(u64::MAX);
        let expected = Time(self.trusted.0.0.saturating_add(elapsed));
        let step = Duration::from_micros(wall.0.saturating_sub(expected.0));
        if step > MAX_STEP {
            let since = *self.ahead_since.get_or_insert_with(|| {
                tracing::warn!(
                    seconds = step.as_secs(),
                    "the wall clock jumped ahead: entry times follow it if that lasts 5 minutes"
                );
                now
            });
            if now.since(since) < STEP_DELAY {
                return expected;
            }
        }
        *self = EntryClock::new(wall, now);
        wall
    }
}

/// How far `time` is ahead of the wall clock; zero up to a minute, which is ordinary skew.
pub fn ahead_of_wall_clock(time: Time) -> Duration {
    Some(Duration::from_micros(time.0.saturating_sub(wall_time().0)))
        .filter(|ahead| *ahead > MAX_STEP)
        .unwrap_or_default()
}

/// A random number, so that each start gets a different one.
///
/// # Errors
/// If the system cannot provide random bytes.
pub fn random_seed() -> std::io::Result<u64> {
    random_bytes().map(u64::from_le_bytes)
}

/// Random bytes from the operating system, fit for a secret.
pub fn random_bytes<const N: usize>() -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::getrandom(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: u64 = 365 * 86_400;

    /// Entry times for readings of (wall clock, boot clock), all in seconds, after a start at (1000, 0).
    fn times<const N: usize>(readings: [(u64, u64); N]) -> [u64; N] {
        let mut clock = EntryClock::new(Time(1_000_000_000), Instant(0));
        readings
            .map(|(wall, now)| clock.read(Time(wall * 1_000_000), Instant(now * 1_000_000_000)).0 / 1_000_000)
    }

    #[test]
    fn short_jump_into_the_future_is_ignored() {
        assert_eq!(times([(YEAR, 1), (YEAR + 2, 3), (1_004, 4), (YEAR, 400)]), [1_001, 1_003, 1_004, 1_400]);
    }

    #[test]
    fn lasting_small_and_backward_steps_are_followed() {
        assert_eq!(times([(YEAR, 1), (YEAR + 299, 300), (YEAR + 300, 301)]), [1_001, 1_300, YEAR + 300]);
        assert_eq!(times([(1_050, 1), (500, 2)]), [1_050, 500]);
    }
}
