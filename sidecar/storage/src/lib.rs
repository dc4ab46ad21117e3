//! Durable storage for the core: redb files behind the core's [`synod_paxos::Storage`].
//!
//! ```text
//!  log/LOCK                     held by the process that has the directory open
//!  log/segment-0000000041.redb  read only; removed when all in it is trimmed
//!  log/segment-0000000042.redb  read only
//!  log/segment-0000000043.redb  every commit is one transaction here
//!
//!  rows   slot        -> ballot, chosen, checksum, value     one record a slot, keys ascending
//!  pieces slot, entry -> a page of a large batch             so that one entry can be read alone
//!  meta   name        -> identity, promise, watermarks, system state, genesis ... of the newest segment only
//!  counters   member  -> the most that was seen of them      of the newest segment only
//!  extents first index -> slot, count                        index extents: which slots added entries
//!  skipped    slot    -> positions of entries in the batch   that were not added
//!  snapshots  slot    -> system state                        at snapshot points, from the trim on
//!  fetched    offset  -> a part of a snapshot                   while it is fetched; of the newest segment only
//! ```
//! Each commit is one transaction with redb's two-phase commit (docs: design/storage.md, "The database"). After a
//! failed commit nothing is retried on the same handle: the process ends (docs: design/recovery.md, "Integrity").
//! docs/design/storage.md has the full layout.

/// Whether a mutant is enabled, as in the core.
macro_rules! mutant {
    ($bug:ident) => {
        synod_log::mutant!($bug)
    };
}

mod carry;
mod encoding;
mod fail_stop;
mod files;
mod format;
mod fuzzing;
pub mod inodes;
mod load;
mod offline;
mod open;
mod random;
mod read;
mod scrub;
mod segment;
mod snapshot_parts;
mod transaction;
mod view;
mod wal;
mod wal_position;
mod write;

pub use files::{DIRECTORY, Files, RandomAccessFile, is_bad_sector};
pub use fuzzing::check_stored;
pub use load::SlotRecords;
pub use offline::create::{check_empty, create, create_on};
pub use offline::draft::{Destination, Draft, Survivors};
pub use offline::replace::{
    discard_draft, draft, finish_replacement, former_logs, install_draft, is_draft_resumable, move_aside,
    replace_with_draft,
};
pub use offline::{CheckReport, Offline, SegmentFile};
pub use open::{Opened, open, open_member, open_on, open_with};
pub use random::random_member_id;
pub use read::LogReader;
pub use scrub::{ScrubPosition, ScrubReport};
pub use segment::contents::IndexExtent;
pub use view::View;
pub use wal::LogStorage;

use std::path::PathBuf;

/// How the log is split into segment files, and how much of them is cached.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Maximum size of a segment, in bytes. A larger one is rolled over, whatever the size of the log.
    pub max_segment_bytes: u64,
    /// Minimum size of a segment, in bytes, before the next one begins. Between the two bounds, a segment
    /// gets an eighth of the size of the retained log.
    pub min_segment_bytes: u64,
    /// Whether a background thread prepares, closes and removes files. Otherwise the caller does it with
    /// [`LogStorage::run_background_work`].
    pub background: bool,
    /// Page cache of the segment that is written, in bytes. It also buffers the pages of a transaction.
    pub cache_bytes: usize,
}

impl Options {
    /// The defaults, for constants.
    pub const DEFAULT: Options = Options {
        max_segment_bytes: 60 << 20,
        min_segment_bytes: 15 << 20,
        background: true,
        cache_bytes: 8 << 20,
    };
}

