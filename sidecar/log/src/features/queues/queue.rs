//! One queue: its state, and how jobs are leased, settled and dead-lettered.

use super::command::Settlement;
use super::config::QueueConfig;
use super::exceptions::Outcomes;
use super::job::{ClaimId, Job, JobState};
use super::jobs::Jobs;
use super::reply::{Lease, Receipt};
use crate::model::arithmetic::log_time_after;
use crate::model::encoding::is_default;
use crate::model::errors::PositionError;
use crate::model::grants::Owner;
use crate::model::jobs::{Backlog, Cursor, JobFilter, Match, QueryVersion};
use crate::model::limits;
use crate::model::range::Range;
use crate::model::terms::TermHash;
use crate::types::Index;
use crate::types::settings::Settings;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeBounds;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A queue with a `rate` leases at most the jobs of this time at once.
const BURST: Duration = Duration::from_secs(1);

/// A timer that is to run early, and waits for a record or for its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expedited {
    /// The job.
    #[n(0)]
    pub job: Match,
    /// The jobs of its group up to this cursor come first.
    #[n(1)]
    pub(super) after: Cursor,
}

/// A rate limit by the generic cell rate algorithm, in log time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Throttle {
    /// When the next lease would be without bursts.
    #[n(0)]
    arrival: Duration,
    /// Set while no job may be leased.
    #[n(1)]
    pub(super) until: Option<Duration>,
}

impl Throttle {
    fn record_lease(&mut self, millirate: u32, now: Duration) {
        if millirate == 0 {
            return;
        }
        let interval = Duration::from_secs(1_000) / millirate;
        self.arrival = log_time_after(self.arrival.max(now), interval);
        // Leases may be this far ahead of the even rate. Below one job a second, there are no bursts.
        let tolerance = BURST.saturating_sub(interval);
        let next_lease = self.arrival.saturating_sub(tolerance);
        self.until = (next_lease > now).then_some(next_lease);
    }
}

/// The state of a `dead_letter_ttl`. It is empty in a queue that never had one, whose bytes are thus those of 0.4.0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Expiry {
    /// Number of dead letters that have expired.
    #[n(0)]
    pub(super) count: u64,
    /// While the option is set: for each dead letter, the log time from which its age counts.
    #[n(1)]
    pub(super) since: BTreeMap<Index, Duration>,
    /// Those of `since` that may expire, oldest first.
    #[cbor(skip)]
    #[serde(skip)]
    pub(super) candidates: BTreeSet<(Duration, Index)>,
    /// The [`limits::QUEUE_OUTCOMES`] expired jobs with the highest indexes. They are kept apart from the other outcomes, so
    /// that expiries do not displace the cancellations, which a seek must remember.
    #[n(2)]
    pub(super) outcomes: BTreeSet<Index>,
}

