//! One queue: how entries become jobs, and how jobs are leased, settled and dead-lettered.

use super::config::QueueConfig;
use super::jobs::{Job, JobState, Jobs};
use super::operation::{Match, Scan, Settlement, read_error};
use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use crate::owner::{Owner, read_owner, write_owner};
use crate::settings::nanos;
use crate::state_machine::outcome::{ApplyError, Lease, Receipt};
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A job that failed permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The job. It keeps its token if its last lease expired, so that a late acknowledgement counts.
    pub job: Job,
    /// The last error.
    pub error: String,
}

/// A queue. Invariants: every matching entry up to `scanned` is a job, a dead letter, or finished; and there are at most
/// `max_in_flight + max_dead_letters` jobs and dead letters together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue {
    /// Tells this queue from an earlier one with the same name.
    pub id: u64,
    /// The grant that created it.
    pub owner: Owner,
    /// Its configuration.
    pub config: QueueConfig,
    /// The index up to which it has taken its jobs from the log.
    pub scanned: Index,
    /// Number of acknowledged jobs since its creation.
    pub acknowledged: u64,
    /// Its unfinished jobs.
    pub jobs: Jobs,
    /// Its dead letters, by index.
    pub dead_letters: BTreeMap<Index, DeadLetter>,
    /// The last unfinished job that has expired from history, because its grant had exceeded its retention hold.
    pub overrun: Option<Index>,
}

/// The log time `span` after `now`, within the range that is stored.
pub(super) fn after(now: Duration, span: Duration) -> Duration {
    Duration::from_nanos(nanos(now.saturating_add(span)))
}

impl Queue {
    pub(super) fn new(id: u64, owner: Owner, config: QueueConfig, scanned: Index) -> Queue {
        Queue {
            id,
            owner,
            config,
            scanned,
            acknowledged: 0,
            jobs: Jobs::default(),
            dead_letters: BTreeMap::new(),
            overrun: None,
        }
    }

    /// Whether the dead letters have reached their quota, so that the queue takes no new jobs.
    pub fn has_too_many_dead_letters(&self) -> bool {
        self.dead_letters.len() >= self.config.max_dead_letters as usize
    }

    /// Number of further jobs that the queue can take from the log.
    pub fn free_rows(&self) -> usize {
        match self.has_too_many_dead_letters() {
            true => 0,
            false => (self.config.max_in_flight as usize).saturating_sub(self.jobs.rows().len()),
        }
    }

    /// The highest index that the queue no longer needs.
    pub fn trim_limit(&self) -> Index {
        let job = self.jobs.rows().keys().next().filter(|_| !mutant!(TrimPastJob));
        let dead = self.dead_letters.keys().next().filter(|_| !mutant!(TrimPastDeadLetter));
        job.into_iter().chain(dead).map(|index| index.previous()).fold(self.scanned, Index::min)
    }

    /// The index up to which workers have nothing left to do.
    pub(crate) fn finished_through(&self) -> Index {
        self.jobs.rows().keys().next().map_or(self.scanned, |oldest| oldest.previous())
    }

    /// Checks that the log, trimmed through this index, has all that the queue needs.
    ///
    /// # Errors
    /// [`ApplyError::Compacted`] if the queue has exceeded its grant's retention hold.
    pub fn check_retained(&self, trimmed: Index) -> Result<(), ApplyError> {
        let lost = self.overrun.or((self.owner.is_some() && self.trim_limit() < trimmed).then_some(trimmed));
        lost.map_or(Ok(()), |lost| Err(ApplyError::Compacted { first: lost.next() }))
    }

    pub(super) fn skip_through(&mut self, lost: Index) {
        self.scanned = self.scanned.max(lost);
        self.dead_letters.retain(|index, _| *index > lost);
        while let Some(oldest) = self.jobs.rows().keys().next().copied().filter(|oldest| *oldest <= lost) {
            self.jobs.remove(oldest);
        }
    }

