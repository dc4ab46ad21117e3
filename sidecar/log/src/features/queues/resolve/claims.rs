//! Claims. Apply cannot read entries, so each claim carries the matches that its member has found after the queue's
//! cursors (docs: design/queues.md, "Work queues").
//!
//! A claim is *stale* if other claims are applied between its member's read of the queue and its own apply. Apply then
//! skips the matches that it has, and the claim may get no job.

use super::job_index::{Markers, TimerSearch};
use crate::features::queues::Queues;
use crate::features::queues::admission::LogEnd;
use crate::features::queues::command::{Scan, Segment};
use crate::features::queues::queue::Queue;
use crate::model::entry::{Entry, JobPosition};
use crate::model::jobs::{Backlog, Cursor, JobFilter, Match};
use crate::model::query::TermQuery;
use crate::model::range::Range;
use crate::model::terms::{TermHash, TermHasher};
use crate::model::timers::Timers;
use crate::model::{due, limits};
use crate::types::{Index, Time};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Number of entries in a page of the queue's scan, and in one of a group's backlog.
const MAIN_PAGE: usize = 1_024;
const GROUP_PAGE: usize = limits::SCAN_GROUP_MATCHES;

/// What a claim must know of a queue in its member's applied state.
#[derive(Clone, Debug)]
pub struct QueueProgress {
    /// See [`Queue::id`].
    pub id: u64,
    /// See [`Queue::revision`].
    pub revision: u64,
    /// See [`Queue::scan_epoch`].
    pub scan_epoch: u64,
    /// See [`Queue::last_seek`].
    pub last_seek: u64,
    /// See [`Queue::filter`].
    pub filter: Arc<JobFilter>,
    /// See [`Queue::scanned`].
    pub scanned: Cursor,
    /// See [`Queue::free_records`].
    pub free_records: usize,
    /// Number of tracked jobs that a claim can lease now.
    pub available: usize,
    /// The cursor that has passed all jobs that are due.
    pub end: Cursor,
    /// The log's timers.
    pub timers: Timers,
    /// The queue's markers.
    pub markers: Markers,
    /// The last marker of any queue, or of a redaction.
    pub last_system_entry: Index,
    /// The log's hash function.
    pub hasher: TermHasher,
    /// A scan sees the entries with the deletions up to this index. It takes the jobs of later ones, so that their follow-up finds
    /// and counts each job, wherever the queue's cursor is.
    pub deletions_through: Index,
    /// See [`Queue::free_leases`].
    free_leases: usize,
    /// Number of expedited timers that a claim would bring closer to running.
    expedited: usize,
    /// The groups that wait only for the next job of their backlogs, in the order of their turns.
    idle_groups: Vec<(TermHash, Backlog)>,
    /// Number of jobs that a claim carries for each of them.
    group_matches: usize,
    /// Number of groups with a backlog.
    backlogs: usize,
    /// Apply finds the markers after this index.
    window_start: Index,
}

/// What a [`QueueProgress`] needs of the log beside its queues.
pub(crate) struct ClaimContext<'a> {
    pub(crate) log: LogEnd<'a>,
    pub(crate) timers: Timers,
    /// The newest marker that tells of a redacted entry.
    pub(crate) last_redaction_marker: Index,
    /// The leader has cancelled the jobs of the deletions up to this index.
    pub(crate) followed_through: Index,
}

impl QueueProgress {
    /// The progress of `queue`, which is one of `queues` or a preview.
    pub(crate) fn of(queue: &Queue, queues: &Queues, context: &ClaimContext<'_>) -> QueueProgress {
        let limit = queues.record_limit(queue);
        let groups = if queue.can_refill(limit) { limits::SCAN_GROUPS } else { 0 };
        let last_markers = queues.all().values().map(|queue| queue.last_marker);
        QueueProgress {
            id: queue.id,
            revision: queue.revision,
            scan_epoch: queue.scan_epoch,
            last_seek: queue.last_seek,
            group_matches: GROUP_PAGE.min(queue.config.max_per_group as usize),
            filter: queue.filter.clone(),
            scanned: queue.scanned,
            free_records: queue.free_records(limit),
            available: queue.jobs.available(),
            end: context.log.end,
            timers: context.timers,
            hasher: context.log.hasher,
            last_system_entry: last_markers.fold(context.last_redaction_marker, Index::max),
            deletions_through: context.followed_through.max(queue.filter.earlier_deletions),
            markers: Markers { queue: queue.id, last: queue.last_marker },
            free_leases: queue.free_leases(),
            expedited: queue.expedited_offers(limit),
            idle_groups: queue.jobs.idle_groups(queue.last_refilled).take(groups).collect(),
            backlogs: queue.jobs.backlogs().len(),
            window_start: context.log.conflicts.start(),
        }
    }

