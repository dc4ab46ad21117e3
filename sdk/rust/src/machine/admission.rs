//! Keeps proposals in order while some of them wait for their admission.
//!
//! A task may start several proposals without awaiting each, and expects the log to have them in that order. So a proposal is
//! appended only after the earlier ones of its task. The proposals of other tasks may overtake it: during a rollout, a command
//! that the old release lacks must not hold up the commands that every replica can apply.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{Mutex as FairMutex, MutexGuard};
use tokio::task;

/// A line of waiting proposals for each task. Callers outside any task share one line.
#[derive(Debug, Default)]
pub(super) struct Lines {
    by_task: Mutex<HashMap<Option<task::Id>, Line>>,
    /// The number of places in all lines, which the usual proposal reads without a lock.
    places: AtomicUsize,
}

#[derive(Debug, Default)]
struct Line {
    head: Arc<FairMutex<()>>,
    places: usize,
}

/// The place of a proposal in the line of its task, until it is dropped.
pub(super) struct Place<'a> {
    lines: &'a Lines,
    task: Option<task::Id>,
    head: Arc<FairMutex<()>>,
}

impl Lines {
    pub(super) fn is_empty(&self) -> bool {
        self.places.load(Ordering::Acquire) == 0
    }

    pub(super) fn join(&self) -> Place<'_> {
        let task = task::try_id();
        let mut by_task = self.by_task.lock();
        let line = by_task.entry(task).or_default();
        line.places += 1;
        self.places.fetch_add(1, Ordering::AcqRel);
        Place { lines: self, task, head: line.head.clone() }
    }
}

impl Place<'_> {
    /// Waits until the earlier proposals have left the line. The first poll of this future decides the order.
    pub(super) async fn reach_head(&self) -> MutexGuard<'_, ()> {
        // A task that has used up its budget would otherwise yield before it is in the mutex's queue.
        task::unconstrained(self.head.lock()).await
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut by_task = self.lines.by_task.lock();
        if let Some(line) = by_task.get_mut(&self.task) {
            line.places -= 1;
            if line.places == 0 {
                by_task.remove(&self.task);
            }
        }
        self.lines.places.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn a_proposal_waits_only_for_those_of_its_own_task() {
        let lines = Arc::new(Lines::default());
        let (first, second) = (lines.join(), lines.join());
        let head = first.reach_head().await;
        assert!(second.reach_head().now_or_never().is_none());
        let shared = lines.clone();
        let other_task = tokio::spawn(async move { shared.join().reach_head().now_or_never().is_some() });
        assert!(other_task.await.unwrap());
        drop(head);
        assert!(second.reach_head().now_or_never().is_some());
        drop((first, second));
        assert!(lines.is_empty() && lines.by_task.lock().is_empty());
    }
}
