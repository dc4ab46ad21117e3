//! Reads the applied log as one sequence of entries (docs: design/storage.md, "Reads without pins").
//!
//! ```text
//!   | history files, with their postings | slots, with the tag index |
//!   1                                 sealed                    applied     ...minus what tombstones hide
//! ```
//!
//! A read takes a [`ReadView`], searches the postings for *candidates*, reads those entries as they are *stored*, and then hides
//! what was deleted. Each step is bounded, so the result is a [`Page`] that says how far it got. With tiering, a file may be
//! *evicted*: its postings and dictionaries are still here, but its blocks of entries must be fetched from object storage.

mod batch;
mod cold;
mod entries;
mod names;
mod search;
mod source;
mod tombstones;
mod view;

pub use batch::BatchScan;
pub use cold::ColdError;
pub use entries::Page;
pub use names::Listing;
pub use search::{Scan, Searcher};
pub use synod_files::history::NameKind;
pub(crate) use tombstones::{load_tombstones, tombstones};
pub use view::{ReadError, ReadView, with_view};
