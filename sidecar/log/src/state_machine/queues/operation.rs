//! The operations on queues, their replies and their encodings.

use super::config::{LEASE_RULE, QueueConfig, require};
use crate::codec::{DecodeError, Reader, Writer};
use crate::history::stored::{Stored, read_extended, stored, write_extended};
use crate::jobs::{Cursor, Match, QueryVersion};
use crate::query::TermHash;
use crate::settings::{Settings, nanos};
use crate::state_machine::outcome::{CommandError, Receipt};
use crate::types::Index;
use crate::{limits, names};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

const CREATE: u8 = 56;
const DELETE: u8 = 57;
const CLAIM: u8 = 58;
const SETTLE: u8 = 59;
const REQUEUE: u8 = 60;
const DISCARD: u8 = 61;
const UPDATE: u8 = 62;
const JOBS: u8 = 63;
const BACKFILL: u8 = 64;

/// The highest index that can be stored.
const MAX_INDEX: Index = Index(1 << 62);
/// Upper bounds of encoded sizes, in bytes.
const MATCH_BYTES: usize = 33;
const SEGMENT_BYTES: usize = 80;

/// All jobs between two cursors, as a member found them. Apply cannot read entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The start of the range, exclusive.
    pub after: Cursor,
    /// The end of the range, inclusive.
    pub through: Cursor,
    /// The jobs that markers up to this index withdraw are left out.
    pub checked: Index,
    /// Ascending within each lane; at most [`limits::SCAN_MATCHES`].
    pub matches: Vec<Match>,
}
stored!(Segment: after, through, checked, matches);

/// The jobs that a claim offers to its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The [`scan_epoch`](super::Queue::scan_epoch) of the queue whose query was used.
    pub queue: u64,
    /// The jobs after the queue's cursor.
    pub main: Segment,
    /// The next jobs in the backlog of each of at most [`limits::SCAN_GROUPS`] groups.
    pub groups: BTreeMap<TermHash, Segment>,
}
stored!(Scan: queue, main, groups);

/// What is done to jobs by their indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobAction {
    /// Finishes them without a result.
    Cancel,
    /// Ends their wait for a due time or a backoff, and requeues dead letters.
    RetryNow,
}

/// Reads an action and the number that [`write_extended`] has stored with it.
fn read_job_action(r: &mut Reader) -> Result<(JobAction, u64), DecodeError> {
    let (is_retry, extension) = read_extended(r)?;
    Ok((if is_retry { JobAction::RetryNow } else { JobAction::Cancel }, extension))
}

/// A [`JobAction`], with what a member has found of the jobs that have no row. A marker withdraws those from the scans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Withdrawal {
    /// The queue's name.
    pub queue: String,
    /// Its [`id`](super::Queue::id); 0 if the member knows no such queue.
    pub id: u64,
    /// Its [`last_seek`](super::Queue::last_seek). A later seek may have taken the rows of the jobs.
    pub last_seek: u64,
    /// What to do.
    pub action: JobAction,
    /// The requested jobs, ascending.
    pub indexes: Vec<Index>,
    /// Those that need the marker, ascending.
    pub pending: Vec<Match>,
    /// No marker up to this index withdraws any of them.
    pub checked: Index,
}

impl Stored for Withdrawal {
    fn write(&self, w: &mut Writer) {
        self.queue.write(w);
        self.id.write(w);
        write_extended(self.action == JobAction::RetryNow, &self.last_seek, w);
        self.indexes.write(w);
        self.pending.write(w);
        self.checked.write(w);
    }

    fn read(r: &mut Reader) -> Result<Withdrawal, DecodeError> {
        let (queue, id) = (String::read(r)?, u64::read(r)?);
        let (action, last_seek) = read_job_action(r)?;
        let (indexes, pending, checked) = (Vec::read(r)?, Vec::read(r)?, Index::read(r)?);
        Ok(Withdrawal { queue, id, last_seek, action, indexes, pending, checked })
    }
}

/// A change of a queue's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seek {
    /// Its jobs become the entries after this index that match its newest query, except for cancelled ones.
    After(Index),
    /// It continues without the jobs that have exceeded its grant's retention hold.
    PastExpired,
}

impl Stored for Seek {
    fn write(&self, w: &mut Writer) {
        let after = if let Seek::After(index) = self { Some(*index) } else { None };
        after.write(w);
    }

