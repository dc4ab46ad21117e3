//! What each grant holds across the tables, and how that holds back retention (docs: remote-access.md, "Quotas").

use super::SystemState;
use super::clock::TIMER_STEP;
use super::grants::{GrantName, GrantOperation, Owner};
use super::outcome::Reply;
use super::queues::Queue;
use crate::due;
use crate::history::{QueueHold, Range, SnapshotPoint};
use crate::types::{Index, Time};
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
    /// The number of locks that it holds or waits for.
    pub lock_rows: usize,
    /// The names of its schedules.
    pub schedules: Vec<String>,
    /// Its deletions that await their purge. A release does not remove them.
    pub deletions: u64,
    /// For how much log time it has needed entries that retention would delete; `None` if it needs none.
    pub retention_hold: Option<Duration>,
}

impl SystemState {
    /// Whether the log after `point` exceeds `times` its retention.
    pub fn exceeds_retention(&self, point: &SnapshotPoint, times: u32) -> bool {
        let (end, former) = (self.counted_end(point), &self.history.rules.former);
        point.exceeds(&end, &self.settings.retention, times)
            && former.iter().all(|former| point.exceeds(&end, &former.retention, times))
    }

    /// The end of the log, without what retention does not count after `point`.
    fn counted_end(&self, point: &SnapshotPoint) -> SnapshotPoint {
        let end = self.end_point();
        self.overhead.as_ref().map_or(end, |overhead| overhead.discount(point, end))
    }

    /// Records since when each snapshot point is beyond the default retention, or the age of a rule.
    pub(super) fn update_due_points(&mut self) {
        let age = self.history.rules.shortest_age();
        let due = self.timeline.points().partition_point(|point| {
            self.exceeds_retention(point, 1)
                || age.is_some_and(|age| self.log_time.saturating_sub(point.log_time) >= age)
        });
        self.timeline.set_due(due, self.log_time);
    }

    /// Each consumer, queue and checkpoint that protects entries: its owner, and the last index that it does not need.
    fn holds(&self) -> impl Iterator<Item = (&Owner, Index)> {
        let consumers = self.consumers.holds().map(|(_, owner, index)| (owner, index));
        let queues = self.queues.all().values().map(|queue| (&queue.owner, queue.trim_limit()));
        let checkpoints = self.checkpoints.holds().map(|(_, owner, index)| (owner, index));
        // One that has exceeded its limit cannot continue, so the later entries are of no use to it.
        let is_intact = |(owner, index): &(&Owner, Index)| {
            owner.is_none() || *index >= self.history.manifest.min_reader_position()
        };
        consumers.chain(queues).chain(checkpoints).filter(is_intact)
    }

    /// The due snapshot points after `index`, each with the time for which `owner` has held it.
    fn held_points(&self, owner: &Owner, index: Index) -> impl Iterator<Item = (Index, Duration)> {
        let start = self.hold_limits.of(owner).map_or(Duration::ZERO, |hold| hold.since);
        let held = self.timeline.due_points().filter(move |(point, _)| point.index > index);
        held.map(move |(point, since)| (point.index, self.log_time.saturating_sub(since.max(start))))
    }

    /// The index past which nothing is trimmed: the lowest of those of the consumers, the queues, the checkpoints and the
    /// keys within the deduplication window. A grant protects an entry no longer than its limit allows.
    pub fn trim_limit(&self) -> Index {
        let limits = self.holds().map(|(owner, index)| index.max(self.overdue_through(owner)));
        limits.chain(self.key_trim_limit()).min().unwrap_or(Index(u64::MAX))
    }

    /// The index up to which `owner` has held entries for as long as it may.
    fn overdue_through(&self, owner: &Owner) -> Index {
        let Some(hold) = self.hold_limits.of(owner) else { return Index(0) };
        let overdue = self.held_points(owner, Index(0)).take_while(|(_, held)| *held >= hold.limit);
        overdue.last().map_or(Index(0), |(point, _)| point)
    }

    /// The index after which a consumer or checkpoint at `index` holds every entry.
    pub(super) fn reader_limit(&self, owner: &Owner, index: Index) -> Index {
        if owner.is_some() && index < self.history.manifest.min_reader_position() || mutant!(HeldEntryExpires)
        {
            return Index(u64::MAX);
        }
        let purge = self.history.deletions.purge.zip(self.hold_limits.of(owner));
        let overdue =
            purge.filter(|(purge, hold)| self.log_time.saturating_sub(purge.not_before) >= hold.limit);
        index.max(self.overdue_through(owner)).max(overdue.map_or(index, |(purge, _)| purge.target))
    }

    /// The index after which consumers and checkpoints hold every entry.
    pub fn reader_hold(&self) -> Index {
        let readers = self.consumers.holds().chain(self.checkpoints.holds());
        readers.map(|(_, owner, index)| self.reader_limit(owner, index)).fold(self.last_index, Index::min)
    }

