//! This member's copy of the log: the driver that owns the core, the caches, the tag index, and their metrics.

pub mod driver;
pub(crate) mod entry_cache;
pub mod entry_messages;
pub mod files;
pub mod indexer;
pub mod log_view;
pub mod memory_budget;
pub(crate) mod page_cache;
pub mod shared;
pub mod tag_index;
pub mod telemetry;
