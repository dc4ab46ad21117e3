//! An inverted index of the log: for each term (the 64-bit hash of a type, a tag or an idempotency key), the indexes of
//! the entries that have it (docs: design/storage.md, "The tag index"; design/indexes.md, "The tag index").
//!
//! It is a log-structured merge tree whose parts cover consecutive ranges of the log. The newest parts are memtables;
//! the others are runs, immutable sorted files. Everything is derived from the log, so a part that is missing or damaged
//! is a hole that the caller fills again. No [`View`] reaches beyond the first hole.
//!
//! - [`Index`] takes postings and hands out views. It does no I/O.
//! - [`View`] searches, and reads files.
//! - [`Compactor`] loads, writes, merges and deletes files.
//! - [`Search`] and [`BloomFilter`] also serve history files, which have postings of their own.

mod bloom;
mod compactor;
mod part;
mod part_reader;
mod run;
mod search;
mod tree;
mod types;
mod view;

pub use bloom::BloomFilter;
pub use compactor::{Compactor, Progress, SpaceBudget};
pub use search::{PostingSource, Search, TermBlock, TermCursor};
pub use tree::{Index, Usage};
pub use types::{Direction, Error, Fingerprint, Item, Matches, Options, Posting, Span};
pub use view::View;
