//! What each grant holds across the tables, and how that holds back retention (docs: remote-access.md, "Quotas").

use super::SystemState;
use super::grants::{GrantName, GrantOperation, Owner};
use super::outcome::Reply;
use super::trimming::SnapshotPoint;
use crate::settings::Retention;
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// What a grant holds in the log's tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Its sessions and their remembered outcomes.
    pub session_rows: usize,
    /// The names of its consumers.
    pub consumers: Vec<String>,
    /// The names of its queues.
    pub queues: Vec<String>,
    /// The rows that its queues have reserved.
    pub queue_rows: usize,
    /// The names of its checkpoints.
    pub checkpoints: Vec<String>,
    /// For how much log time it has needed entries that retention would delete; `None` if it needs none.
    pub retention_hold: Option<Duration>,
}

impl SystemState {
    /// Whether the log after `point` exceeds `times` its retention.
    pub fn exceeds_retention(&self, point: &SnapshotPoint, times: u32) -> bool {
        let Retention { entries, bytes, age } = self.settings.retention;
        let exceeds = |found: u64, limit: u64| found >= limit.saturating_mul(times.into());
        entries.is_some_and(|limit| exceeds(self.last_index.0.saturating_sub(point.index.0), limit))
            || bytes.is_some_and(|limit| exceeds(self.stored_bytes.saturating_sub(point.stored_bytes), limit))
            || age
                .is_some_and(|age| self.log_time.saturating_sub(point.log_time) >= age.saturating_mul(times))
    }

    /// Records since when each snapshot point is beyond the retention.
    pub(super) fn update_due_points(&mut self) {
        let due = self.trimming.points.partition_point(|point| self.exceeds_retention(point, 1));
        self.trimming.due_since.resize(due, self.log_time);
    }

    /// Each consumer, queue and checkpoint that protects entries: its owner, and the last index that it does not need.
    fn holds(&self) -> impl Iterator<Item = (&Owner, Index)> {
        let consumers = self.consumers.holds().map(|(_, owner, index)| (owner, index));
        let queues = self.queues.all().values().map(|queue| (&queue.owner, queue.trim_limit()));
        let checkpoints = self.checkpoints.holds().map(|(_, owner, index)| (owner, index));
        // One that has exceeded its limit cannot continue, so the later entries are of no use to it.
        let is_intact =
            |(owner, index): &(&Owner, Index)| owner.is_none() || *index >= self.trimming.base.index;
        consumers.chain(queues).chain(checkpoints).filter(is_intact)
    }

    /// The due snapshot points after `index`, each with the time for which `owner` has held it.
    fn held_points(&self, owner: &Owner, index: Index) -> impl Iterator<Item = (Index, Duration)> {
        let start = self.hold_limits.of(owner).map_or(Duration::ZERO, |hold| hold.since);
        let held = self.trimming.due_points().filter(move |(point, _)| point.index > index);
        held.map(move |(point, since)| (point.index, self.log_time.saturating_sub(since.max(start))))
    }

    /// The index past which nothing is trimmed: the lowest of those of the consumers, the queues, the checkpoints and the
    /// keys within the deduplication window. A grant protects an entry no longer than its limit allows.
    pub fn trim_limit(&self) -> Index {
        let limits = self.holds().map(|(owner, index)| {
            let Some(hold) = self.hold_limits.of(owner) else { return index };
            let overdue = self.held_points(owner, index).take_while(|(_, held)| *held >= hold.limit);
            overdue.last().map_or(index, |(point, _)| point)
        });
        limits.chain(self.key_trim_limit()).min().unwrap_or(Index(u64::MAX))
    }

    /// Called before a grant creates a consumer, queue or checkpoint. If only others have kept the oldest due entries so far,
    /// that time is not the grant's. If nobody does, its hold continues, so that it cannot be renewed by creating a consumer again.
    pub(super) fn restart_hold_behind_others(&mut self, grant: &GrantName) {
        let Some((oldest, _)) = self.trimming.due_points().next() else { return };
        let holds_it =
            self.holds().any(|(owner, index)| owner.as_ref() == Some(grant) && index < oldest.index);
        if !holds_it && (self.trim_limit() < oldest.index || self.is_held(oldest.slot)) {
            self.hold_limits.restart(grant, self.log_time);
        }
    }

    /// The shortest limit of a grant that holds back retention now. Log time must advance for it to end.
    pub fn hold_timer(&self) -> Option<Duration> {
        let (newest, _) = self.trimming.due_points().last()?;
        let holds = self.holds().filter(|(_, index)| *index < newest.index);
        holds.filter_map(|(owner, _)| Some(self.hold_limits.of(owner)?.limit)).min()
    }

    /// The stored bytes that retention would delete, and that have unfinished jobs or come after one.
    pub fn backlog_bytes(&self) -> u64 {
        let Some((newest, _)) = self.trimming.due_points().last() else { return 0 };
        let base = &self.trimming.base;
        let queues = self.queues.all().values().filter(|queue| queue.trim_limit() >= base.index);
        let finished = queues.map(|queue| queue.finished_through()).min().unwrap_or(newest.index);
        let start = self.trimming.points.iter().rfind(|point| point.index <= finished).unwrap_or(base);
        newest.stored_bytes.saturating_sub(start.stored_bytes)
    }

    /// What each grant holds, for those that hold anything.
    pub fn holdings(&self) -> BTreeMap<GrantName, Holdings> {
        let mut all = BTreeMap::<Owner, Holdings>::new();
        for (grant, rows) in self.sessions.rows_by_grant() {
            all.entry(Some(grant.clone())).or_default().session_rows = rows;
        }
        for (name, owner, _) in self.consumers.holds() {
            all.entry(owner.clone()).or_default().consumers.push(name.into());
        }
        for (name, queue) in self.queues.all() {
            let holdings = all.entry(queue.owner.clone()).or_default();
            holdings.queues.push(name.clone());
            holdings.queue_rows += queue.config.max_in_flight.max(queue.config.max_dead_letters) as usize;
        }
        for (name, owner, _) in self.checkpoints.holds() {
            all.entry(owner.clone()).or_default().checkpoints.push(name.into());
        }
        for (owner, index) in self.holds() {
            let longest = &mut all.entry(owner.clone()).or_default().retention_hold;
            *longest = (*longest).max(self.held_points(owner, index).next().map(|(_, held)| held));
        }
        all.into_iter().filter_map(|(owner, holdings)| Some((owner?, holdings))).collect()
    }

    pub(super) fn change_grants(&mut self, operation: GrantOperation) -> Reply {
        match operation {
            GrantOperation::SetHoldLimits(limits) => self.hold_limits.set(limits, self.log_time),
            GrantOperation::Release(grant) => {
                let holdings = self.holdings().remove(&grant).unwrap_or_default();
                self.sessions.close_all(&grant);
                holdings.consumers.iter().for_each(|name| self.consumers.remove(name));
                holdings.queues.iter().for_each(|name| self.queues.remove(name));
                for name in &holdings.checkpoints {
                    self.checkpoints.remove(name);
                }
            }
        }
        Reply::Done
    }
}
