//! Each queue as a list of all its unfinished jobs, without bounds, cursors or markers (docs: design/queues.md, "Work queues").

use super::holds::HoldModel;
use super::removal::{Change, Record, RemovalModel};
use super::timers::MAX_LATENESS;
use super::transition::{Intent, Transition, has_receipt};
use crate::coverage::{Case, Coverage};
use crate::terms::HASHER;
use crate::violation::{Violation, ensure, violation};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_log::grants::Owner;
use synod_log::queues::{
    JobAction, JobOutcome, JobState, JobStatus, Lease, Match, Queue, QueueAction, QueueConfig,
    QueueOperation, QueueReply, Receipt, Seek, Settlement,
};
use synod_log::value::{Append, Operation};
use synod_log::{ApplyError, Index, Reply, SystemState, Time};

#[derive(Debug)]
struct Job {
    /// Its group, and its place in the queue's scan.
    place: Match,
    group: Option<String>,
    due: Time,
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
struct QueueModel {
    config: QueueConfig,
    owner: Owner,
    is_paused: bool,
    jobs: BTreeMap<Index, Job>,
    /// Former jobs of a lost file, or of an overrun hold. Whether one still runs depends on when the queue has scanned it.
    undefined: BTreeSet<Index>,
    /// What workers run, cancelled or not, each with the end of its lease.
    running: BTreeMap<Receipt, (Match, Duration)>,
    /// Every receipt that a claim has returned.
    issued: BTreeSet<Receipt>,
    /// The leases whose workers have got a payload.
    with_payload: BTreeSet<Receipt>,
    /// Whether it has exceeded its grant's hold. Claims then fail, and nothing is kept for it.
    is_overrun: bool,
    /// Whether `max_per_group` has always been 1.
    is_ordered: bool,
    /// How the finished jobs have ended.
    outcomes: BTreeMap<Index, JobOutcome>,
    /// The jobs that a marker names.
    marked: BTreeSet<Index>,
    /// The cancelled jobs that were dead letters, and are still reported as such.
    cancelled_dead: BTreeSet<Index>,
}

#[derive(Debug, Default)]
pub(crate) struct JobModel {
    queues: BTreeMap<String, QueueModel>,
}

impl JobModel {
    /// The unfinished jobs of a queue, each with its due time.
    pub(crate) fn unfinished(&self, queue: &str) -> Vec<(Index, Time)> {
        let Some(queue) = self.queues.get(queue) else { return Vec::new() };
        queue.jobs.iter().map(|(index, job)| (*index, job.due)).collect()
    }

    /// Whether a worker has got this receipt. The token with which an erasure revokes a receipt is given to nobody.
    pub(crate) fn was_issued(&self, queue: &str, receipt: Receipt) -> bool {
        self.queues.get(queue).is_some_and(|queue| queue.issued.contains(&receipt))
    }

    /// Ends the jobs whose dead letters have expired.
    pub(super) fn expire(&mut self, queue: &str, dead_letters: &[Index]) {
        let Some(queue) = self.queues.get_mut(queue) else { return };
        for index in dead_letters {
            queue.finish(*index, JobOutcome::Dead);
        }
    }

    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        log: &RemovalModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        self.check_follow_up(step, intent, log)?;
        match step.outcome() {
            Some((Operation::Queue(operation), Ok(Reply::Queue(reply)))) => {
                self.check_operation(step, intent, operation, reply, log)?;
            }
            Some((Operation::Append(append), Ok(_))) => self.check_append(step, append, log)?,
            Some((Operation::Append(append), Err(ApplyError::LeaseLost { index }))) => {
                let Some(ack) = append.ack() else {
                    return violation("only a worker loses a lease", format!("{append:?}"));
                };
                let queue = self.queues.get(&ack.queue);
                let is_held =
                    queue.is_some_and(|queue| queue.is_leased(ack.receipts[0], step.after.log_time()));
                ensure!(
                    !is_held || !log.record(*index).has_payload(),
                    "a receipt is valid during its lease",
                    "{append:?}"
                );
                coverage.count_case_if(!log.record(*index).has_payload(), Case::DeletedJob);
            }
            _ => {}
        }
        self.queues.retain(|_, queue| !step.releases(&queue.owner));
        for queue in self.queues.values_mut() {
            for (index, _) in step.appended() {
                queue.offer(log.record(index));
            }
            if step.changes_manifest() {
                let is_lost = |index: &Index| step.abandons(*index);
                let known =
                    queue.jobs.keys().copied().chain(queue.running.keys().map(|receipt| receipt.index));
                for index in Vec::from_iter(known.filter(is_lost)) {
                    queue.give_up(index);
                }
            }
        }
        Ok(())
    }

