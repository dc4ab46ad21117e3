//! Backfills: a wider query applies to entries that the queue may have passed already (docs: design/queues.md,
//! "Widening a queue").
//!
//! The cursors stay where they are, so no finished job runs again. A member finds the entries of a range that only the wider query
//! matches. Those that a cursor has yet to reach are left to it, and the others get their records at once. So each step keeps the
//! invariant of [`Queue`], and the queue's queries record how far the backfill has come.

use super::Queues;
use super::command::Backfill;
use super::job::Job;
use super::queue::Queue;
use crate::model::context::Context;
use crate::model::jobs::{Backlog, JobFilter, Match, QueryVersion};
use crate::model::query::{Query, QueryItem};
use crate::model::range::Range;
use crate::model::terms::TermHash;
use crate::types::Index;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// A query cannot be empty, so a range without jobs selects this type, which nothing appends.
const NO_TYPE: &str = "synod.none";

impl Queues {
    pub(super) fn can_backfill(&self, queue: &Queue, backfill: &Backfill, context: &Context) -> bool {
        let Some(newest) = backfill.versions.last() else { return false };
        let is_current = backfill.revision == queue.revision && newest.query == queue.config.query;
        let is_in_log = newest.after <= context.last_index
            && backfill
                .jobs
                .iter()
                .all(|job| context.min_reader_position < job.index && job.index <= context.last_index);
        let needed_records = backfill.jobs.iter().filter(|job| queue.has_missed(job)).count();
        let free_records = self.record_limit(queue).0.saturating_sub(queue.used_records());
        is_current && is_in_log && needed_records <= free_records
    }

    /// Applies all of the backfill or nothing, and returns which.
    pub(super) fn backfill(&mut self, name: &str, backfill: Backfill, context: &Context) -> bool {
        if !self.by_name.get(name).is_some_and(|queue| self.can_backfill(queue, &backfill, context)) {
            return false;
        }
        let Some(queue) = self.by_name.get_mut(name) else { return false };
        self.last_token += 1;
        queue.revision = self.last_token;
        // A scan by the former queries would move the cursors past the new jobs.
        queue.scan_epoch = self.last_token;
        Arc::make_mut(&mut queue.filter).versions = backfill.versions;
        for job in &backfill.jobs {
            if let Some((group, backlog)) = queue.backlog_for(job) {
                let jobs = backlog.jobs.saturating_add(1);
                queue.jobs.set_backlog(group, Backlog { through: queue.scanned, jobs, ..backlog });
            } else if queue.has_missed(job) {
                queue.add_record(job.index, Job::new(job));
            }
        }
        true
    }
}

impl Queue {
    /// Whether a new job needs a record now, because no scan will bring it.
    fn has_missed(&self, job: &Match) -> bool {
        !self.is_pending(job) && !self.was_cancelled(job.index) && self.backlog_for(job).is_none()
    }

    /// The backlog that a new job joins: the queue's cursor has passed the job, but that of its group has not. A job after the end of
    /// the backlog must join it too. With a record, it would run a second time once the backlog has grown past it.
    fn backlog_for(&self, job: &Match) -> Option<(TermHash, Backlog)> {
        let group = job.group.filter(|_| !self.filter.has_fired(job))?;
        let backlog = *self.jobs.backlogs().get(&group)?;
        Backlog { through: self.scanned, ..backlog }.contains(job.position()).then_some((group, backlog))
    }
}

impl JobFilter {
    /// The query for the entry that follows this index; `None` before the queue's start.
    fn query_after(&self, index: Index) -> Option<&Query> {
        Some(&self.versions.iter().rfind(|version| version.after <= index)?.query)
    }

    /// The first part of `range` in which the filter lacks some of the `wanted` queries, and the union of those. Each of them applies
    /// from its index to the end of the log.
    pub fn first_gap(&self, wanted: &[QueryVersion], range: Range) -> Option<(Range, Query)> {
        let starts = self.versions.iter().chain(wanted).map(|version| version.after);
        let ends: BTreeSet<Index> =
            starts.chain([range.through]).filter(|index| range.contains(*index)).collect();
        let mut after = range.after;
        for through in ends {
            let current = self.query_after(after);
            let is_missing = |wanted: &&QueryVersion| {
                wanted.after <= after && !current.is_some_and(|current| current.includes(&wanted.query))
            };
            let missing = wanted.iter().filter(is_missing).map(|wanted| wanted.query.clone());
            if let Some(query) = missing.reduce(|all, next| all.union(&next)) {
                return Some((Range { after, through }, query));
            }
            after = through;
        }
        None
    }

    /// The filter by which the entries in `range` that match `added` are jobs too. It may have more versions than a queue keeps.
    pub fn widened(&self, range: Range, added: &Query) -> JobFilter {
        let no_jobs: Query =
            Query { items: [QueryItem { types: [NO_TYPE.into()].into(), tags: Vec::new() }].into() };
        let mut starts = BTreeSet::from([range.after, range.through]);
        starts.extend(self.versions.iter().map(|version| version.after));
        let mut versions: Vec<QueryVersion> = Vec::new();
        for after in starts {
            let query = match (self.query_after(after), range.contains(after.next())) {
                (Some(current), true) => current.union(added),
                (Some(current), false) => current.clone(),
                (None, true) => added.clone(),
                (None, false) => no_jobs.clone(),
            };
            // A query stays even if its range becomes empty, because the workers of its release still name it. One copy is enough.
            for former in self.versions.iter().filter(|version| version.after == after) {
                if former.query != no_jobs && versions.iter().all(|kept| kept.query != former.query) {
                    versions.push(former.clone());
                }
            }
            versions.push(QueryVersion { after, query });
        }
        versions.dedup_by(|next, previous| next.query == previous.query);
        JobFilter { versions, ..self.clone() }
    }
}