    /// See [`JobFilter::job`].
    pub fn job(&self, index: Index, entry: &Entry) -> Option<Match> {
        self.filter.job(index, entry, self.hasher)
    }

    /// See [`JobFilter::terms`].
    pub fn terms(&self, after: Index) -> TermQuery {
        self.filter.terms(after, self.hasher)
    }

    /// Whether a claim can take the next job of a backlog.
    pub fn has_idle_groups(&self) -> bool {
        !self.idle_groups.is_empty()
    }

    /// Whether the queue may have a timer after this position.
    pub fn may_have_timers(&self, after: JobPosition) -> bool {
        self.timers.may_follow(self.filter.start(), after)
    }

    /// Whether a group's first job may be so far behind the jobs of blocked groups that the next claim does not find it.
    pub fn needs_catch_up(&self) -> bool {
        let is_far_behind = self.end.index > self.scanned.index.plus(MAIN_PAGE as u64)
            || self.scanned.timer < self.end.timer && self.may_have_timers(self.scanned.timer);
        (self.backlogs > 0 || self.group_matches > 1) && self.free_records > 0 && is_far_behind
    }

    /// How many jobs after the queue's cursor a claim should carry: usually one for each free record.
    fn wanted_matches(&self) -> usize {
        // The jobs of blocked groups need no records, and any number of them may precede the next one that can run.
        let must_pass_blocked_jobs = self.backlogs > 0 && self.free_records > 0;
        let at_least = if must_pass_blocked_jobs { MAIN_PAGE } else { 0 };
        self.free_records.clamp(at_least, limits::SCAN_MATCHES)
    }
}

/// How many jobs the claims at a member want.
#[derive(Clone, Copy, Debug)]
pub struct ClaimDemand {
    /// The number that this claim asks for.
    pub max: usize,
    /// The number that it leaves to other claims in flight.
    pub reserved: usize,
}

/// What the member must do next for a claim.
#[derive(Debug, PartialEq, Eq)]
pub enum ClaimStep {
    /// Read a page, and pass it to [`Lookahead::record`].
    Search(JobSearch),
    /// Propose the claim with this scan.
    Propose(Scan),
    /// There is no job for this claim until the log or the other claims change.
    NoJob,
}

/// A search in one lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobSearch {
    /// The group whose backlog is searched; `None` for the queue's own scan.
    group: Option<TermHash>,
    after: JobPosition,
    through: JobPosition,
}

impl JobSearch {
    /// The number of entries that are worth reading.
    pub fn limit(&self) -> usize {
        if self.group.is_some() { GROUP_PAGE } else { MAIN_PAGE }
    }

    /// The search of the timing wheel; `None` if this one is for ordinary jobs.
    pub fn timers(&self, queue: &QueueProgress) -> Option<TimerSearch> {
        let range = Range { after: queue.filter.start(), through: queue.timers.last_index };
        let JobSearch { after, through, .. } = *self;
        (through.jiffy > 0).then(|| TimerSearch { query: self.terms(queue, range), range, after, through })
    }

    /// The range of a search for ordinary jobs.
    pub fn range(&self) -> Range {
        Range { after: self.after.index, through: self.through.index }
    }

    /// The query for the candidates in `range`.
    pub fn terms(&self, queue: &QueueProgress, range: Range) -> TermQuery {
        let terms = queue.terms(range.after);
        match self.group {
            Some(group) => terms.and(group),
            None => terms,
        }
    }
}

/// The result of a [`JobSearch`].
#[derive(Debug)]
pub struct JobPage {
    /// The candidates that are jobs and are not withdrawn, with the times of their entries.
    pub jobs: Vec<(Match, Time)>,
    /// The end of the candidates.
    pub through: JobPosition,
}

/// All jobs between two cursors, each with the time at which it was appended.
#[derive(Debug, Default)]
struct Buffer {
    after: Cursor,
    through: Cursor,
    /// See [`Segment::checked`].
    checked: Index,
    ordinary: VecDeque<(Match, Time)>,
    timers: VecDeque<(Match, Time)>,
}