impl Default for Options {
    fn default() -> Options {
        Options::DEFAULT
    }
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// Another process has the directory open.
    #[error("{} is in use by another process: a data directory belongs to one sidecar at a time", dir.display())]
    InUse {
        /// The data directory.
        dir: PathBuf,
    },
    /// The directory already contains a member.
    #[error("{} holds a member already: name an empty directory", dir.display())]
    NotEmpty {
        /// The data directory.
        dir: PathBuf,
    },
    /// The directory contains no member.
    #[error("{} holds no member: no file of a log is there", dir.display())]
    Missing {
        /// The data directory.
        dir: PathBuf,
    },
    /// The last process was killed, and an offline reader must not repair the files.
    #[error(
        "{} was not closed cleanly: start and stop the member once, or inspect a copy with --copy-to", dir.display()
    )]
    Unclean {
        /// The data directory.
        dir: PathBuf,
    },
    /// The system does not allow reading or writing the directory.
    #[error("{} cannot be used: {error}{}", dir.display(), advice(error))]
    Unusable {
        /// The data directory.
        dir: PathBuf,
        /// The system's error. The message includes it, so it is not reported as the source.
        error: std::io::Error,
    },
    /// The disk is full.
    #[error(
        "the disk of {} is full: make the volume larger or free space, then start again{}", dir.display(),
        inodes::advice(dir)
    )]
    Full {
        /// The data directory.
        dir: PathBuf,
    },
    /// A version with another format wrote the directory.
    #[error(
        "{} has an unknown format, with {found}, and is left unchanged: use the version that wrote it or a newer one. A log of \
         0.3.0 or older needs `migration/migrate` (docs/operate/upgrade.md)", dir.display()
    )]
    UnknownFormat {
        /// The data directory.
        dir: PathBuf,
        /// What shows the format.
        found: String,
    },
    /// A file of the log cannot be read.
    #[error(
        "{} cannot be read: {why}; `synod admin fsck {} --copy-to EMPTY_DIR` lists what else is damaged; remove \
         this member and give it an empty volume if the others are a quorum, or else run `synod admin recover` on that copy", file.display(), dir.display()
    )]
    File {
        /// The data directory.
        dir: PathBuf,
        /// The file that cannot be read.
        file: PathBuf,
        /// The reason.
        why: String,
    },
    /// The disk belongs to another cluster than the one that was asked for.
    #[error("{} belongs to cluster {found}, not to {wanted}: use an empty directory or the right one", dir.display())]
    OtherCluster {
        /// The data directory.
        dir: PathBuf,
        /// The disk's cluster.
        found: synod_paxos::ClusterId,
        /// The cluster that was requested.
        wanted: synod_paxos::ClusterId,
    },
    /// Data on the disk, other than a record, cannot be read.
    #[error(
        "{what} on the disk cannot be read: {why}; restore the volume, or remove this member and give it an empty one"
    )]
    Damaged {
        /// The kind of data.
        what: &'static str,
        /// The reason.
        why: String,
    },
    /// One record cannot be read or is missing. A peer's record has the same value.
    #[error("the record of slot {slot} is damaged on this disk: it is being fetched from peers")]
    DamagedRecord {
        /// The record's slot.
        slot: synod_paxos::Slot,
    },
    /// The database returned an error.
    #[error("the database failed: {0}")]
    Database(#[from] redb::Error),
}

impl StorageError {
    /// Whether the contents of the disk are damaged. Otherwise the disk could not be accessed.
    pub fn is_damage(&self) -> bool {
        match self {
            StorageError::File { .. } | StorageError::Damaged { .. } | StorageError::DamagedRecord { .. } => {
                true
            }
            StorageError::Database(error) => matches!(error, redb::Error::Corrupted(_)),
            _ => false,
        }
    }

    fn damaged(what: &'static str, why: impl ToString) -> StorageError {
        StorageError::Damaged { what, why: why.to_string() }
    }

    fn file(files: &dyn Files, name: &str, why: impl ToString) -> StorageError {
        let dir = files.path().to_owned();
        let file = dir.join(DIRECTORY).join(name);
        StorageError::File { dir, file, why: why.to_string() }
    }
}

macro_rules! from_redb {
    ($($error:ty),*) => {
        $(impl From<$error> for StorageError {
            fn from(error: $error) -> Self {
                StorageError::Database(error.into())
            }
        })*
    };
}

from_redb!(redb::StorageError, redb::TableError, redb::TransactionError, redb::CommitError);

/// Advice on what to do about an error of the system.
fn advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::PermissionDenied => "; give it to the user that the sidecar runs as",
        std::io::ErrorKind::ReadOnlyFilesystem => "; mount its volume for writing",
        std::io::ErrorKind::NotADirectory => "; name a directory",
        _ if files::is_shortage(error) => {
            "; the data is not affected: raise the limits of the process (`ulimit -n`, memory)"
        }
        _ => "",
    }
}
