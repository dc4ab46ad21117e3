//! The operations on queues, and their bounds.

use super::choice::Choice;
use super::config::{LEASE_RULE, QueueConfig, require};
use super::job::{ClaimId, JobStatus};
use super::reply::Receipt;
use crate::model::errors::CommandError;
use crate::model::jobs::{Cursor, Match, QueryVersion};
use crate::model::terms::TermHash;
use crate::model::{limits, names};
use crate::types::Index;
use crate::types::settings::Settings;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// The highest index that can be stored.
const MAX_INDEX: Index = Index(limits::COUNTER);
/// Upper bounds of encoded sizes, in bytes.
const MATCH_BYTES: usize = 33;
const SEGMENT_BYTES: usize = 80;

/// All jobs between two cursors, as a member found them. Apply cannot read entries.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Segment {
    /// The start of the range, exclusive.
    #[n(0)]
    pub after: Cursor,
    /// The end of the range, inclusive.
    #[n(1)]
    pub through: Cursor,
    /// The jobs that markers up to this index withdraw are left out.
    #[n(2)]
    pub checked: Index,
    /// Ascending within each lane; at most [`limits::SCAN_MATCHES`].
    #[n(3)]
    pub matches: Vec<Match>,
}

/// The jobs that a claim offers to its queue.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Scan {
    /// The [`scan_epoch`](super::queue::Queue::scan_epoch) of the queue whose query was used.
    #[n(0)]
    pub queue: u64,
    /// The jobs after the queue's cursor.
    #[n(1)]
    pub main: Segment,
    /// The next jobs in the backlog of each of at most [`limits::SCAN_GROUPS`] groups.
    #[n(2)]
    pub groups: BTreeMap<TermHash, Segment>,
    /// The jobs that the claim's worker knows; `None` if it takes any job.
    #[n(3)]
    pub choice: Option<Choice>,
}

/// What is done to jobs by their indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum JobAction {
    /// Finishes them without a result.
    #[n(0)]
    Cancel,
    /// Ends their wait for a due time or a backoff, and requeues dead letters.
    #[n(1)]
    RetryNow,
}

/// A [`JobAction`], with what a member has found of the jobs that have no record. A marker withdraws those from the scans.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Withdrawal {
    /// The queue's name.
    #[n(0)]
    pub queue: String,
    /// Its [`id`](super::queue::Queue::id); 0 if the member knows no such queue.
    #[n(1)]
    pub id: u64,
    /// Its [`last_seek`](super::queue::Queue::last_seek). A later seek may have taken the records of the jobs.
    #[n(2)]
    pub last_seek: u64,
    /// What to do.
    #[n(3)]
    pub action: JobAction,
    /// The requested jobs, ascending.
    #[n(4)]
    pub indexes: Vec<Index>,
    /// Those that need the marker, ascending.
    #[n(5)]
    pub pending: Vec<Match>,
    /// No marker up to this index withdraws any of them.
    #[n(6)]
    pub checked: Index,
    /// If set, only the jobs that have this status are changed.
    #[n(7)]
    pub if_status: Option<JobStatus>,
}

/// A change of a queue's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Seek {
    /// Its jobs become the entries after this index that match its newest query, except for cancelled ones.
    #[n(0)]
    After(#[n(0)] Index),
    /// It continues without the jobs that have exceeded its grant's retention hold.
    #[n(1)]
    PastExpired,
}

/// A change of a queue (compare-and-swap).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct QueueUpdate {
    /// The [`revision`](super::queue::Queue::revision) that it is based on.
    #[n(0)]
    pub revision: u64,
    /// The whole new configuration.
    #[n(1)]
    pub config: QueueConfig,
    /// Whether claims get no jobs.
    #[n(2)]
    pub is_paused: bool,
    /// Whether the member has found that all jobs of the oldest query are finished.
    #[n(3)]
    pub may_drop_query: bool,
    /// Its new position, if that changes.
    #[n(4)]
    pub seek: Option<Seek>,
}

