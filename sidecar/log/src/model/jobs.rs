//! Which entries are the jobs of a queue, and how far it has taken them from the log.
//!
//! A queue reads two *lanes*: ordinary jobs by index, and timers by jiffy and index. A *timer* is a job with a due time, and its
//! *jiffy* is that time in units of about 65 ms. Ordinary jobs have the jiffy 0.

use crate::model::entry::{Entry, JobPosition, SystemEntryKind};
use crate::model::query::{Query, TermQuery};
use crate::model::terms::{TermHash, TermHasher};
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// An entry that is a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Match {
    /// Its index.
    #[n(0)]
    pub index: Index,
    /// See [`JobPosition::jiffy`].
    #[n(1)]
    pub jiffy: u64,
    /// Its ordered group. Groups whose hashes collide are ordered as one.
    #[n(2)]
    pub group: Option<TermHash>,
    /// Its size in bytes, which bounds the response to a claim.
    #[n(3)]
    pub bytes: u32,
}

impl Match {
    /// Its place in its lane.
    pub fn position(&self) -> JobPosition {
        JobPosition { jiffy: self.jiffy, index: self.index }
    }
}

/// A position in each lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cursor {
    /// It has passed the ordinary jobs up to this index.
    #[n(0)]
    pub index: Index,
    /// It has passed the timers up to this position.
    #[n(1)]
    pub timer: JobPosition,
}

impl Cursor {
    /// The cursor that has passed the ordinary jobs up to `index`, and no timer.
    pub fn at(index: Index) -> Cursor {
        Cursor { index, timer: JobPosition::default() }
    }

    /// Whether the job is at or before the cursor, in the job's lane.
    pub(crate) fn has_passed(self, job: JobPosition) -> bool {
        if job.jiffy == 0 { job.index <= self.index } else { job <= self.timer }
    }

    /// Whether this cursor is at or after `other` in both lanes.
    pub(crate) fn has_reached(self, other: Cursor) -> bool {
        self.index >= other.index && self.timer >= other.timer
    }

    /// The later position in each lane.
    pub(crate) fn join(self, other: Cursor) -> Cursor {
        Cursor { index: self.index.max(other.index), timer: self.timer.max(other.timer) }
    }

    /// The earlier position in each lane.
    pub(crate) fn meet(self, other: Cursor) -> Cursor {
        Cursor { index: self.index.min(other.index), timer: self.timer.min(other.timer) }
    }

    /// The cursor with this position in the position's lane.
    pub(crate) fn with(self, job: JobPosition) -> Cursor {
        if job.jiffy == 0 { Cursor { index: job.index, ..self } } else { Cursor { timer: job, ..self } }
    }

    /// The cursor, moved back if it has passed the job.
    pub(crate) fn before(self, job: &Match) -> Cursor {
        self.meet(self.with(JobPosition { jiffy: job.jiffy, index: job.index.previous() }))
    }
}

/// The jobs of one group that its queue's scan has skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backlog {
    /// The group's own cursor.
    #[n(0)]
    pub after: Cursor,
    /// The queue's cursor when it last skipped a job of the group.
    #[n(1)]
    pub through: Cursor,
    /// Their number, with those that were deleted since.
    #[n(2)]
    pub jobs: u64,
}

impl Backlog {
    pub(crate) fn contains(&self, job: JobPosition) -> bool {
        self.through.has_passed(job) && !self.after.has_passed(job)
    }
}

/// A queue's query for a range of the log, which ends where the next one begins.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueryVersion {
    /// It applies to the entries after this index.
    #[n(0)]
    pub after: Index,
    /// The query.
    #[n(1)]
    pub query: Query,
}

/// The timers that a queue had passed when the due clock was rewound. Its scan comes to them a second time.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FiredTimers {
    /// The end of the log at the rewind.
    #[n(0)]
    pub(crate) last_index: Index,
    /// The queue's cursor.
    #[n(1)]
    pub(crate) through: JobPosition,
    /// The cursors of the groups that were behind it.
    #[n(2)]
    pub(crate) groups: BTreeMap<TermHash, JobPosition>,
}

/// Decides which entries are the jobs of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobFilter {
    /// At most [`QUEUE_QUERIES`](crate::limits::QUEUE_QUERIES), oldest first.
    #[n(0)]
    pub versions: Vec<QueryVersion>,
    /// The tag prefix of its groups; empty for none.
    #[n(1)]
    pub order_by: String,
    /// Whether an entry is still a job after an erasure has redacted it.
    #[n(2)]
    pub runs_redacted: bool,
    /// The last deletion before the queue's creation, if its follow-up was unfinished then; otherwise 0. The queue never had the
    /// jobs that such deletions take.
    #[n(3)]
    pub earlier_deletions: Index,
    /// At most [`CLOCK_REWINDS`](crate::limits::CLOCK_REWINDS).
    #[n(4)]
    pub fired: Vec<FiredTimers>,
}

impl JobFilter {
    /// Whether the job is a timer that got its record before a rewind of the due clock.
    pub(crate) fn has_fired(&self, job: &Match) -> bool {
        inject!(RewindRepeatsTimers, return false);
        self.fired.iter().any(|fired| {
            let of_group = job.group.and_then(|group| fired.groups.get(&group));
            job.jiffy > 0
                && job.index <= fired.last_index
                && job.position() <= *of_group.unwrap_or(&fired.through)
        })
    }

    /// No entry up to this index is a job.
    pub fn start(&self) -> Index {
        self.versions.first().map_or(Index(0), |version| version.after)
    }

    /// The entry as a job, if it is one.
    pub fn job(&self, index: Index, entry: &Entry, hasher: TermHasher) -> Option<Match> {
        // An entry is judged by the query that was in force when it was appended.
        let version = self.versions.iter().rfind(|version| version.after < index);
        inject!(NewQueryForOldEntries, version = self.versions.last());
        let can_run = match entry.system_kind() {
            None => true,
            Some(SystemEntryKind::Redacted) => self.runs_redacted,
            Some(_) => false,
        };
        if !can_run || !version?.query.matches(entry) {
            return None;
        }
        let group = entry.tags().find(|tag| !self.order_by.is_empty() && tag.starts_with(&self.order_by));
        Some(Match {
            index,
            jiffy: entry.due_jiffy(),
            group: group.map(|name| hasher.tag(name)),
            bytes: u32::try_from(entry.size()).unwrap_or(u32::MAX),
        })
    }

    /// Whether deletions that turn the entry `before` into `after` cancel its job: the entry is gone or redacted, or has lost a tag
    /// that the query or its group needs.
    pub fn is_cancelled_by(
        &self,
        index: Index,
        before: &Entry,
        after: Option<&Entry>,
        hasher: TermHasher,
    ) -> bool {
        let Some(job) = self.job(index, before, hasher) else { return false };
        let remaining = after.and_then(|entry| self.job(index, entry, hasher));
        inject!(JobOutlivesItsGroup, return remaining.is_none());
        remaining.is_none_or(|remaining| remaining.group != job.group)
    }

    /// A query that matches at least the jobs after this index.
    pub fn terms(&self, after: Index, hasher: TermHasher) -> TermQuery {
        let first = self.versions.iter().rposition(|version| version.after <= after).unwrap_or(0);
        let queries = || self.versions[first..].iter().map(|version| &version.query);
        match queries().any(Query::matches_all) {
            true => Query { items: Vec::new() },
            false => Query { items: queries().flat_map(|query| query.terms(hasher).items).collect() },
        }
    }
}
