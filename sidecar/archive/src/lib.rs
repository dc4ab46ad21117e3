//! The archive of a log in object storage (docs: reference/backup.md).
//!
//! ```text
//!  Source (a member) --Uploader--> Archive (one cluster id) --Restore--> Sink (a new data directory)
//!                                     ^   merge, expire, verify
//! ```
//! The archive holds chosen slots, not entries, so a replay through the core's state machine brings back everything
//! that the log replicates. There is no manifest, lock or conditional put: an object's name says what it contains, and
//! which branch it belongs to (docs: design/backup.md, "The archive"). `branches` tells the branches of one cluster id
//! apart, `lineage` orders the logs under one name, and `takeover` decides when a restore may replace one.
//!
//! The futures of this crate compress, encrypt and replay without yielding. Poll them on a thread that may block.
#![forbid(unsafe_code)]

#[macro_use(inject)]
extern crate synod_log;

mod branches;
mod catalog;
mod deletions;
mod directory;
mod erasures;
mod error;
mod expiry;
pub mod export;
mod foreign;
mod format;
mod frames;
mod fuzzing;
mod history;
mod http_client;
mod inventory;
mod keys;
mod ledger;
mod limits;
mod lineage;
mod list_response;
mod listing;
mod location;
mod marker;
mod merge;
mod names;
mod provider_settings;
mod rebuild;
mod records;
mod replay;
mod restore;
mod restore_history;
mod scratch;
mod sink;
mod store;
mod summary;
mod tail;
mod takeover;
mod target;
mod termination;
mod upload;
mod verify;
mod volumes;

pub use branches::Branch;
pub use catalog::{Catalog, ObjectInfo, Range};
pub use deletions::Deletion;
pub use erasures::{ErasurePolicy, explain_undone_erasures};
pub use error::{Error, Result};
pub use expiry::{branch_objects, expired_objects, expired_predecessors, purged_through};
pub use fuzzing::check_decoders;
pub use inventory::take_inventory;
pub use keys::Keys;
pub use ledger::{Ledger, LedgerRecord, compact_ledger};
pub use limits::{OBJECT_BYTES, SOURCE_TIMEOUT};
pub use location::{Location, RetryPolicy};
pub use marker::{MarkerKind, TakeoverMarker};
pub use merge::{delete_merged, merge};
pub use names::{BranchId, CheckpointPart, LedgerName, Name, SlotsName};
pub use rebuild::HistoryFinder;
pub use records::{Heartbeat, LogView, Position, Prefix, Verification};
pub use restore::{Completion, Progress, Restore};
pub use restore_history::HistoryOptions;
pub use sink::{Sink, StreamVisitor};
pub use store::{Archive, Repository, Traffic};
pub use summary::{Lineage, Summary, format_time};
pub use tail::{Tail, read_tail};
pub use takeover::{Mode, Order, Readiness, Takeover, TakeoverStatus};
pub use target::Target;
pub use termination::Termination;
pub use upload::{Source, Uploader, check_remote_copy};
pub use verify::{Report, SCRUB_ROUNDS, scrub, verify};