/// A queue. Invariant: every matching entry up to `scanned` is a job, in a backlog, a dead letter, or finished.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Queue {
    /// Tells this queue from an earlier one with the same name.
    #[n(0)]
    pub id: u64,
    /// The grant that created it.
    #[cbor(n(1), with = "crate::model::encoding::shared")]
    pub owner: Owner,
    /// Its configuration.
    #[n(2)]
    pub config: QueueConfig,
    /// Changes with its configuration, and differs from that of any other queue.
    #[n(3)]
    pub revision: u64,
    /// Which entries are its jobs. The last query is that of `config`.
    #[cbor(n(4), with = "crate::model::encoding::shared")]
    pub filter: Arc<JobFilter>,
    /// Whether claims get no jobs.
    #[n(5)]
    #[serde(default)]
    pub is_paused: bool,
    #[n(6)]
    #[serde(default)]
    pub(super) throttle: Throttle,
    /// How far it has taken its jobs from the log.
    #[n(7)]
    pub scanned: Cursor,
    /// The index of its last marker of withdrawn jobs; 0 if there is none.
    #[n(8)]
    #[serde(default)]
    pub last_marker: Index,
    /// Timers that are to run early, by index.
    #[n(9)]
    #[serde(default)]
    pub expedited: BTreeMap<Index, Expedited>,
    /// Number of cancelled jobs since its creation.
    #[n(10)]
    #[serde(default)]
    pub cancelled: u64,
    /// Number of acknowledged jobs since its creation.
    #[n(11)]
    #[serde(default)]
    pub acknowledged: u64,
    /// Its unfinished jobs.
    #[n(12)]
    #[serde(default)]
    pub jobs: Jobs,
    /// Its dead letters, by index. One keeps its token if its last lease expired, so that a late acknowledgement counts.
    #[n(13)]
    #[serde(default)]
    pub dead_letters: BTreeMap<Index, Job>,
    /// The last unfinished job that has expired from history, because its grant had exceeded its retention hold.
    #[n(14)]
    pub overrun: Option<Index>,
    /// The dead letters that still lack their entry of the `dead_letter_type`. They are neither requeued nor discarded.
    #[n(15)]
    #[serde(default)]
    pub unreported_deaths: BTreeSet<Index>,
    #[n(16)]
    #[serde(default)]
    pub(super) outcomes: Outcomes,
    /// Its owner's share of the pool of records, as of the owner's last request that created or updated it.
    #[n(17)]
    pub(super) share_percent: u8,
    /// The revision of its last seek; 0 if there was none.
    #[n(18)]
    #[serde(default)]
    pub last_seek: u64,
    /// Changes whenever its cursors move back or earlier entries become jobs, which makes earlier scans invalid. At first it is the id.
    #[n(19)]
    pub scan_epoch: u64,
    /// The highest turn of a job that it has leased.
    #[n(20)]
    #[serde(default)]
    pub(super) turn: u64,
    /// The group that has last taken jobs from its backlog.
    #[n(21)]
    pub(crate) last_refilled: TermHash,
    /// The highest index of an acknowledged job; 0 if there is none.
    #[n(22)]
    #[serde(default)]
    pub(super) last_acknowledged: Index,
    /// The first index of the last append that has required this queue; 0 if there is none.
    #[n(23)]
    #[serde(default)]
    pub(super) last_required: Index,
    #[cbor(n(24), skip_if = "is_default")]
    #[serde(default)]
    pub(super) expiry: Expiry,
}

impl Queue {
    pub(super) fn new(id: u64, owner: Owner, config: QueueConfig, scanned: Index) -> Queue {
        let versions = [QueryVersion { after: scanned, query: config.query.clone() }].into();
        Queue {
            id,
            revision: id,
            filter: Arc::new(JobFilter {
                versions,
                order_by: config.order_by.clone(),
                runs_redacted: config.runs_redacted,
                earlier_deletions: Index(0),
                fired: Vec::new(),
            }),
            is_paused: false,
            throttle: Throttle::default(),
            last_marker: Index(0),
            expedited: BTreeMap::new(),
            cancelled: 0,
            jobs: Jobs::new(config.max_per_group),
            owner,
            config,
            scanned: Cursor::at(scanned),
            acknowledged: 0,
            dead_letters: BTreeMap::new(),
            overrun: None,
            unreported_deaths: BTreeSet::new(),
            outcomes: Outcomes::default(),
            share_percent: 100,
            last_seek: 0,
            scan_epoch: id,
            turn: 0,
            last_refilled: TermHash(u64::MAX),
            last_acknowledged: Index(0),
            last_required: Index(0),
            expiry: Expiry::default(),
        }
    }

    /// Number of further jobs that may be leased now, at most.
    pub fn free_leases(&self) -> usize {
        if self.is_paused || self.throttle.until.is_some() {
            return 0;
        }
        let mut limit = self.config.max_in_flight as usize;
        if self.config.max_leased > 0 {
            limit = limit.min(self.config.max_leased as usize);
        }
        // The limit may have been lowered while more jobs were running.
        limit.saturating_sub(self.jobs.leased())
    }

    /// The earliest of its own cursor and those of its groups.
    pub fn min_cursor(&self) -> Cursor {
        self.jobs.backlogs().values().fold(self.scanned, |cursor, backlog| cursor.meet(backlog.after))
    }

    /// The jobs in `range` that have records and need their entries, ascending.
    ///
    /// A job that was cancelled while it ran does not. Its record outlives its entry, and counts against its group and
    /// `max_leased` until its lease ends.
    fn unfinished_records(&self, range: impl RangeBounds<Index>) -> impl Iterator<Item = &Index> {
        self.jobs.records().range(range).filter(|(_, job)| !job.is_cancelled).map(|(index, _)| index)
    }

