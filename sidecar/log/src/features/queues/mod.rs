//! Work queues hand the entries that match a query to workers as jobs, and remember which are finished (docs: design/queues.md, "Work
//! queues").
//!
//! A job stays in the log, and is not copied. A queue has a cursor, and records only for the bounded number of jobs that the cursor has
//! passed and that are not finished, so a backlog of any length takes no memory. Apply cannot read entries, so each claim carries the
//! next jobs that its member has found. A worker gets a lease with a receipt, and a job whose lease ends is delivered again.
//!
//! ```text
//!   entry --scan--> Ready --claim--> Leased --ack--> finished
//!                    ^ ^               |  \--last attempt failed, or rejected--> dead letter --discard--> finished
//!                    | +--released-----+                                            |
//!                    +--Delayed <-fail-+              Ready <--------requeue--------+
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | job | an entry that matches the queue's query; it stays in the log, and is not copied |
//! | record | the replicated state of one job; only a bounded number of jobs have one |
//! | scan | the jobs after the queue's cursor, which a member finds and puts into a claim, because apply cannot read entries |
//! | group | jobs with the same `order_by` tag, of which at most `max_per_group` run at once |
//! | backlog | the range of a group's jobs that the cursor has passed without giving them records |
//! | pending | a job without a record that the queue's cursor, or its backlog's, has yet to reach |
//! | marker | an entry that *withdraws* pending jobs, so that scans leave them out: they were cancelled or expedited |
//! | timer, expedited | a job with a due time; a timer that is to run before that time |
//! | declaration | the query with which a worker's client has created the queue; its claims *pass over* all other jobs |
//! | receipt | a job's index and the token of one lease, with which a worker settles the job |

mod admission;
mod apply;
mod backfill;
mod choice;
mod claim_ids;
mod command;
mod config;
mod control;
mod dead_letters;
mod declarations;
mod error;
mod exceptions;
mod finished_jobs;
mod grant_version;
mod invariants;
mod job;
mod jobs;
mod outcomes;
mod pool;
mod positions;
mod query_sets;
mod queue;
mod reply;
mod resolve;
mod status;
mod withdrawals;

pub(crate) use admission::LogEnd;
pub use choice::Choice;
pub use claim_ids::ClaimStatus;
pub use command::{
    Acknowledgement, Backfill, JobAction, QueueAction, QueueOperation, QueueUpdate, Scan, Seek, Segment,
    Settlement, Withdrawal,
};
pub use config::QueueConfig;
pub(crate) use error::QueueError;
pub use finished_jobs::FinishedJobs;
pub use grant_version::{GrantFreshness, GrantVersion};
pub use job::{ClaimId, DeclarationId, Job, JobState, JobStatus};
pub use jobs::Jobs;
pub use outcomes::JobOutcome;
pub use pool::RecordLimit;
pub use queue::{Expedited, Queue};
pub use reply::{Lease, QueueReply, Receipt};
pub(crate) use resolve::ClaimContext;
pub use resolve::{
    ClaimDemand, ClaimStep, JobChooser, JobPage, JobSearch, Lookahead, Markers, QueueProgress, TimerPage,
    TimerSearch, all_timers, root_bucket, skip_timers,
};

use crate::model::arithmetic::log_time_after;
use crate::model::encoding::is_default;
use crate::model::range::Range;
use crate::types::Index;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// All queues of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Queues {
    #[n(0)]
    by_name: BTreeMap<String, Queue>,
    /// The last number that was given to a queue, a revision or a lease. None is used twice, so a receipt of a deleted queue is not
    /// valid in its successor.
    #[n(1)]
    last_token: u64,
    #[cbor(n(2), skip_if = "is_default")]
    used_claims: claim_ids::UsedClaims,
    /// What deleted queues had finished, oldest first.
    #[cbor(n(3), skip_if = "is_default")]
    deleted: VecDeque<FinishedJobs>,
}

impl Queues {
    /// The queues, by name.
    pub fn all(&self) -> &BTreeMap<String, Queue> {
        &self.by_name
    }

