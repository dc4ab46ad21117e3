//! The consensus sidecar: the shell around the core.
#![forbid(unsafe_code)]

pub mod access;
mod backoff;
pub mod backup;
mod blocking;
pub mod checkpoints;
pub mod clock;
pub mod connections;
pub mod descriptors;
pub mod driver;
mod entry_cache;
pub mod entry_json;
pub mod fuzzing;
mod indexer;
pub mod member;
mod page_cache;
pub mod proxy;
mod rate_limit;
pub mod recovery;
pub mod scrub;
pub mod server;
pub mod shared;
pub mod space;
pub mod spans;
mod tag_index;
pub mod telemetry;
pub mod tls;
pub mod transport;
pub mod views;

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
