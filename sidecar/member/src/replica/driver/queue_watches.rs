//! Tells waiting claims when their own queue changes, so that other writes cost them nothing.

use parking_lot::Mutex;
use std::collections::HashMap;
use synod_log::queues::{Cursor, JobPosition, Queue};
use synod_log::{Slot, SystemState};
use tokio::sync::watch;

/// What decides whether a claim gets a job, other than new entries. Only its changes matter.
#[derive(Debug, PartialEq, Eq)]
pub struct QueueSummary {
    revision: u64,
    scanned: Cursor,
    /// Set while a timer may be ahead of the queue.
    due: Option<JobPosition>,
    available: usize,
    free_leases: usize,
    tracked_jobs: usize,
    dead_letters: usize,
    expedited: usize,
    finished: u64,
}

impl QueueSummary {
    fn new(queue: &Queue, state: &SystemState) -> QueueSummary {
        let may_have_timers = state.timers().may_follow(queue.filter.start(), queue.scanned.timer);
        QueueSummary {
            revision: queue.revision,
            scanned: queue.scanned,
            due: may_have_timers.then(|| state.due_end().timer),
            available: queue.jobs.available(),
            free_leases: queue.free_leases(),
            tracked_jobs: queue.jobs.records().len(),
            dead_letters: queue.dead_letters.len(),
            expedited: queue.expedited.len(),
            finished: queue.acknowledged + queue.cancelled,
        }
    }
}

pub(crate) type QueueChanges = watch::Receiver<Option<QueueSummary>>;

/// The queues for which claims wait at this member.
#[derive(Debug, Default)]
pub(super) struct QueueWatches(Mutex<Watches>);

#[derive(Debug, Default)]
struct Watches {
    by_name: HashMap<String, watch::Sender<Option<QueueSummary>>>,
    published: Slot,
}

impl QueueWatches {
    pub(super) fn subscribe(&self, name: &str) -> QueueChanges {
        self.0.lock().by_name.entry(name.to_owned()).or_default().subscribe()
    }

    pub(super) fn publish(&self, state: &SystemState) {
        let mut watches = self.0.lock();
        if std::mem::replace(&mut watches.published, state.applied()) == state.applied() {
            return;
        }
        watches.by_name.retain(|name, sender| {
            let summary = state.queues().all().get(name).map(|queue| QueueSummary::new(queue, state));
            if summary.is_none() || *sender.borrow() != summary {
                sender.send_replace(summary);
            }
            !sender.is_closed()
        });
    }
}