    fn read(r: &mut Reader) -> Result<Seek, DecodeError> {
        Ok(Option::read(r)?.map_or(Seek::PastExpired, Seek::After))
    }
}

/// A change of a queue (compare-and-swap).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueUpdate {
    /// The [`revision`](super::Queue::revision) that it is based on.
    pub revision: u64,
    /// The whole new configuration.
    pub config: QueueConfig,
    /// Whether claims get no jobs.
    pub is_paused: bool,
    /// Whether the member has found that all jobs of the oldest query are finished.
    pub may_drop_query: bool,
    /// Its new position, if that changes.
    pub seek: Option<Seek>,
}
stored!(QueueUpdate: revision, config, is_paused; may_drop_query + seek;);

/// Widens a queue's query for a past range of the log (compare-and-swap).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backfill {
    /// The [`revision`](super::Queue::revision) that it is based on.
    pub revision: u64,
    /// The queue's queries from now on: see [`JobFilter::widened`](super::JobFilter::widened).
    pub versions: Vec<QueryVersion>,
    /// All entries that are jobs by `versions` and were none before, ascending; at most [`limits::SCAN_MATCHES`].
    pub jobs: Vec<Match>,
}
stored!(Backfill: revision, versions, jobs);

impl Backfill {
    fn size(&self) -> usize {
        let size = |QueryVersion { query, .. }: &QueryVersion| 16 + query.size() + 4 * query.term_count();
        32 + self.versions.iter().map(size).sum::<usize>() + MATCH_BYTES * self.jobs.len()
    }

    fn validate(&self) -> Result<(), CommandError> {
        let has_valid_versions = (1..=limits::QUEUE_QUERIES).contains(&self.versions.len())
            && self.versions.is_sorted_by_key(|version| version.after)
            && self.versions.iter().all(|version| version.after <= MAX_INDEX);
        require(has_valid_versions, "a backfill has 1 to 8 queries, in the order of the log")?;
        for version in &self.versions {
            QueueConfig::new(version.query.clone()).validate()?;
        }
        let has_valid_jobs = self.jobs.len() <= limits::SCAN_MATCHES
            && self.jobs.is_sorted_by(|a, b| a.index < b.index)
            && self.jobs.iter().all(|job| (Index(1)..=MAX_INDEX).contains(&job.index));
        require(has_valid_jobs, "a backfill has at most 4,096 jobs, in the order of the log")
    }
}

/// What a worker reports of its jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// They are done.
    Ack,
    /// The attempts failed.
    Retry {
        /// At most [`limits::QUEUE_DELAY`]; `None` for the queue's backoff.
        delay: Option<Duration>,
        /// At most [`limits::JOB_ERROR_BYTES`].
        error: String,
    },
    /// The worker needs this much more time; `None` for the queue's lease.
    Extend(Option<Duration>),
    /// They cannot succeed, for this reason of at most [`limits::JOB_ERROR_BYTES`].
    DeadLetter(String),
    /// The worker gives the job back, and its attempt does not count.
    Release,
    /// As `Release`, but the job waits for this long, at most [`limits::QUEUE_DELAY`].
    Snooze(Duration),
}

/// Jobs that an append completes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The queue's name.
    pub queue: String,
    /// 1 to [`limits::JOBS_PER_REQUEST`] receipts.
    pub receipts: Vec<Receipt>,
    /// Whether the append only requires that the receipts are valid, and the jobs stay leased.
    pub keeps_leases: bool,
}

/// An operation on the queue with this name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueOperation {
    /// The name, 1 to [`limits::NAME_BYTES`] bytes.
    pub name: String,
    /// What to do.
    pub action: QueueAction,
}

/// What a [`QueueOperation`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueAction {
    /// Creates the queue, or updates its configuration.
    Create {
        /// Its configuration.
        config: QueueConfig,
        /// Its jobs come after this index; `None` for the trim point.
        after: Option<Index>,
    },
    /// Changes the queue. The reply is a count of 0 if it has another revision.
    Update(QueueUpdate),
    /// Turns earlier entries into jobs. The reply is a count of 0 if the queue has another revision, or too few free rows.
    Backfill(Backfill),
    /// Cancels or retries those of these jobs that have rows.
    Jobs {
        /// What to do.
        action: JobAction,
        /// The jobs, ascending.
        indexes: Vec<Index>,
        /// The [`generation`](super::Queue::generation) of the queue for which they were selected; 0 for any.
        generation: u64,
    },
    /// Deletes the queue.
    Delete,
    /// Takes jobs from the scan as far as there is room, then leases the next available ones.
    Claim {
        /// Maximum number of jobs to lease, up to [`limits::JOBS_PER_REQUEST`]; 0 only advances the queue.
        max: u32,
        /// It is ignored if it leaves a gap.
        scan: Scan,
        /// The name of the worker, at most [`limits::WORKER_BYTES`]; may be empty.
        worker: String,
    },
    /// Settles the jobs whose receipts are valid.
    Settle(Vec<Receipt>, Settlement),
    /// Turns these dead letters, or all if `None`, back into jobs.
    Requeue(Option<Vec<Index>>),
    /// Removes these dead letters, or all if `None`.
    Discard(Option<Vec<Index>>),
}

