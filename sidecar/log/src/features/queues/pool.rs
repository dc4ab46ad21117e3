//! How many records a queue may use (docs: design/queues.md, "Fairness").
//!
//! Records are counted, not reserved. Each queue has a few of its own, and takes the others from a pool: at most half of what the
//! other queues leave free. So a queue whose jobs all fail stalls when it has half of the pool, and a second one at a quarter. The
//! queues of a grant together take at most its share of what all other owners leave free.

use super::Queues;
use super::queue::Queue;
use crate::model::limits;

pub(super) const POOL_RECORDS: usize = 2 * limits::QUEUE_RECORDS;

/// The number of records at which a queue takes no new jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordLimit(pub usize);

impl Queues {
    /// The queue's limit in this state. It falls when other queues grow, so the queue may be above it.
    pub fn record_limit(&self, queue: &Queue) -> RecordLimit {
        let (mut same_owner, mut other_owners) = (0, 0);
        for other in self.by_name.values().filter(|other| other.id != queue.id) {
            let total = if other.owner == queue.owner { &mut same_owner } else { &mut other_owners };
            *total += other.used_records().saturating_sub(limits::QUEUE_GUARANTEED_RECORDS);
        }
        let for_owner = POOL_RECORDS.saturating_sub(other_owners);
        let by_queue = for_owner.saturating_sub(same_owner) / 2;
        let by_grant = (for_owner * usize::from(queue.share_percent) / 100).saturating_sub(same_owner);
        RecordLimit(limits::QUEUE_GUARANTEED_RECORDS + by_queue.min(by_grant))
    }
}

impl Queue {
    /// Number of records in use: jobs, dead letters, and the backlogs of groups without a job.
    pub fn used_records(&self) -> usize {
        self.jobs.used_records() + self.dead_letters.len()
    }

    /// Whether the dead letters have reached `max_dead_letters`, so that the queue takes no new jobs.
    fn has_too_many_dead_letters(&self) -> bool {
        self.dead_letters.len() >= self.config.max_dead_letters as usize
    }

    /// Number of further jobs that the queue can take from the log.
    pub fn free_records(&self, RecordLimit(limit): RecordLimit) -> usize {
        let max_in_flight = self.config.max_in_flight as usize;
        if self.has_too_many_dead_letters() {
            return 0;
        }
        // Backoffs that end, and requeued dead letters, can take the queue above `max_in_flight`.
        max_in_flight.saturating_sub(self.jobs.in_flight()).min(limit.saturating_sub(self.used_records()))
    }

    /// Whether a group may take the next job of its backlog. Unlike [`Queue::free_records`], this does not count backlogs, because the
    /// job takes over the record that its backlog uses.
    pub(crate) fn can_refill(&self, RecordLimit(limit): RecordLimit) -> bool {
        let (jobs, max_in_flight) = (&self.jobs, self.config.max_in_flight as usize);
        if self.has_too_many_dead_letters() {
            return false;
        }
        jobs.active() < max_in_flight && jobs.records().len() + self.dead_letters.len() < limit
    }
}
