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
}

impl Job {
    pub(super) fn new(found: &Match) -> Job {
        Job { group: found.group, bytes: found.bytes, attempts: 0, token: None, state: JobState::Ready }
    }

    fn due(&self) -> Option<Duration> {
        match self.state {
            JobState::Ready => None,
            JobState::Delayed(due) | JobState::Leased(due) => Some(due),
        }
    }

    fn is_leased(&self) -> bool {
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
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Group {
    jobs: BTreeSet<Index>,
    leased: usize,
}

/// Jobs by index. All other fields are derived from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Jobs {
    rows: BTreeMap<Index, Job>,
    /// Ready jobs that are in no group, or are the oldest of a group without a leased job.
    available: BTreeSet<Index>,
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
        &self.available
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
        match job.group {
            None => self.available.extend((job.state == JobState::Ready).then_some(index)),
            Some(term) => self.update_group(term, |group| {
                group.jobs.insert(index);
                group.leased += usize::from(job.is_leased());
            }),
        }
    }

    pub(super) fn remove(&mut self, index: Index) -> Option<Job> {
        let job = self.rows.remove(&index)?;
        self.available.remove(&index);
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
            self.available.remove(oldest);
        }
        change(group);
        let Some(oldest) = group.jobs.first() else {
            self.groups.remove(&term);
            return;
        };
        let is_ready = self.rows.get(oldest).is_some_and(|job| job.state == JobState::Ready);
        if is_ready && (group.leased == 0 || mutant!(GroupLeasedTwice)) {
            self.available.insert(*oldest);
        }
    }
}
