//! Rate limits: for transfers, which wait, and for requests, which are rejected if they would wait too long.

use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How far ahead of the limit transfers may run.
const BURST: Duration = Duration::from_millis(50);

/// A rate limiter for bytes, in the manner of a leaky bucket.
#[derive(Debug)]
pub struct RateLimiter {
    rate: u64,
    /// The time by which all bytes granted so far are within the limit.
    reserved_until: Mutex<Instant>,
}

impl RateLimiter {
    /// Allows `rate` bytes per second.
    pub fn new(rate: u64) -> RateLimiter {
        RateLimiter { rate: rate.max(1), reserved_until: Mutex::new(Instant::now()) }
    }

    /// Waits until `bytes` more are allowed. Callers are served in FIFO order.
    pub async fn acquire(&self, bytes: usize) {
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

/// The longest time for which a [`Throttle`] delays a request.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// A limiter for requests (the generic cell rate algorithm). A request waits for the cost of the earlier ones, not for its
/// own, so that one of any size can pass.
#[derive(Debug, Default)]
pub struct Throttle {
    paid_until: parking_lot::Mutex<Option<Instant>>,
}

impl Throttle {
    /// Admits a request of `cost` units at `rate` units per second, which may run ahead by `burst`. Returns how long it must
    /// wait. The error is the time after which it can be retried; a rejected request costs nothing.
    pub fn reserve(&self, now: Instant, cost: u64, rate: u64, burst: Duration) -> Result<Duration, Duration> {
        let mut paid_until = self.paid_until.lock();
        let start = paid_until.map_or(now, |until| until.max(now));
        let delay = (start - now).saturating_sub(burst);
        if delay > MAX_DELAY {
            return Err(delay - MAX_DELAY / 2);
        }
        *paid_until = Some(start + Duration::from_nanos(cost.saturating_mul(1_000_000_000) / rate.max(1)));
        Ok(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_pass_then_wait_then_are_rejected() {
        let (throttle, now, ms) = (Throttle::default(), Instant::now(), Duration::from_millis);
        let delays = [(); 7].map(|()| throttle.reserve(now, 1, 2, ms(1_000)));
        let passed = [0, 0, 0, 500, 1_000].map(|delay| Ok(ms(delay)));
        assert_eq!(delays[..], [&passed[..], &[Err(ms(1_000)); 2]].concat());
        assert_eq!(throttle.reserve(now + ms(1_000), 1_000, 2, ms(1_000)), Ok(ms(500)));
    }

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
