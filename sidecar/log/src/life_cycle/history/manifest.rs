//! The manifest: the files that hold the sealed entries.

use super::garbage::GarbageEstimate;
use crate::model::entry::Entry;
use crate::model::limits;
use crate::model::range::Range;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::{Digest, Index};
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// The bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Content {
    /// Their number.
    pub length: u64,
    /// Their SHA-256.
    pub digest: Digest,
}

/// The key that encrypts a file in the archive. It follows from the file's bytes, and not from their digest (docs:
/// design/backup.md, "Encryption of history files").
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct FileKey(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl core::fmt::Debug for FileKey {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("FileKey(..)")
    }
}

/// What is needed to use a file without having all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Layout {
    /// The length of the blocks of entries, after which the tables begin.
    #[n(0)]
    pub data_bytes: u64,
    /// The SHA-256 of the bytes from there on.
    #[n(1)]
    pub tables: Digest,
    /// The SHA-256 of the file followed by `synod history key`.
    #[n(2)]
    pub key: FileKey,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout { data_bytes: 0, tables: Digest([0; 32]), key: FileKey([0; 32]) }
    }
}

/// The copy of a file on which members may rely in place of their own (docs: design/backup.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum RemoteCopy {
    /// There is none, although the archive may have the file as a backup.
    #[n(0)]
    None,
    /// It was verified under a former cluster id. A restore has copied it; after a recovery, the uploader does.
    #[n(1)]
    Inherited,
    /// It was read back from the archive of the trim hold.
    #[n(2)]
    Verified,
    /// It has been found missing or damaged since.
    #[n(3)]
    Damaged,
}

/// How much of a file a member has, intact and durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LocalCopy {
    /// Nothing.
    Missing,
    /// What searches need.
    Tables,
    /// Every byte.
    Whole,
}

/// A set of queue ids in 64 bits. Like a Bloom filter, it may report a queue that was not inserted, but never misses one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct QueueSet {
    #[n(0)]
    bits: u64,
}

impl QueueSet {
    pub(crate) fn insert(&mut self, queue: u64) {
        self.bits |= 1 << (queue % 64);
    }

    pub(crate) fn may_contain(self, queue: u64) -> bool {
        self.bits & (1 << (queue % 64)) != 0
    }
}

/// What kept a file's entries when it was last examined, so that its next rewrite is scheduled without reading it. The
/// default says that it must be examined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Expiry {
    /// The version of the rules by which the file was examined; `None` if it never was.
    #[n(0)]
    pub(crate) rules_version: Option<u64>,
    /// The log time of the examination.
    #[n(1)]
    pub(crate) examined_at: Duration,
    /// The log time at which all entries with a `maxAge` have expired, or the first is overdue by half of its age.
    #[n(2)]
    pub(crate) due_at: Option<Duration>,
    /// From the first to the last entry that the default retention keeps.
    #[n(3)]
    pub(crate) kept_by_default: Option<Range>,
    /// From the first to the last expired entry that a consumer or checkpoint holds.
    #[n(4)]
    pub(crate) held_by_readers: Option<Range>,
    /// From the first to the last expired entry that is an unfinished job.
    #[n(5)]
    pub(crate) held_by_queues: Option<Range>,
    /// The number of those jobs.
    #[n(6)]
    pub(crate) job_count: u64,
    /// For each of those jobs, one queue that holds it.
    #[n(7)]
    pub(crate) queues: QueueSet,
    /// If `maxIdle` or `keepLast` keeps entries: the index up to which their streams were known.
    #[n(8)]
    pub(crate) streams_through: Option<Index>,
    /// The last entry with the record of an idempotency key; 0 if there is none.
    #[n(9)]
    pub(crate) last_key: Index,
    /// Whether a deletion has taken a tag from an entry. The file's dictionary no longer lists the entry for that stream, but a
    /// later erasure of the stream must still redact it. A redaction marker sets this too: it names a stream without being in it.
    #[n(10)]
    pub has_former_tags: bool,
    #[n(11)]
    pub(crate) estimate: GarbageEstimate,
    /// The first entry that stays only because it is in a stream without a rule.
    #[n(12)]
    pub(crate) first_without_rule: Option<Index>,
}

impl Expiry {
    /// Records what the tables of a file do not tell of its next entry.
    pub(crate) fn note_written(&mut self, index: Index, entry: &Entry) {
        if entry.key_record().is_some() {
            self.last_key = index;
        }
        self.has_former_tags |= !entry.former_tags().is_empty() || entry.redacted_stream().is_some();
    }

    /// Whether the file is examined again and again, because no deadline tells when its entries can go.
    pub(crate) fn is_examined_periodically(&self) -> bool {
        self.streams_through.is_some() || self.held_by_readers.is_some() || self.held_by_queues.is_some()
    }
}

/// A file as the manifest lists it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct HistoryFile {
    /// It has all remaining entries after this index...
    #[n(0)]
    pub after: Index,
    /// ...up to this one.
    #[n(1)]
    pub through: Index,
    /// Its length in bytes.
    #[n(2)]
    pub length: u64,
    /// Its SHA-256.
    #[n(3)]
    pub digest: Digest,
    /// The first version of the manifest that lists it.
    #[n(4)]
    pub version: u64,
    /// Its number of entries.
    #[n(5)]
    pub entries: u64,
    /// Their size without compression, in bytes.
    #[n(6)]
    pub entry_bytes: u64,
    /// When it is to be rewritten.
    #[n(7)]
    pub expiry: Expiry,
    /// Its parts, and its key.
    #[n(8)]
    pub layout: Layout,
    /// Its copy in object storage.
    #[n(9)]
    pub remote: RemoteCopy,
}

