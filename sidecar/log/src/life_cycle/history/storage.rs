//! What history's decisions need of a member's disk.

use super::manifest::{Content, HistoryFile, Layout};
use super::task::FileFormat;
use crate::model::entry::LogEntry;
use crate::model::range::Range;
use crate::model::terms::TermHasher;
use crate::types::Index;
use alloc::string::String;

/// Where entries are read from.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// The slots of this range, which is applied.
    Slots(Range),
    /// A whole file.
    File(&'a HistoryFile),
}

/// What one file has of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamSummary {
    /// The stream.
    pub tag: String,
    /// The number of entries with the tag, without tombstones.
    pub entries: u64,
    /// The last entry with the tag, which may be a tombstone.
    pub last: Index,
    /// The last tombstone of any kind; 0 if there is none.
    pub tombstone: Index,
}

/// A member's slots and history files. All methods may block, and an iterator is not used after an error.
pub trait Storage {
    /// Why the disk cannot be read or written, or that the work was cancelled.
    type Error;

    /// All entries of the source as they are stored, ascending. A missing one is an error.
    fn entries(&self, source: Source<'_>) -> impl Iterator<Item = Result<(Index, LogEntry), Self::Error>>;

    /// The streams of a file whose tags are `from` or greater, ascending by their bytes.
    fn streams(
        &self,
        file: &HistoryFile,
        from: &str,
    ) -> impl Iterator<Item = Result<StreamSummary, Self::Error>>;

    /// Writes a file with all these entries, at least one, and syncs it. Its bytes depend on nothing but the arguments.
    ///
    /// # Errors
    /// The first error among `entries`, or one of the disk.
    fn write(
        &self,
        range: Range,
        format: FileFormat,
        hasher: TermHasher,
        entries: impl Iterator<Item = Result<(Index, LogEntry), Self::Error>>,
    ) -> Result<(Content, Layout), Self::Error>;
}
