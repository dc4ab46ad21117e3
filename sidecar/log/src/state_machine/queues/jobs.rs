//! The table of a queue's unfinished jobs, with the indexes that find the next available one and the next timeout.

use super::operation::{Match, read_u32};
use crate::codec::{DecodeError, Reader, Writer};
use crate::query::TermHash;
use crate::settings::nanos;
use crate::types::Index;
use alloc::collections::{BTreeMap, BTreeSet};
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
        }
    }

    fn due(&self) -> Option<Duration> {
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
    }

    pub(super) fn read(r: &mut Reader) -> Result<Job, DecodeError> {
        let timed = |r: &mut Reader| {
            let state = if r.bool()? { JobState::Leased } else { JobState::Delayed };
            Ok(state(Duration::from_nanos(r.u64()?)))
        };
        Ok(Job {
            group: r.option(|r| Ok(TermHash(r.u64()?)))?,
            bytes: read_u32(r)?,
            attempts: read_u32(r)?,
            token: r.option(Reader::varint)?,
            state: r.option(timed)?.unwrap_or(JobState::Ready),
            is_suspect: r.bool()?,
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Group {
    jobs: BTreeSet<Index>,
    leased: usize,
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
        match job.is_suspect {
            true => self.update_suspects(|all| _ = all.suspects.insert(index)),
            false => _ = self.available.insert(index),
        }
    }

    fn remove(&mut self, index: Index) {
        self.available.remove(&index);
        self.update_suspects(|all| _ = all.suspects.remove(&index));
    }

    fn update_suspects(&mut self, change: impl FnOnce(&mut Candidates)) {
        if let Some(oldest) = self.suspects.first() {
            self.available.remove(oldest);
        }
        change(self);
        self.available.extend(self.suspects.first().filter(|_| self.leased_suspects == 0));
    }
}

/// Jobs by index. All other fields are derived from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Jobs {
    rows: BTreeMap<Index, Job>,
    candidates: Candidates,
    timers: BTreeSet<(Duration, Index)>,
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
        self.timers.len() - self.leased
    }

    /// The oldest job of the largest group, and the size of that group.
    pub fn largest_group(&self) -> Option<(Index, usize)> {
        let largest = self.groups.values().max_by_key(|group| group.jobs.len())?;
        Some((*largest.jobs.first()?, largest.jobs.len()))
    }

    /// The lease or delay that ends first.
    pub(super) fn next_timer(&self) -> Option<(Duration, Index)> {
        self.timers.first().copied()
    }

    pub(super) fn is_group_leased(&self, group: Option<TermHash>) -> bool {
        group.and_then(|group| self.groups.get(&group)).is_some_and(|group| group.leased > 0)
    }

    /// Adds a job that the table does not have.
    pub(super) fn insert(&mut self, index: Index, job: Job) {
        self.rows.insert(index, job);
        self.timers.extend(job.due().map(|due| (due, index)));
        self.leased += usize::from(job.is_leased());
        if job.is_suspect && job.is_leased() {
            self.candidates.update_suspects(|all| all.leased_suspects += 1);
        }
        match job.group {
            None if job.state == JobState::Ready => self.candidates.insert(index, &job),
            None => {}
            Some(term) => self.update_group(term, |group| {
                group.jobs.insert(index);
                group.leased += usize::from(job.is_leased());
            }),
        }
    }

    pub(super) fn remove(&mut self, index: Index) -> Option<Job> {
        let job = self.rows.remove(&index)?;
        self.candidates.remove(index);
        if job.is_suspect && job.is_leased() {
            self.candidates.update_suspects(|all| all.leased_suspects -= 1);
        }
        if let Some(due) = job.due() {
            self.timers.remove(&(due, index));
        }
        self.leased -= usize::from(job.is_leased());
        if let Some(term) = job.group {
            self.update_group(term, |group| {
                group.jobs.remove(&index);
                group.leased -= usize::from(job.is_leased());
            });
        }
        Some(job)
    }

    fn update_group(&mut self, term: TermHash, change: impl FnOnce(&mut Group)) {
        let group = self.groups.entry(term).or_default();
        if let Some(oldest) = group.jobs.first() {
            self.candidates.remove(*oldest);
        }
        change(group);
        let Some(oldest) = group.jobs.first() else {
            self.groups.remove(&term);
            return;
        };
        if let Some(job) = self.rows.get(oldest).filter(|job| job.state == JobState::Ready)
            && (group.leased == 0 || mutant!(GroupLeasedTwice))
        {
            self.candidates.insert(*oldest, job);
        }
    }
}
