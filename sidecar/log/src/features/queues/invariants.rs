//! The invariants of the queues.

use super::Queues;
use super::pool::POOL_RECORDS;
use super::queue::Queue;
use crate::model::jobs::Cursor;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;

pub(super) const PART: &str = "queues";

impl Queues {
    /// What the decoder checks.
    pub(crate) fn check_bounds(&self) -> Result<(), Violation> {
        ensure_le!(PART, self.last_token, limits::COUNTER);
        for (name, queue) in &self.by_name {
            ensure_le!(PART, queue.acknowledged.max(queue.cancelled), limits::COUNTER);
            ensure!(PART, queue.config.validate().is_ok(), "{name} has an invalid configuration");
        }
        Ok(())
    }

    /// `end` is the cursor that has passed all due jobs.
    pub(crate) fn check_invariants(&self, end: Cursor) -> Result<(), Violation> {
        ensure_le!(PART, self.by_name.len(), limits::QUEUES);
        ensure_le!(PART, self.deleted.len(), limits::DELETED_QUERIES);
        let pooled = |queue: &Queue| {
            (queue.jobs.records().len() + queue.dead_letters.len())
                .saturating_sub(limits::QUEUE_GUARANTEED_RECORDS)
        };
        ensure_le!(PART, self.by_name.values().map(pooled).sum::<usize>(), POOL_RECORDS);
        let mut tokens = BTreeSet::new();
        for (name, queue) in &self.by_name {
            let with_name = |found: Violation| Violation { rule: format!("{name}: {}", found.rule), ..found };
            queue.check_cursors(end).map_err(with_name)?;
            queue.check_records().map_err(with_name)?;
            // A number that is given out twice would make an old receipt or scan valid again.
            ensure_le!(PART, queue.id, queue.revision);
            ensure_le!(PART, queue.revision, self.last_token);
            ensure_le!(PART, queue.last_seek.max(queue.scan_epoch), self.last_token);
            let records = queue.jobs.records().values().chain(queue.dead_letters.values());
            for token in records.filter_map(|job| job.token).chain([queue.id]) {
                ensure_le!(PART, token, self.last_token);
                ensure!(PART, tokens.insert(token), "{name}: the token {token} is in use twice");
            }
        }
        Ok(())
    }
}

impl Queue {
    fn check_cursors(&self, end: Cursor) -> Result<(), Violation> {
        // A cursor beyond the log would skip the jobs that are appended next.
        ensure!(PART, end.has_reached(self.scanned), "{:?} is beyond the log's {end:?}", self.scanned);
        ensure_le!(PART, self.last_marker, end.index);
        ensure_le!(PART, self.overrun, Some(end.index));
        // A job that is both in a backlog and ahead of the cursor would run twice.
        for backlog in self.jobs.backlogs().values() {
            ensure!(PART, self.scanned.has_reached(backlog.through), "{backlog:?} is beyond the cursor");
        }
        let versions = &self.filter.versions;
        ensure_le!(PART, versions.len(), limits::QUEUE_QUERIES);
        ensure!(PART, versions.is_sorted_by_key(|version| version.after), "its queries are out of order");
        let has_query = versions.last().is_some_and(|version| version.query == self.config.query);
        ensure!(
            PART,
            has_query && self.filter.order_by == self.config.order_by,
            "its filter differs from its configuration"
        );
        Ok(())
    }

    fn check_records(&self) -> Result<(), Violation> {
        ensure_le!(PART, self.expedited.len(), limits::JOBS_PER_REQUEST);
        ensure_le!(PART, self.outcomes.records.len(), limits::QUEUE_OUTCOMES);
        ensure_le!(PART, self.expiry.outcomes.len(), limits::QUEUE_OUTCOMES);
        ensure_le!(PART, self.filter.fired.len(), limits::CLOCK_REWINDS);
        let mut leased_by_group = BTreeMap::new();
        for (index, job) in self.jobs.records() {
            if !job.is_leased() {
                ensure!(PART, job.claim.is_none(), "job {index} has no lease, but a claim would return it");
                ensure!(PART, !job.is_cancelled, "job {index} is cancelled, and would run again");
                continue;
            }
            ensure!(PART, job.token.is_some(), "job {index} is leased without a token");
            // An update may have lowered the limit while more jobs were running.
            if let Some(group) = job.group.filter(|_| self.revision == self.id) {
                let leased = leased_by_group.entry(group).or_insert(0);
                *leased += 1;
                ensure!(PART, *leased <= self.config.max_per_group, "job {index} exceeds its group's limit");
            }
        }
        self.check_dead_letters()?;
        // A member that starts from a snapshot rebuilds the table's indexes, and must lease the same jobs as the others.
        ensure!(PART, self.rebuilt_jobs() == self.jobs, "the indexes of its jobs differ from its records");
        Ok(())
    }
}
