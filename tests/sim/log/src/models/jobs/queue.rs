//! One queue: what its claims, settlements and withdrawals may do.

use super::is_tracked;
use crate::models::removal::{Record, RemovalModel};
use crate::models::timers::MAX_LATENESS;
use crate::models::transition::{Intent, Transition, has_receipt};
use crate::terms::HASHER;
use crate::violation::{Violation, ensure, violation};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_log::grants::Owner;
use synod_log::queues::{
    JobAction, JobOutcome, JobState, JobStatus, Lease, Match, Queue, QueueConfig, QueueReply, Receipt,
    Settlement,
};
use synod_log::{Index, Reply, SystemState, Time};

#[derive(Debug)]
pub(super) struct Job {
    /// Its group, and its place in the queue's scan.
    pub(super) place: Match,
    pub(super) group: Option<String>,
    pub(super) due: Time,
    is_expedited: bool,
    /// The ordinary jobs of its group up to this index come first.
    behind: Index,
    has_started: bool,
    /// Whether its group may continue without it.
    was_passed: bool,
    /// Its deliveries, without those that were given back. A requeue or a demotion lowers the real number.
    attempts: u32,
    /// The end of its snooze, in log time.
    not_before: Duration,
}

impl Job {
    fn must_start_before(&self, other: &Job) -> bool {
        if !is_same_group(&self.place, &other.place) || self.was_passed || self.is_expedited {
            return false;
        }
        match self.place.jiffy {
            0 => self.place.index <= other.behind,
            _ => !other.is_expedited && self.place.position() < other.place.position(),
        }
    }
}

fn is_same_group(one: &Match, other: &Match) -> bool {
    one.group.is_some() && one.group == other.group
}

#[derive(Debug)]
pub(super) struct QueueModel {
    pub(super) config: QueueConfig,
    pub(super) owner: Owner,
    pub(super) is_paused: bool,
    pub(super) jobs: BTreeMap<Index, Job>,
    /// Former jobs of a lost file, or of an overrun hold. Whether one still runs depends on when the queue has scanned it.
    pub(super) undefined: BTreeSet<Index>,
    /// What workers run, cancelled or not, each with the end of its lease.
    pub(super) running: BTreeMap<Receipt, (Match, Duration)>,
    /// Every receipt that a claim has returned.
    pub(super) issued: BTreeSet<Receipt>,
    /// The leases whose workers have got a payload.
    pub(super) with_payload: BTreeSet<Receipt>,
    /// Whether it has exceeded its grant's hold. Claims then fail, and nothing is kept for it.
    pub(super) is_overrun: bool,
    /// Whether `max_per_group` has always been 1.
    is_ordered: bool,
    /// How the finished jobs have ended.
    outcomes: BTreeMap<Index, JobOutcome>,
    /// The jobs that a marker names.
    pub(super) marked: BTreeSet<Index>,
    /// The cancelled jobs that were dead letters, and are still reported as such.
    cancelled_dead: BTreeSet<Index>,
}

impl QueueModel {
    pub(super) fn new(config: QueueConfig, owner: Owner) -> QueueModel {
        let (jobs, undefined, running, with_payload) = Default::default();
        QueueModel {
            is_ordered: config.max_per_group == 1,
            outcomes: BTreeMap::new(),
            issued: BTreeSet::new(),
            marked: BTreeSet::new(),
            cancelled_dead: BTreeSet::new(),
            config,
            owner,
            is_paused: false,
            jobs,
            undefined,
            running,
            with_payload,
            is_overrun: false,
        }
    }

    pub(super) fn configure(&mut self, config: &QueueConfig) {
        self.is_ordered &= config.max_per_group == 1;
        self.config = config.clone();
    }

    /// Returns whether the job was unfinished.
    pub(super) fn finish(&mut self, index: Index, outcome: JobOutcome) -> bool {
        let was_unfinished = self.jobs.remove(&index).is_some();
        if was_unfinished {
            self.outcomes.insert(index, outcome);
        }
        was_unfinished
    }

    /// Every match after the index is a job again, unless it was cancelled.
    pub(super) fn seek(&mut self, after: Index, log: &RemovalModel) {
        let mut former = std::mem::take(&mut self.jobs);
        self.running.clear();
        self.is_overrun = false;
        for record in log.stored_after(after) {
            if self.outcomes.get(&record.index) != Some(&JobOutcome::Cancelled) {
                self.outcomes.remove(&record.index);
                self.offer(record);
            }
        }
        // A timer that was retried early runs again only if its marker has expired.
        let uncertain = Vec::from_iter(self.marked.union(&self.undefined).copied());
        for index in uncertain {
            if self.outcomes.get(&index) != Some(&JobOutcome::Cancelled) {
                former.remove(&index);
                self.give_up(index);
            }
        }
        self.outcomes.extend(
            former.into_keys().filter(|index| *index <= after).map(|index| (index, JobOutcome::Unknown)),
        );
    }

