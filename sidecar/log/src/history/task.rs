//! The replicated description of a seal or a rewrite, and of its result. `execution` runs it.

use super::liveness::Liveness;
use super::manifest::{HistoryFile, Range};
use super::stored::stored;
use super::timeline::SnapshotPoint;
use crate::entry::Entry;
use crate::jobs::{Backlog, Cursor, JobFilter};
use crate::terms::{TermHash, TermHasher};
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// The unfinished jobs of one queue within a task's range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueHold {
    pub(crate) id: u64,
    /// The jobs after this cursor are unfinished, and so are those in the backlogs of groups.
    pub(crate) scanned: Cursor,
    pub(crate) backlogs: BTreeMap<TermHash, Backlog>,
    /// The earliest of all these cursors.
    pub(crate) min_cursor: Cursor,
    pub(crate) filter: Arc<JobFilter>,
    /// Its jobs and dead letters, ascending.
    pub(crate) rows: Vec<Index>,
    /// Its grant has held the entries up to this index for as long as it may, so its jobs among them may be removed.
    pub(crate) overdue_through: Index,
    /// Timers from this tick on are held even so: the hold on a timer begins only when it is due.
    pub(crate) first_held_tick: u64,
}
stored!(QueueHold: id, scanned, backlogs, min_cursor, filter, rows, overdue_through, first_held_tick);

impl QueueHold {
    pub(super) fn has_row(&self, index: Index) -> bool {
        self.rows.binary_search(&index).is_ok()
    }

    /// Whether the entry is an unfinished job of this queue.
    pub(super) fn needs(&self, index: Index, entry: &Entry, hasher: TermHasher) -> bool {
        // A redacted entry may still have a row, but it is no job any more.
        let has_row = entry.system_kind().is_none() && self.has_row(index);
        inject!(JobExpires, has_row = false);
        if has_row {
            return true;
        }
        let Some(job) = self.filter.job(index, entry, hasher) else { return false };
        if !self.scanned.has_passed(job.position()) {
            inject!(UnscannedJobExpires, return false);
            return true;
        }
        // The scan has passed the job, and it has no row: it is finished, unless it waits behind another job of its group.
        inject!(BlockedJobExpires, return false);
        let backlog = job.group.and_then(|group| self.backlogs.get(&group));
        backlog.is_some_and(|backlog| backlog.contains(job.position()))
    }
}

/// The replacement of a range of slots or files by at most one file, with all that it needs of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// Unique within the log.
    pub id: u64,
    /// The entries that it reads.
    pub range: Range,
    /// The snapshot point at which a seal ends; `None` for a rewrite.
    pub seal: Option<SnapshotPoint>,
    /// It applies the deletions up to this index, and drops their tombstones; 0 unless it is part of a purge.
    pub purge: Index,
    pub(crate) liveness: Liveness,
    /// Consumers and checkpoints hold the entries after this index.
    pub(crate) reader_hold: Index,
    pub(crate) queues: Vec<QueueHold>,
    /// The due clock, if the log may have unfinished timers.
    pub(crate) due_clock: Option<Time>,
    /// See [`SystemState::released_timers`](crate::SystemState::released_timers).
    pub(crate) released_timers: BTreeMap<String, Index>,
    pub(crate) deduplication_window: Duration,
    /// Whether the input must be read even if neither a purge nor a rule for streams changes it.
    pub(crate) is_expiry_due: bool,
    /// The version of the settings and the id of the newest queue, to notice changes.
    pub(crate) settings_version: u64,
    pub(crate) newest_queue: u64,
}
stored!(Task: id, range, seal, purge, liveness, reader_hold, queues, due_clock, released_timers, deduplication_window, is_expiry_due, settings_version, newest_queue);

/// The result of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The file with the remaining entries, if there are any. It is the input if nothing has changed.
    pub file: Option<HistoryFile>,
    /// The highest index that was removed or changed; 0 if there is none.
    pub(crate) last_changed: Index,
    /// The highest index that the default retention removed.
    pub(crate) last_expired_by_default: Index,
    /// The highest index whose key record was dropped.
    pub(crate) dropped_key: Index,
    /// The rows of queues whose entries are gone or redacted.
    pub(crate) dropped_jobs: Vec<Index>,
    /// By the id of its queue, the last unfinished job that has expired because its grant's hold was overdue.
    pub(crate) overrun: BTreeMap<u64, Index>,
}
stored!(Outcome: file, last_changed, last_expired_by_default, dropped_key, dropped_jobs, overrun);

impl Outcome {
    /// Whether every entry and every idempotency key remains as it was.
    pub(crate) fn removes_nothing(&self) -> bool {
        self.last_changed == Index(0) && self.dropped_key == Index(0)
    }
}
