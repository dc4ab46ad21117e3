//! The archive of a log in object storage (docs: backup.md).
//!
//! ```text
//!  Source (a member) --Uploader--> Archive (one cluster id) --Restore--> Sink (a new data directory)
//!                                     ^   merge, expire, verify
//! ```
//! The archive holds chosen slots, not entries, so a replay through the core's state machine brings back everything
//! that the log replicates. There is no manifest, lock or conditional put: an object's name says what it contains, and
//! overlapping objects agree (docs: decisions/0131).
//!
//! The futures of this crate compress, encrypt and replay without yielding. Poll them on a thread that may block.
#![forbid(unsafe_code)]

/// Whether a mutant is enabled, as in the core.
macro_rules! mutant {
    ($bug:ident) => {
        synod_log::mutant!($bug)
    };
}

mod catalog;
mod error;
mod expiry;
mod format;
mod fuzzing;
mod http_client;
mod keys;
mod limits;
mod location;
mod merge;
mod names;
mod records;
mod replay;
mod restore;
mod store;
mod summary;
mod target;
mod upload;
mod verify;

pub use catalog::{Catalog, ObjectInfo, Range};
pub use error::{Error, Result};
pub use expiry::expired_objects;
pub use fuzzing::check_decoders;
pub use keys::Keys;
pub use limits::OBJECT_BYTES;
pub use location::Location;
pub use merge::{delete_merged, merge};
pub use names::{CheckpointPart, Name, SlotsName};
pub use records::{Heartbeat, LogView, Position, Verification};
pub use restore::{Completion, Progress, Restore, Sink};
pub use store::{Archive, Repository, Traffic};
pub use summary::{Summary, format_time};
pub use target::Target;
pub use upload::{Source, Uploader};
pub use verify::{Report, verify};