    /// The first deletion that has taken the job's entry, its payload if the queue needs that, or the tag of its group.
    pub(super) fn cancelled_by(&self, record: &Record, group: Option<&str>) -> Option<Index> {
        let redaction = record.redacted_by.filter(|_| !self.config.runs_redacted);
        [record.deleted_by(), redaction, group.and_then(|tag| record.deleted_from(tag))]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn is_leased(&self, receipt: Receipt, now: Duration) -> bool {
        self.jobs.contains_key(&receipt.index)
            && self.running.get(&receipt).is_some_and(|(_, until)| now < *until)
    }

    /// Makes the entry a job if it matches.
    pub(super) fn offer(&mut self, record: &Record) {
        let (index, entry) = (record.index, &record.original);
        if entry.system_kind().is_some()
            || !self.config.query.matches(entry)
            || self.cancelled_by(record, None).is_some()
        {
            return;
        }
        if self.is_overrun {
            return self.give_up(index);
        }
        let group = self.config.group_tag(entry).filter(|tag| record.is_in_stream(tag));
        let job = Job {
            place: Match {
                index,
                jiffy: entry.due_jiffy(),
                group: group.map(|tag| HASHER.tag(tag)),
                bytes: 0,
            },
            group: group.map(String::from),
            due: entry.due_time().unwrap_or_default(),
            is_expedited: false,
            behind: index.previous(),
            has_started: false,
            was_passed: false,
            attempts: 0,
            not_before: Duration::ZERO,
        };
        self.jobs.insert(index, job);
    }

    pub(super) fn give_up(&mut self, index: Index) {
        self.jobs.remove(&index);
        self.running.retain(|receipt, _| receipt.index != index);
        self.undefined.insert(index);
        self.outcomes.remove(&index);
    }

    /// A member cancels a leased job whose entry is gone, so no worker gets that.
    pub(super) fn check_declared(
        &self,
        intent: &Intent,
        leases: &[Lease],
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        let Some(declared) = &intent.declared else { return Ok(()) };
        for index in leases.iter().map(|lease| lease.receipt.index) {
            let record = log.record(index);
            let is_gone = record.stored.is_none() || self.undefined.contains(&index);
            ensure!(
                is_gone || declared.matches(&record.original),
                "a worker gets only the jobs that it has declared",
                "{record:?} for {declared:?}"
            );
        }
        Ok(())
    }

    pub(super) fn claim(
        &mut self,
        name: &str,
        leases: &[Lease],
        step: &Transition<'_>,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        for lease in leases {
            self.issued.insert(lease.receipt);
            if has_receipt(step.before, name, lease.receipt) {
                // A retry restarts the lease.
                self.running
                    .entry(lease.receipt)
                    .and_modify(|(_, until)| *until = step.after.log_time() + self.config.lease);
                continue;
            }
            self.lease(*lease, step)?;
            if log.record(lease.receipt.index).has_payload() {
                self.with_payload.insert(lease.receipt);
            }
        }
        Ok(())
    }

    fn lease(&mut self, Lease { receipt, attempt }: Lease, step: &Transition<'_>) -> Result<(), Violation> {
        let (index, now) = (receipt.index, step.after.log_time());
        ensure!(!self.is_paused, "a paused queue leases nothing", "{receipt:?}");
        if self.undefined.contains(&index) {
            return Ok(());
        }
        let Some(job) = self.jobs.get(&index) else {
            return violation("only unfinished jobs are leased", format!("{receipt:?}"));
        };
        ensure!(
            job.due <= step.clocks.true_time(),
            "no job is early",
            "{job:?} at {:?}",
            step.clocks.true_time()
        );
        self.running.retain(|_, (_, until)| now < *until);
        ensure!(
            self.running.keys().all(|other| other.index != index),
            "a job runs once at a time",
            "{job:?}"
        );
        let rivals = self.running.values().filter(|(other, _)| is_same_group(other, &job.place)).count();
        ensure!(
            rivals < self.config.max_per_group as usize,
            "no group exceeds its limit",
            "{job:?} beside {rivals}"
        );
        let in_flight = self.running.keys().filter(|other| self.jobs.contains_key(&other.index)).count();
        ensure!(in_flight < self.config.max_in_flight as usize, "`max_in_flight` holds", "{job:?}");
        ensure!(
            attempt <= job.attempts + 1 && now >= job.not_before,
            "a snooze lasts, and uses no attempt",
            "{job:?}"
        );
        let limit = self.config.max_leased as usize;
        ensure!(
            limit == 0 || self.running.len() < limit,
            "`max_leased` holds",
            "{job:?} beside {:?}",
            self.running
        );
        if !job.has_started && self.is_ordered {
            let overtaken = self.jobs.values().find(|other| other.must_start_before(job));
            ensure!(overtaken.is_none(), "a group runs in order", "{job:?} overtakes {overtaken:?}");
        }
        self.running.insert(receipt, (job.place, now + self.config.lease));
        self.jobs.entry(index).and_modify(|job| (job.has_started, job.attempts) = (true, attempt));
        Ok(())
    }

