//! One member of a cluster: the I/O around the consensus core (docs: design/architecture.md).
//!
//! The crate `synod-server` assembles the modules below. Each imports only those before it.
//!
//! | module | content |
//! |---|---|
//! | [`space`] | the free space on the disk, and its reserve |
//! | [`replica`] | the driver that owns the core, caches, the tag index |
//! | [`transport`] | connections between members |
//! | [`maintenance`] | backup, checkpoints, recovery, scrubbing |
#![forbid(unsafe_code)]

pub mod maintenance;
pub mod replica;
pub mod space;
pub mod transport;

/// The log on disk.
pub use synod_storage as storage;
