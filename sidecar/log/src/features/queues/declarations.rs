//! Workers of several releases share a queue, and each gets only the jobs that it has declared (docs: design/queues.md,
//! "Workers of several releases").
//!
//! A worker's *declaration* is the query with which its client has created the queue. Apply cannot read entries, so the member
//! compares the next jobs with the declaration, and puts the result into the claim as a [`Choice`].
//!
//! Take the jobs `sms1 email2`, and a worker that has declared only emails. Its claim leases `email2`, and *passes over* `sms1`. That
//! job keeps its turn for a worker that knows it, but no longer counts against `max_in_flight`, so the queue's scan continues.

use super::choice::Choice;
use super::config::QueueConfig;
use super::job::{DeclarationId, Job};
use super::queue::Queue;
use crate::model::jobs::JobFilter;
use crate::model::query::Query;
use crate::types::Index;
use alloc::boxed::Box;
use alloc::vec::Vec;

impl QueueConfig {
    /// Whether an update has replaced the query that a worker has declared. The administrator has then chosen the worker's jobs, so
    /// the worker gets all of them.
    ///
    /// An update leaves its mark as a part of the query that no creation has added. A declaration has been replaced if it lacks
    /// some of that part, unless creations have added all of the declaration since.
    pub fn has_replaced(&self, declaration: &Query) -> bool {
        match &self.created {
            Some(created) => {
                !created.includes(declaration) && !created.union(declaration).includes(&self.query)
            }
            None => !declaration.includes(&self.query),
        }
    }

    /// Records that a creation has added this to the query.
    pub fn note_created(&mut self, added: &Query) {
        let created = self.created.as_ref().map_or_else(|| added.clone(), |created| created.union(added));
        self.created = Some(Box::new(created));
    }
}

impl JobFilter {
    /// Whether the declaration matches every job, including those of the queue's earlier queries.
    pub fn is_within(&self, declaration: &Query) -> bool {
        self.versions.iter().all(|version| declaration.includes(&version.query))
    }
}

impl Queue {
    /// Passes over the jobs that the claim's worker does not know. Returns the jobs that the claim may lease, in the order of their
    /// turns; `None` if it may lease any.
    pub(super) fn apply_choice(&mut self, choice: &Choice) -> Option<Vec<Index>> {
        match choice {
            Choice::Any { revision } => {
                inject!(StaleDeclarationLeases, return None);
                (*revision != self.revision).then(Vec::new)
            }
            Choice::Among { declaration, known, unknown } => {
                inject!(UndeclaredJobLeased, return None);
                for index in unknown {
                    self.pass_over(*index, *declaration);
                }
                let mut known = known.clone();
                known.sort_by_cached_key(|index| (self.record(*index).map(|job| job.turn), *index));
                Some(known)
            }
        }
    }

    fn pass_over(&mut self, index: Index, declaration: DeclarationId) {
        inject!(UndeclaredJobsStopScan, return);
        let is_new = self.jobs.records().get(&index).is_some_and(|job| job.passed_over_by.is_none());
        if is_new && let Some(job) = self.jobs.remove(index) {
            self.jobs.insert(index, Job { passed_over_by: Some(declaration), ..job });
        }
    }

    /// The first of the jobs that wait for a worker which has declared them, and their number.
    ///
    /// While such a job is leased, there is a worker for it, and the others are assumed to wait only for that worker's next claim.
    /// Nor is a worker missing while the queue may lease nothing.
    pub fn undeclared_jobs(&self) -> Option<(Index, usize)> {
        if self.jobs.leased_after_passing_over() > 0 || self.free_leases() == 0 {
            return None;
        }
        let passed_over = self.jobs.passed_over();
        passed_over.first_key_value().map(|((_, index), _)| (*index, passed_over.len()))
    }
}
