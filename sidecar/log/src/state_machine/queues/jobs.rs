//! The table of a queue's unfinished jobs, with the indexes that find the next available one and the next timeout.

use super::operation::{read_error, read_worker};
use crate::arithmetic::Minus;
use crate::codec::{DecodeError, Reader, Writer};
use crate::history::stored::Stored;
use crate::jobs::{Backlog, Match};
use crate::query::TermHash;
use crate::settings::nanos;
use crate::types::Index;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use core::time::Duration;

/// What a job waits for. Times are in log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// A claim, and the earlier jobs of its group.
    Ready,
    /// The end of its backoff.
    Delayed(Duration),
    /// Its worker, until the lease expires.
    Leased(Duration),
}

/// An entry that a queue tracks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// See [`Match::group`].
    pub group: Option<TermHash>,
    /// See [`Match::bytes`].
    pub bytes: u32,
    /// Number of deliveries so far, without those that a demotion, restore or recovery interrupted.
    pub attempts: u32,
    /// The token of its only valid receipt, if it has one.
    pub token: Option<u64>,
    /// What it waits for.
    pub state: JobState,
    /// Whether its last attempt follows an expired lease. A queue leases one such job at a time, so that a job which kills
    /// its worker makes no dead letters of those that it has interrupted before.
    pub is_suspect: bool,
    /// Whether it was cancelled while it ran. Its row stays until its worker reports or its lease ends, so that neither its
    /// group nor `max_leased` lets another job overlap with it.
    pub is_cancelled: bool,
    /// When its last attempt began.
    pub started: Duration,
    /// The worker of that attempt; may be empty.
    pub worker: String,
    /// The error of its last failed attempt; may be empty.
    pub error: String,
}

impl Job {
    pub(super) fn new(found: &Match) -> Job {
        Job {
            group: found.group,
            bytes: found.bytes,
            attempts: 0,
            token: None,
            state: JobState::Ready,
            is_suspect: false,
            is_cancelled: false,
            started: Duration::ZERO,
            worker: String::new(),
            error: String::new(),
        }
    }

    /// The end of its lease or delay.
    pub fn due(&self) -> Option<Duration> {
        match self.state {
            JobState::Ready => None,
            JobState::Delayed(due) | JobState::Leased(due) => Some(due),
        }
    }

    pub(super) fn is_leased(&self) -> bool {
        matches!(self.state, JobState::Leased(_))
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.option(self.group, |w, group| w.u64(group.0));
        w.varint(self.bytes.into());
        w.varint(self.attempts.into());
        w.option(self.token, Writer::varint);
        w.option(self.due(), |w, due| {
            w.bool(self.is_leased());
            w.u64(nanos(due));
        });
        w.bool(self.is_suspect);
        w.bool(self.is_cancelled);
        self.started.write(w);
        self.worker.write(w);
        self.error.write(w);
    }

