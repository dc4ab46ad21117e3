//! The member's clock.

use rustix::time::{ClockId, clock_gettime};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_types::{Instant, Time};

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

/// Microseconds by which a dev cluster has advanced the wall clock; 0 in any other process
/// (docs: design/state.md, "Time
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

/// The wall clock's time. It may go backwards, so no decision depends on one clock
/// (docs: design/state.md, "Timers").
pub fn wall_time() -> Time {
    with_dev_offset(system_time())
}

/// The system's wall clock, which a dev cluster does not advance.
pub fn system_time() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time(u64::try_from(since.as_micros()).unwrap_or(u64::MAX).min(Time::LATEST.0))
}

/// Largest difference between two clocks that counts as ordinary skew.
const MAX_SKEW: Duration = Duration::from_secs(60);

/// How far `time` is ahead of the wall clock; zero up to a minute, which is ordinary skew.
pub fn ahead_of_wall_clock(time: Time) -> Duration {
    Some(Duration::from_micros(time.0.saturating_sub(wall_time().0)))
        .filter(|ahead| *ahead > MAX_SKEW)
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
    getrandom::fill(&mut bytes)?;
    Ok(bytes)
}