    /// The highest index that the queue no longer needs, except for timers without a record.
    pub fn trim_limit(&self) -> Index {
        let oldest_job = self.unfinished_records(..).next();
        inject!(TrimPastJob, oldest_job = None);
        let oldest_dead_letter = self.dead_letters.keys().next();
        inject!(TrimPastDeadLetter, oldest_dead_letter = None);
        let oldest_expedited = self.expedited.keys().next();
        let mut limit = self.min_cursor().index;
        for needed in [oldest_job, oldest_dead_letter, oldest_expedited].into_iter().flatten() {
            limit = limit.min(needed.previous());
        }
        limit
    }

    /// The index up to which workers have nothing left to do.
    pub fn finished_through(&self) -> Index {
        let scanned = self.min_cursor().index;
        match self.unfinished_records(..).next() {
            Some(oldest) => scanned.min(oldest.previous()),
            None => scanned,
        }
    }

    /// The indexes of its jobs, dead letters and expedited timers in `range`, ascending.
    pub(crate) fn records_in(&self, range: Range) -> Vec<Index> {
        if range.after >= range.through {
            return Vec::new();
        }
        let indexes = || range.after.next()..=range.through;
        let mut records = Vec::from_iter(self.unfinished_records(indexes()).copied());
        records.extend(self.dead_letters.range(indexes()).map(|(index, _)| *index));
        records.extend(self.expedited.range(indexes()).map(|(index, _)| *index));
        records.sort_unstable();
        records
    }

    /// Checks that the log, trimmed through this index, has all that the queue needs.
    ///
    /// # Errors
    /// [`PositionError::Compacted`] if the queue has exceeded its grant's retention hold.
    pub fn check_retained(&self, trimmed: Index) -> Result<(), PositionError> {
        if let Some(lost) = self.overrun {
            return Err(PositionError::Compacted { first: lost.next() });
        }
        // A trim passes only the queue of a grant. A local client's queue has no hold limit.
        if self.owner.is_some() && self.trim_limit() < trimmed {
            return Err(PositionError::Compacted { first: trimmed.next() });
        }
        Ok(())
    }

    /// Moves all cursors past the entries up to `lost`, which are gone, and forgets their records.
    pub(super) fn skip_through(&mut self, lost: Index) {
        self.scanned = self.scanned.join(Cursor::at(lost));
        for (group, backlog) in self.jobs.backlogs().clone() {
            self.jobs.set_backlog(group, Backlog { after: backlog.after.join(Cursor::at(lost)), ..backlog });
        }
        self.drop_records(|index| *index <= lost);
        self.forget_outcomes_through(lost);
    }

    /// Forgets the jobs and dead letters whose entries are gone.
    pub(super) fn drop_records(&mut self, is_gone: impl Fn(&Index) -> bool) {
        self.expedited.retain(|index, _| !is_gone(index));
        let records = self.unfinished_records(..).chain(self.dead_letters.keys());
        for index in Vec::from_iter(records.copied().filter(is_gone)) {
            self.take(index);
        }
    }

    /// Ends the leases of the jobs that were cancelled while they ran.
    pub(super) fn drop_cancelled_records(&mut self) {
        let cancelled = self.jobs.records().iter().filter(|(_, job)| job.is_cancelled);
        for index in Vec::from_iter(cancelled.map(|(index, _)| *index)) {
            self.jobs.remove(index);
        }
    }

    /// Removes a job or a dead letter.
    pub(super) fn take(&mut self, index: Index) -> Option<Job> {
        self.take_dead_letter(index).or_else(|| self.jobs.remove(index))
    }

    /// Leases the next available jobs: at most `max`, and beyond the first at most [`limits::BATCH_BYTES`]. If the claim has
    /// `chosen` jobs, it takes only those, in that order.
    pub(super) fn lease(
        &mut self,
        max: u32,
        chosen: Option<Vec<Index>>,
        worker: &str,
        claim: Option<ClaimId>,
        now: Duration,
        last_token: &mut u64,
    ) -> Vec<Lease> {
        let (mut leases, mut bytes) = (Vec::new(), 0);
        let mut chosen = chosen.map(Vec::into_iter);
        while leases.len() < max as usize
            && self.free_leases() > 0
            && let Some(index) = match &mut chosen {
                Some(chosen) => chosen.find(|index| self.jobs.is_available(*index)),
                None => self.jobs.next_available(),
            }
            && let Some(job) = self.jobs.remove(index)
        {
            bytes += job.bytes as usize;
            if bytes > limits::BATCH_BYTES && !leases.is_empty() {
                self.jobs.insert(index, job);
                break;
            }
            *last_token += 1;
            let (attempts, token) = (job.attempts.saturating_add(1), *last_token);
            let state = JobState::Leased(log_time_after(now, self.config.first_lease()));
            self.turn = self.turn.max(job.turn);
            let job = Job {
                attempts,
                token: Some(token),
                state,
                started: now,
                worker: worker.into(),
                claim,
                ..job
            };
            self.jobs.insert(index, job);
            self.throttle.record_lease(self.config.millirate, now);
            leases.push(Lease { receipt: Receipt { index, token }, attempt: attempts });
        }
        leases
    }

