//! The archive of a log in object storage (docs: reference/backup.md).
//!
//! ```text
//!  Source (a member) --Uploader--> Archive (one cluster id) --Restore--> Sink (a new data directory)
//!                                     ^   merge, expire, verify
//! ```
//! The archive holds chosen slots, not entries, so a replay through the core's state machine brings back everything
//! that the log replicates. There is no manifest, lock or conditional put: an object's name says what it contains, and
//! which branch it belongs to (docs: design/backup.md, "The archive"). Each module imports only those above it.
//!
//! | module | content |
//! |---|---|
//! | `objects` | the names, records and containers of objects |
//! | `provider` | the way to a bucket or a local directory |
//! | `store` | requests for the objects of one archive |
//! | `survey`, `ledger` | what archives hold: branches, predecessors, copies and erasures |
//! | `replay` | slots through the state machine, up to a target |
//! | `restore`, `takeover` | a new log from an archive, and when it may replace the old one |
//! | `upload`, `maintenance` | adding to an archive; merging, expiry and verification |
//! | [`export`] | a whole log as text, and an archive from such a text |
//!
//! The futures of this crate compress, encrypt and replay without yielding. Poll them on a thread that may block.
#![forbid(unsafe_code)]

#[macro_use(inject)]
extern crate synod_log;

mod error;
pub mod export;
mod fuzzing;
mod ledger;
mod limits;
mod maintenance;
mod objects;
mod provider;
mod replay;
mod restore;
mod store;
mod survey;
mod takeover;
mod upload;

pub use error::{Error, Result};
pub use fuzzing::check_decoders;
pub use ledger::{Ledger, LedgerRecord, compact_ledger};
pub use limits::{OBJECT_BYTES, SOURCE_TIMEOUT};
pub use maintenance::expiry::{branch_objects, expired_objects, expired_predecessors, purged_through};
pub use maintenance::merge::{delete_merged, merge};
pub use maintenance::termination::Termination;
pub use maintenance::verify::{Report, SCRUB_ROUNDS, scrub, verify};
pub use objects::keys::Keys;
pub use objects::marker::{MarkerKind, TakeoverMarker};
pub use objects::names::{BranchId, CheckpointPart, LedgerName, Name, SlotsName};
pub use objects::records::{Heartbeat, LogView, Position, Prefix, Verification};
pub use replay::rebuild::HistoryFinder;
pub use replay::tail::{Tail, read_tail};
pub use replay::target::Target;
pub use restore::deletions::Deletion;
pub use restore::erasures::{ErasurePolicy, explain_later_erasures, explain_undone_erasures};
pub use restore::history::HistoryOptions;
pub use restore::sink::{Sink, StreamVisitor};
pub use restore::{Completion, Progress, Restore};
pub use store::archive::{Archive, Repository, Traffic};
pub use store::catalog::{Catalog, ObjectInfo, Range};
pub use store::location::{Location, RetryPolicy};
pub use survey::branches::Branch;
pub use survey::inventory::take_inventory;
pub use survey::summary::{Lineage, Summary, format_time};
pub use takeover::{Mode, Order, Readiness, Takeover, TakeoverStatus};
pub use upload::{Source, Uploader, check_remote_copy};