    /// The queue that a local client would create now, for counting its jobs.
    pub fn preview(&self, config: QueueConfig, after: Index) -> Queue {
        Queue::new(self.last_token + 1, None, config, after)
    }

    /// The next log time that any queue waits for, such as the end of a lease.
    pub fn next_due(&self) -> Option<Duration> {
        self.by_name.values().filter_map(Queue::next_due).min()
    }

    pub(crate) fn rebuild_indexes(&mut self) {
        self.used_claims.rebuild_index();
        self.by_name.values_mut().for_each(Queue::rebuild_indexes);
    }

    /// Fails unless these queues exist.
    pub(crate) fn check_required(&self, names: &[String]) -> Result<(), QueueError> {
        match names.iter().find(|name| !self.by_name.contains_key(*name)) {
            Some(name) => Err(QueueError::NotFound { name: name.clone() }),
            None => Ok(()),
        }
    }

    /// Notes that the append at `index` relies on these queues.
    pub(crate) fn note_required(&mut self, names: &[String], index: Index) {
        for name in names {
            if let Some(queue) = self.by_name.get_mut(name) {
                queue.last_required = index;
            }
        }
    }

    /// Forgets the dead letters that have exceeded their grant's retention hold, so that the rest of the queue continues.
    pub(crate) fn discard_trimmed_dead_letters(&mut self, trimmed: Index) {
        for queue in self.by_name.values_mut().filter(|queue| queue.owner.is_some()) {
            let indexes = queue.dead_letters.range(..=trimmed).map(|(index, _)| *index).collect();
            queue.unreported_deaths.retain(|index| *index > trimmed);
            queue.discard_dead_letters(Some(indexes));
        }
    }

    /// Forgets the jobs and dead letters up to `lost`, whose entries are gone.
    pub(crate) fn skip_through(&mut self, lost: Index) {
        self.by_name.values_mut().for_each(|queue| queue.skip_through(lost));
    }

    /// Forgets the records whose entries a task has removed, and stops the queues that have lost a job to their grant's hold limit.
    /// [`Outcome`](crate::history::Outcome) describes `indexes` and `overrun`.
    pub(crate) fn drop_jobs(&mut self, indexes: &[Index], overrun: &BTreeMap<u64, Index>, has_timers: bool) {
        let had_record = |index: &Index| indexes.binary_search(index).is_ok();
        for queue in self.by_name.values_mut() {
            if let Some(&lost) = overrun.get(&queue.id) {
                // The job was unfinished when the task began. If a worker has finished it since, nothing is lost.
                let is_unfinished = lost > queue.finished_through();
                // Timers do not run in the order of their indexes, so one without a record must be assumed to be unfinished.
                let may_be_pending_timer = has_timers && !had_record(&lost);
                if is_unfinished || may_be_pending_timer {
                    queue.overrun = queue.overrun.max(Some(lost));
                    queue.forget_outcomes_through(lost);
                }
            }
            queue.drop_records(had_record);
        }
    }

    /// Moves the queues along when the log's minimum reader position rises from `former` to `current`, so that they do not seem to
    /// have lost jobs. A queue that has lost jobs before stays behind, and so keeps reporting that.
    pub(crate) fn skip_removed(&mut self, former: Index, current: Index) {
        for queue in self.by_name.values_mut() {
            if queue.check_retained(former).is_ok() {
                queue.skip_through(current);
            }
        }
    }

    /// Cancels the jobs and dead letters whose entries were lost.
    pub(crate) fn cancel_records(&mut self, lost: Range) {
        for queue in self.by_name.values_mut() {
            queue.change_records(JobAction::Cancel, &queue.records_in(lost));
        }
    }

