//! The process and its machine: the clock, blocking work, file descriptors, disk space, backoff and rate limits.

pub(crate) mod backoff;
pub(crate) mod blocking;
pub mod clock;
pub mod descriptors;
pub(crate) mod rate_limit;
pub mod space;
pub(crate) mod task;
