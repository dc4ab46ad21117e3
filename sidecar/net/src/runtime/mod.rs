//! The process and its machine: the clock, blocking work, backoff and rate limits.

pub mod backoff;
pub mod blocking;
pub mod clock;
pub mod rate_limit;
pub mod task;
