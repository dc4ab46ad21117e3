//! The table of a queue's unfinished jobs, with the indexes that find the next available one and the next timeout.

use super::job::{ClaimId, DeclarationId, Job, JobState};
use super::reply::Receipt;
use crate::model::arithmetic::Minus;
use crate::model::jobs::Backlog;
use crate::model::terms::TermHash;
use crate::types::Index;
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Bound;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A job's turn and index, which give the order of leases.
pub(super) type Rank = (u64, Index);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Group {
    jobs: BTreeSet<Index>,
    ready: BTreeSet<Rank>,
    leased: usize,
    /// Number of dead letters that it waits for.
    dead: usize,
    /// The job that it has among the candidates.
    candidate: Option<Rank>,
    /// Number of further jobs that could be leased together with that one.
    followers: usize,
}

impl Group {
    /// The job to lease next, if the group may start one now.
    fn next_job(&self, records: &BTreeMap<Index, Job>, limit: usize) -> Option<Rank> {
        // Requeued dead letters, or a lowered limit, can give a group more records than may run.
        let is_full = self.leased >= limit;
        inject!(GroupLeasedTwice, is_full = false);
        inject!(GroupExceedsLimit, is_full = is_full && limit == 1);
        if is_full {
            return None;
        }
        if limit > 1 {
            return if self.dead == 0 { self.ready.first().copied() } else { None };
        }
        // In an ordered group, no job overtakes the oldest one's backoff.
        let (index, oldest) = records.get_key_value(self.jobs.first()?)?;
        (oldest.state == JobState::Ready).then_some((oldest.turn, *index))
    }
}

/// The ready jobs that are in no group, and the next job of each group that may start one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Candidates {
    /// Those that a claim has passed over, with its declaration. They are in none of the other sets.
    passed_over: BTreeMap<Rank, DeclarationId>,
    /// Those that are no suspects, and the first suspect unless one is leased.
    available: BTreeSet<Rank>,
    /// Those of `available` that have returned from a worker, and are no suspects.
    returned: BTreeSet<Rank>,
    suspects: BTreeSet<Rank>,
    leased_suspects: usize,
}

impl Candidates {
    fn insert(&mut self, rank: Rank, job: &Job) {
        if let Some(declaration) = job.passed_over_by {
            self.passed_over.insert(rank, declaration);
        } else if job.is_suspect {
            self.update_suspects(|all| _ = all.suspects.insert(rank));
        } else {
            self.available.insert(rank);
            self.returned.extend(job.has_returned.then_some(rank));
        }
    }

