//! The process and its machine: the clock, blocking work, file descriptors, disk space, backoff and rate limits.

pub mod backoff;
pub mod blocking;
pub mod clock;
pub mod descriptors;
pub mod rate_limit;
pub mod space;
pub mod task;
