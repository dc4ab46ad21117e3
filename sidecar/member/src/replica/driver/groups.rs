//! Groups of independent appends, which share a command, a permit and a response (docs: design/appends.md, "Groups of appends").

use super::in_flight::InFlightPermit;
use std::collections::BTreeMap;
use synod_log::Reply;
use synod_paxos::{Rejection, RequestId};
use tokio::sync::mpsc;

/// The caller's tag of a group, and the outcomes of its appends in their order.
pub type GroupOutcome = (u64, Vec<Result<Reply, Rejection>>);

/// A group that waits for outcomes. Its appends have consecutive request ids.
#[derive(Debug)]
pub(crate) struct Group {
    tag: u64,
    reply: mpsc::UnboundedSender<GroupOutcome>,
    outcomes: Vec<Option<Result<Reply, Rejection>>>,
    missing: usize,
    _permit: InFlightPermit,
}

impl Group {
    pub(super) fn new(
        tag: u64,
        reply: mpsc::UnboundedSender<GroupOutcome>,
        appends: usize,
        permit: InFlightPermit,
    ) -> Group {
        debug_assert!(appends > 0, "an empty group would never complete");
        Group { tag, reply, outcomes: vec![None; appends], missing: appends, _permit: permit }
    }
}

/// The groups in flight, by the id of their first append.
#[derive(Default)]
pub(super) struct Groups(BTreeMap<RequestId, Group>);

impl Groups {
    pub(super) fn insert(&mut self, first: RequestId, group: Group) {
        self.0.insert(first, group);
    }

    /// The appends without an outcome, in the group that begins with this id.
    pub(super) fn pending_of(&self, first: RequestId) -> Vec<RequestId> {
        let outcomes = self.0.get(&first).into_iter().flat_map(|group| &group.outcomes);
        (first.0..)
            .zip(outcomes)
            .filter(|(_, outcome)| outcome.is_none())
            .map(|(id, _)| RequestId(id))
            .collect()
    }

    /// Records the first outcome of an append, and responds if its group is complete. Returns whether a group was waiting for it.
    pub(super) fn complete(&mut self, request: RequestId, outcome: &Result<Reply, Rejection>) -> bool {
        let Some((&first, group)) = self.0.range_mut(..=request).next_back() else { return false };
        let position = usize::try_from(request.0 - first.0).unwrap_or(usize::MAX);
        let Some(empty @ None) = group.outcomes.get_mut(position) else { return false };
        *empty = Some(outcome.clone());
        group.missing -= 1;
        if group.missing == 0
            && let Some(Group { tag, reply, outcomes, .. }) = self.0.remove(&first)
        {
            // The caller may be gone.
            drop(reply.send((tag, outcomes.into_iter().flatten().collect())));
        }
        true
    }
}
