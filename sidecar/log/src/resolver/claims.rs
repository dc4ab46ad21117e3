//! Claims. Apply cannot read entries, so each claim carries the matches that its member has found after the queue's
//! `scanned` index (docs: protocol.md, "Work queues").
//!
//! A claim is *stale* if other claims are applied between its member's read of the queue and its own apply. Apply then
//! skips the matches that it has, and the claim may get no job.

use crate::limits;
use crate::state_machine::queues::{Match, Queue, QueueConfig, Scan};
use crate::types::Index;
use crate::value::Entry;
use alloc::collections::VecDeque;

/// What a claim must know of a queue in its member's applied state.
#[derive(Clone, Copy, Debug)]
pub struct QueueProgress {
    /// See [`Queue::id`].
    pub id: u64,
    /// See [`Queue::scanned`].
    pub scanned: Index,
    /// See [`Queue::free_rows`].
    pub free_rows: usize,
    /// Number of tracked jobs that a claim can lease now.
    pub available: usize,
    /// The last index of the log in the same state.
    pub last_index: Index,
}

impl QueueProgress {
    /// The progress of `queue` in a log that ends at `last_index`.
    pub fn new(queue: &Queue, last_index: Index) -> QueueProgress {
        let (free_rows, available) = (queue.free_rows(), queue.jobs.available().len());
        QueueProgress { id: queue.id, scanned: queue.scanned, free_rows, available, last_index }
    }
}

/// What the member must do next for a claim.
#[derive(Debug, PartialEq, Eq)]
pub enum ClaimStep {
    /// Read a page of the matches after this index, up to the queue's `last_index`, and pass it to [`Lookahead::record`].
    Search(Index),
    /// Propose the claim with this scan.
    Propose(Scan),
    /// There is no job for this claim until the log or the other claims change.
    NoJob,
}

/// All matches of one queue's query in `(after, through]`. The claims at a member share it, so that each entry is examined
/// once.
#[derive(Debug, Default)]
pub struct Lookahead {
    after: Index,
    through: Index,
    matches: VecDeque<Match>,
}

impl Lookahead {
    /// Decides the next step of a claim. `has_searched` says whether it has read a page since it read `queue`; `reserved`
    /// is the number of jobs that it leaves to other claims in flight.
    pub fn resolve(&mut self, queue: &QueueProgress, has_searched: bool, reserved: usize) -> ClaimStep {
        // Another claim may have seen a later state already.
        self.after = self.after.max(queue.scanned);
        self.through = self.through.max(self.after);
        self.matches.drain(..self.matches.partition_point(|found| found.index <= self.after));
        let wanted = queue.free_rows.min(limits::SCAN_MATCHES);
        // One page is enough once there is a job: a worker must not wait for a search through a long log.
        let is_enough = self.matches.len() >= wanted || has_searched && !self.matches.is_empty();
        if !is_enough && self.through < queue.last_index {
            return ClaimStep::Search(self.through);
        }
        if queue.available + self.matches.len().min(wanted) <= reserved {
            return ClaimStep::NoJob;
        }
        let next = self.matches.get(wanted).filter(|_| !mutant!(LookaheadSkipsJobs));
        ClaimStep::Propose(Scan {
            queue: queue.id,
            after: self.after,
            through: next.map_or(self.through, |next| next.index.previous()),
            matches: self.matches.iter().take(wanted).copied().collect(),
        })
    }

    /// Takes the page for the last [`ClaimStep::Search`]: every match up to `through`, ascending. No claim may be resolved
    /// between the two.
    pub fn record<'a>(
        &mut self,
        config: &QueueConfig,
        page: impl IntoIterator<Item = (Index, &'a Entry)>,
        through: Index,
    ) {
        let jobs = page.into_iter().filter(|(_, entry)| entry.marker().is_none());
        self.matches.extend(jobs.map(|(index, entry)| Match {
            index,
            group: config.group(entry),
            bytes: u32::try_from(entry.size()).unwrap_or(u32::MAX),
        }));
        self.through = through;
    }
}