fn check_receipts(receipts: &[Receipt]) -> Result<(), CommandError> {
    require((1..=limits::JOBS_PER_REQUEST).contains(&receipts.len()), "give 1 to 1,000 receipts")
}

fn write_receipts(receipts: &[Receipt], w: &mut Writer) {
    w.list(receipts, |w, receipt| {
        w.varint(receipt.index.0);
        w.varint(receipt.token);
    });
}

fn read_receipts(r: &mut Reader) -> Result<Vec<Receipt>, DecodeError> {
    r.list("receipts", limits::JOBS_PER_REQUEST, 2, |r| {
        Ok(Receipt { index: Index(r.varint()?), token: r.varint()? })
    })
}

pub(super) fn read_name(r: &mut Reader) -> Result<String, DecodeError> {
    r.short_text("queue", limits::NAME_BYTES)
}

pub(super) fn read_error(r: &mut Reader) -> Result<String, DecodeError> {
    r.short_text("error", limits::JOB_ERROR_BYTES)
}

pub(super) fn read_worker(r: &mut Reader) -> Result<String, DecodeError> {
    r.short_text("worker", limits::WORKER_BYTES)
}

fn check_indexes(indexes: &[Index]) -> Result<(), CommandError> {
    let is_valid = (1..=limits::JOBS_PER_REQUEST).contains(&indexes.len())
        && indexes.is_sorted_by(|a, b| a < b)
        && indexes.iter().all(|index| (Index(1)..=MAX_INDEX).contains(index));
    require(is_valid, "`indexes` must be 1 to 1,000 indexes of entries, which begin at 1")
}

impl Withdrawal {
    /// Returns a withdrawal for which nothing was searched yet. Repeated indexes count once.
    pub fn new(queue: String, action: JobAction, mut indexes: Vec<Index>) -> Withdrawal {
        indexes.sort_unstable();
        indexes.dedup();
        Withdrawal { queue, id: 0, last_seek: 0, action, indexes, pending: Vec::new(), checked: Index(0) }
    }

    /// An upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        48 + self.queue.len() + 9 * self.indexes.len() + MATCH_BYTES * self.pending.len()
    }

    /// Checks the bounds.
    ///
    /// # Errors
    /// If the name or the indexes are invalid.
    pub fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.queue)?;
        check_indexes(&self.indexes)?;
        let is_valid = self.pending.is_sorted_by(|a, b| a.index < b.index)
            && self.pending.iter().all(|job| self.indexes.binary_search(&job.index).is_ok());
        require(is_valid, "the jobs of a marker must be among the requested ones")
    }
}

impl Acknowledgement {
    /// An upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        8 + self.queue.len() + 20 * self.receipts.len()
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.queue)?;
        check_receipts(&self.receipts)
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        // No queue has an empty name. Without this prefix, these are the bytes that version 0.2 wrote.
        if self.keeps_leases {
            w.short_bytes(&[]);
        }
        w.short_bytes(self.queue.as_bytes());
        write_receipts(&self.receipts, w);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Acknowledgement, DecodeError> {
        let first = read_name(r)?;
        let keeps_leases = first.is_empty();
        let queue = if keeps_leases { read_name(r)? } else { first };
        Ok(Acknowledgement { queue, receipts: read_receipts(r)?, keeps_leases })
    }
}

impl Segment {
    fn is_valid(&self, max_matches: usize) -> bool {
        let end = self.matches.iter().try_fold(self.after, |cursor, job| {
            let is_next = (Index(1)..=MAX_INDEX).contains(&job.index) && !cursor.has_passed(job.position());
            is_next.then(|| cursor.with(job.position()))
        });
        self.matches.len() <= max_matches
            && self.through.index <= MAX_INDEX
            && end.is_some_and(|end| self.through.has_reached(end))
    }
}