    /// Takes the jobs after `scanned` from a scan, as far as there is room.
    pub(super) fn admit(&mut self, scan: &Scan, last_index: Index) {
        let has_gap = scan.after > self.scanned && !mutant!(ClaimWithGap);
        if has_gap || scan.queue != self.id || scan.through > last_index {
            return;
        }
        // A stale claim's scan overlaps those of the claims that were applied since its member read the queue.
        let is_known = |found: &Match| found.index <= self.scanned && !mutant!(StaleClaimAdmitted);
        let new = &scan.matches[scan.matches.partition_point(is_known)..];
        let (taken, rest) = new.split_at(self.free_rows().min(new.len()));
        taken.iter().for_each(|found| self.jobs.insert(found.index, Job::new(found)));
        self.scanned = self.scanned.max(rest.first().map_or(scan.through, |next| next.index.previous()));
    }

    /// Leases the oldest available jobs: at most `max`, and beyond the first at most [`limits::BATCH_BYTES`].
    pub(super) fn lease(&mut self, max: u32, now: Duration, last_token: &mut u64) -> Vec<Lease> {
        let (mut leases, mut bytes) = (Vec::new(), 0);
        while leases.len() < max as usize
            && let Some(&index) = self.jobs.available().first()
            && let Some(&job) = self.jobs.rows().get(&index)
        {
            bytes += job.bytes as usize;
            if bytes > limits::BATCH_BYTES && !leases.is_empty() {
                break;
            }
            *last_token += 1;
            let (attempts, token) = (job.attempts.saturating_add(1), *last_token);
            let state = JobState::Leased(after(now, self.config.lease));
            self.jobs.remove(index);
            self.jobs.insert(index, Job { attempts, token: Some(token), state, ..job });
            leases.push(Lease { receipt: Receipt { index, token }, attempt: attempts });
        }
        leases
    }

    /// Ends the leases and delays that are due at log time `now`.
    pub(super) fn expire(&mut self, now: Duration) {
        while let Some((_, index)) = self.jobs.next_timer().filter(|(due, _)| *due <= now)
            && let Some(job) = self.jobs.remove(index)
        {
            match job.state {
                JobState::Leased(_) if job.attempts >= self.config.max_attempts => {
                    self.dead_letter(index, job, "the lease expired: the worker stopped, or was too slow");
                }
                JobState::Leased(due) => self.jobs.insert(index, self.redelivery(index, job, due)),
                _ => self.jobs.insert(index, Job { state: JobState::Ready, ..job }),
            }
        }
    }

    /// The job after its lease has expired at `due`. It may have killed its worker, and with it the jobs that ran beside it,
    /// so these must not stay together: from the second attempt on each waits for a part of its backoff (full jitter).
    fn redelivery(&self, index: Index, job: Job, due: Duration) -> Job {
        let state = match job.attempts {
            0 | 1 => JobState::Ready,
            attempts => {
                let random = xxh3_64_with_seed(&index.0.to_le_bytes(), attempts.into());
                let longest = nanos(self.config.delay(attempts).min(self.config.lease));
                JobState::Delayed(after(due, Duration::from_nanos(random % longest.max(1))))
            }
        };
        Job { state, is_suspect: job.attempts + 1 >= self.config.max_attempts, ..job }
    }

    /// Takes back the current attempt of each leased job, and applies `change`, which also gets the end of the lease.
    pub(super) fn refund_leased_jobs(&mut self, change: impl Fn(Job, Duration) -> Job) {
        for (index, job) in self.jobs.rows().clone() {
            if let JobState::Leased(due) = job.state {
                self.jobs.remove(index);
                self.jobs.insert(index, change(Job { attempts: job.attempts.saturating_sub(1), ..job }, due));
            }
        }
    }

    fn dead_letter(&mut self, index: Index, job: Job, error: &str) {
        if !mutant!(DeadLetterDropped) {
            let job = Job { state: JobState::Ready, ..job };
            self.dead_letters.insert(index, DeadLetter { job, error: error.into() });
        }
    }

    /// The job of a valid receipt.
    pub(super) fn job(&self, receipt: Receipt) -> Option<Job> {
        let dead = || self.dead_letters.get(&receipt.index).map(|letter| &letter.job);
        let job = self.jobs.rows().get(&receipt.index).or_else(dead)?;
        (job.token == Some(receipt.token) || mutant!(OldReceiptAccepted)).then_some(*job)
    }

