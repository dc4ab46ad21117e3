//! Idempotent claims (docs: design/queues.md, "Lost responses").
//!
//! A client that gets no response repeats its claim with the same id, or cancels it. An id leases jobs at most once. Its jobs carry
//! it until their worker reports on them, so a retry finds them however busy the log is. After that the log remembers the id for a
//! while, so that a delayed copy of the request leases no jobs that nobody would receive.

use super::Queues;
use super::command::Settlement;
use super::job::{ClaimId, Job, JobState};
use super::queue::Queue;
use super::reply::Lease;
use crate::model::arithmetic::log_time_after;
use crate::model::limits;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// What a claim with some id gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimStatus {
    /// The next available jobs.
    Unused,
    /// The jobs that it has leased before, in the queue with this name.
    Leased(String),
    /// Nothing: its leases have ended or were extended, or it was cancelled.
    Used,
}

/// The last [`limits::USED_CLAIMS`] ids that have leased jobs or were cancelled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct UsedClaims {
    #[n(0)]
    oldest_first: VecDeque<ClaimId>,
    /// Derived.
    #[cbor(skip)]
    #[serde(skip)]
    index: BTreeSet<ClaimId>,
}

impl UsedClaims {
    pub(super) fn insert(&mut self, id: ClaimId) {
        if self.index.insert(id) {
            self.oldest_first.push_back(id);
        }
        if self.oldest_first.len() > limits::USED_CLAIMS
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.index.remove(&oldest);
        }
    }

    pub(super) fn rebuild_index(&mut self) {
        self.index = self.oldest_first.iter().copied().collect();
    }
}

impl Queues {
    /// What a claim with this id gets now.
    pub fn claim_status(&self, id: Option<ClaimId>) -> ClaimStatus {
        let Some(id) = id else { return ClaimStatus::Unused };
        for (name, queue) in &self.by_name {
            if queue.jobs.of_claim(id).any(|(_, job)| !job.is_cancelled) {
                return ClaimStatus::Leased(name.clone());
            }
        }
        inject!(UsedClaimLeasesAgain, return ClaimStatus::Unused);
        if self.used_claims.index.contains(&id) { ClaimStatus::Used } else { ClaimStatus::Unused }
    }

    /// Whether [`Queues::cancel_claim`] would change nothing.
    pub(super) fn has_claim_ended(&self, id: ClaimId) -> bool {
        self.used_claims.index.contains(&id)
            && self.by_name.values().all(|queue| queue.jobs.of_claim(id).next().is_none())
    }

    /// Releases the jobs of a claim whose client has not received them. Returns their number.
    pub(super) fn cancel_claim(&mut self, id: ClaimId, now: Duration) -> u32 {
        let mut released = 0;
        for queue in self.by_name.values_mut() {
            for receipt in Vec::from_iter(queue.jobs.of_claim(id).map(|(receipt, _)| receipt)) {
                released += u32::from(queue.settle(receipt, &Settlement::Release, now));
            }
        }
        // The claim itself may still be on its way.
        inject!(CancelledClaimForgotten, return released);
        self.used_claims.insert(id);
        released
    }
}

impl Queue {
    /// Returns a claim's leases again, in their first order. The attempts restart, so the response means what any other does.
    pub(super) fn repeat_leases(&mut self, id: ClaimId, now: Duration) -> Vec<Lease> {
        inject!(RetriedClaimGetsNothing, return Vec::new());
        let jobs = self.jobs.of_claim(id).filter(|(_, job)| !job.is_cancelled);
        // A demotion may have refunded the first attempt.
        let mut leases =
            Vec::from_iter(jobs.map(|(receipt, job)| Lease { receipt, attempt: job.attempts.max(1) }));
        leases.sort_by_key(|lease| lease.receipt.token);
        inject!(RetryKeepsLeaseEnd, return leases);
        let end = log_time_after(now, self.config.first_lease());
        for Lease { receipt, .. } in &leases {
            let Some(job) = self.jobs.remove(receipt.index) else { continue };
            // The queue's `lease` may have been lowered since the first response, on which a worker may rely.
            let state = JobState::Leased(end.max(job.due().unwrap_or_default()));
            self.jobs.insert(receipt.index, Job { state, started: now, ..job });
        }
        leases
    }
}