impl HistoryFile {
    /// Returns a file that is not listed, counted or examined yet.
    pub fn new(
        Range { after, through }: Range,
        Content { length, digest }: Content,
        layout: Layout,
    ) -> HistoryFile {
        let (expiry, remote) = (Expiry::default(), RemoteCopy::None);
        HistoryFile {
            after,
            through,
            length,
            digest,
            version: 0,
            entries: 0,
            entry_bytes: 0,
            expiry,
            layout,
            remote,
        }
    }

    /// Counts an entry of a file that no task has written.
    pub fn count(&mut self, index: Index, entry: &Entry) {
        self.entries += 1;
        self.entry_bytes += entry.size() as u64;
        self.expiry.note_written(index, entry);
    }

    /// Whether members may have only its tables.
    pub fn is_remote(&self) -> bool {
        self.remote != RemoteCopy::None
    }

    /// What a member needs of the file to serve it.
    pub fn minimum(&self) -> LocalCopy {
        if self.is_remote() { LocalCopy::Tables } else { LocalCopy::Whole }
    }

    /// The indexes that it covers.
    pub fn range(&self) -> Range {
        Range { after: self.after, through: self.through }
    }

    /// Its length and digest.
    pub fn content(&self) -> Content {
        Content { length: self.length, digest: self.digest }
    }
}

/// The files of a log, and what was removed from it.
///
/// Four watermarks are stored, and two are derived. All of them only rise. In this example, a rule keeps entries 30 and 45, the
/// default retention has removed the others up to 50, and a purge has removed entry 60 and its tombstone at 70:
///
/// | watermark | example | answers |
/// |---|--:|---|
/// | `sealed_through` | 100 | Is an entry read from the files or from the slots? |
/// | `last_changed` | 70 | From where on is the log exactly as it was appended? |
/// | `purged_through` | 70 | Which tombstones need no longer be loaded? |
/// | `last_expired_by_default` | 50 | Which reads get `COMPACTED`? |
/// | `empty_through()` | 20 | Where does the first file begin? |
/// | `min_reader_position()` | 20 | Where may a new consumer or queue begin? |
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Manifest {
    /// Raised with each new file.
    #[n(0)]
    pub version: u64,
    /// At most [`limits::HISTORY_FILES`], ascending and disjoint. No entry remains between them.
    #[n(1)]
    pub files: Vec<HistoryFile>,
    /// The entries up to this index are in the files, or removed.
    #[n(2)]
    pub sealed_through: Index,
    /// The highest index that the default retention has removed, or that was lost. Earlier entries may remain.
    #[n(3)]
    pub last_expired_by_default: Index,
    /// The highest index whose entry was removed or changed for any reason.
    #[n(4)]
    pub last_changed: Index,
    /// Raised whenever entries are removed or changed, so that apply can tell whether a member's search is out of date.
    #[n(5)]
    pub change_count: u64,
    /// The deletions up to this index are applied to the files, and their tombstones are dropped.
    #[n(6)]
    pub purged_through: Index,
}

impl Manifest {
    /// No entry up to this index remains.
    pub fn empty_through(&self) -> Index {
        self.files.first().map_or(self.sealed_through, |file| file.after)
    }

    /// The lowest position of a new consumer or queue. It stays 0 while only rules and deletions remove entries, because
    /// readers accept those gaps.
    pub fn min_reader_position(&self) -> Index {
        self.empty_through().min(self.last_expired_by_default)
    }

    /// The highest sealed index up to `index` that is not in the middle of a file.
    pub(crate) fn boundary_through(&self, index: Index) -> Index {
        if index >= self.sealed_through {
            return self.sealed_through;
        }
        self.files.iter().map(|file| file.through).rfind(|end| *end <= index).unwrap_or_default()
    }

    /// The positions of the files that overlap `range`.
    pub(crate) fn positions(&self, range: Range) -> core::ops::Range<usize> {
        let first = self.files.partition_point(|file| file.through <= range.after);
        first..self.files.partition_point(|file| file.after < range.through).max(first)
    }

    /// The files that overlap `range`.
    pub fn files_in(&self, range: Range) -> &[HistoryFile] {
        &self.files[self.positions(range)]
    }

    /// The size of all files, in bytes.
    pub fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.length))
    }

    /// The version of the newest file; 0 if there is none.
    pub fn newest_version(&self) -> u64 {
        self.files.iter().map(|file| file.version).max().unwrap_or(0)
    }

    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        const PART: &str = "manifest";
        ensure_le!(PART, self.last_expired_by_default, self.last_changed);
        ensure_le!(PART, self.last_changed, self.sealed_through);
        ensure_le!(PART, self.purged_through, self.sealed_through);
        ensure_le!(PART, self.files.len(), limits::HISTORY_FILES);
        let mut previous_end = Index(0);
        for file in &self.files {
            ensure!(PART, file.after < file.through, "the file after {} covers no index", file.after);
            ensure_le!(PART, previous_end, file.after);
            ensure_le!(PART, file.through, self.sealed_through);
            ensure_le!(PART, file.version, self.version);
            ensure_le!(PART, file.entries, file.through.0 - file.after.0);
            // Readers trust the log after `last_changed` to be complete.
            if previous_end < file.after {
                ensure!(PART, file.after <= self.last_changed, "entry {} is in no file", file.after);
            }
            previous_end = file.through;
        }
        let accounted_through = previous_end.max(self.last_changed);
        ensure!(
            PART,
            accounted_through == self.sealed_through,
            "entry {} is in no file",
            self.sealed_through
        );
        Ok(())
    }
}
