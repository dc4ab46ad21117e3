//! What one member does next for history. The member and the simulator both run this, and do the I/O.

use crate::life_cycle::LifeCycle;
use crate::life_cycle::command::{HistoryOperation, Report, Work};
use crate::life_cycle::history::{History, HistoryFile, LocalCopy, Outcome, Progress, Task};
use crate::life_cycle::holds::Holds;
use crate::life_cycle::log_view::LogView;
use crate::types::{Index, Instant, MemberId};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// The least time for which a commit waits for slower members, and the first backoff.
const MIN_WAIT: Duration = Duration::from_secs(1);
/// The longest backoff of a report and of a failed seal.
const MAX_WAIT: Duration = Duration::from_secs(16);
/// The longest backoff of a failed rewrite.
const MAX_REWRITE_BACKOFF: Duration = Duration::from_secs(600);

/// What a member knows beside the replicated state.
#[derive(Clone, Debug)]
pub struct Local {
    /// Its monotonic clock.
    pub now: Instant,
    /// Its id.
    pub member: MemberId,
    /// Whether it leads.
    pub is_leader: bool,
    /// The members that it is connected to.
    pub peers: Vec<MemberId>,
    /// The size of its volume in bytes; 0 if that is unknown.
    pub volume: u64,
    /// The highest [`Deletions::trimmed`](crate::history::Deletions::trimmed) for which it has cleared its volume.
    pub cleared_through: Index,
    /// By how much its volume is fuller than it should be with tiering, in bytes.
    pub excess_bytes: u64,
}

/// A member's next step.
#[derive(Debug)]
pub enum Step {
    /// Run the task, and pass the result to [`Worker::finish`].
    Run(Arc<Task>),
    /// Propose the operation, and wait for any outcome.
    Propose(HistoryOperation),
    /// Drop the file's data, if the archive still has it and the state's `may_evict` agrees. [`Worker::next`] must not be
    /// called between that check and the drop.
    Evict(Box<HistoryFile>),
}

#[derive(Debug)]
struct Run {
    task: u64,
    began: Instant,
    outcome: Option<Outcome>,
    /// When the report is repeated; `None` while the task runs.
    retry: Option<Backoff>,
}

#[derive(Clone, Copy, Debug)]
struct Backoff {
    until: Instant,
    delay: Duration,
}

impl Backoff {
    fn new(now: Instant, delay: Duration) -> Backoff {
        Backoff { until: now.after(delay), delay }
    }
}

/// The volatile state of one member's work on one log.
#[derive(Debug, Default)]
pub struct Worker {
    run: Option<Run>,
    /// The backoffs of failed work, by the start of its range.
    failures: BTreeMap<Index, Backoff>,
    /// The id of the last task that was added to `failures`.
    last_failure: u64,
    /// Whether the last task was a seal.
    was_seal: bool,
    /// The version of the file that was last to be evicted, and when that is repeated.
    eviction: Option<(u64, Instant)>,
}

impl Worker {
    /// Returns the next step; `None` until the state changes or time passes. `copy_of` says what this member has.
    pub(crate) fn next_step(
        &mut self,
        life_cycle: &LifeCycle,
        log: &LogView<'_>,
        holds: &impl Holds,
        local: &Local,
        copy_of: impl Fn(&HistoryFile) -> LocalCopy,
    ) -> Option<Step> {
        let history = &life_cycle.history;
        if !log.configuration().members.contains_key(&local.member) {
            return None;
        }
        // Trims and membership changes wait for this report, so it comes first.
        if let Some(progress) = new_progress(history, local, &copy_of) {
            return Some(Step::Propose(HistoryOperation::Progress(local.member, progress)));
        }
        if let Some(file) = life_cycle.next_eviction(local.excess_bytes, copy_of)
            && !self.has_just_tried_to_evict(file, local.now)
        {
            self.eviction = Some((file.version, local.now.after(MIN_WAIT)));
            return Some(Step::Evict(file.clone().into()));
        }
        let Some(task) = &history.task else {
            if !local.is_leader {
                return None;
            }
            return Some(Step::Propose(HistoryOperation::Begin(self.choose(life_cycle, log, holds, local)?)));
        };
        let has_started = self.run.as_ref().is_some_and(|run| run.task == task.id);
        if !has_started {
            self.run = Some(Run { task: task.id, began: local.now, outcome: None, retry: None });
            self.was_seal = task.seal.is_some();
            return Some(Step::Run(task.clone()));
        }
        let report = self.due_report(history, local)?;
        Some(Step::Propose(HistoryOperation::Report(report.into())))
    }

