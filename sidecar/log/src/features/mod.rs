//! The features.

pub(crate) mod checkpoints;
pub mod consumers;
pub(crate) mod demotion;
pub(crate) mod keys;
pub mod locks;
pub mod machines;
pub(crate) mod membership;
pub(crate) mod provenance;
pub(crate) mod queues;
pub(crate) mod schedules;
pub mod sessions;
pub(crate) mod timers;