impl Buffer {
    /// Drops the jobs up to `after`. Another claim may have seen a later state already.
    fn advance(&mut self, after: Cursor, queue: &QueueProgress) {
        self.after = self.after.join(after);
        self.through = self.through.join(self.after);
        for lane in [&mut self.ordinary, &mut self.timers] {
            lane.drain(..lane.partition_point(|(job, _)| self.after.has_passed(job.position())));
        }
        let has_jobs = !self.ordinary.is_empty() || !self.timers.is_empty();
        let may_have_withdrawn_jobs = has_jobs && queue.markers.last > self.checked;
        if !may_have_withdrawn_jobs {
            self.checked = self.checked.max(queue.end.index);
            return;
        }
        // Apply leaves out withdrawn jobs itself, but only while its conflict window has all markers since the check. After that,
        // the jobs must be searched again.
        if self.checked < queue.window_start {
            *self = Buffer {
                after: self.after,
                through: self.after,
                checked: queue.end.index,
                ..Buffer::default()
            };
        }
    }

    /// The search for a lane that has fewer than `wanted` jobs, and has not reached `end`.
    fn next_search(
        &mut self,
        group: Option<TermHash>,
        end: Cursor,
        wanted: usize,
        queue: &QueueProgress,
    ) -> Option<JobSearch> {
        // Most logs have no timers, and need no search for them.
        if !queue.may_have_timers(self.through.timer) {
            self.through.timer = self.through.timer.max(end.timer);
        }
        if self.ordinary.len() < wanted && self.through.index < end.index {
            let [after, through] =
                [self.through.index, end.index].map(|index| JobPosition { jiffy: 0, index });
            return Some(JobSearch { group, after, through });
        }
        if self.timers.len() < wanted && self.through.timer < end.timer {
            // No timer has the jiffy 0.
            let after = self.through.timer.max(JobPosition { jiffy: 1, index: Index(0) });
            return Some(JobSearch { group, after, through: end.timer });
        }
        None
    }

    /// The first jobs of both lanes, at most `limit`, in the order in which they became due. A timer for 12:00 comes after an
    /// ordinary job that was appended at 11:59, and before one of 12:01. Timers after `end` are left out.
    fn segment(&self, end: Cursor, limit: usize) -> Segment {
        let are_all_ordinary_known = self.through.index >= end.index;
        let are_all_timers_known = self.through.timer >= end.timer;
        let mut ordinary = self.ordinary.iter().peekable();
        let mut timers = self.timers.iter().peekable();
        let mut matches = Vec::new();
        while matches.len() < limit {
            let due_timer = timers.peek().filter(|(timer, _)| end.has_passed(timer.position()));
            let is_timer_next = match (ordinary.peek(), due_timer) {
                // Clocks differ, so the indexes are compared too: no timer overtakes a job that was appended before it.
                (Some((job, appended_at)), Some((timer, _))) => {
                    timer.index < job.index && due::jiffy_time(timer.jiffy) <= *appended_at
                }
                (Some(_), None) if are_all_timers_known => false,
                (None, Some(_)) if are_all_ordinary_known => true,
                // No job is left, or the next one may be in the part of a lane that was not searched.
                _ => break,
            };
            let lane = if is_timer_next { &mut timers } else { &mut ordinary };
            matches.extend(lane.next().map(|(job, _)| *job));
        }
        // Apply trusts a segment to have every job of its range, so the range ends before the first job left in each lane.
        let mut through = self.through;
        for (left_over, _) in [ordinary.next(), timers.next()].into_iter().flatten() {
            through = through.before(left_over);
        }
        inject!(LookaheadSkipsJobs, through = self.through);
        Segment { after: self.after, through, checked: self.checked, matches }
    }
}

/// The next jobs of one queue and of its groups. The claims at a member share it, so that each entry is examined once.
#[derive(Debug, Default)]
pub struct Lookahead {
    /// The [`Queue::scan_epoch`] in which the jobs were found.
    epoch: u64,
    main: Buffer,
    groups: BTreeMap<TermHash, Buffer>,
}

impl Lookahead {
    fn follow(&mut self, queue: &QueueProgress) {
        if self.epoch != queue.scan_epoch {
            *self = Lookahead { epoch: queue.scan_epoch, ..Lookahead::default() };
        }
        self.main.advance(queue.scanned, queue);
    }