    /// When the job's last attempt times out.
    fn attempt_deadline(&self, job: &Job) -> Duration {
        log_time_after(job.started, self.config.attempt_timeout())
    }

    /// The log time at which [`Queue::expire`] next changes something.
    pub(super) fn next_due(&self) -> Option<Duration> {
        let next_deadline = self.jobs.next_deadline().map(|(due, _)| due);
        [next_deadline, self.throttle.until, self.next_expiry()].into_iter().flatten().min()
    }

    /// Derives what a snapshot leaves out.
    pub(super) fn rebuild_indexes(&mut self) {
        self.jobs = self.rebuilt_jobs();
        self.expiry.candidates = self.expiry_candidates();
    }

    /// Ends the leases and delays, and removes the dead letters, that are due at log time `now`.
    pub(super) fn expire(&mut self, now: Duration, format_level: u32) {
        self.throttle.until.take_if(|until| *until <= now);
        self.expire_dead_letters(now);
        while let Some((deadline, index)) = self.jobs.next_deadline()
            && deadline <= now
            && let Some(job) = self.jobs.remove(index)
        {
            // Its record only waited for the end of its lease.
            if job.is_cancelled {
                continue;
            }
            if job.is_leased() {
                self.expire_lease(index, job, deadline, now, format_level);
                self.record_time_of_death(index, now, format_level);
            } else {
                self.jobs.insert(index, Job { state: JobState::Ready, ..job });
            }
        }
    }

    /// Ends an attempt whose lease ran out at `end`. The job has been taken out of the table.
    fn expire_lease(&mut self, index: Index, mut job: Job, end: Duration, now: Duration, format_level: u32) {
        (job.claim, job.has_returned) = (None, true);
        let mut delay = self.config.redelivery_delay(index, job.attempts);
        if end >= self.attempt_deadline(&job) {
            if format_level >= Settings::STOP_TIME_LEVEL {
                delay += self.config.stop_time();
            }
            // With a valid receipt, the worker could release the job and get the attempt back, so the job would run forever.
            job.token = None;
            job.error = "the attempt exceeded the queue's `timeout`".into();
        } else {
            // The receipt stays valid until the job is leased again, so that the result of a slow worker still counts.
            job.error = "the lease expired: the worker stopped, or was too slow".into();
        }
        if job.attempts >= self.config.max_attempts {
            return self.dead_letter(index, job, now);
        }
        let is_next_attempt_last = job.attempts + 1 == self.config.max_attempts;
        let state = JobState::Delayed(log_time_after(end, delay));
        self.jobs.insert(
            index,
            Job { state, turn: self.next_turn(None), is_suspect: is_next_attempt_last, ..job },
        );
    }

    /// Takes back the current attempt of each leased job, and applies `change`, which also gets the end of the lease.
    pub(super) fn refund_leased_jobs(&mut self, change: impl Fn(Job, Duration) -> Job) {
        for (index, job) in self.jobs.records().clone() {
            if let JobState::Leased(due) = job.state
                && !job.is_cancelled
            {
                self.jobs.remove(index);
                // Two demotions can interrupt the same attempt, so the count may be 0 already.
                self.jobs.insert(index, change(Job { attempts: job.attempts.saturating_sub(1), ..job }, due));
            }
        }
    }

    /// The job or dead letter with this index.
    pub fn record(&self, index: Index) -> Option<&Job> {
        self.jobs.records().get(&index).or_else(|| self.dead_letters.get(&index))
    }

    /// The receipt's record, unless the job has been settled or leased again since.
    fn record_of(&self, receipt: Receipt) -> Option<&Job> {
        let job = self.record(receipt.index)?;
        inject!(OldReceiptAccepted, return Some(job));
        (job.token == Some(receipt.token)).then_some(job)
    }

    /// The job of a valid receipt.
    pub(super) fn job(&self, receipt: Receipt) -> Option<&Job> {
        let job = self.record_of(receipt)?;
        inject!(CancelledJobAcknowledged, return Some(job));
        if job.is_cancelled { None } else { Some(job) }
    }