    /// The job of a receipt that is valid for this settlement.
    pub(super) fn job_to_settle(&self, receipt: Receipt, settlement: &Settlement) -> Option<Job> {
        let job = self.job(receipt)?;
        // Another job of the group may have started meanwhile.
        let is_overtaken = || {
            self.dead_letters.contains_key(&receipt.index)
                || !job.is_leased() && self.jobs.is_group_leased(job.group)
        };
        (!matches!(settlement, Settlement::Extend(_)) || !is_overtaken()).then_some(job)
    }

    /// Settles one job. Returns false, and changes nothing, if the lease is lost.
    pub(super) fn settle(&mut self, receipt: Receipt, settlement: &Settlement, now: Duration) -> bool {
        let (Some(mut job), index) = (self.job_to_settle(receipt, settlement), receipt.index) else {
            return false;
        };
        let is_dead = self.dead_letters.contains_key(&index);
        // A worker that reports after its lease has expired was not killed.
        job.is_suspect &= job.is_leased();
        self.jobs.remove(index);
        self.dead_letters.remove(&index);
        let settled = Job { token: None, ..job };
        match settlement {
            Settlement::Ack => self.acknowledged += 1,
            Settlement::Release => {
                let attempts = job.attempts.saturating_sub(1);
                self.jobs.insert(index, Job { attempts, state: JobState::Ready, ..settled });
            }
            Settlement::Extend(lease) => {
                let state = JobState::Leased(after(now, lease.unwrap_or(self.config.lease)));
                self.jobs.insert(index, Job { state, ..job });
            }
            Settlement::Retry { delay, .. } if !is_dead && job.attempts < self.config.max_attempts => {
                let state = match delay.unwrap_or_else(|| self.config.delay(job.attempts)) {
                    Duration::ZERO => JobState::Ready,
                    delay => JobState::Delayed(after(now, delay)),
                };
                self.jobs.insert(index, Job { state, ..settled });
            }
            Settlement::Retry { error, .. } | Settlement::DeadLetter(error) => {
                self.dead_letter(index, settled, error);
            }
        }
        true
    }

    /// Removes these dead letters, or all, and makes them jobs again if `requeue` is set. Returns their number.
    pub(super) fn resolve_dead_letters(&mut self, indexes: Option<Vec<Index>>, requeue: bool) -> u32 {
        let mut count = 0;
        for index in indexes.unwrap_or_else(|| self.dead_letters.keys().copied().collect()) {
            let Some(DeadLetter { job, .. }) = self.dead_letters.remove(&index) else { continue };
            count += 1;
            if requeue {
                self.jobs.insert(index, Job { attempts: 0, token: None, is_suspect: false, ..job });
            }
        }
        count
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.u64(self.id);
        write_owner(&self.owner, w);
        self.config.write(w);
        w.u64(self.scanned.0);
        w.u64(self.acknowledged);
        w.option(self.overrun, |w, index| w.u64(index.0));
        w.list(self.jobs.rows(), |w, (index, job)| {
            w.varint(index.0);
            job.write(w);
        });
        w.list(&self.dead_letters, |w, (index, letter)| {
            w.varint(index.0);
            letter.job.write(w);
            w.short_bytes(letter.error.as_bytes());
        });
    }

    pub(super) fn read(r: &mut Reader) -> Result<Queue, DecodeError> {
        let mut queue =
            Queue::new(r.u64()?, read_owner(r)?, QueueConfig::read(r)?, Index(r.position("index")?));
        queue.acknowledged = r.position("acknowledged jobs")?;
        queue.overrun = r.option(|r| r.position("index").map(Index))?;
        let read_row = |r: &mut Reader, queue: &Queue| {
            let index = Index(r.varint()?);
            let is_new =
                (Index(1)..=queue.scanned).contains(&index) && !queue.jobs.rows().contains_key(&index);
            if is_new { Ok((index, Job::read(r)?)) } else { Err(DecodeError::OutOfOrder) }
        };
        for _ in 0..r.length("jobs", 2 * limits::QUEUE_ROWS, 6)? {
            let (index, job) = read_row(r, &queue)?;
            queue.jobs.insert(index, job);
        }
        for _ in 0..r.length("dead letters", 2 * limits::QUEUE_ROWS, 7)? {
            let (index, job) = read_row(r, &queue)?;
            queue.dead_letters.insert(index, DeadLetter { job, error: read_error(r)? });
        }
        Ok(queue)
    }
}