    /// Decides the next step of a claim that leases nothing, and only takes the queue's cursor past the jobs of blocked groups.
    /// Fewer than a page of them are left to the workers' claims.
    pub fn catch_up(&mut self, queue: &QueueProgress) -> ClaimStep {
        self.follow(queue);
        if let Some(search) = self.main.next_search(None, queue.end, limits::SCAN_MATCHES, queue) {
            return ClaimStep::Search(search);
        }
        let main = self.main.segment(queue.end, limits::SCAN_MATCHES);
        if main.matches.len() < MAIN_PAGE {
            return ClaimStep::NoJob;
        }
        ClaimStep::Propose(Scan { queue: queue.scan_epoch, main, groups: BTreeMap::new(), choice: None })
    }

    /// Decides the next step of a claim. `has_searched` says whether it has read a page since it read `queue`.
    pub fn resolve(&mut self, queue: &QueueProgress, has_searched: bool, demand: ClaimDemand) -> ClaimStep {
        if queue.free_leases <= demand.reserved {
            return ClaimStep::NoJob;
        }
        let wanted = queue.wanted_matches();
        // One page is enough once there is a job: a worker must not wait for a search through a long log.
        let needed = if has_searched { wanted.min(1) } else { wanted };
        self.follow(queue);
        if let Some(search) = self.main.next_search(None, queue.end, needed, queue) {
            return ClaimStep::Search(search);
        }

        // Nothing tells when a backlog ends. So all buffers are dropped once most are unused, but not amid a claim's searches.
        if !has_searched && self.groups.len() > 2 * queue.backlogs + GROUP_PAGE {
            self.groups.clear();
        }
        // Each idle group can run at least one job.
        let idle_groups = &queue.idle_groups[..queue.idle_groups.len().min(demand.max + demand.reserved)];
        for (group, backlog) in idle_groups {
            let buffer = self.groups.entry(*group).or_default();
            buffer.advance(backlog.after, queue);
            if let Some(search) =
                buffer.next_search(Some(*group), backlog.through, queue.group_matches, queue)
            {
                return ClaimStep::Search(search);
            }
        }

        // A claim takes a slot of the log, so it is proposed only if the claims in flight leave a job for it.
        let main = self.main.segment(queue.end, wanted);
        let offered = queue.available + queue.expedited + main.matches.len() + idle_groups.len();
        if offered <= demand.reserved {
            return ClaimStep::NoJob;
        }
        let mut groups = BTreeMap::new();
        for (group, backlog) in idle_groups {
            if let Some(buffer) = self.groups.get(group) {
                groups.insert(*group, buffer.segment(backlog.through, queue.group_matches));
            }
        }
        ClaimStep::Propose(Scan { queue: queue.scan_epoch, main, groups, choice: None })
    }

    /// The search that brings [`Lookahead::empty_scan`] closer to the queue's next jobs; `None` once it ends before them.
    pub fn search_first_jobs(&mut self, queue: &QueueProgress) -> Option<JobSearch> {
        self.follow(queue);
        self.main.next_search(None, queue.end, 1, queue)
    }

    /// The scan that moves the queue's cursor over what is known to have no job.
    pub fn empty_scan(&self, queue: &QueueProgress) -> Scan {
        Scan {
            queue: queue.scan_epoch,
            main: self.main.segment(queue.end, 0),
            groups: BTreeMap::new(),
            choice: None,
        }
    }

    /// Takes the page for the last search. No claim may be resolved between the two.
    pub fn record(
        &mut self,
        queue: &QueueProgress,
        search: JobSearch,
        JobPage { mut jobs, through }: JobPage,
    ) {
        let buffer = search.group.map_or(&mut self.main, |group| self.groups.entry(group).or_default());
        // Hashes may collide, and a page of ordinary jobs has timers too.
        jobs.retain(|(job, _)| {
            search.after < job.position()
                && job.position() <= through
                && !queue.filter.has_fired(job)
                && search.group.is_none_or(|group| job.group == Some(group))
        });
        jobs.sort_by_key(|(job, _)| job.position());
        jobs.dedup();
        let lane = if through.jiffy == 0 { &mut buffer.ordinary } else { &mut buffer.timers };
        lane.extend(jobs);
        buffer.through = buffer.through.with(through);
        // This claim may have read an older state than the last one, and so have seen fewer markers.
        buffer.checked = buffer.checked.min(queue.end.index);
    }
}
