//! The consensus sidecar: the shell around the core.
#![forbid(unsafe_code)]

mod backoff;
pub mod checkpoints;
pub mod clock;
pub mod connections;
pub mod descriptors;
pub mod driver;
pub mod entry_json;
pub mod fuzzing;
pub mod member;
mod rate_limit;
pub mod recovery;
pub mod scrub;
pub mod server;
pub mod shared;
pub mod space;
pub mod spans;
pub mod telemetry;
pub mod tls;
pub mod transport;
pub mod views;

/// The log on disk.
pub use synod_storage as storage;
