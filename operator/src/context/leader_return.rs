//! When leadership may return to a preferred zone: a hold-down timer with exponential backoff, as in route flap damping.

use k8s_openapi::jiff::Timestamp;

use crate::model::names::MemberId;
use crate::model::report::Ballot;

/// Seconds for which a candidate must be fit before the first attempt.
const HOLD_DOWN_SECONDS: i64 = 30;
/// Each attempt doubles that, up to 16 minutes.
const MAX_DOUBLINGS: u32 = 5;
/// Seconds without an attempt after which the earlier ones are forgotten.
const RESET_SECONDS: i64 = 3_600;

/// A voter that should lead. A change of any field restarts the timer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) member: MemberId,
    pub(crate) incarnation: u64,
    /// The current leader's ballot.
    pub(crate) ballot: Ballot,
    /// The end of the last gap in the operator's observations.
    pub(crate) observed_since: Timestamp,
}

/// The timer of one cluster.
#[derive(Default)]
pub(crate) struct LeaderReturn {
    candidate: Option<(Candidate, Timestamp)>,
    doublings: u32,
    last_attempt: Option<Timestamp>,
}

impl LeaderReturn {
    /// Records the candidate of a reconcile. Returns whether it has been the same one for long enough.
    pub(crate) fn track(&mut self, candidate: Option<Candidate>, now: Timestamp) -> bool {
        if self.last_attempt.is_some_and(|at| now.duration_since(at).as_secs() >= RESET_SECONDS) {
            self.doublings = 0;
        }
        if self.candidate.map(|(known, _)| known) != candidate {
            self.candidate = candidate.map(|candidate| (candidate, now));
        }
        self.candidate.is_some_and(|(_, since)| {
            now.duration_since(since).as_secs() >= HOLD_DOWN_SECONDS << self.doublings
        })
    }

    /// Records an attempt to transfer leadership.
    pub(crate) fn record_attempt(&mut self, now: Timestamp) {
        (self.candidate, self.last_attempt) = (None, Some(now));
        if !mutant!(LeadershipReturnedWithoutBackoff) {
            self.doublings = MAX_DOUBLINGS.min(self.doublings + 1);
        }
    }
}
