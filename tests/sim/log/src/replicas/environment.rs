//! What all members and pods of a run share: the time, the log, the way of a proposal to it, and the checks.

use super::evidence::Evidence;
use super::log::Log;
use super::plan::Plan;
use super::situation::Situation;
use crate::random::Random;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::value::{CheckpointOperation, Operation};
use synod_log::{ApplyError, Instant, Reply};

/// A member stops waiting for the outcome of a proposal after this time.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);
const USUAL_DELAY: Duration = Duration::from_millis(120);
/// A late proposal may overtake the next one of its member.
const LONGEST_DELAY: Duration = Duration::from_secs(4);

/// A proposal whose outcome somebody waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    id: u64,
    deadline: Instant,
}

/// The end of a [`Call`]: `None` if the outcome is unknown.
pub(super) type Response = Option<Result<Reply, ApplyError>>;

#[derive(Debug)]
struct InFlight {
    /// 0 if nobody learns the outcome.
    call: u64,
    arrival: Instant,
    operation: Operation,
}

#[derive(Debug)]
pub(super) struct Environment {
    pub(super) plan: Plan,
    pub(super) now: Instant,
    pub(super) random: Random,
    pub(super) log: Log,
    pub(super) evidence: Evidence,
    pub(super) has_faults: bool,
    /// When the last fault ends or has ended.
    pub(super) disturbed_until: Instant,
    pub(super) trace: Option<Vec<String>>,
    in_flight: Vec<InFlight>,
    /// By call: the number of slots that a member must have applied, and the result that it then knows.
    results: BTreeMap<u64, (usize, Result<Reply, ApplyError>)>,
    last_id: u64,
}

impl Environment {
    pub(super) fn new(plan: &Plan, keeps_trace: bool) -> Environment {
        Environment {
            plan: plan.clone(),
            now: Instant(0),
            random: Random::new(plan.seed),
            log: Log::new(plan),
            evidence: Evidence::default(),
            has_faults: false,
            disturbed_until: Instant(0),
            trace: keeps_trace.then(Vec::new),
            in_flight: Vec::new(),
            results: BTreeMap::new(),
            last_id: 0,
        }
    }

    pub(super) fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:?} {}", self.now, line()));
        }
    }

    pub(super) fn count(&mut self, situation: Situation) {
        *self.evidence.situations.entry(situation).or_default() += 1;
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// A time that is up to `longest` from now.
    pub(super) fn within(&mut self, longest: Duration) -> Instant {
        self.now.after(self.random.between(Duration::ZERO, longest))
    }

    /// Decides whether a fault occurs, with a chance that the plan scales. If so, returns when it ends.
    pub(super) fn fault(&mut self, kind: Situation, permille: u64, longest: Duration) -> Option<Instant> {
        if !self.has_faults || !self.random.chance(permille * self.plan.faults) {
            return None;
        }
        let end = self.within(longest);
        self.disturbed_until = self.disturbed_until.max(end);
        self.count(kind);
        self.note(|| format!("fault: {} until {end:?}", kind.name()));
        Some(end)
    }

    /// The same for a fault that has no duration.
    pub(super) fn fails(&mut self, kind: Situation, permille: u64) -> bool {
        self.fault(kind, permille, Duration::ZERO).is_some()
    }

    /// Sends an operation to the leader, unless its member has no link.
    pub(super) fn propose(&mut self, operation: Operation, has_link: bool) -> Call {
        let call = Call { id: self.next_id(), deadline: self.now.after(PROPOSAL_TIMEOUT) };
        if !has_link || self.fails(Situation::ProposalLost, 20) {
            return call;
        }
        // A session deduplicates appends, and nothing deduplicates the other operations.
        if operation.as_append().is_none()
            && let Some(arrival) = self.fault(Situation::ProposalRepeated, 20, LONGEST_DELAY)
        {
            self.in_flight.push(InFlight { call: 0, arrival, operation: operation.clone() });
        }
        let late = self.fault(Situation::ProposalLate, 20, LONGEST_DELAY);
        let arrival = late.unwrap_or_else(|| self.within(USUAL_DELAY));
        self.in_flight.push(InFlight { call: call.id, arrival, operation });
        call
    }

    /// Applies the proposals that have reached the leader.
    pub(super) fn choose_proposals(&mut self) {
        let now = self.now;
        let arrived = Vec::from_iter(self.in_flight.extract_if(.., |proposal| proposal.arrival <= now));
        for InFlight { call, operation, .. } in arrived {
            let text = if self.trace.is_some() { format!("{operation:?}") } else { String::new() };
            let is_plain_save = matches!(operation, Operation::Checkpoint(CheckpointOperation::Save { .. }));
            let result = self.log.apply(operation);
            self.note(|| format!("log: {text}: {result:?}"));
            match &result {
                Ok(Reply::CheckpointSaved | Reply::CheckpointReplaced) => self.count(Situation::Saved),
                Err(ApplyError::Recheck) => self.count(Situation::WideningRechecked),
                Err(ApplyError::Machine(_)) if is_plain_save => self.count(Situation::PlainSaveRefused),
                _ => {}
            }
            self.results.insert(call, (self.log.applied.len(), result));
        }
    }

    /// How a call has ended at a member that has applied this many slots; `None` while it waits.
    pub(super) fn poll(&mut self, call: Call, applied: usize) -> Option<Response> {
        if self.results.get(&call.id).is_some_and(|(slots, _)| *slots <= applied) {
            return Some(self.results.remove(&call.id).map(|(_, result)| result));
        }
        (self.now >= call.deadline).then_some(None)
    }

    /// No proposal to the former log reaches a restored one.
    pub(super) fn drop_proposals(&mut self) {
        self.in_flight.clear();
    }
}
