//! What a member reads of its applied state before it searches for a queue's jobs.

use crate::features::queues::{ClaimContext, Queue, QueueProgress};
use crate::state_machine::SystemState;

impl QueueProgress {
    /// The progress of a queue of this state.
    pub fn new(queue: &Queue, state: &SystemState) -> QueueProgress {
        let removals = &state.history().removals;
        let context = ClaimContext {
            log: state.log_end(),
            timers: state.timers(),
            last_redaction_marker: removals.last_redaction_marker,
            followed_through: removals.followed.through,
        };
        QueueProgress::of(queue, state.queues(), &context)
    }
}
