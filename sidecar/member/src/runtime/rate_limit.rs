//! A limit in bytes per second, shared by several transfers.

use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How far ahead of the limit transfers may run.
const BURST: Duration = Duration::from_millis(50);

/// A rate limiter for bytes, in the manner of a leaky bucket.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    rate: u64,
    /// The time by which all bytes granted so far are within the limit.
    reserved_until: Mutex<Instant>,
}

impl RateLimiter {
    /// Allows `rate` bytes per second.
    pub(crate) fn new(rate: u64) -> RateLimiter {
        RateLimiter { rate: rate.max(1), reserved_until: Mutex::new(Instant::now()) }
    }

    /// Waits until `bytes` more are allowed. Callers are served in FIFO order.
    pub(crate) async fn acquire(&self, bytes: usize) {
        let mut reserved_until = self.reserved_until.lock().await;
        let wait = self.reserve(&mut reserved_until, Instant::now(), bytes);
        tokio::time::sleep(wait).await;
    }

    /// Reserves `bytes` at `now` and returns how long they must wait.
    fn reserve(&self, reserved_until: &mut Instant, now: Instant, bytes: usize) -> Duration {
        let cost = Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000) / self.rate);
        *reserved_until = (*reserved_until).max(now) + cost;
        reserved_until.saturating_duration_since(now).saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_limited_to_the_rate() {
        let limiter = RateLimiter::new(1_000_000);
        let began = Instant::now();
        let (mut now, mut reserved_until) = (began, began);
        for _ in 0..20 {
            now += limiter.reserve(&mut reserved_until, now, 100_000);
        }
        assert_eq!(now - began, Duration::from_secs(2) - BURST);
        // Unused capacity is not saved up.
        now += Duration::from_secs(60);
        assert_eq!(limiter.reserve(&mut reserved_until, now, 100_000), Duration::from_millis(100) - BURST);
    }
}