    /// The queues that may have unfinished jobs in `range`.
    pub(super) fn queue_holds(&self, range: Range) -> Vec<QueueHold> {
        let mut holds = Vec::new();
        for queue in self.queues.all().values() {
            let within = |index: &Index| *index <= range.through;
            let jobs =
                queue.jobs.rows().range(range.after.next()..).map(|(index, _)| *index).take_while(within);
            let dead =
                queue.dead_letters.range(range.after.next()..).map(|(index, _)| *index).take_while(within);
            let mut rows: Vec<Index> = jobs.chain(dead).collect();
            rows.extend(queue.expedited.keys().filter(|index| range.contains(**index)));
            rows.sort_unstable();
            if !rows.is_empty() || self.oldest_pending(queue) < range.through {
                let is_intact = queue.check_retained(self.history.manifest.min_reader_position()).is_ok();
                let overdue = if is_intact { self.overdue_through(&queue.owner) } else { self.last_index };
                // The hold on a timer begins when it is due.
                let limit =
                    self.hold_limits.of(&queue.owner).map_or(u64::MAX, |hold| due::micros(hold.limit));
                holds.push(QueueHold {
                    id: queue.id,
                    scanned: queue.scanned,
                    backlogs: queue.jobs.backlogs().clone(),
                    floor: queue.min_cursor(),
                    filter: queue.filter.clone(),
                    rows,
                    overdue,
                    overdue_tick: due::tick_at(Time(self.due_clock.0.saturating_sub(limit))),
                });
            }
        }
        holds
    }

    /// Called before a grant creates a consumer, queue or checkpoint. If only others have kept the oldest due entries so far,
    /// that time is not the grant's. If nobody does, its hold continues, so that it cannot be renewed by creating a consumer again.
    pub(super) fn restart_hold_behind_others(&mut self, grant: &GrantName) {
        let removed = self.history.manifest.last_changed;
        let Some((oldest, _)) = self.timeline.due_points().find(|(point, _)| point.index > removed) else {
            return;
        };
        let holds_it =
            self.holds().any(|(owner, index)| owner.as_ref() == Some(grant) && index < oldest.index);
        if !holds_it && (self.trim_limit() < oldest.index || self.awaits_archive(oldest.slot)) {
            self.hold_limits.restart(grant, self.log_time);
        }
    }

    /// The shortest limit of a grant that holds back retention now. Log time must advance for it to end.
    pub fn hold_wait(&self) -> Option<Duration> {
        let (newest, _) = self.timeline.due_points().last()?;
        let holds = self.holds().filter(|(_, index)| *index < newest.index);
        holds.filter_map(|(owner, _)| Some(self.hold_limits.of(owner)?.limit)).min()
    }

    /// The stored bytes that retention would delete, and that have unfinished jobs or come after one.
    pub fn backlog_bytes(&self) -> u64 {
        let Some((newest, _)) = self.timeline.due_points().last() else { return 0 };
        let (base, manifest) = (&self.trimming.base, &self.history.manifest);
        let queues = self
            .queues
            .all()
            .values()
            .filter(|queue| queue.check_retained(manifest.min_reader_position()).is_ok());
        let finished = queues.map(|queue| queue.finished_through()).min().unwrap_or(newest.index);
        let start = self.trimming.points.iter().rfind(|point| point.index <= finished).unwrap_or(base);
        let files =
            manifest.files.iter().filter(|file| file.expiry.jobs.is_some() && file.through > finished);
        newest.stored_bytes.saturating_sub(start.stored_bytes) + files.map(|file| file.length).sum::<u64>()
    }

    /// For how long the queue has held jobs in history files, where the entries around them are removed.
    fn sealed_job_hold(&self, queue: &Queue) -> Option<Duration> {
        let manifest = &self.history.manifest;
        queue.check_retained(manifest.min_reader_position()).ok()?;
        let held_after = |index| self.held_points(&queue.owner, index).next().map(|(_, held)| held);
        let (trim_limit, floor) = (queue.trim_limit(), queue.min_cursor().index);
        let oldest = manifest.files.iter().find_map(|file| {
            // A row with an old index may be a timer that has just become due.
            let finished = if file.expiry.queues >> (queue.id % 64) & 1 == 1 { trim_limit } else { floor };
            file.expiry.jobs.filter(|jobs| jobs.through > finished).map(|jobs| jobs.after.max(finished))
        });
        // An idle queue lags too.
        let lag = self.timer_lag(queue).filter(|lag| due::micros(*lag) > due::tick_time(2 * TIMER_STEP).0);
        oldest
            .and_then(held_after)
            .max(lag.min(held_after(queue.filter.start().max(manifest.empty_through()))))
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
            holdings.retention_hold = holdings.retention_hold.max(self.sealed_job_hold(queue));
            holdings.queue_rows += queue.config.max_in_flight.max(queue.config.max_dead_letters) as usize;
        }
        for (owner, rows) in self.locks.rows_by_owner() {
            all.entry(owner.clone()).or_default().lock_rows = *rows;
        }
        for (grant, pending) in self.deletion_shares.pending() {
            all.entry(Some(grant.clone())).or_default().deletions = pending;
        }
        for (name, schedule) in self.schedules.all() {
            all.entry(schedule.owner.clone()).or_default().schedules.push(name.clone());
        }
        for (name, owner, _) in self.checkpoints.holds() {
            all.entry(owner.clone()).or_default().checkpoints.push(name.into());
        }
        for (owner, index) in self.holds() {
            let longest = &mut all.entry(owner.clone()).or_default().retention_hold;
            *longest = (*longest).max(
                self.held_points(owner, index.max(self.history.manifest.last_changed))
                    .next()
                    .map(|(_, held)| held),
            );
        }
        all.into_iter().filter_map(|(owner, holdings)| Some((owner?, holdings))).collect()
    }

    pub(super) fn change_grants(&mut self, operation: GrantOperation) -> Reply {
        match operation {
            GrantOperation::SetHoldLimits(limits) => self.hold_limits.set(limits, self.log_time),
            GrantOperation::Release(grant) => {
                let holdings = self.holdings().remove(&grant).unwrap_or_default();
                self.sessions.close_all(&grant);
                self.release_timers(&grant);
                self.locks.remove_owner(&Some(grant.clone()));
                holdings.schedules.iter().for_each(|name| self.schedules.remove(name));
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
