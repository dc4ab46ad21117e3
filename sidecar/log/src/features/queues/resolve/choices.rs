//! How a member finds the jobs for a worker that has declared only some of a queue's jobs.
//!
//! For each claim, the member takes the next jobs from the queue and from the claim's scan, reads those that it has not seen
//! before, and proposes the result as a [`Choice`]. Whether an entry matches a declaration does not depend on the state of the
//! queue, so a choice cannot become wrong while its claim is in flight.

use crate::features::queues::choice::Choice;
use crate::features::queues::command::Scan;
use crate::features::queues::job::DeclarationId;
use crate::features::queues::queue::Queue;
use crate::model::entry::Entry;
use crate::model::limits;
use crate::model::query::Query;
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_64;

/// A claim examines this many jobs more than it wants. They make up for those that other members lease first, and let one claim
/// pass over many jobs.
const SPARE_JOBS: usize = 128;

impl DeclarationId {
    /// The id of the declaration with this query.
    pub fn of(query: &Query) -> DeclarationId {
        // Writing to a vector cannot fail.
        DeclarationId(xxh3_64(&minicbor::to_vec(query).unwrap_or_default()))
    }
}

/// What a member knows of one queue's jobs for the workers with one declaration.
#[derive(Debug)]
pub struct JobChooser {
    query: Query,
    id: DeclarationId,
    /// Whether each job that was read matches the declaration.
    matches: BTreeMap<Index, bool>,
}

fn jobs_to_examine(wanted: usize) -> usize {
    wanted.min(limits::JOBS_PER_REQUEST) + SPARE_JOBS
}

impl JobChooser {
    /// The chooser for the workers that have declared this query.
    pub fn new(query: Query) -> JobChooser {
        JobChooser { id: DeclarationId::of(&query), query, matches: BTreeMap::new() }
    }

    /// The next available jobs, for claims that together want this many. A job is left out only if a claim has passed over it
    /// already, and it is known not to match.
    pub fn tracked_jobs(&mut self, queue: &Queue, wanted: usize) -> Vec<Index> {
        if self.matches.len() > 2 * queue.jobs.records().len() + limits::SCAN_MATCHES {
            self.matches.retain(|index, _| queue.record(*index).is_some());
        }
        let limit = jobs_to_examine(wanted);
        let may_match = |index: &Index| self.matches.get(index) != Some(&false);
        let passed_over = queue.jobs.passed_over().iter();
        let by_others = passed_over.filter(|((_, index), by)| **by != self.id && may_match(index));
        let mut ranks = Vec::from_iter(by_others.map(|(rank, _)| *rank).take(limit));
        ranks.extend(queue.jobs.not_passed_over().take(limit));
        ranks.sort_unstable();
        ranks.into_iter().take(limit).map(|(_, index)| index).collect()
    }

    /// The first jobs that get their records from this scan, so that the same claim can lease them.
    pub fn scanned_jobs(scan: &Scan, wanted: usize) -> Vec<Index> {
        let segments = scan.groups.values().chain([&scan.main]);
        segments
            .flat_map(|segment| &segment.matches)
            .map(|job| job.index)
            .take(jobs_to_examine(wanted))
            .collect()
    }

    /// Those of the jobs that the member must read and pass to [`JobChooser::record`], ascending.
    pub fn unread(&self, jobs: &[Index]) -> Vec<Index> {
        let mut unread = Vec::from_iter(jobs.iter().copied().filter(|job| !self.matches.contains_key(job)));
        unread.sort_unstable();
        unread.dedup();
        unread
    }

    /// Takes the entry of a job. If that is gone, any worker's claim may lease the job, because its member then cancels it.
    pub fn record(&mut self, job: Index, entry: Option<&Entry>) {
        self.matches.insert(job, entry.is_none_or(|entry| self.query.matches(entry)));
    }

    /// Whether the job was read, and matches the declaration.
    pub fn knows(&self, job: Index) -> bool {
        self.matches.get(&job) == Some(&true)
    }

    /// The choice among these jobs. Those that were not read are left out.
    pub fn choose(&self, jobs: &[Index]) -> Choice {
        let read = jobs.iter().copied().filter(|job| self.matches.contains_key(job));
        let (known, unknown) = read.partition(|job| self.knows(*job));
        Choice::Among { declaration: self.id, known, unknown }
    }
}
