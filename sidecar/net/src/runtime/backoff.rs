//! Delays between retries.

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use std::time::Duration;

/// Exponential backoff: each delay is twice the previous one, up to a maximum.
#[derive(Debug)]
pub struct Backoff {
    policy: ExponentialBuilder,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// Delays begin at `min`, and grow to `max`.
    pub fn new(min: Duration, max: Duration) -> Backoff {
        let policy = ExponentialBuilder::new().with_min_delay(min).with_max_delay(max).without_max_times();
        Backoff { policy, delays: policy.build() }
    }

    /// The delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        // The sequence has no end.
        self.delays.next().unwrap_or_default()
    }

    /// Starts again at the minimum, after a success.
    pub fn reset(&mut self) {
        self.delays = self.policy.build();
    }
}