    /// Whether this settlement changes the receipt's record.
    pub(super) fn can_settle(&self, receipt: Receipt, settlement: &Settlement, now: Duration) -> bool {
        let Some(job) = self.record_of(receipt) else { return false };
        match settlement {
            Settlement::Extend(_) => self.can_extend(receipt.index, job, now),
            // These end the attempt, which is safe however late it comes.
            Settlement::Ack
            | Settlement::Release
            | Settlement::Snooze(_)
            | Settlement::Retry { .. }
            | Settlement::DeadLetter(_) => true,
        }
    }

    /// Whether the worker with the job's valid receipt may go on running it.
    fn can_extend(&self, index: Index, job: &Job, now: Duration) -> bool {
        let has_timed_out = now >= self.attempt_deadline(job);
        if job.is_cancelled || has_timed_out || self.dead_letters.contains_key(&index) {
            return false;
        }
        if job.is_leased() {
            return true;
        }
        // The lease has expired. The worker gets it back, unless another job has taken its place meanwhile.
        let max_leased = self.config.max_leased as usize;
        let is_at_limit = max_leased > 0 && self.jobs.leased() >= max_leased;
        !is_at_limit && !self.jobs.is_group_full(job.group)
    }

    /// Settles one job. Returns false if the lease is lost, which changes nothing but to free the record of a cancelled job.
    pub(super) fn settle(&mut self, receipt: Receipt, settlement: &Settlement, now: Duration) -> bool {
        if !self.can_settle(receipt, settlement, now) {
            return false;
        }
        let index = receipt.index;
        let was_dead_letter = self.dead_letters.contains_key(&index);
        // Each case below puts the job back where it now belongs, unless it is finished.
        let Some(mut job) = self.take(index) else { return false };
        if job.is_cancelled {
            return false;
        }
        let may_retry = !was_dead_letter && job.attempts < self.config.max_attempts;
        // A worker that reports after its lease has expired was not killed.
        job.is_suspect &= job.is_leased();
        // Only an extension keeps the receipt valid.
        let token = job.token.take();
        // The worker has received the job, so a retry of its claim can only be a delayed copy.
        let claim = None;
        inject!(
            ExtendedJobDeliveredAgain,
            claim = job.claim.filter(|_| matches!(settlement, Settlement::Extend(_)))
        );
        job.claim = claim;
        // Jobs that come back again and again must not starve the others.
        let (turn, has_returned_before) = (self.next_turn(None), job.has_returned);
        inject!(ReleasedJobKeepsItsTurn, has_returned_before = false);
        job.has_returned |= !matches!(settlement, Settlement::Extend(_));
        match settlement {
            Settlement::Ack => {
                self.acknowledged += 1;
                self.last_acknowledged = self.last_acknowledged.max(index);
            }
            Settlement::Release => {
                // A worker that stops gives back jobs that it has not started, so a job keeps its place once.
                let turn = if has_returned_before { turn } else { job.turn };
                // A demotion may have refunded this attempt already.
                let attempts = job.attempts.saturating_sub(1);
                self.jobs.insert(index, Job { attempts, turn, state: JobState::Ready, ..job });
            }
            Settlement::Snooze(delay) => {
                let attempts = job.attempts.saturating_sub(1);
                inject!(SnoozeUsesAttempt, attempts = job.attempts);
                let state = JobState::Delayed(log_time_after(now, *delay));
                self.jobs.insert(index, Job { attempts, state, turn, ..job });
            }
            Settlement::Extend(lease) => {
                let end =
                    log_time_after(now, lease.unwrap_or(self.config.lease)).min(self.attempt_deadline(&job));
                self.jobs.insert(index, Job { state: JobState::Leased(end), token, ..job });
            }
            Settlement::Retry { delay, error } if may_retry => {
                let state = match delay.unwrap_or_else(|| self.config.retry_delay(index, job.attempts)) {
                    Duration::ZERO => JobState::Ready,
                    delay => JobState::Delayed(log_time_after(now, delay)),
                };
                self.jobs.insert(index, Job { state, turn, error: error.clone(), ..job });
            }
            Settlement::Retry { error, .. } | Settlement::DeadLetter(error) => {
                self.dead_letter(index, Job { error: error.clone(), ..job }, now);
            }
        }
        true
    }
}
