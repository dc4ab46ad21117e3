//! The replicated description of a seal or a rewrite, and of its result. `execution` runs it.

use super::manifest::HistoryFile;
use crate::life_cycle::retention::{Floors, GapTable, Liveness, SnapshotPoint};
use crate::model::entry::Entry;
use crate::model::jobs::{Backlog, Cursor, JobFilter};
use crate::model::range::Range;
use crate::model::terms::{TermHash, TermHasher};
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// The unfinished jobs of one queue within a task's range.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct QueueHold {
    #[n(0)]
    pub(crate) id: u64,
    /// The jobs after this cursor are unfinished, and so are those in the backlogs of groups.
    #[n(1)]
    pub(crate) scanned: Cursor,
    #[n(2)]
    pub(crate) backlogs: BTreeMap<TermHash, Backlog>,
    /// The earliest of all these cursors.
    #[n(3)]
    pub(crate) min_cursor: Cursor,
    #[cbor(n(4), with = "crate::model::encoding::shared")]
    pub(crate) filter: Arc<JobFilter>,
    /// Its jobs and dead letters, ascending.
    #[n(5)]
    pub(crate) records: Vec<Index>,
    /// Its grant has held the entries up to this index for as long as it may, so its jobs among them may be removed.
    #[n(6)]
    pub(crate) overdue_through: Index,
    /// Timers from this jiffy on are held even so: the hold on a timer begins only when it is due.
    #[n(7)]
    pub(crate) first_held_jiffy: u64,
}

impl QueueHold {
    pub(crate) fn has_record(&self, index: Index) -> bool {
        self.records.binary_search(&index).is_ok()
    }

    /// Whether the entry is an unfinished job of this queue.
    pub(crate) fn needs(&self, index: Index, entry: &Entry, hasher: TermHasher) -> bool {
        let has_record = self.has_record(index);
        inject!(JobExpires, has_record = false);
        if has_record {
            return true;
        }
        let Some(job) = self.filter.job(index, entry, hasher).filter(|job| !self.filter.has_fired(job))
        else {
            return false;
        };
        if !self.scanned.has_passed(job.position()) {
            inject!(UnscannedJobExpires, return false);
            return true;
        }
        // The scan has passed the job, and it has no record: it is finished, unless it waits behind another job of its group.
        inject!(BlockedJobExpires, return false);
        let backlog = job.group.and_then(|group| self.backlogs.get(&group));
        backlog.is_some_and(|backlog| backlog.contains(job.position()))
    }
}

/// What readers no longer see when a task begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Hidden {
    #[cbor(n(0), with = "crate::model::encoding::shared")]
    pub(crate) floors: Arc<Floors>,
    /// The tombstones of deletions up to this index have nothing left to hide.
    #[n(1)]
    pub(crate) swept_through: Index,
    /// Only the entries up to this index count as superseding or ending earlier ones. A read in progress may be before the others.
    #[n(2)]
    pub(crate) settled: Index,
}

/// How a history file stores its blocks of entries (docs: design/storage.md, "The format of history files").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum FileFormat {
    /// Each block is compressed as a whole.
    #[default]
    #[n(0)]
    WholeBlocks,
    /// Blocks of tagged entries are divided into small frames, which share a dictionary.
    #[n(1)]
    DividedBlocks,
}

impl FileFormat {
    /// The format level from which every member reads [`FileFormat::DividedBlocks`].
    const DIVIDED_BLOCKS_LEVEL: u32 = 13;

    /// The format of new files in a log with this format level.
    pub fn at_level(format_level: u32) -> FileFormat {
        if format_level >= FileFormat::DIVIDED_BLOCKS_LEVEL {
            FileFormat::DividedBlocks
        } else {
            FileFormat::WholeBlocks
        }
    }
}

/// The replacement of a range of slots or files by at most one file, with all that it needs of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Task {
    /// Unique within the log.
    #[n(0)]
    pub id: u64,
    /// The entries that it reads.
    #[n(1)]
    pub range: Range,
    /// The snapshot point at which a seal ends; `None` for a rewrite.
    #[n(2)]
    pub seal: Option<SnapshotPoint>,
    /// It applies the deletions up to this index, and drops their tombstones; 0 unless it is part of a purge.
    #[n(3)]
    pub purge: Index,
    #[n(4)]
    pub(crate) liveness: Liveness,
    #[n(5)]
    pub(crate) hidden: Hidden,
    /// Consumers and checkpoints hold the entries after this index.
    #[n(6)]
    pub(crate) reader_hold: Index,
    #[n(7)]
    pub(crate) queues: Vec<QueueHold>,
    /// The due clock, if the log may have unfinished timers.
    #[n(8)]
    pub(crate) due_clock: Option<Time>,
    /// By released grant, the index up to which its timers are kept only if a queue has them as jobs.
    #[n(9)]
    pub(crate) released_timers: BTreeMap<String, Index>,
    #[n(10)]
    pub(crate) deduplication_window: Duration,
    /// Whether the input must be read even if neither a purge nor a rule for streams changes it.
    #[n(11)]
    pub(crate) is_expiry_due: bool,
    /// The version of the settings and the id of the newest queue, to notice changes.
    #[n(12)]
    pub(crate) settings_version: u64,
    #[n(13)]
    pub(crate) newest_queue: u64,
    /// See [`History::has_only_default_retention`](super::History::has_only_default_retention).
    #[n(14)]
    pub(crate) has_only_default_retention: bool,
    /// `None` for the default format, so that the encoding of a task below format level 13 has no such field.
    #[n(15)]
    pub(crate) format: Option<FileFormat>,
}

/// What readers must learn of a task's removals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Removed {
    #[n(0)]
    pub(crate) gaps: GapTable,
    /// The highest index that was removed because no consumer needed it.
    #[n(1)]
    pub(crate) last_released: Index,
    /// Whether the input was dropped whole, so that `gaps` lacks its names.
    #[n(2)]
    pub(crate) is_unread: bool,
    /// See [`Gaps::has_kept_by_rule`](crate::retention::Gaps::has_kept_by_rule).
    #[n(3)]
    pub(crate) has_kept_by_rule: bool,
}

/// The result of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Outcome {
    /// The file with the remaining entries, if there are any. It is the input if nothing has changed.
    #[n(0)]
    pub file: Option<HistoryFile>,
    /// The highest index that was removed or changed; 0 if there is none.
    #[n(1)]
    pub(crate) last_changed: Index,
    /// The highest index that the default retention removed.
    #[n(2)]
    pub(crate) last_expired_by_default: Index,
    /// The highest index whose key record was dropped.
    #[n(3)]
    pub(crate) dropped_key: Index,
    /// The records of queues whose entries are gone.
    #[n(4)]
    pub(crate) dropped_jobs: Vec<Index>,
    /// By the id of its queue, the last unfinished job that has expired because its grant's hold was overdue.
    #[n(5)]
    pub(crate) overrun: BTreeMap<u64, Index>,
    #[n(6)]
    pub(crate) removed: Removed,
}

impl Outcome {
    /// Whether every entry and every idempotency key remains as it was.
    pub(crate) fn removes_nothing(&self) -> bool {
        self.last_changed == Index(0) && self.dropped_key == Index(0)
    }
}