    pub(super) fn settle(
        &mut self,
        receipt: Receipt,
        settlement: &Settlement,
        is_accepted: bool,
        step: &Transition<'_>,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        let now = step.after.log_time();
        ensure!(
            is_accepted || !self.is_leased(receipt, now) || log.record(receipt.index).redacted_by.is_some(),
            "a receipt is valid during its lease",
            "{receipt:?}"
        );
        self.running.remove(&receipt);
        ensure!(
            !is_accepted || self.issued.contains(&receipt),
            "only a receipt of a claim settles a job",
            "{receipt:?}"
        );
        if !is_accepted || self.undefined.contains(&receipt.index) {
            return Ok(());
        }
        let Some(job) = self.jobs.get_mut(&receipt.index) else {
            return violation("a cancelled or finished job gets no result", format!("{receipt:?}"));
        };
        match settlement {
            Settlement::Ack => _ = self.finish(receipt.index, JobOutcome::Done),
            Settlement::DeadLetter(_) => job.was_passed = !self.config.blocks_on_dead_letter,
            Settlement::Extend(lease) => {
                self.running.insert(receipt, (job.place, now + lease.unwrap_or(self.config.lease)));
            }
            Settlement::Release => job.attempts = job.attempts.saturating_sub(1),
            Settlement::Snooze(delay) => {
                (job.attempts, job.not_before) = (job.attempts.saturating_sub(1), now + *delay)
            }
            Settlement::Retry { .. } => {}
        }
        Ok(())
    }

    /// Cancels jobs, or retries a single one now.
    pub(super) fn withdraw(
        &mut self,
        step: &Transition<'_>,
        name: &str,
        action: JobAction,
        indexes: &[Index],
    ) -> Result<(), Violation> {
        let reported = match step.accepted() {
            Some((_, Reply::Queue(QueueReply::Count(count)))) => Some(*count as usize),
            _ => None,
        };
        let undefined = indexes.iter().filter(|index| self.undefined.contains(index)).count();
        if action == JobAction::Cancel {
            let dead_letters = &step.before.queues().all()[name].dead_letters;
            self.cancelled_dead.extend(indexes.iter().filter(|index| dead_letters.contains_key(index)));
            let unfinished =
                indexes.iter().filter(|index| self.finish(**index, JobOutcome::Cancelled)).count();
            let total = |state: &SystemState| state.queues().all()[name].cancelled as usize;
            let counted = total(step.after) - total(step.before);
            let is_right = (unfinished..=unfinished + undefined).contains(&counted)
                && reported.is_none_or(|reported| reported == counted);
            ensure!(is_right, "a job is cancelled once", "{unfinished} were unfinished: {:?}", step.command);
        } else if reported == Some(1) && undefined == 0 {
            ensure!(
                !indexes.is_empty(),
                "only a job in the required status is retried",
                "{:?}",
                step.command
            );
            let Some(job) = self.jobs.get_mut(&indexes[0]) else {
                return violation("only an unfinished job is retried", format!("{:?}", step.command));
            };
            job.not_before = Duration::ZERO;
            if !job.has_started {
                (job.due, job.is_expedited, job.behind) = (Time(0), true, step.after.last_index());
            }
        }
        Ok(())
    }

    pub(super) fn compare(&self, real: &Queue, state: &SystemState) -> Result<(), Violation> {
        for (index, expected) in &self.outcomes {
            let expected = if self.cancelled_dead.contains(index) { &JobOutcome::Dead } else { expected };
            let reported = real.outcome(*index, true);
            let is_forgotten = *index < real.outcomes_from() && reported == Some(JobOutcome::Unknown);
            ensure!(
                reported == Some(*expected) || is_forgotten,
                "an outcome is true",
                "{index:?}: {reported:?}, not {expected:?}"
            );
        }
        let due_end = state.due_end().timer;
        for (index, job) in self.jobs.iter().filter(|(index, _)| !is_tracked(real, **index)) {
            ensure!(real.is_pending(&job.place), "no job is lost", "{job:?} in {real:?}");
            let is_overdue = job.due.0 + MAX_LATENESS <= state.due_clock().0;
            ensure!(
                !is_overdue || job.place.position() <= due_end,
                "no job is late",
                "{index:?} at {due_end:?}"
            );
        }
        Ok(())
    }
}

/// The jobs that a request may change if it requires a status. `marked` are those that had no record when it was resolved.
pub(super) fn with_status(
    real: &Queue,
    indexes: &[Index],
    marked: &[Match],
    required: Option<JobStatus>,
) -> Vec<Index> {
    let Some(required) = required else { return indexes.to_vec() };
    let has_status = |index: &Index| match real.jobs.records().get(index).map(|job| job.state) {
        Some(JobState::Leased(_)) => required == JobStatus::Leased,
        Some(JobState::Delayed(_)) => required == JobStatus::Retrying,
        None if real.dead_letters.contains_key(index) => required == JobStatus::Dead,
        _ if is_tracked(real, *index) => real.tracked_status(*index) == Some(required),
        _ => marked.iter().any(|job| job.index == *index),
    };
    indexes.iter().copied().filter(has_status).collect()
}
