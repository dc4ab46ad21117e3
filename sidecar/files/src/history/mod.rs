//! History files: the sealed entries of a range of the log, immutable, compressed and indexed (docs: design/storage.md, "History
//! files"; design/storage.md, "The format of history files").
//!
//! ```text
//!   blocks of entries | block index | postings, filters | streams | types | times | tombstones | dictionary | footer
//!   <----- data -----> <------------------------------------- tables -------------------------------------->
//! ```
//!
//! - [`FileWriter`] writes a file of any size in bounded memory. The bytes depend only on the format, the range and the entries.
//! - [`FileReader`] reads and searches one, through a [`Cache`] that all files share.
//! - [`Import`], [`verify`] and [`copy`] handle whole files, which are named by their SHA-256.
//! - [`evict`] keeps only the tables. A reader then gets its blocks of entries from a [`DataSource`].
//! - [`FileIndex`] is a local index that is built from the same blocks and tables.
//!
//! Every function may block.

pub(crate) mod block;
pub(crate) mod builder;
mod cache;
mod columns;
mod decompress;
mod divider;
mod entries;
mod error;
mod folder;
pub(crate) mod footer;
mod frames;
mod fuzzing;
mod lookup;
mod merge;
mod point_reads;
pub(crate) mod posting_reader;
pub(crate) mod postings;
mod reader;
mod records;
mod table;
pub(crate) mod table_set;
mod writer;

pub use crate::search::Direction;
pub use block::WriteCheck;
pub use cache::Cache;
pub use error::Error;
pub use folder::{FOLDER, Import, copy, copy_of, evict, folder, is_intact, list, path, verify, verify_any};
pub use fuzzing::check_decoders;
pub(crate) use lookup::create_run;
pub use lookup::{FileCompactor, FileIndex, FileSource, LOOKUP_FOLDER, RunCheck};
pub use point_reads::PointReader;
pub use reader::{BlockLocation, DataSource, FileReader};
pub use records::{LastEntry, NameKind, TypeSummary};
pub use writer::{FileWriter, WriteOptions};