impl Scan {
    /// Returns the scan of the ordinary jobs in `(after, through]`.
    pub fn new(queue: u64, after: Index, through: Index, matches: Vec<Match>) -> Scan {
        let main =
            Segment { after: Cursor::at(after), through: Cursor::at(through), checked: through, matches };
        Scan { queue, main, groups: BTreeMap::new() }
    }

    fn validate(&self) -> Result<(), CommandError> {
        let is_valid = self.main.is_valid(limits::SCAN_MATCHES)
            && self.groups.len() <= limits::SCAN_GROUPS
            && self.groups.values().all(|segment| segment.is_valid(limits::SCAN_GROUP_MATCHES));
        require(is_valid, "the matches of a scan must be ascending and within its range")
    }
}

impl Settlement {
    fn validate(&self) -> Result<(), CommandError> {
        let check_error =
            |error: &str| require(error.len() <= limits::JOB_ERROR_BYTES, "an error has at most 256 bytes");
        match self {
            Settlement::Ack | Settlement::Release => Ok(()),
            Settlement::Snooze(delay) => require(*delay <= limits::QUEUE_DELAY, "`delay` is at most 24 h"),
            Settlement::Retry { delay, error } => {
                require(delay.is_none_or(|delay| delay <= limits::QUEUE_DELAY), "`delay` is at most 24 h")?;
                check_error(error)
            }
            Settlement::Extend(lease) => {
                require(lease.is_none_or(|lease| limits::QUEUE_LEASE.contains(&lease)), LEASE_RULE)
            }
            Settlement::DeadLetter(error) => check_error(error),
        }
    }

    fn write(&self, w: &mut Writer) {
        let (kind, span, error) = match self {
            Settlement::Ack => (0, None, None),
            Settlement::Retry { delay, error } => (1, Some(delay), Some(error)),
            Settlement::Extend(lease) => (2, Some(lease), None),
            Settlement::DeadLetter(error) => (3, None, Some(error)),
            Settlement::Release => (4, None, None),
            Settlement::Snooze(delay) => {
                w.u8(5);
                return w.u64(nanos(*delay));
            }
        };
        w.u8(kind);
        span.into_iter().for_each(|span| w.option(*span, |w, span| w.u64(nanos(span))));
        error.into_iter().for_each(|error| w.short_bytes(error.as_bytes()));
    }

    fn read(r: &mut Reader) -> Result<Settlement, DecodeError> {
        let span = |r: &mut Reader| r.option(|r| Ok(Duration::from_nanos(r.u64()?)));
        Ok(match r.u8()? {
            0 => Settlement::Ack,
            1 => Settlement::Retry { delay: span(r)?, error: read_error(r)? },
            2 => Settlement::Extend(span(r)?),
            3 => Settlement::DeadLetter(read_error(r)?),
            4 => Settlement::Release,
            5 => Settlement::Snooze(Duration::from_nanos(r.u64()?)),
            found => return Err(DecodeError::Unknown { what: "settlement", found: found.into() }),
        })
    }
}

impl QueueOperation {
    pub(in crate::state_machine) fn level(&self) -> u32 {
        match self.action {
            QueueAction::Create { .. }
            | QueueAction::Update(_)
            | QueueAction::Jobs { .. }
            | QueueAction::Delete
            | QueueAction::Claim { .. }
            | QueueAction::Settle(..)
            | QueueAction::Requeue(_)
            | QueueAction::Backfill(_)
            | QueueAction::Discard(_) => Settings::MIN_FORMAT_LEVEL,
        }
    }

