//! The background work of a member's process. The decisions are the real ones of `synod-log`; this is the loop around them.

use crate::files::{Files, LogView, Segment, TaskStorage};
use crate::models::schedules::Periodic;
use crate::random::Random;
use crate::resolver::{find_job, job_page, on_queue};
use crate::terms::HASHER;
use std::sync::Arc;
use synod_log::SystemState;
use synod_log::backup::ArchiveHold;
use synod_log::deletion::{DeletionScan, Tombstones};
use synod_log::history::{HistoryFile, Local, LocalCopy, Manifest, Outcome, RemoteCheck, Step, Task, Worker};
use synod_log::query::Query;
use synod_log::queues::{
    Choice, ClaimDemand, ClaimStep, DeathScan, JobChooser, Lookahead, Queue, QueueAction, QueueProgress,
    Scan, TimerSearch,
};
use synod_log::schedules::{is_previous_job_unfinished, next_tick, tick_clock};
use synod_log::value::{ArchiveOperation, ClockOperation, HistoryOperation, Operation};

/// The real history worker of one process, and the task that it runs.
#[derive(Debug, Default)]
pub struct HistoryWorker {
    worker: Worker,
    running: Option<(Arc<Task>, Arc<Manifest>)>,
}

/// What goes wrong with a seal or a rewrite.
#[derive(Clone, Copy, Debug)]
pub enum TaskFault {
    /// The disk fails.
    Error,
    /// The file gets this number in place of its payloads.
    WrongFile(u64),
}

impl HistoryWorker {
    /// Completes the task that the last step has begun, if there is one. Returns the file that it has written.
    pub fn finish_task(
        &mut self,
        slots: &Segment,
        files: &Files,
        state: &SystemState,
        local: &Local,
        fault: Option<TaskFault>,
    ) -> Files {
        let Some((task, manifest)) = self.running.take() else { return Files::new() };
        let mut storage = TaskStorage::new(slots, files, state);
        if let Some(TaskFault::WrongFile(number)) = fault {
            storage.wrong_payload = Some(number.to_string().into());
        }
        let run = |tombstones: &Tombstones| -> Option<Outcome> {
            task.run(&manifest, tombstones, HASHER, &storage).ok()
        };
        let outcome = match fault {
            Some(TaskFault::Error) => None,
            _ if task.purge.0 == 0 => run(&Tombstones::default()),
            _ => LogView::of(slots, files, state).and_then(|log| run(log.tombstones())),
        };
        self.worker.finish(task.id, outcome, local.now);
        storage.into_written()
    }

    /// Takes the worker's next step. Returns what it proposes.
    pub fn step(&mut self, files: &Files, state: &SystemState, local: &Local) -> Option<Operation> {
        let copy_of = |file: &HistoryFile| match files.contains_key(&file.digest) {
            true => LocalCopy::Whole,
            false => LocalCopy::Missing,
        };
        match self.worker.next(state, local, copy_of)? {
            Step::Propose(operation) => return Some(operation.into()),
            Step::Run(task) => self.running = Some((task, state.history().manifest.clone())),
            Step::Evict(file) => panic!("{file:?} is evicted from a volume with enough space"),
        }
        None
    }
}

/// The next step of the cursor of expiry that `turn` selects, if any is behind. It examines about `limit` streams.
pub fn expiry_step(log: &LogView<'_>, state: &SystemState, turn: usize, limit: usize) -> Option<Operation> {
    let due = state.due_expiry_scans();
    let Ok(step) = due.get(turn.checked_rem(due.len())?)?.run(log, limit);
    Some(step)
}

/// The cancellations that the next deletions need, or the step past them once they need none.
pub fn deletion_step(log: &LogView<'_>, state: &SystemState, limit: usize) -> Vec<Operation> {
    let Some(scan) = DeletionScan::new(state) else { return Vec::new() };
    let Ok(page) = scan.run(log, limit);
    let cancellations = page.cancellations(&scan, state);
    if cancellations.is_empty() { vec![page.into_step()] } else { cancellations }
}

/// The next reports of each queue's dead letters.
pub fn death_reports(log: &LogView<'_>, state: &SystemState) -> Vec<Operation> {
    let scans = state.queues().all().iter().filter_map(|(name, queue)| DeathScan::new(name, queue));
    scans.flat_map(|scan| scan.run(log, |_| true)).collect()
}

