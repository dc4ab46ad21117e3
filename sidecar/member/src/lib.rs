//! One member of a cluster: the I/O around the consensus core (docs: architecture.md).
//!
//! [`member`] assembles the folders below. Each imports only those before it.
//!
//! | folder | content |
//! |---|---|
//! | [`runtime`] | the clock, blocking work, file descriptors, disk space |
//! | [`net`] | TLS, connection limits, tokens and grants |
//! | [`replica`] | the driver that owns the core, caches, the tag index |
//! | [`transport`] | connections between members |
//! | [`maintenance`] | backup, checkpoints, recovery, scrubbing |
//! | [`api`] | the client API over gRPC and HTTP, the client port and its proxy, admin and health |
#![forbid(unsafe_code)]

pub mod api;
pub mod fuzzing;
pub mod maintenance;
pub mod member;
pub mod net;
pub mod replica;
pub mod runtime;
pub mod transport;

pub use api::backup::archive_summary;
/// The log on disk.
pub use synod_storage as storage;

/// An error and its causes, in one line. A cause that its error already quotes is omitted.
fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(error.source(), |error| error.source()).map(ToString::to_string);
    causes.fold(
        error.to_string(),
        |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") },
    )
}