    pub(super) fn read(r: &mut Reader) -> Result<Job, DecodeError> {
        let timed = |r: &mut Reader| {
            let state = if r.bool()? { JobState::Leased } else { JobState::Delayed };
            Ok(state(Duration::from_nanos(r.u64()?)))
        };
        Ok(Job {
            group: r.option(|r| Ok(TermHash(r.u64()?)))?,
            bytes: u32::read(r)?,
            attempts: u32::read(r)?,
            token: r.option(Reader::varint)?,
            state: r.option(timed)?.unwrap_or(JobState::Ready),
            is_suspect: r.bool()?,
            is_cancelled: r.bool()?,
            started: Duration::read(r)?,
            worker: read_worker(r)?,
            error: read_error(r)?,
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Group {
    jobs: BTreeSet<Index>,
    leased: usize,
    /// Number of dead letters that it waits for.
    dead: usize,
}

/// The ready jobs that are in no group, or are the oldest of a group without a leased job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Candidates {
    /// Those that are no suspects, and the oldest suspect unless one is leased.
    available: BTreeSet<Index>,
    suspects: BTreeSet<Index>,
    leased_suspects: usize,
}

impl Candidates {
    fn insert(&mut self, index: Index, job: &Job) {
        if job.is_suspect {
            self.update_suspects(|all| _ = all.suspects.insert(index));
        } else {
            self.available.insert(index);
        }
    }

    fn remove(&mut self, index: Index) {
        self.available.remove(&index);
        self.update_suspects(|all| _ = all.suspects.remove(&index));
    }

    /// Makes a change that may affect which suspect is available.
    fn update_suspects(&mut self, change: impl FnOnce(&mut Candidates)) {
        if let Some(oldest) = self.suspects.first() {
            self.available.remove(oldest);
        }
        change(self);
        if self.leased_suspects == 0 {
            self.available.extend(self.suspects.first());
        }
    }
}

/// Jobs by index, and backlogs by group. All other fields are derived from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Jobs {
    rows: BTreeMap<Index, Job>,
    backlogs: BTreeMap<TermHash, Backlog>,
    /// The groups that have a backlog and wait for nothing but its next job, oldest first.
    idle: BTreeSet<(Index, TermHash)>,
    /// Number of backlogs whose groups have no job in `rows`.
    bare_backlogs: usize,
    /// Number of jobs in all backlogs.
    blocked: u64,
    cancelled: usize,
    candidates: Candidates,
    /// The log time at which each lease or backoff ends.
    deadlines: BTreeSet<(Duration, Index)>,
    groups: BTreeMap<TermHash, Group>,
    leased: usize,
}

impl Jobs {
    /// All jobs, by index.
    pub fn rows(&self) -> &BTreeMap<Index, Job> {
        &self.rows
    }

    /// The jobs that a claim can lease now.
    pub fn available(&self) -> &BTreeSet<Index> {
        &self.candidates.available
    }

    /// Number of leased jobs.
    pub fn leased(&self) -> usize {
        self.leased
    }

    /// Number of delayed jobs.
    pub fn delayed(&self) -> usize {
        self.deadlines.len() - self.leased
    }

    /// Number of jobs that were cancelled and may still run.
    pub fn cancelled(&self) -> usize {
        self.cancelled
    }

    /// Number of jobs that wait for their groups without a row.
    pub fn blocked(&self) -> u64 {
        self.blocked
    }

    /// Number of rows in use. A group's job and its backlog share one.
    pub fn used_rows(&self) -> usize {
        self.rows.len() + self.bare_backlogs
    }

    /// The backlogs, by group.
    pub fn backlogs(&self) -> &BTreeMap<TermHash, Backlog> {
        &self.backlogs
    }

    /// The groups that can take the next job of their backlogs, oldest first.
    pub(crate) fn idle_groups(&self) -> impl Iterator<Item = (TermHash, Backlog)> {
        self.idle.iter().filter_map(|(_, group)| Some((*group, *self.backlogs.get(group)?)))
    }

    /// Whether the group has a row, or waits for a dead letter.
    pub(super) fn is_busy(&self, group: TermHash) -> bool {
        self.groups.contains_key(&group)
    }

    /// Whether a further job of this group must wait.
    pub fn is_blocking(&self, group: TermHash) -> bool {
        self.is_busy(group) || self.backlogs.contains_key(&group)
    }

    /// Replaces a group's backlog, or removes it if its range is now empty.
    pub(super) fn set_backlog(&mut self, group: TermHash, backlog: Backlog) {
        self.unindex_backlog(group);
        if backlog.after.has_reached(backlog.through) {
            self.backlogs.remove(&group);
        } else {
            self.backlogs.insert(group, backlog);
        }
        self.index_backlog(group);
    }

    /// Makes a group wait for one more dead letter.
    pub(super) fn block_on_dead_letter(&mut self, group: TermHash) {
        self.update_group(group, |group| group.dead += 1);
    }

    pub(super) fn unblock_from_dead_letter(&mut self, group: TermHash) {
        self.update_group(group, |group| group.dead = group.dead.minus(1));
    }

    fn is_bare(&self, group: TermHash) -> bool {
        self.groups.get(&group).is_none_or(|group| group.jobs.is_empty())
    }

    /// Adds a group's backlog to the derived fields. Each change of a group comes between `unindex_backlog` and this.
    fn index_backlog(&mut self, group: TermHash) {
        let Some(&backlog) = self.backlogs.get(&group) else { return };
        self.blocked = self.blocked.wrapping_add(backlog.jobs);
        self.bare_backlogs += usize::from(self.is_bare(group));
        if !self.is_busy(group) {
            self.idle.insert((backlog.after.index, group));
        }
    }

    fn unindex_backlog(&mut self, group: TermHash) {
        let Some(&backlog) = self.backlogs.get(&group) else { return };
        self.blocked = self.blocked.wrapping_sub(backlog.jobs);
        self.bare_backlogs -= usize::from(self.is_bare(group));
        self.idle.remove(&(backlog.after.index, group));
    }

    /// The lease or delay that ends first.
    pub(super) fn next_deadline(&self) -> Option<(Duration, Index)> {
        self.deadlines.first().copied()
    }

    pub(super) fn is_group_leased(&self, group: Option<TermHash>) -> bool {
        group.and_then(|group| self.groups.get(&group)).is_some_and(|group| group.leased > 0)
    }

    /// Adds a job that the table does not have.
    pub(super) fn insert(&mut self, index: Index, job: Job) {
        self.cancelled += usize::from(job.is_cancelled);
        self.deadlines.extend(job.due().map(|due| (due, index)));
        self.leased += usize::from(job.is_leased());
        if job.is_suspect && job.is_leased() {
            self.candidates.update_suspects(|all| all.leased_suspects += 1);
        }
        let (group, is_leased) = (job.group, job.is_leased());
        if group.is_none() && job.state == JobState::Ready {
            self.candidates.insert(index, &job);
        }
        self.rows.insert(index, job);
        if let Some(term) = group {
            self.update_group(term, |group| {
                group.jobs.insert(index);
                group.leased += usize::from(is_leased);
            });
        }
    }

    pub(super) fn remove(&mut self, index: Index) -> Option<Job> {
        let job = self.rows.remove(&index)?;
        self.candidates.remove(index);
        if job.is_suspect && job.is_leased() {
            self.candidates.update_suspects(|all| all.leased_suspects -= 1);
        }
        if let Some(due) = job.due() {
            self.deadlines.remove(&(due, index));
        }
        self.leased -= usize::from(job.is_leased());
        self.cancelled -= usize::from(job.is_cancelled);
        if let Some(term) = job.group {
            self.update_group(term, |group| {
                group.jobs.remove(&index);
                group.leased -= usize::from(job.is_leased());
            });
        }
        Some(job)
    }

    /// Changes a group, and derives again which of its jobs can be leased: the oldest, if that is ready and none is leased.
    fn update_group(&mut self, term: TermHash, change: impl FnOnce(&mut Group)) {
        self.unindex_backlog(term);
        let group = self.groups.entry(term).or_default();
        if let Some(oldest) = group.jobs.first() {
            self.candidates.remove(*oldest);
        }
        change(group);
        // A requeued dead letter can be older than the job that is running.
        let is_running = group.leased > 0;
        inject!(GroupLeasedTwice, is_running = false);
        if !is_running
            && let Some(oldest) = group.jobs.first()
            && let Some(job) = self.rows.get(oldest)
            && job.state == JobState::Ready
        {
            self.candidates.insert(*oldest, job);
        }
        if group.jobs.is_empty() && group.dead == 0 {
            self.groups.remove(&term);
        }
        self.index_backlog(term);
    }
}