/// The next tick of each schedule that is due.
pub fn ticks(log: &LogView<'_>, state: &SystemState) -> Vec<Operation> {
    let mut operations = Vec::new();
    for (name, schedule) in state.schedules().all() {
        let queue =
            schedule.config.skip_if_unfinished_in.as_ref().and_then(|queue| state.queues().all().get(queue));
        let queue = queue.filter(|queue| queue.min_cursor().index < schedule.last_index);
        let job =
            queue.and_then(|queue| find_job(log, &QueueProgress::new(queue, state), schedule.last_index));
        let skips = is_previous_job_unfinished(schedule, job, state);
        operations.extend(next_tick(name, schedule, tick_clock(state), skips, &Periodic));
    }
    operations
}

/// The report that lets the due clock rest until the next timer, if the state does not know that.
pub(crate) fn next_timer_report(log: &LogView<'_>, state: &SystemState) -> Option<Operation> {
    let (now, checked) = (state.due_end().timer, state.timers().last_index);
    if state.timers().next_jiffy? >= now.jiffy {
        return None;
    }
    let Ok(until) = TimerSearch::all(now, checked).first_jiffy(log);
    Some(Operation::Clock(ClockOperation::Sleep { from: now.jiffy, until, checked }))
}

/// Runs a member's searches for a claim of `max` jobs. Returns `None` if they find none.
pub fn claim_scan(
    log: &LogView<'_>,
    queue: &QueueProgress,
    lookahead: &mut Lookahead,
    max: usize,
) -> Option<Scan> {
    loop {
        match lookahead.resolve(queue, false, ClaimDemand { max, reserved: 0 }) {
            ClaimStep::Search(search) => {
                lookahead.record(queue, search, job_page(log, queue, search, search.limit()))
            }
            ClaimStep::Propose(scan) => return Some(scan),
            ClaimStep::NoJob => return None,
        }
    }
}

/// Runs a member's reads for the claim of a worker that has declared only some of the queue's jobs.
pub fn choose_jobs(log: &LogView<'_>, queue: &Queue, declared: &Query, scan: &Scan, max: usize) -> Choice {
    let mut chooser = JobChooser::new(declared.clone());
    let mut jobs = chooser.tracked_jobs(queue, max);
    jobs.extend(JobChooser::scanned_jobs(scan, max));
    for job in chooser.unread(&jobs) {
        chooser.record(job, log.stored(job));
    }
    chooser.choose(&jobs)
}

/// The claims that move each queue over the entries that are no jobs, so that it does not hold them.
pub(crate) fn empty_claims(log: &LogView<'_>, state: &SystemState) -> Vec<Operation> {
    let mut claims = Vec::new();
    for (name, queue) in state.queues().all() {
        let (progress, mut lookahead) = (QueueProgress::new(queue, state), Lookahead::default());
        while let Some(search) = lookahead.search_first_jobs(&progress) {
            lookahead.record(&progress, search, job_page(log, &progress, search, 1));
        }
        let scan = lookahead.empty_scan(&progress);
        if scan.main.through != queue.scanned {
            claims.push(on_queue(name, QueueAction::Claim { max: 0, scan, worker: String::new(), id: None }));
        }
    }
    claims
}

/// What an uploader reports after it has stored all slots and files of `state`.
pub(crate) fn upload_reports(state: &SystemState, hold: ArchiveHold, random: &mut Random) -> Vec<Operation> {
    let (history, destination) = (state.history(), hold.destination);
    let mut reports = Vec::new();
    if history.archived < history.manifest.version {
        reports.push(HistoryOperation::Archived { destination, version: history.manifest.version }.into());
    }
    if state.trimming().points.last().is_some_and(|point| point.slot > hold.archived) {
        let hold = ArchiveHold { destination, archived: state.applied() };
        reports.push(Operation::Archive(ArchiveOperation::Advance(hold)));
    }
    if history.deletions.archive_purged < history.deletions.trimmed {
        reports
            .push(HistoryOperation::ArchivePurged { destination, through: history.deletions.trimmed }.into());
    }
    if let Some(file) = state.unverified_files().next() {
        let check = RemoteCheck { destination, version: file.version, is_intact: random.chance(900) };
        reports.push(HistoryOperation::Checked(check).into());
    }
    reports
}