/// Widens a queue's query for a past range of the log (compare-and-swap).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Backfill {
    /// The [`revision`](super::queue::Queue::revision) that it is based on.
    #[n(0)]
    pub revision: u64,
    /// The queue's queries from now on: see `JobFilter::widened`.
    #[n(1)]
    pub versions: Vec<QueryVersion>,
    /// All entries that are jobs by `versions` and were none before, ascending; at most [`limits::SCAN_MATCHES`].
    #[n(2)]
    pub jobs: Vec<Match>,
}

impl Backfill {
    fn size(&self) -> usize {
        let size = |QueryVersion { query, .. }: &QueryVersion| 16 + query.size() + 5 * query.term_count();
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
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Settlement {
    /// They are done.
    #[n(0)]
    Ack,
    /// The attempts failed.
    #[n(1)]
    Retry {
        /// At most [`limits::QUEUE_DELAY`]; `None` for the queue's backoff.
        #[n(0)]
        delay: Option<Duration>,
        /// At most [`limits::JOB_ERROR_BYTES`].
        #[n(1)]
        error: String,
    },
    /// The worker needs this much more time; `None` for the queue's lease.
    #[n(2)]
    Extend(#[n(0)] Option<Duration>),
    /// They cannot succeed, for this reason of at most [`limits::JOB_ERROR_BYTES`].
    #[n(3)]
    DeadLetter(#[n(0)] String),
    /// The worker gives the job back, and its attempt does not count.
    #[n(4)]
    Release,
    /// As `Release`, but the job waits for this long, at most [`limits::QUEUE_DELAY`].
    #[n(5)]
    Snooze(#[n(0)] Duration),
}

/// Jobs that an append completes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Acknowledgement {
    /// The queue's name.
    #[n(0)]
    pub queue: String,
    /// 1 to [`limits::JOBS_PER_REQUEST`] receipts.
    #[n(1)]
    pub receipts: Vec<Receipt>,
    /// Whether the append only requires that the receipts are valid, and the jobs stay leased.
    #[n(2)]
    pub keeps_leases: bool,
}

/// An operation on the queue with this name.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct QueueOperation {
    /// The name, 1 to [`limits::NAME_BYTES`] bytes.
    #[n(0)]
    pub name: String,
    /// What to do.
    #[n(1)]
    pub action: QueueAction,
}

/// What a [`QueueOperation`] does.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum QueueAction {
    /// Creates the queue, or updates its configuration.
    #[n(0)]
    Create {
        /// Its configuration.
        #[n(0)]
        config: QueueConfig,
        /// Its jobs come after this index; `None` for the trim point.
        #[n(1)]
        after: Option<Index>,
    },
    /// Changes the queue. The reply is a count of 0 if it has another revision.
    #[n(1)]
    Update(#[n(0)] QueueUpdate),
    /// Turns earlier entries into jobs. The reply is a count of 0 if the queue has another revision, or too few free records.
    #[n(2)]
    Backfill(#[n(0)] Backfill),
    /// Cancels or retries those of these jobs that have records.
    #[n(3)]
    Jobs {
        /// What to do.
        #[n(0)]
        action: JobAction,
        /// The jobs, ascending.
        #[n(1)]
        indexes: Vec<Index>,
        /// The [`generation`](super::queue::Queue::generation) of the queue for which they were selected; 0 for any.
        #[n(2)]
        generation: u64,
        /// If set, only the jobs that have this status are changed.
        #[n(3)]
        if_status: Option<JobStatus>,
    },
    /// Deletes the queue.
    #[n(4)]
    Delete,
    /// Takes jobs from the scan as far as there is room, then leases the next available ones.
    #[n(5)]
    Claim {
        /// Maximum number of jobs to lease, up to [`limits::JOBS_PER_REQUEST`]; 0 only advances the queue.
        #[n(0)]
        max: u32,
        /// It is ignored if it leaves a gap.
        #[n(1)]
        scan: Scan,
        /// The name of the worker, at most [`limits::WORKER_BYTES`]; may be empty.
        #[n(2)]
        worker: String,
        /// The id by which retries are recognized, if the client gave one.
        #[n(3)]
        id: Option<ClaimId>,
    },
    /// Settles the jobs whose receipts are valid.
    #[n(6)]
    Settle(#[n(0)] Vec<Receipt>, #[n(1)] Settlement),
    /// Turns these dead letters, or all if `None`, back into jobs.
    #[n(7)]
    Requeue(#[n(0)] Option<Vec<Index>>),
    /// Removes these dead letters, or all if `None`.
    #[n(8)]
    Discard(#[n(0)] Option<Vec<Index>>),
    /// Releases the jobs of a claim, in whichever queue they are, and lets it lease no others.
    #[n(9)]
    CancelClaim(#[n(0)] ClaimId),
    /// Deletes a queue in which a member has found no job. The reply is a count of 0 if that may have changed.
    #[n(10)]
    DeleteEmpty {
        /// The [`revision`](super::queue::Queue::revision) that the member saw.
        #[n(0)]
        revision: u64,
        /// The end of its search.
        #[n(1)]
        checked: Index,
    },
}

fn check_receipts(receipts: &[Receipt]) -> Result<(), CommandError> {
    require((1..=limits::JOBS_PER_REQUEST).contains(&receipts.len()), "give 1 to 1,000 receipts")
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
        Withdrawal {
            queue,
            id: 0,
            last_seek: 0,
            action,
            indexes,
            pending: Vec::new(),
            checked: Index(0),
            if_status: None,
        }
    }

    pub(crate) fn level(&self) -> u32 {
        if self.if_status.is_some() { Settings::JOB_STATUS_LEVEL } else { Settings::MIN_FORMAT_LEVEL }
    }

    /// An upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        48 + usize::from(self.if_status.is_some())
            + self.queue.len()
            + 9 * self.indexes.len()
            + MATCH_BYTES * self.pending.len()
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
        if self.is_worker_mark() { Ok(()) } else { check_receipts(&self.receipts) }
    }

    /// Whether it only says that a running job needs its append. A worker that acknowledges jobs before it runs them has no receipt.
    pub(crate) fn is_worker_mark(&self) -> bool {
        self.keeps_leases && self.receipts.is_empty()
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
        Scan { queue, main, groups: BTreeMap::new(), choice: None }
    }

    fn validate(&self) -> Result<(), CommandError> {
        self.choice.as_ref().map_or(Ok(()), Choice::validate)?;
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
}

impl QueueOperation {
    pub(crate) fn level(&self) -> u32 {
        match &self.action {
            QueueAction::Create { config, .. } | QueueAction::Update(QueueUpdate { config, .. }) => {
                config.level()
            }
            QueueAction::Claim { scan, .. } if scan.choice.is_some() => Settings::DECLARATIONS_LEVEL,
            QueueAction::Jobs { if_status: Some(_), .. } => Settings::JOB_STATUS_LEVEL,
            QueueAction::Jobs { .. }
            | QueueAction::Delete
            | QueueAction::DeleteEmpty { .. }
            | QueueAction::CancelClaim(_)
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
                    let queries = config.widening.iter().map(|added| &added.query).chain([&config.query]);
                    let queries = queries.chain(config.created.as_deref());
                    512 + config.dead_letter_type.len()
                        + queries.map(|query| query.size() + 5 * query.term_count()).sum::<usize>()
                }
                QueueAction::Backfill(backfill) => backfill.size(),
                QueueAction::Delete | QueueAction::DeleteEmpty { .. } | QueueAction::CancelClaim(_) => 0,
                QueueAction::Claim { scan, worker, .. } => {
                    let in_groups: usize =
                        scan.groups.values().map(|segment| segment.matches.len().max(1)).sum();
                    worker.len()
                        + MATCH_BYTES * (scan.main.matches.len() + in_groups)
                        + SEGMENT_BYTES * scan.groups.len()
                        + scan.choice.as_ref().map_or(0, Choice::size)
                }
                QueueAction::Jobs { indexes, if_status, .. } => {
                    10 + usize::from(if_status.is_some()) + 9 * indexes.len()
                }
                QueueAction::Settle(receipts, _) => limits::JOB_ERROR_BYTES + 20 * receipts.len(),
                QueueAction::Requeue(indexes) | QueueAction::Discard(indexes) => {
                    9 * indexes.as_ref().map_or(0, Vec::len)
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
            QueueAction::Delete | QueueAction::DeleteEmpty { .. } | QueueAction::CancelClaim(_) => Ok(()),
            QueueAction::Claim { max, scan, worker, .. } => {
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
}
