//! The requests of the simulated clients, and the responses to them.

use super::{Effect, World};
use crate::action::{Identity, Operation};
use crate::client::{Client, PendingRequest, entries};
use crate::coverage::Rule;
use crate::faults::Fault;
use crate::operations::Event;
use crate::oracle::Outcome;
use crate::streams::requests::HeldJob;
use crate::violation::Violation;
use synod_log::ApplyError;
use synod_log::sessions::IdentityRejected;
use synod_log::value::Entry;
use synod_paxos::{Index, Input, MemberId, Rejection, RequestId};

/// Whether the response decides the outcome of an append with an identity.
fn is_definite_outcome(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Rejected(Rejection::State(error)) => {
            !matches!(error, ApplyError::Recheck | ApplyError::Demoted(_))
        }
        Outcome::Rejected(rejection) => {
            matches!(rejection, Rejection::Identity(_) | Rejection::Invalid(_))
        }
        Outcome::Unknown => false,
        Outcome::Appended(..)
        | Outcome::Read(_)
        | Outcome::Session(_)
        | Outcome::Consumer(_)
        | Outcome::Checkpoint
        | Outcome::Queue(_)
        | Outcome::Settings(_) => true,
    }
}

impl World {
    /// Starts an operation of a client without one, or retries an earlier one. Returns whether it was sent.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn call(
        &mut self,
        client: usize,
        at: MemberId,
        request: RequestId,
        operation: &Operation,
    ) -> Result<bool, Violation> {
        let Some(state) = self.clients.get_mut(client).filter(|c| c.open.is_none()) else {
            return Ok(false);
        };
        if self.members.get(&at).is_none_or(|m| m.node.is_none()) {
            return Ok(false);
        }
        let mut open = match state.unresolved.take() {
            // For a retry, keep the time of the first attempt.
            Some(earlier) if earlier.operation == *operation => earlier,
            earlier => {
                state.unresolved = earlier;
                let (floor, begun) = (self.oracle.highest_reported_index(), self.now);
                let entries = entries(client, operation, self.padding);
                let operation = operation.clone();
                PendingRequest { at, request, operation, entries, begun, floor, tries: 0 }
            }
        };
        (open.at, open.request) = (at, request);
        open.tries += 1;
        if open.entries.iter().any(Entry::has_fields) {
            self.coverage.count_rule(Rule::HeadersSent);
        }
        let input = open.input(client);
        self.trace.step(self.now, 5, client as u64, request.0);
        self.trace.line(self.now, || {
            format!("client {client} at {at:?} {request:?}, try {}: {operation:?}", open.tries)
        });
        if matches!(operation, Operation::SetConsumer { .. }) {
            // The consumer may move before the client gets the response.
            self.clients[client].consumer = None;
        }
        self.clients[client].open = Some(open);
        match input {
            Some(Input::Command { request, operation }) => self.submit(at, request, operation)?,
            Some(read) => self.input(at, read)?,
            None => self.submit_claim(at, request, operation),
        }
        Ok(true)
    }

    /// Makes a client give up. Returns whether it was still waiting.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn cancel(&mut self, client: usize, request: RequestId) -> Result<bool, Violation> {
        let Some(client_state) = self.clients.get_mut(client) else { return Ok(false) };
        let Some(open) = client_state.open.as_ref().filter(|open| open.request == request) else {
            return Ok(false);
        };
        let at = open.at;
        self.coverage.count_fault(Fault::ClientTimeout);
        self.cancel_request(at, request)?;
        // A member that does not even answer a cancellation can no longer answer at all.
        if self.clients[client].open.as_ref().is_some_and(|open| open.request == request) {
            self.close(client, &Outcome::Unknown)?;
        }
        Ok(true)
    }

    pub(crate) fn respond(
        &mut self,
        id: MemberId,
        request: RequestId,
        outcome: &Outcome,
    ) -> Result<(), Violation> {
        let waits = |c: &Client| c.open.as_ref().is_some_and(|o| o.request == request && o.at == id);
        match self.clients.iter().position(waits) {
            Some(client) => self.close(client, outcome),
            None => Ok(()),
        }
    }

    /// Ends the operation of `client` with `outcome`.
    pub(crate) fn close(&mut self, client: usize, outcome: &Outcome) -> Result<(), Violation> {
        let Some(open) = self.clients[client].open.take() else { return Ok(()) };
        self.trace.step(self.now, 4, client as u64, open.request.0);
        self.trace.line(self.now, || format!("client {client} {:?} gets {outcome:?}", open.request));
        self.count_response(outcome, &open);
        self.effects.push(Effect::Responded(client));
        // The log may reach the index before an earlier attempt arrives, and only a session remembers a rejection.
        let is_beyond_tail =
            matches!(outcome, Outcome::Rejected(Rejection::State(ApplyError::BeyondTail { .. })));
        if is_beyond_tail && open.is_keyed_retry() {
            return self.oracle.record_response(&open, &Outcome::Unknown, self.now);
        }
        if open.has_identity() && !is_definite_outcome(outcome) {
            // Whatever the result of this attempt, an earlier one may have been appended.
            self.clients[client].unresolved = Some(open);
            return Ok(());
        }
        if open.tries > 1 && matches!(outcome, Outcome::Appended(..)) {
            self.coverage.count_rule(Rule::RetryAnswered);
        }
        self.record_response(client, &open, outcome);
        self.oracle.record_response(&open, outcome, self.now)?;
        if matches!(outcome, Outcome::Appended(..)) {
            self.last_acked_append_start = self.last_acked_append_start.max(Some(open.begun));
        }
        if let Some(operations) = &mut self.operations {
            operations.push(Event::of(client, &open, outcome, self.now));
        }
        Ok(())
    }

    /// Updates what the client knows after a response.
    fn record_response(&mut self, client: usize, open: &PendingRequest, outcome: &Outcome) {
        let state = &mut self.clients[client];
        state.successes += u64::from(matches!(outcome, Outcome::Appended(..) | Outcome::Read(_)));
        let seen = match outcome {
            Outcome::Appended(_, last) => *last,
            Outcome::Read(index) => *index,
            Outcome::Rejected(Rejection::State(ApplyError::ConditionFailed { conflict })) => *conflict,
            Outcome::Session(id) => {
                state.session = Some((*id, 0));
                Index(0)
            }
            Outcome::Consumer(index) => {
                state.consumer = Some(*index);
                Index(0)
            }
            Outcome::Queue(receipts) => {
                if let Operation::Queue { queue, .. } = open.operation {
                    let jobs =
                        receipts.iter().map(|job| HeldJob { queue, index: job.index.0, token: job.token });
                    state.jobs.extend(jobs);
                }
                Index(0)
            }
            Outcome::Checkpoint | Outcome::Settings(_) | Outcome::Rejected(_) | Outcome::Unknown => Index(0),
        };
        state.seen = state.seen.max(seen);
        if let Operation::Append { identity: Some(Identity::Session { sequence, .. }), .. } = open.operation {
            match outcome {
                Outcome::Rejected(Rejection::Identity(_)) => state.session = None,
                _ => {
                    if let Some((_, last)) = &mut state.session {
                        *last = (*last).max(sequence);
                    }
                }
            }
        }
    }

    /// Whether the operation requests a higher format level than the initial one.
    fn raises_format_level(&self, operation: &Operation) -> bool {
        let began = self.genesis.settings.format_level;
        matches!(operation, Operation::ChangeSettings { wanted, .. } if wanted.format_level > began)
    }

    fn count_response(&mut self, outcome: &Outcome, open: &PendingRequest) {
        let read = matches!(open.operation, Operation::Read | Operation::ReadStale { .. });
        self.coverage.count_rule(match outcome {
            Outcome::Appended(..) => Rule::AppendAcknowledged,
            Outcome::Read(_) if open.operation == Operation::Read => Rule::ReadAnswered,
            Outcome::Read(_) => Rule::StaleReadAnswered,
            Outcome::Session(_) => Rule::SessionOpened,
            Outcome::Consumer(_) => Rule::ConsumerSet,
            // The oracle of streams counts these.
            Outcome::Queue(_) => return,
            Outcome::Checkpoint => Rule::CheckpointSaved,
            Outcome::Settings(_) if self.raises_format_level(&open.operation) => Rule::LevelRaised,
            Outcome::Settings(_) => Rule::SettingsChanged,
            Outcome::Rejected(Rejection::NotEveryMember { .. }) => Rule::LevelHeldBack,
            Outcome::Rejected(Rejection::Settings(_)) => Rule::SettingsMoved,
            Outcome::Rejected(Rejection::Invalid(_)) => Rule::OutOfBounds,
            Outcome::Rejected(_) | Outcome::Unknown if read => Rule::ReadRejected,
            Outcome::Rejected(Rejection::NotActive(_)) => Rule::AppendNotActive,
            Outcome::Rejected(Rejection::Identity(why)) => match why {
                IdentityRejected::KeyExpired => Rule::KeyExpired,
                IdentityRejected::TooManySessions => Rule::SessionsFull,
                _ => Rule::SessionGone,
            },
            Outcome::Rejected(Rejection::QuorumFull) => Rule::AppendDiskFull,
            Outcome::Rejected(Rejection::State(_)) => match open.operation {
                Operation::Append { expected: Some(_), .. } => Rule::AppendUnexpected,
                Operation::Append { .. } | Operation::Queue { .. } => return,
                _ => Rule::ConsumerRejected,
            },
            Outcome::Rejected(_) => Rule::AppendNoLeader,
            Outcome::Unknown => Rule::AppendUnknown,
        });
    }
}