    /// The follow-up of a deletion cancels all the jobs that it must, and no other.
    fn check_follow_up(
        &self,
        step: &Transition<'_>,
        intent: &Intent,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        let followed = step.after.history().removals.followed.through;
        let has_advanced = followed != step.before.history().removals.followed.through;
        for (name, queue) in &self.queues {
            let deletion = |job: &Job| queue.cancelled_by(log.record(job.place.index), job.group.as_deref());
            if has_advanced {
                let left =
                    queue.jobs.values().find(|job| deletion(job).is_some_and(|index| index <= followed));
                ensure!(left.is_none(), "a deletion cancels its jobs", "{left:?} of {name}");
            }
            if intent.queue == Some(step.before.queues().all()[name].generation()) {
                let mut cancelled = intent.deleted_jobs.iter().filter_map(|index| queue.jobs.get(index));
                let intact = cancelled.find(|job| deletion(job).is_none());
                ensure!(intact.is_none(), "a deletion cancels no other job", "{intact:?} of {name}");
            }
        }
        Ok(())
    }

    /// The model of the claims checks which leases these are.
    fn end_released_leases(&mut self, step: &Transition<'_>) {
        for (name, queue) in &mut self.queues {
            queue.running.retain(|receipt, _| {
                has_receipt(step.before, name, *receipt) == has_receipt(step.after, name, *receipt)
            });
        }
    }

    fn queue(&mut self, name: &str) -> Result<&mut QueueModel, Violation> {
        self.queues.get_mut(name).map_or_else(|| violation("queues exist", name), Ok)
    }

