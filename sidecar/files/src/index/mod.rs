//! An inverted index of the log: for each term (the 64-bit hash of a type, a tag or an idempotency key), the indexes of
//! the entries that have it (docs: design/storage.md, "The tag index"; design/storage.md, "The tag index").
//!
//! It also has the names of their streams and types.
//!
//! It is a log-structured merge tree whose parts cover consecutive ranges of the log, and are made of the same pieces as
//! history files. The newest parts are memtables, each a table builder. The others are runs: files with the tables of a
//! history file, but without entries. Everything is derived from the log, so a part that is missing or damaged is a hole
//! that the caller fills again. No [`View`] reaches beyond the first hole.
//!
//! - [`Index`] takes entries and hands out views. It does no I/O.
//! - [`View`] searches, and [`NamePart`] lists names. Both read files.
//! - [`Compactor`] loads, writes, merges and deletes files.

mod compactor;
mod names;
mod part;
mod run;
mod tree;
mod types;
mod view;

pub use crate::search::{Direction, Fingerprint, Item, Matches, Posting, Span};
pub use compactor::{Compactor, Progress, SpaceBudget};
pub use names::NamePart;
pub use tree::{Index, Usage};
pub use types::{Error, Options};
pub use view::View;