    /// An upper bound of the encoded size beyond that of any command, in bytes.
    #[inline(never)]
    pub(crate) fn size(&self) -> usize {
        self.name.len()
            + match &self.action {
                QueueAction::Create { config, .. } | QueueAction::Update(QueueUpdate { config, .. }) => {
                    512 + config.dead_letter_type.len() + config.query.size() + 4 * config.query.term_count()
                }
                QueueAction::Backfill(backfill) => backfill.size(),
                QueueAction::Delete => 0,
                QueueAction::Claim { scan, worker, .. } => {
                    let in_groups: usize =
                        scan.groups.values().map(|segment| segment.matches.len().max(1)).sum();
                    worker.len()
                        + MATCH_BYTES * (scan.main.matches.len() + in_groups)
                        + SEGMENT_BYTES * scan.groups.len()
                }
                QueueAction::Jobs { indexes, .. } => 10 + 9 * indexes.len(),
                QueueAction::Settle(receipts, _) => limits::JOB_ERROR_BYTES + 20 * receipts.len(),
                QueueAction::Requeue(indexes) | QueueAction::Discard(indexes) => {
                    8 * indexes.as_ref().map_or(0, Vec::len)
                }
            }
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.name)?;
        match &self.action {
            QueueAction::Create { config, .. } => config.validate(),
            QueueAction::Update(update) => {
                let is_too_high = matches!(update.seek, Some(Seek::After(index)) if index > MAX_INDEX);
                require(!is_too_high, "`after` is beyond the end of the log")?;
                update.config.validate()
            }
            QueueAction::Jobs { indexes, .. } => check_indexes(indexes),
            QueueAction::Backfill(backfill) => backfill.validate(),
            QueueAction::Delete => Ok(()),
            QueueAction::Claim { max, scan, worker } => {
                require(worker.len() <= limits::WORKER_BYTES, "`worker` has at most 64 bytes")?;
                require(*max as usize <= limits::JOBS_PER_REQUEST, "claim at most 1,000 jobs at once")?;
                scan.validate()
            }
            QueueAction::Settle(receipts, settlement) => {
                check_receipts(receipts)?;
                settlement.validate()
            }
            QueueAction::Requeue(indexes) | QueueAction::Discard(indexes) => require(
                indexes
                    .as_ref()
                    .is_none_or(|indexes| (1..=limits::JOBS_PER_REQUEST).contains(&indexes.len())),
                "give 1 to 1,000 indexes of dead letters, or select all",
            ),
        }
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        w.u8(match self.action {
            QueueAction::Create { .. } => CREATE,
            QueueAction::Delete => DELETE,
            QueueAction::Claim { .. } => CLAIM,
            QueueAction::Settle(..) => SETTLE,
            QueueAction::Requeue(_) => REQUEUE,
            QueueAction::Discard(_) => DISCARD,
            QueueAction::Update(_) => UPDATE,
            QueueAction::Jobs { .. } => JOBS,
            QueueAction::Backfill(_) => BACKFILL,
        });
        w.short_bytes(self.name.as_bytes());
        match &self.action {
            QueueAction::Create { config, after } => {
                config.write(w);
                w.option(*after, |w, index| w.u64(index.0));
            }
            QueueAction::Delete => {}
            QueueAction::Claim { max, scan, worker } => {
                w.u32(*max);
                scan.write(w);
                worker.write(w);
            }
            QueueAction::Update(update) => update.write(w),
            QueueAction::Backfill(backfill) => backfill.write(w),
            QueueAction::Jobs { action, indexes, generation } => {
                write_extended(*action == JobAction::RetryNow, generation, w);
                indexes.write(w);
            }
            QueueAction::Settle(receipts, settlement) => {
                write_receipts(receipts, w);
                settlement.write(w);
            }
            QueueAction::Requeue(indexes) | QueueAction::Discard(indexes) => {
                w.option(indexes.as_ref(), |w, indexes| w.list(indexes, |w, index| w.u64(index.0)));
            }
        }
    }

    pub(crate) fn read(tag: u8, r: &mut Reader) -> Result<QueueOperation, DecodeError> {
        let index = |r: &mut Reader| Ok(Index(r.u64()?));
        let indexes = |r: &mut Reader| r.option(|r| r.list("indexes", limits::JOBS_PER_REQUEST, 8, index));
        let name = read_name(r)?;
        let action = match tag {
            CREATE => QueueAction::Create { config: QueueConfig::read(r)?, after: r.option(index)? },
            DELETE => QueueAction::Delete,
            CLAIM => QueueAction::Claim { max: r.u32()?, scan: Scan::read(r)?, worker: read_worker(r)? },
            UPDATE => QueueAction::Update(Stored::read(r)?),
            BACKFILL => QueueAction::Backfill(Stored::read(r)?),
            JOBS => {
                let (action, generation) = read_job_action(r)?;
                QueueAction::Jobs { action, indexes: Stored::read(r)?, generation }
            }
            SETTLE => QueueAction::Settle(read_receipts(r)?, Settlement::read(r)?),
            REQUEUE => QueueAction::Requeue(indexes(r)?),
            DISCARD => QueueAction::Discard(indexes(r)?),
            _ => return Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        };
        Ok(QueueOperation { name, action })
    }
}
