//! What a change of leader does to the commands that are in flight (docs: design/protocol.md, "Settling earlier requests").
//!
//! The log proves which of them the former leader has lost, and those are retried, so that their clients see only a delay.
//! A client may have sent several commands without waiting, so a retry keeps its place: later commands are held until the
//! earlier ones are settled, and the queue stays in the order of arrival.

use super::{Appends, Stage};
use crate::io::Rejection;
use crate::node::shared::Shared;
use crate::types::Ballot;

impl Appends {
    /// Makes `leader` the ballot under which queued commands are dispatched. Returns false if there are none, or while the
    /// log has yet to settle commands of another ballot, which they would overtake.
    pub(super) fn switch_to(&mut self, leader: Ballot) -> bool {
        if self.dispatched_under == Some(leader) {
            return true;
        }
        inject!(Reforwarded, self.requeue(|stage| matches!(stage, Stage::Forwarded { .. })));
        // A returned command is in no slot, so it needs no proof from the log. Waiting for the LeaderStart would add a round
        // trip to every planned transfer of the leadership.
        let is_returned = |stage| matches!(stage, Stage::Returned(under) if under < leader);
        let has_unsettled =
            self.groups.values().any(|own| own.stage != Stage::Queued && !is_returned(own.stage));
        inject!(RetryOvertaken, has_unsettled = false);
        if has_unsettled {
            return false;
        }
        self.requeue(is_returned);
        if self.queued.is_empty() {
            return false;
        }
        self.dispatched_under = Some(leader);
        true
    }

    /// Retries the commands that were proposed or forwarded under a ballot below `ballot`, whose LeaderStart is
    /// applied. This member has applied every earlier slot and found them in none, and every later batch of their ballot is void.
    pub(crate) fn retry_earlier_ballots(&mut self, shared: &mut Shared, ballot: Ballot) {
        let is_lost = |stage| match stage {
            Stage::Queued | Stage::Waiting(_) => false,
            Stage::Forwarded { ballot: under, .. } | Stage::Returned(under) | Stage::Proposed(under) => {
                under < ballot
            }
        };
        inject!(LostCommandFails, {
            for request in self.requests_in_stage(is_lost) {
                self.reject(shared, request, &Rejection::NoLeader);
            }
        });
        self.requeue(is_lost);
    }

    /// Settles the commands in flight after a snapshot, in which `highest` is the highest ballot of a LeaderStart. The slots
    /// that it has replaced may contain those that were forwarded or proposed, so a retry could apply them twice.
    pub(crate) fn note_installed(&mut self, shared: &mut Shared, highest: Ballot) {
        inject!(RetriedAcrossSnapshot, self.retry_earlier_ballots(shared, highest));
        let is_in_flight = |stage| matches!(stage, Stage::Forwarded { .. } | Stage::Proposed(_));
        for request in self.requests_in_stage(is_in_flight) {
            self.reject(shared, request, &Rejection::OutcomeUnknown);
        }
        // Returned commands are in no slot, and the LeaderStart that would release them may have been skipped.
        self.retry_earlier_ballots(shared, highest);
    }

    /// Puts the commands in the selected stages back into the queue, before those that arrived later.
    pub(super) fn requeue(&mut self, is_selected: impl Fn(Stage) -> bool) {
        for (request, own) in self.groups.iter_mut().filter(|(_, own)| is_selected(own.stage)) {
            own.stage = Stage::Queued;
            self.queued.push_back(*request);
        }
        inject!(RetryGoesLast, return);
        self.queued.make_contiguous().sort_by_key(|request| self.groups.get(request).map(|own| own.arrival));
    }
}