    /// Invalidates the receipts of jobs that stay although an erasure has redacted them. Their workers have seen the payload, so a
    /// result could bring it back. A running attempt keeps its group until its lease ends, and does not count. An error
    /// may quote the payload, so it is erased too.
    pub(crate) fn revoke_receipts(&mut self, redacted: &[Index]) {
        inject!(RedactedJobKeepsReceipt, return);
        for queue in self.by_name.values_mut().filter(|queue| queue.config.runs_redacted) {
            for &index in redacted {
                if let Some(dead_letter) = queue.dead_letters.get_mut(&index) {
                    dead_letter.token = None;
                    dead_letter.error.clear();
                } else if let Some(mut job) = queue.jobs.remove(index) {
                    job.error.clear();
                    if job.token.is_some() && !job.is_cancelled {
                        self.last_token += 1;
                        (job.token, job.claim) = (Some(self.last_token), None);
                        job.attempts = job.attempts.saturating_sub(job.is_leased().into());
                    }
                    queue.jobs.insert(index, job);
                }
            }
        }
    }

    pub(crate) fn expire(&mut self, now: Duration, format_level: u32) {
        self.by_name.values_mut().for_each(|queue| queue.expire(now, format_level));
    }

    /// Makes the leased jobs available again, without counting their attempts: no worker can settle them any more.
    pub(crate) fn release_leases(&mut self) {
        for queue in self.by_name.values_mut() {
            queue.refund_leased_jobs(|job, _| Job {
                state: JobState::Ready,
                token: None,
                claim: None,
                ..job
            });
            queue.drop_cancelled_records();
        }
    }

    /// Gives the leased jobs a full lease after a demotion. Their attempts do not count, because their workers may have
    /// given up on writing the results.
    pub(crate) fn renew_leases(&mut self, now: Duration) {
        for queue in self.by_name.values_mut() {
            let renewed = log_time_after(now, queue.config.first_lease());
            queue.refund_leased_jobs(|job, due| Job {
                state: JobState::Leased(due.max(renewed)),
                started: now,
                ..job
            });
        }
    }

    /// Whether the queue with this revision has yet to report each of these dead letters.
    pub(crate) fn are_unreported(&self, revision: u64, jobs: &[Index]) -> bool {
        inject!(DeathReportedTwice, return true);
        let queue = self.by_name.values().find(|queue| queue.revision == revision);
        queue.is_some_and(|queue| jobs.iter().all(|job| queue.unreported_deaths.contains(job)))
    }

    pub(crate) fn note_reported(&mut self, revision: u64, jobs: &[Index]) {
        let Some(queue) = self.by_name.values_mut().find(|queue| queue.revision == revision) else { return };
        for job in jobs {
            queue.note_reported(*job);
        }
    }

    /// Whether an acknowledgement finishes no job, in this state or a later one.
    pub(crate) fn is_obsolete(&self, ack: &Acknowledgement) -> bool {
        ack.keeps_leases
            || ack.receipts.iter().all(|receipt| {
                // A higher token may be from a claim that this member has yet to apply.
                let is_known = receipt.token <= self.last_token;
                is_known && !self.is_valid_receipt(&ack.queue, *receipt)
            })
    }

    fn is_valid_receipt(&self, queue: &str, receipt: Receipt) -> bool {
        self.by_name.get(queue).is_some_and(|queue| queue.job(receipt).is_some())
    }

    /// The first job of an acknowledgement whose receipt is not valid.
    pub(crate) fn find_lost(&self, ack: &Acknowledgement) -> Option<Index> {
        // A dead letter may still be acknowledged late, but its worker may not go on.
        let is_dead =
            |index| self.by_name.get(&ack.queue).is_some_and(|queue| queue.dead_letters.contains_key(&index));
        let is_lost = |receipt: &&Receipt| {
            !self.is_valid_receipt(&ack.queue, **receipt) || ack.keeps_leases && is_dead(receipt.index)
        };
        Some(ack.receipts.iter().find(is_lost)?.index)
    }

    pub(crate) fn acknowledge(&mut self, ack: &Acknowledgement, now: Duration) {
        let finishes_jobs = !ack.keeps_leases;
        inject!(LeaseCheckFinishesJob, finishes_jobs = true);
        let Some(queue) = self.by_name.get_mut(&ack.queue).filter(|_| finishes_jobs) else { return };
        for receipt in &ack.receipts {
            queue.settle(*receipt, &Settlement::Ack, now);
        }
    }
}