    fn remove(&mut self, rank: Rank) {
        self.passed_over.remove(&rank);
        self.available.remove(&rank);
        self.returned.remove(&rank);
        self.update_suspects(|all| _ = all.suspects.remove(&rank));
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Jobs {
    #[n(0)]
    records: BTreeMap<Index, Job>,
    #[n(1)]
    backlogs: BTreeMap<TermHash, Backlog>,
    /// See [`QueueConfig::max_per_group`](super::config::QueueConfig::max_per_group).
    #[cbor(skip)]
    #[serde(skip)]
    max_per_group: usize,
    /// The groups that have a backlog and wait for nothing but its next job.
    #[cbor(skip)]
    #[serde(skip)]
    idle: BTreeSet<TermHash>,
    /// Number of those that have no job in `records`.
    #[cbor(skip)]
    #[serde(skip)]
    bare_idle: usize,
    /// The sum of the groups' `followers`.
    #[cbor(skip)]
    #[serde(skip)]
    followers: usize,
    /// Number of backlogs whose groups have no job in `records`.
    #[cbor(skip)]
    #[serde(skip)]
    bare_backlogs: usize,
    /// Number of jobs in all backlogs.
    #[cbor(skip)]
    #[serde(skip)]
    blocked: u64,
    #[cbor(skip)]
    #[serde(skip)]
    cancelled: usize,
    #[cbor(skip)]
    #[serde(skip)]
    candidates: Candidates,
    /// The log time at which each lease or backoff ends.
    #[cbor(skip)]
    #[serde(skip)]
    deadlines: BTreeSet<(Duration, Index)>,
    #[cbor(skip)]
    #[serde(skip)]
    groups: BTreeMap<TermHash, Group>,
    /// The jobs that have a [`Job::claim`].
    #[cbor(skip)]
    #[serde(skip)]
    by_claim: BTreeSet<(ClaimId, Index)>,
    #[cbor(skip)]
    #[serde(skip)]
    leased: usize,
    #[cbor(skip)]
    #[serde(skip)]
    leased_after_passing_over: usize,
}

impl Jobs {
    pub(super) fn new(max_per_group: u32) -> Jobs {
        Jobs { max_per_group: max_per_group as usize, ..Jobs::default() }
    }

    /// All jobs, by index.
    pub fn records(&self) -> &BTreeMap<Index, Job> {
        &self.records
    }

    /// Number of jobs that their groups allow to be leased now.
    pub fn available(&self) -> usize {
        self.candidates.available.len() + self.candidates.passed_over.len() + self.followers
    }

    /// The job that a claim leases next, if its worker knows all jobs.
    pub(super) fn next_available(&self) -> Option<Index> {
        let firsts = [self.candidates.available.first(), self.candidates.passed_over.keys().next()];
        firsts.into_iter().flatten().min().map(|(_, index)| *index)
    }

    /// Whether this job can be leased now.
    pub(super) fn is_available(&self, index: Index) -> bool {
        let Some(rank) = self.records.get(&index).map(|job| (job.turn, index)) else { return false };
        self.candidates.available.contains(&rank) || self.candidates.passed_over.contains_key(&rank)
    }

    /// The jobs that can be leased now and that a claim has passed over, each with that claim's declaration.
    pub(super) fn passed_over(&self) -> &BTreeMap<Rank, DeclarationId> {
        &self.candidates.passed_over
    }

    /// The other jobs that can be leased now, in the order of their turns.
    pub(super) fn not_passed_over(&self) -> impl Iterator<Item = Rank> {
        self.candidates.available.iter().copied()
    }

    /// Number of leased jobs that another claim has passed over.
    pub(super) fn leased_after_passing_over(&self) -> usize {
        self.leased_after_passing_over
    }

    /// Number of jobs that are leased, or next in their groups. A group's further ready jobs do not count: retries and requeues can
    /// bring many at once, which would keep other groups from getting records.
    ///
    /// Nor do jobs that have returned or were passed over. As many snoozing or undeclared jobs as `max_in_flight` would otherwise
    /// stop the scan forever.
    pub(super) fn active(&self) -> usize {
        let returned = self.candidates.returned.len();
        inject!(ReturnedJobsStopScan, returned = 0);
        self.leased + self.candidates.available.len() - returned
    }

    /// What counts against `max_in_flight`: the active jobs, and one for each group that is about to get a record.
    pub(super) fn in_flight(&self) -> usize {
        self.active() + self.bare_idle
    }

    /// Whether a ready record must wait for other jobs of its group.
    pub fn waits_for_group(&self, index: Index, job: &Job) -> bool {
        let Some(group) = job.group.and_then(|group| self.groups.get(&group)) else { return false };
        group.candidate.is_none_or(|(_, next)| next != index && group.followers == 0)
    }

    /// The leased jobs of a claim that its worker may not have received, with their receipts.
    pub(super) fn of_claim(&self, id: ClaimId) -> impl Iterator<Item = (Receipt, &Job)> {
        self.by_claim.range((id, Index(0))..=(id, Index(u64::MAX))).filter_map(|&(_, index)| {
            let job = self.records.get(&index)?;
            Some((Receipt { index, token: job.token? }, job))
        })
    }

    /// Number of leased jobs.
    pub fn leased(&self) -> usize {
        self.leased
    }

    /// Number of jobs that wait for the end of a backoff or a snooze.
    pub fn retrying(&self) -> usize {
        self.deadlines.len() - self.leased
    }

    /// Number of jobs that were cancelled and may still run.
    pub fn cancelled(&self) -> usize {
        self.cancelled
    }

    /// Number of jobs that wait for their groups without a record.
    pub fn blocked(&self) -> u64 {
        self.blocked
    }

    /// Number of records in use. A group's job and its backlog share one.
    pub fn used_records(&self) -> usize {
        self.records.len() + self.bare_backlogs
    }

    /// The backlogs, by group.
    pub fn backlogs(&self) -> &BTreeMap<TermHash, Backlog> {
        &self.backlogs
    }

    /// The groups that can take the next job of their backlogs, in a cycle that ends with `last`.
    pub(crate) fn idle_groups(&self, last: TermHash) -> impl Iterator<Item = (TermHash, Backlog)> {
        let later = self.idle.range((Bound::Excluded(last), Bound::Unbounded));
        later.chain(self.idle.range(..=last)).filter_map(|group| Some((*group, *self.backlogs.get(group)?)))
    }

    /// Whether the group has fewer records than may run, and waits for no dead letter.
    pub(super) fn has_room(&self, group: TermHash) -> bool {
        self.groups.get(&group).is_none_or(|group| group.dead == 0 && group.jobs.len() < self.max_per_group)
    }

    /// The highest turn of the group's ready records, if it has any.
    pub(super) fn last_ready_turn(&self, group: TermHash) -> Option<u64> {
        self.groups.get(&group)?.ready.last().map(|(turn, _)| *turn)
    }

    /// Whether a further job of this group must wait.
    pub fn is_blocking(&self, group: TermHash) -> bool {
        !self.has_room(group) || self.backlogs.contains_key(&group)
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
        if self.has_room(group) && self.last_ready_turn(group).is_none() {
            self.idle.insert(group);
            self.bare_idle += usize::from(self.is_bare(group));
        }
    }

    fn unindex_backlog(&mut self, group: TermHash) {
        let Some(&backlog) = self.backlogs.get(&group) else { return };
        self.blocked = self.blocked.wrapping_sub(backlog.jobs);
        self.bare_backlogs -= usize::from(self.is_bare(group));
        if self.idle.remove(&group) {
            self.bare_idle -= usize::from(self.is_bare(group));
        }
    }

    /// The lease or delay that ends first.
    pub(super) fn next_deadline(&self) -> Option<(Duration, Index)> {
        self.deadlines.first().copied()
    }

    /// Whether as many of the group's jobs are leased as may be.
    pub(super) fn is_group_full(&self, group: Option<TermHash>) -> bool {
        group
            .and_then(|group| self.groups.get(&group))
            .is_some_and(|group| group.leased >= self.max_per_group)
    }

    /// Adds a job that the table does not have.
    pub(super) fn insert(&mut self, index: Index, job: Job) {
        self.cancelled += usize::from(job.is_cancelled);
        self.by_claim.extend(job.claim.map(|claim| (claim, index)));
        self.deadlines.extend(job.due().map(|due| (due, index)));
        self.leased += usize::from(job.is_leased());
        self.leased_after_passing_over += usize::from(job.is_leased() && job.passed_over_by.is_some());
        if job.is_suspect && job.is_leased() {
            self.candidates.update_suspects(|all| all.leased_suspects += 1);
        }
        let (group, is_leased) = (job.group, job.is_leased());
        let ready = (job.state == JobState::Ready).then_some((job.turn, index));
        if let (None, Some(rank)) = (group, ready) {
            self.candidates.insert(rank, &job);
        }
        self.records.insert(index, job);
        if let Some(term) = group {
            self.update_group(term, |group| {
                group.jobs.insert(index);
                group.ready.extend(ready);
                group.leased += usize::from(is_leased);
            });
        }
    }

    pub(super) fn remove(&mut self, index: Index) -> Option<Job> {
        let job = self.records.remove(&index)?;
        self.candidates.remove((job.turn, index));
        if job.is_suspect && job.is_leased() {
            self.candidates.update_suspects(|all| all.leased_suspects -= 1);
        }
        if let Some(due) = job.due() {
            self.deadlines.remove(&(due, index));
        }
        self.leased -= usize::from(job.is_leased());
        self.leased_after_passing_over -= usize::from(job.is_leased() && job.passed_over_by.is_some());
        self.cancelled -= usize::from(job.is_cancelled);
        if let Some(claim) = job.claim {
            self.by_claim.remove(&(claim, index));
        }
        if let Some(term) = job.group {
            self.update_group(term, |group| {
                group.jobs.remove(&index);
                group.ready.remove(&(job.turn, index));
                group.leased -= usize::from(job.is_leased());
            });
        }
        Some(job)
    }

    /// Changes a group, and derives again which of its jobs can be leased.
    fn update_group(&mut self, term: TermHash, change: impl FnOnce(&mut Group)) {
        self.unindex_backlog(term);
        let group = self.groups.entry(term).or_default();
        if let Some(rank) = group.candidate {
            self.candidates.remove(rank);
        }
        self.followers -= core::mem::take(&mut group.followers);
        change(group);
        group.candidate = group.next_job(&self.records, self.max_per_group);
        if let Some(rank @ (_, index)) = group.candidate
            && let Some(job) = self.records.get(&index)
        {
            self.candidates.insert(rank, job);
            // A suspect may have to wait, and then its followers do too.
            if !job.is_suspect {
                let free_slots = self.max_per_group.saturating_sub(group.leased);
                group.followers = group.ready.len().min(free_slots).saturating_sub(1);
            }
        }
        self.followers += group.followers;
        if group.jobs.is_empty() && group.dead == 0 {
            self.groups.remove(&term);
        }
        self.index_backlog(term);
    }
}
