//! The consensus sidecar: the shell around the core.
#![forbid(unsafe_code)]

pub mod checkpoints;
pub mod clock;
pub mod connections;
pub mod descriptors;
pub mod driver;
pub mod member;
pub mod outside;
mod pace;
pub mod recovery;
pub mod scrub;
pub mod server;
pub mod shared;
pub mod shown;
pub mod space;
pub mod spans;
pub mod telemetry;
pub mod tls;
pub mod transport;
pub mod views;

/// The log on disk.
pub use synod_storage as storage;