    fn check_operation(
        &mut self,
        step: &Transition<'_>,
        intent: &Intent,
        QueueOperation { name, action }: &QueueOperation,
        reply: &QueueReply,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        match (action, reply) {
            (QueueAction::Create { config, after }, QueueReply::Created(true)) => {
                let mut queue = QueueModel::new(config.clone(), step.owner());
                log.stored_after(after.unwrap_or_default()).for_each(|record| queue.offer(record));
                self.queues.insert(name.clone(), queue);
            }
            (QueueAction::Create { config, .. }, _) => self.queue(name)?.configure(config),
            (QueueAction::Discard(_), _) => {
                let [before, after] =
                    [step.before, step.after].map(|state| &state.queues().all()[name].dead_letters);
                for index in before.keys().filter(|index| !after.contains_key(index)) {
                    self.queue(name)?.finish(*index, JobOutcome::Dead);
                }
            }
            (QueueAction::Delete, _) => drop(self.queues.remove(name)),
            (QueueAction::Update(update), QueueReply::Count(1)) => {
                let queue = self.queue(name)?;
                queue.configure(&update.config);
                queue.is_paused = update.is_paused;
                if let Some(Seek::After(after)) = update.seek {
                    queue.seek(after, log);
                }
            }
            (QueueAction::Claim { .. }, QueueReply::Claimed(leases, _)) => {
                // The workload's copies of a claim declare nothing, and one may have leased the jobs of this id first.
                let is_new = |lease: &Lease| !has_receipt(step.before, name, lease.receipt);
                let new_leases = Vec::from_iter(leases.iter().copied().filter(is_new));
                self.queue(name)?.check_declared(intent, &new_leases, log)?;
                self.queue(name)?.claim(name, leases, step, log)?
            }
            (QueueAction::CancelClaim(_), _) => self.end_released_leases(step),
            (QueueAction::Settle(receipts, settlement), QueueReply::Settled(lost)) => {
                for receipt in receipts {
                    self.queue(name)?.settle(*receipt, settlement, !lost.contains(receipt), step, log)?;
                }
            }
            (QueueAction::Jobs { action, indexes, if_status, .. }, _) => {
                let real = &step.before.queues().all()[name];
                let is_current = intent.queue.is_none_or(|generation| generation == real.generation());
                ensure!(
                    is_current,
                    "a cancellation or retry reaches only its own queue",
                    "{indexes:?} of {name}"
                );
                // A request that was not resolved finds only tracked jobs.
                let is_found = |index: &Index| intent.queue.is_some() || is_tracked(real, *index);
                let indexes = Vec::from_iter(indexes.iter().copied().filter(is_found));
                let indexes = with_status(real, &indexes, &[], *if_status);
                self.queue(name)?.withdraw(step, name, *action, &indexes)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_append(
        &mut self,
        step: &Transition<'_>,
        append: &Append,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        if let Some(ack) = append.ack() {
            for receipt in &ack.receipts {
                let record = log.record(receipt.index);
                let queue = self.queue(&ack.queue)?;
                let runs_redacted =
                    queue.cancelled_by(record, None).is_none() && !queue.with_payload.contains(receipt);
                ensure!(
                    record.has_payload() || runs_redacted,
                    "a deleted job appends no result",
                    "{record:?}"
                );
                if ack.keeps_leases {
                    let is_unfinished =
                        queue.jobs.contains_key(&receipt.index) || queue.undefined.contains(&receipt.index);
                    let is_replaced =
                        queue.running.keys().any(|other| other.index == receipt.index && other != receipt);
                    ensure!(
                        is_unfinished && !is_replaced,
                        "only a job's last worker appends for it",
                        "{receipt:?}"
                    );
                } else {
                    queue.settle(*receipt, &Settlement::Ack, true, step, log)?;
                }
            }
        }
        let Some(jobs) = append.withdrawal() else { return Ok(()) };
        self.queue(&jobs.queue)?.marked.extend(jobs.pending.iter().map(|job| job.index));
        let real = &step.before.queues().all()[&jobs.queue];
        let indexes = with_status(real, &jobs.indexes, &jobs.pending, jobs.if_status);
        self.queue(&jobs.queue)?.withdraw(step, &jobs.queue, jobs.action, &indexes)
    }

    /// Checks that retention has taken no unfinished job, except from a grant that has exceeded its hold.
    pub(super) fn check_removals(
        &mut self,
        step: &Transition<'_>,
        changes: &[Change],
        holds: &HoldModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        for (name, queue) in &mut self.queues {
            let Some(real) = step.after.queues().all().get(name) else {
                return violation("queues exist", name);
            };
            let claims_fail =
                real.check_retained(step.after.history().manifest.min_reader_position()).is_err();
            for change in changes.iter().filter(|change| change.is_expiry) {
                let may_lose = holds.may_be_overdue(&queue.owner, change.age);
                if let Some(job) = queue.jobs.get(&change.index) {
                    ensure!(may_lose, "an unfinished job does not expire", "{name}: {job:?}");
                    // Dead letters are discarded, so that the rest of the queue continues.
                    let was_dead = step.before.queues().all()[name].dead_letters.contains_key(&change.index);
                    ensure!(claims_fail || was_dead, "workers learn of expired jobs", "{job:?} of {real:?}");
                }
                if may_lose {
                    queue.give_up(change.index);
                }
            }
            if claims_fail && !queue.is_overrun {
                let has_limit = holds.may_be_overdue(&queue.owner, step.after.log_time());
                ensure!(has_limit, "only a limited hold is overrun", "{real:?}");
                coverage.count_case(Case::QueueOverrun);
                queue.is_overrun = true;
                queue.running.clear();
                queue.undefined.extend(std::mem::take(&mut queue.jobs).into_keys());
            }
        }
        Ok(())
    }

    /// Compares the real queues with the lists.
    pub(super) fn compare(&self, step: &Transition<'_>, coverage: &mut Coverage) -> Result<(), Violation> {
        for (name, real) in step.after.queues().all() {
            let Some(queue) = self.queues.get(name) else {
                return violation("deleted queues are gone", name);
            };
            if step.before.queues().all().get(name) != Some(real)
                || step.before.due_clock() != step.after.due_clock()
            {
                queue.compare(real, step.after)?;
                count_cases(real, coverage);
            }
        }
        Ok(())
    }
}

fn is_tracked(queue: &Queue, index: Index) -> bool {
    queue.record(index).is_some() || queue.expedited.contains_key(&index)
}

fn count_cases(queue: &Queue, coverage: &mut Coverage) {
    let mut backlogs = queue.jobs.backlogs().values();
    let has_blocked_timer = backlogs.any(|backlog| backlog.through.timer.index > backlog.after.timer.index);
    coverage.count_case_if(has_blocked_timer, Case::TimerInBacklog);
    coverage.count_case_if(queue.jobs.blocked() > 1, Case::Backlog);
    coverage.count_case_if(!queue.expedited.is_empty(), Case::ExpeditedTimer);
    coverage.count_case_if(queue.jobs.cancelled() > 0, Case::CancelledWhileRunning);
    coverage.count_case_if(queue.last_seek > 0, Case::QueueSeek);
    coverage.count_case_if(queue.config.max_per_group > 1 && queue.jobs.blocked() > 0, Case::ConcurrentGroup);
    coverage.count_case_if(queue.filter.versions.len() > 1, Case::SecondQuery);
}

impl QueueModel {
    fn new(config: QueueConfig, owner: Owner) -> QueueModel {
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

    fn configure(&mut self, config: &QueueConfig) {
        self.is_ordered &= config.max_per_group == 1;
        self.config = config.clone();
    }

    /// Returns whether the job was unfinished.
    fn finish(&mut self, index: Index, outcome: JobOutcome) -> bool {
        let was_unfinished = self.jobs.remove(&index).is_some();
        if was_unfinished {
            self.outcomes.insert(index, outcome);
        }
        was_unfinished
    }

    /// Every match after the index is a job again, unless it was cancelled.
    fn seek(&mut self, after: Index, log: &RemovalModel) {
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
    fn cancelled_by(&self, record: &Record, group: Option<&str>) -> Option<Index> {
        let redaction = record.redacted_by.filter(|_| !self.config.runs_redacted);
        [record.deleted_by(), redaction, group.and_then(|tag| record.deleted_from(tag))]
            .into_iter()
            .flatten()
            .min()
    }

    fn is_leased(&self, receipt: Receipt, now: Duration) -> bool {
        self.jobs.contains_key(&receipt.index)
            && self.running.get(&receipt).is_some_and(|(_, until)| now < *until)
    }

    /// Makes the entry a job if it matches.
    fn offer(&mut self, record: &Record) {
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

    fn give_up(&mut self, index: Index) {
        self.jobs.remove(&index);
        self.running.retain(|receipt, _| receipt.index != index);
        self.undefined.insert(index);
        self.outcomes.remove(&index);
    }

    /// A member cancels a leased job whose entry is gone, so no worker gets that.
    fn check_declared(&self, intent: &Intent, leases: &[Lease], log: &RemovalModel) -> Result<(), Violation> {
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

    fn claim(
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

    fn settle(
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
    fn withdraw(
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

    fn compare(&self, real: &Queue, state: &SystemState) -> Result<(), Violation> {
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
fn with_status(real: &Queue, indexes: &[Index], marked: &[Match], required: Option<JobStatus>) -> Vec<Index> {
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
