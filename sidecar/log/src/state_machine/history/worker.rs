//! What one member does next for history. The member and the simulator both run this, and do the I/O.

use super::operation::{HistoryOperation, Report, Work};
use super::state::{History, Progress};
use crate::history::{HistoryFile, LocalCopy, Outcome, Task};
use crate::state_machine::SystemState;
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
    /// The highest [`Deletions::trimmed`](super::Deletions::trimmed) for which it has cleared its volume.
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
    /// Drop the file's data, if the archive still has it and [`SystemState::may_evict`] agrees. [`Worker::next`] must not be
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
    last_failure: u64,
    was_seal: bool,
    /// The version of the file that was last to be evicted, and when that is repeated.
    eviction: Option<(u64, Instant)>,
}

impl Worker {
    /// Returns the next step; `None` until the state changes or time passes. `copy_of` says what this member has.
    pub fn next(
        &mut self,
        state: &SystemState,
        local: &Local,
        copy_of: impl Fn(&HistoryFile) -> LocalCopy,
    ) -> Option<Step> {
        let history = &state.history;
        if !state.configurations.latest().members.contains_key(&local.member) {
            return None;
        }
        if let Some(progress) = new_progress(history, local, &copy_of) {
            return Some(Step::Propose(HistoryOperation::Progress(local.member, progress)));
        }
        if let Some(file) = state.next_eviction(local.excess_bytes, copy_of)
            && self
                .eviction
                .is_none_or(|(version, retry_at)| version != file.version || local.now >= retry_at)
        {
            self.eviction = Some((file.version, local.now.after(MIN_WAIT)));
            return Some(Step::Evict(file.clone().into()));
        }
        let Some(task) = &history.task else {
            let work = if local.is_leader { self.choose(state, local) } else { None };
            return work.map(|work| Step::Propose(HistoryOperation::Begin(work)));
        };
        let Some(run) = self.run.as_mut().filter(|run| run.task == task.id) else {
            self.run = Some(Run { task: task.id, began: local.now, outcome: None, retry: None });
            self.was_seal = task.seal.is_some();
            return Some(Step::Run(task.clone()));
        };
        let retry = run.retry.as_mut()?;
        let is_overdue = local.now >= retry.until;
        if is_overdue {
            *retry = Backoff::new(local.now, (retry.delay * 2).min(MAX_WAIT));
        } else if history.reports.contains_key(&local.member) {
            return None;
        }
        let (outcome, peers) = (run.outcome.clone(), local.peers.clone());
        let report = Report { task: task.id, member: local.member, outcome, peers, is_overdue };
        // A peer that never reports keeps the task open, so a quorum may depend on another attempt here.
        if report.outcome.is_none() && is_overdue && retry.delay == MAX_WAIT {
            self.run = None;
        }
        Some(Step::Propose(HistoryOperation::Report(report.into())))
    }

    /// Takes the result of a [`Step::Run`]; `None` if it failed.
    pub fn finish(&mut self, task: u64, outcome: Option<Outcome>, now: Instant) {
        if let Some(run) = self.run.as_mut().filter(|run| run.task == task) {
            run.outcome = outcome;
            run.retry = Some(Backoff::new(now, now.since(run.began).clamp(MIN_WAIT, MAX_WAIT)));
        }
    }

    fn choose(&mut self, state: &SystemState, local: &Local) -> Option<Work> {
        let history = &state.history;
        self.failures.retain(|_, backoff| local.now < backoff.until.after(MAX_REWRITE_BACKOFF));
        if let Some(range) = history.failed.filter(|_| self.last_failure != history.last_task) {
            self.last_failure = history.last_task;
            let longest =
                if range.after == history.manifest.sealed_through { MAX_WAIT } else { MAX_REWRITE_BACKOFF };
            let delay =
                self.failures.get(&range.after).map_or(MIN_WAIT, |last| (last.delay * 2).min(longest));
            self.failures.insert(range.after, Backoff::new(local.now, delay));
        }
        let is_ready = |work: &Work| {
            let backoff = state.range_of(*work).and_then(|range| self.failures.get(&range.after));
            backoff.is_none_or(|backoff| local.now >= backoff.until)
        };
        // Seals and rewrites alternate, so that neither starves.
        let ready = state.due_tasks(local.volume).into_iter().filter(is_ready);
        ready.min_by_key(|work| matches!(work, Work::Seal(_)) == self.was_seal)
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
        match missing.version <= reported.version {
            true => progress.has_damage = true,
            false => progress.version = reported.version,
        }
    }
    (progress != reported).then_some(progress)
}