    fn has_just_tried_to_evict(&self, file: &HistoryFile, now: Instant) -> bool {
        self.eviction.is_some_and(|(version, retry_at)| version == file.version && now < retry_at)
    }

    /// The report on a finished run. It is sent until the state has it, and then again after each backoff, as overdue: apply has
    /// no timeout of its own with which it could stop waiting for a slow member.
    fn due_report(&mut self, history: &History, local: &Local) -> Option<Report> {
        let run = self.run.as_mut()?;
        let retry = run.retry.as_mut()?;
        let is_overdue = local.now >= retry.until;
        if is_overdue {
            *retry = Backoff::new(local.now, (retry.delay * 2).min(MAX_WAIT));
        } else if history.reports.contains_key(&local.member) {
            return None;
        }
        let report = Report {
            task: run.task,
            member: local.member,
            outcome: run.outcome.clone(),
            peers: local.peers.clone(),
            is_overdue,
        };
        // A peer that never reports keeps the task open, so a quorum may depend on another attempt here.
        let has_failed = report.outcome.is_none();
        if has_failed && is_overdue && retry.delay == MAX_WAIT {
            self.run = None;
        }
        Some(report)
    }

    /// Takes the result of a [`Step::Run`]; `None` if it failed.
    pub fn finish(&mut self, task: u64, outcome: Option<Outcome>, now: Instant) {
        if let Some(run) = self.run.as_mut().filter(|run| run.task == task) {
            run.outcome = outcome;
            run.retry = Some(Backoff::new(now, now.since(run.began).clamp(MIN_WAIT, MAX_WAIT)));
        }
    }

    /// The work that the leader begins next.
    fn choose(
        &mut self,
        life_cycle: &LifeCycle,
        log: &LogView<'_>,
        holds: &impl Holds,
        local: &Local,
    ) -> Option<Work> {
        self.update_backoffs(&life_cycle.history, local.now);
        let mut ready = life_cycle.due_tasks(local.volume, log, holds);
        ready.retain(|work| {
            let backoff = life_cycle.range_of(*work).and_then(|range| self.failures.get(&range.after));
            backoff.is_none_or(|backoff| local.now >= backoff.until)
        });
        // Seals and rewrites alternate, so that neither starves.
        let of_other_kind = ready.iter().find(|work| matches!(work, Work::Seal(_)) != self.was_seal);
        of_other_kind.or(ready.first()).copied()
    }

    /// Delays the work that has just failed, so that one damaged file does not block the work on all others.
    fn update_backoffs(&mut self, history: &History, now: Instant) {
        // A backoff is remembered beyond its end, so that the next failure doubles it.
        self.failures.retain(|_, backoff| now < backoff.until.after(MAX_REWRITE_BACKOFF));
        let Some(range) = history.failed else { return };
        if self.last_failure == history.last_task {
            return;
        }
        self.last_failure = history.last_task;
        let is_seal = range.after == history.manifest.sealed_through;
        let longest = if is_seal { MAX_WAIT } else { MAX_REWRITE_BACKOFF };
        let delay = match self.failures.get(&range.after) {
            Some(last) => (last.delay * 2).min(longest),
            None => MIN_WAIT,
        };
        self.failures.insert(range.after, Backoff::new(now, delay));
    }
}

/// The member's progress, if it differs from what it has reported.
fn new_progress(
    history: &History,
    local: &Local,
    copy_of: impl Fn(&HistoryFile) -> LocalCopy,
) -> Option<Progress> {
    let reported = history.progress_of(local.member);
    let has_required = history.manifest.files.iter().all(|file| copy_of(file) >= history.required(file));
    let mut progress = Progress {
        version: history.manifest.newest_version().max(reported.version),
        has_damage: false,
        cleared_through: local.cleared_through.max(reported.cleared_through),
        epoch: if has_required { history.tiering.epoch } else { reported.epoch },
    };
    for missing in history.manifest.files.iter().filter(|file| copy_of(file) < file.minimum()) {
        if missing.version <= reported.version {
            // The member has had this file.
            progress.has_damage = true;
        } else {
            // It has yet to fetch it.
            progress.version = reported.version;
        }
    }
    (progress != reported).then_some(progress)
}
