//! What each grant holds across the tables, and how that holds back retention (docs: reference/remote-access.md, "Quotas").
//!
//! Consumers, checkpoints and queues *hold* the entries that they still need, even after these have expired. A local client may do
//! so indefinitely. A grant can have a *hold limit*, so that one tenant cannot fill the disk of all. With a retention of 7 days and
//! a limit of 1 day, an entry is *due* after 7 days, and *overdue* after 8: then it is removed although the tenant needs it.

use super::timeline::SnapshotPoint;
use crate::arithmetic::Minus;
use crate::grants::{GrantName, GrantOperation, Owner};
use crate::history::{QueueHold, Range};
use crate::queues::Queue;
use crate::state_machine::{Reply, SystemState};
use crate::timers::{TIMER_STEP, due};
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
    /// The records that its queues use.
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
    /// Whether the log after `point` exceeds `times` its default retention, and each former one that is in its grace period.
    pub fn exceeds_retention(&self, point: &SnapshotPoint, times: u32) -> bool {
        let (end, former) = (self.counted_end(point), &self.history.rules.former);
        point.exceeds(&end, &self.settings.retention, times)
            && former.iter().all(|former| point.exceeds(&end, &former.retention, times))
    }

    /// The end of the log, without what retention does not count after `point`.
    fn counted_end(&self, point: &SnapshotPoint) -> SnapshotPoint {
        self.overhead.discount(point, self.end_point())
    }

    /// Records since when each snapshot point is beyond the default retention, or the age of a rule.
    pub(crate) fn update_due_points(&mut self) {
        let age = self.history.rules.shortest_age();
        let due = self.timeline.points().partition_point(|point| {
            self.exceeds_retention(point, 1)
                || age.is_some_and(|age| point.log_time.saturating_add(age) <= self.log_time)
        });
        self.timeline.set_due(due, self.log_time);
    }

    /// Each consumer, queue and checkpoint that protects entries: its owner, and the last index that it does not need.
    fn holds(&self) -> impl Iterator<Item = (&Owner, Index)> {
        let consumers = self.consumers.holds().map(|(_, owner, index)| (owner, index));
        let queues = self.queues.all().values().map(|queue| (&queue.owner, queue.trim_limit()));
        let checkpoints = self.checkpoints.holds().map(|(_, owner, index)| (owner, index));
        consumers
            .chain(queues)
            .chain(checkpoints)
            .filter(|(owner, index)| !self.is_left_behind(owner, *index))
    }

    /// Whether a grant's reader or queue at this position has lost its next entry. It cannot continue, so it holds no later entries.
    fn is_left_behind(&self, owner: &Owner, position: Index) -> bool {
        owner.is_some() && position < self.history.manifest.min_reader_position()
    }

    /// Whether the queue has lost no job to its grant's hold limit.
    pub(crate) fn is_queue_intact(&self, queue: &Queue) -> bool {
        queue.check_retained(self.history.manifest.min_reader_position()).is_ok()
    }

    /// The due snapshot points after `index`, each with the time for which `owner` has held it.
    fn held_points(&self, owner: &Owner, index: Index) -> impl Iterator<Item = (Index, Duration)> {
        // The time before the limit was set does not count.
        let limited_since = self.hold_limits.of(owner).map_or(Duration::ZERO, |hold| hold.since);
        let held = self.timeline.due_points().filter(move |(point, _)| point.index > index);
        held.map(move |(point, due_since)| (point.index, self.log_time.minus(due_since.max(limited_since))))
    }

    /// For how long `owner` has held the oldest due entries after `index`; `None` if none of them is due.
    fn hold_duration(&self, owner: &Owner, index: Index) -> Option<Duration> {
        let (_, duration) = self.held_points(owner, index).next()?;
        Some(duration)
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

    /// The index after which a consumer or checkpoint holds every entry. That is its position, unless its grant's hold limit has
    /// run out for later entries.
    pub(crate) fn reader_limit(&self, owner: &Owner, position: Index) -> Index {
        const HOLDS_NOTHING: Index = Index(u64::MAX);
        inject!(HeldEntryExpires, return HOLDS_NOTHING);
        if self.is_left_behind(owner, position) {
            return HOLDS_NOTHING;
        }
        let Some(hold) = self.hold_limits.of(owner) else { return position };
        let mut limit = position.max(self.overdue_through(owner));
        // A purge waits for readers even if nothing has expired. The same limit applies, from the time at which it could begin.
        if let Some(purge) = self.history.deletions.purge {
            let delayed_for = self.log_time.saturating_sub(purge.not_before);
            if delayed_for >= hold.limit {
                limit = limit.max(purge.target);
            }
        }
        limit
    }

    /// The index after which consumers and checkpoints hold every entry.
    pub fn reader_hold(&self) -> Index {
        let readers = self.consumers.holds().chain(self.checkpoints.holds());
        readers.map(|(_, owner, index)| self.reader_limit(owner, index)).fold(self.last_index, Index::min)
    }

    /// The index after which no deletion is purged. A replica must apply the deleted entries, so checkpoints hold a purge. A
    /// consumer holds only the tombstones, and gets an error if it has missed the entries.
    pub(crate) fn purge_hold(&self) -> Index {
        let limits = self.checkpoints.holds().map(|(_, owner, index)| self.reader_limit(owner, index));
        limits.fold(self.last_index, Index::min)
    }

    /// The queues that may have unfinished jobs in `range`.
    pub(crate) fn queue_holds(&self, range: Range) -> Vec<QueueHold> {
        self.queues.all().values().filter_map(|queue| self.queue_hold(queue, range)).collect()
    }

    fn queue_hold(&self, queue: &Queue, range: Range) -> Option<QueueHold> {
        let records = queue.records_in(range);
        let may_have_jobs_without_records = self.oldest_pending(queue) < range.through;
        if records.is_empty() && !may_have_jobs_without_records {
            return None;
        }
        // A queue that has lost a job rejects all claims, so its other jobs are overdue too.
        let overdue_through =
            if self.is_queue_intact(queue) { self.overdue_through(&queue.owner) } else { self.last_index };
        // The hold on a timer begins when it is due. A limit may reach back before the clock's zero.
        let first_held_jiffy = match self.hold_limits.of(&queue.owner) {
            Some(hold) => due::jiffy_at(Time(self.due_clock.0.saturating_sub(due::micros(hold.limit)))),
            None => 0,
        };
        Some(QueueHold {
            id: queue.id,
            scanned: queue.scanned,
            backlogs: queue.jobs.backlogs().clone(),
            min_cursor: queue.min_cursor(),
            filter: queue.filter.clone(),
            records,
            overdue_through,
            first_held_jiffy,
        })
    }

    /// Restarts a grant's hold limit before it creates a consumer, queue or checkpoint, if only others have kept the oldest due entries.
    ///
    /// Suppose that a local consumer has held them for a week. A tenant with a limit of a day would otherwise be overdue as soon
    /// as it begins to read.
    pub(crate) fn restart_hold_behind_others(&mut self, grant: &GrantName) {
        let last_changed = self.history.manifest.last_changed;
        let Some((oldest, _)) = self.timeline.due_points().find(|(point, _)| point.index > last_changed)
        else {
            return;
        };
        let is_held_by_grant =
            self.holds().any(|(owner, index)| owner.as_ref() == Some(grant) && index < oldest.index);
        if is_held_by_grant {
            return;
        }
        // If nobody holds them, the time keeps running. Otherwise a grant could renew its hold by creating its consumer again.
        let is_held_by_others = self.trim_limit() < oldest.index || self.awaits_archive(oldest.slot);
        if is_held_by_others {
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
        let Some((newest_due, _)) = self.timeline.due_points().last() else { return 0 };
        let queues = self.queues.all().values().filter(|queue| self.is_queue_intact(queue));
        let finished_through = queues.map(Queue::finished_through).min().unwrap_or(newest_due.index);

        let last_finished = self.trimming.points.iter().rfind(|point| point.index <= finished_through);
        let start = last_finished.unwrap_or(&self.trimming.base);
        // The slots count for nothing if the queues, or the trim, are ahead of retention.
        let mut bytes = newest_due.stored_bytes.saturating_sub(start.stored_bytes);
        for file in &self.history.manifest.files {
            if file.expiry.held_by_queues.is_some() && file.through > finished_through {
                bytes += file.length;
            }
        }
        bytes
    }

    /// For how long the queue has held jobs in history files, where the entries around them are removed.
    fn sealed_job_hold(&self, queue: &Queue) -> Option<Duration> {
        if !self.is_queue_intact(queue) {
            return None;
        }
        self.ordinary_job_hold(queue).max(self.timer_hold(queue))
    }

    fn ordinary_job_hold(&self, queue: &Queue) -> Option<Duration> {
        let (trim_limit, scanned) = (queue.trim_limit(), queue.min_cursor().index);
        for file in &self.history.manifest.files {
            let Some(jobs) = file.expiry.held_by_queues else { continue };
            // A record with an old index may be a timer that has just become due. So records count only if the file names this queue.
            let finished_through =
                if file.expiry.queues.may_contain(queue.id) { trim_limit } else { scanned };
            if jobs.through > finished_through {
                return self.hold_duration(&queue.owner, jobs.after.max(finished_through));
            }
        }
        None
    }

    /// A timer is held from the later of two times: when it became due, and when its entry expired.
    fn timer_hold(&self, queue: &Queue) -> Option<Duration> {
        let lag = self.timer_lag(queue)?;
        // The cursor of an idle queue moves in steps, so a small lag does not mean that a timer waits.
        if due::micros(lag) <= due::jiffy_time(2 * TIMER_STEP).0 {
            return None;
        }
        let before_first_job = queue.filter.start().max(self.history.manifest.empty_through());
        Some(lag.min(self.hold_duration(&queue.owner, before_first_job)?))
    }

    /// What each grant holds, for those that hold anything.
    pub fn holdings(&self) -> BTreeMap<GrantName, Holdings> {
        let mut all = BTreeMap::<Owner, Holdings>::new();
        for (grant, records) in self.sessions.records_by_grant() {
            all.entry(Some(grant.clone())).or_default().session_rows = records;
        }
        for (name, owner, _) in self.consumers.holds() {
            all.entry(owner.clone()).or_default().consumers.push(name.into());
        }
        for (name, queue) in self.queues.all() {
            let holdings = all.entry(queue.owner.clone()).or_default();
            holdings.queues.push(name.clone());
            holdings.retention_hold = holdings.retention_hold.max(self.sealed_job_hold(queue));
            holdings.queue_rows += queue.used_records();
        }
        for (owner, records) in self.locks.records_by_owner() {
            all.entry(owner.clone()).or_default().lock_rows = *records;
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
            let duration = self.hold_duration(owner, index.max(self.history.manifest.last_changed));
            *longest = duration.max(*longest);
        }
        all.into_iter().filter_map(|(owner, holdings)| Some((owner?, holdings))).collect()
    }

    pub(crate) fn change_grants(&mut self, operation: GrantOperation) -> Reply {
        match operation {
            GrantOperation::SetHoldLimits(limits) => self.hold_limits.set(limits, self.log_time),
            GrantOperation::Release(grant) => {
                let holdings = self.holdings().remove(&grant).unwrap_or_default();
                self.sessions.close_all(&grant);
                self.release_timers(&grant);
                self.locks.remove_owner(&Some(grant.clone()));
                holdings.schedules.iter().for_each(|name| self.schedules.remove(name));
                holdings.consumers.iter().for_each(|name| self.consumers.remove(name));
                holdings.queues.iter().for_each(|name| _ = self.queues.remove(name, self.hasher));
                self.machines.remove_owner(&Some(grant.clone()));
                for name in &holdings.checkpoints {
                    self.checkpoints.remove(name);
                    self.machines.remove(name);
                }
            }
        }
        Reply::Done
    }
}
