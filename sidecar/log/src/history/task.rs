//! The replicated description of a seal or a rewrite, and of its result. `execution` runs it.

use super::floors::Floors;
use super::gaps::GapTable;
use super::liveness::Liveness;
use super::manifest::{HistoryFile, Range};
use super::stored::{Stored, read_extended, stored, write_extended};
use super::timeline::SnapshotPoint;
use crate::codec::{DecodeError, Reader, Writer};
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
        let has_row = self.has_row(index);
        inject!(JobExpires, has_row = false);
        if has_row {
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
        // The scan has passed the job, and it has no row: it is finished, unless it waits behind another job of its group.
        inject!(BlockedJobExpires, return false);
        let backlog = job.group.and_then(|group| self.backlogs.get(&group));
        backlog.is_some_and(|backlog| backlog.contains(job.position()))
    }
}

/// What readers no longer see when a task begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hidden {
    pub(crate) floors: Arc<Floors>,
    /// The tombstones of deletions up to this index have nothing left to hide.
    pub(crate) swept_through: Index,
}
stored!(Hidden: floors, swept_through);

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
    pub(crate) hidden: Hidden,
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
stored!(Task: id, range, seal, purge, liveness, reader_hold, queues, due_clock, released_timers, deduplication_window; is_expiry_due + hidden; settings_version, newest_queue);

/// What readers must learn of a task's removals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Removed {
    pub(crate) gaps: GapTable,
    /// The highest index that was removed because no consumer needed it.
    pub(crate) last_released: Index,
    /// The highest tombstone that was dropped at its deadline, although a consumer needed it.
    pub(crate) last_overdue: Index,
    /// See [`Gaps::has_kept_by_rule`](super::Gaps::has_kept_by_rule).
    pub(crate) has_kept_by_rule: bool,
}
stored!(Removed: gaps, last_released, last_overdue, has_kept_by_rule);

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
    /// The rows of queues whose entries are gone.
    pub(crate) dropped_jobs: Vec<Index>,
    /// By the id of its queue, the last unfinished job that has expired because its grant's hold was overdue.
    pub(crate) overrun: BTreeMap<u64, Index>,
    pub(crate) removed: Removed,
}

impl Stored for Outcome {
    fn write(&self, w: &mut Writer) {
        write_extended(self.file.is_some(), &self.removed, w);
        self.file.iter().for_each(|file| file.write(w));
        self.last_changed.write(w);
        self.last_expired_by_default.write(w);
        self.dropped_key.write(w);
        self.dropped_jobs.write(w);
        self.overrun.write(w);
    }

    fn read(r: &mut Reader) -> Result<Self, DecodeError> {
        let (has_file, removed) = read_extended(r)?;
        Ok(Outcome {
            file: if has_file { Some(Stored::read(r)?) } else { None },
            last_changed: Stored::read(r)?,
            last_expired_by_default: Stored::read(r)?,
            dropped_key: Stored::read(r)?,
            dropped_jobs: Stored::read(r)?,
            overrun: Stored::read(r)?,
            removed,
        })
    }
}

impl Outcome {
    /// Whether every entry and every idempotency key remains as it was.
    pub(crate) fn removes_nothing(&self) -> bool {
        self.last_changed == Index(0) && self.dropped_key == Index(0)
    }
}
