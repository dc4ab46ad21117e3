//! Appends with a condition or an idempotency key, from their arrival to their response.
//!
//! An append that the conflict window cannot decide waits here until the tag index has been searched for it. Searches run
//! in batches, one batch at a time.
//!
//! Apply sees only the replicated state, so conditions, idempotency keys and claims carry what their member has found in
//! the log. The resolver decides what to search for, and what a result means. It has no I/O: the member and the simulator
//! both run it, and do the searches.
//!
//! ```text
//!   submit --> Step::Propose --> apply --> complete --> the response
//!     |              ^                        |
//!     v              |                        | the check was out of date: recheck
//!   waiting --> next_searches --> finish_searches --> Step::Reply
//!     ^                                       |
//!     +---------------------------------------+
//! ```

mod keys;
mod refresh;
mod search;

pub use keys::KeyUse;
pub use search::{Search, SearchResult};

use crate::features::sessions::{Identity, IdentityRejected};
use crate::model::conditions::Condition;
use crate::model::errors::CommandError;
use crate::state_machine::SystemState;
use crate::state_machine::appends::{Append, Preconditions, Stub};
use crate::state_machine::command::Operation;
use crate::state_machine::errors::ApplyError;
use crate::state_machine::outcome::Reply;
use crate::types::{Index, RequestId, SessionId};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// Maximum number of searches in one batch.
const MAX_SEARCHES: usize = 1_024;
/// How often an append is proposed again after its check was out of date. Each attempt takes space in the log.
const MAX_RECHECKS: u8 = 8;

/// What the member must do next for a request.
#[derive(Debug)]
pub enum Step {
    /// Propose the operation, and pass its outcome to [`Resolver::complete`].
    Propose {
        /// The id of this attempt. A reply to an earlier attempt may still be in flight, so each has its own.
        request: RequestId,
        /// The operation, with its check.
        operation: Operation,
    },
    /// Respond without a proposal.
    Reply {
        /// The id under which the request was submitted.
        request: RequestId,
        /// The response.
        outcome: Result<Reply, ApplyError>,
    },
}

/// What follows from the outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    /// It is the response to the request that was submitted under this id.
    Respond(RequestId),
    /// The append waits for another search.
    Recheck,
}

/// Where a cancelled request was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancellation {
    /// It waited here, so it was not proposed, or only without effect.
    Withdrawn,
    /// It may be with the core, under this id.
    Proposed(RequestId),
}

/// One attempt of a request.
#[derive(Debug)]
struct Attempt {
    operation: Operation,
    /// The id under which the request was submitted.
    original: RequestId,
    rechecks: u8,
    /// The last entry whose key has the same hash but is another key.
    collision: Index,
    is_expensive: bool,
    /// Number of searches that have ended without finding its key.
    searches: u32,
}

/// The appends of one member that wait for the tag index, or that may have to be checked again.
#[derive(Debug, Default)]
pub struct Resolver {
    /// The waiting attempts, in the order in which they must be proposed. Cancelled ones are removed lazily.
    order: VecDeque<RequestId>,
    /// The attempts that wait for a search, or for an earlier append of their session.
    waiting: BTreeMap<RequestId, Attempt>,
    /// The sessions that have a waiting append, which their later ones must not overtake.
    sessions: BTreeSet<SessionId>,
    /// The proposed attempts that have a check.
    proposed: BTreeMap<RequestId, Attempt>,
    /// The ids of the current attempts of rechecked requests, by their original ids.
    attempts: BTreeMap<RequestId, RequestId>,
}

fn session_of(operation: &Operation) -> Option<SessionId> {
    match operation.as_append()?.identity {
        Identity::Session { session, .. } => Some(session),
        Identity::None | Identity::Key { .. } => None,
    }
}

/// Whether apply may find the append's check out of date, or lack the entries that the leader has left out.
fn may_need_recheck(append: &Append) -> bool {
    append.preconditions.is_some() || append.needs_check()
}

/// The conflict in a current check because of which no attempt of the append can succeed, so that it need not be proposed.
fn certain_conflict(append: &Append) -> Option<Index> {
    append
        .checked_conditions()
        .find_map(|checked| lasting_conflict(append, checked.condition, checked.check.conflict?))
}

fn lasting_conflict(append: &Append, condition: &Condition, conflict: Index) -> Option<Index> {
    if condition.fail_if.matches_all() {
        return None;
    }
    // A session must record the outcome. An attempt with the same key and another condition may have succeeded, and not be
    // applied here yet. Retention may remove the conflict of a `retained_only` condition, and a deletion that of one which
    // expects no entry.
    let expects_nothing = condition.after == Index(0);
    inject!(StaleMemberMissesDeletion, expects_nothing = false);
    if append.identity != Identity::None || condition.retained_only || expects_nothing {
        return None;
    }
    // The version may be that of a load after a trim which this member has not applied yet.
    (![Condition::UNKNOWN_VERSION, Condition::UNSEARCHED].contains(&conflict)).then_some(conflict)
}

/// The response to a write while the log is demoted, so that retries take no space in it. A key must have been searched for.
///
/// A state with the demotion has every append before it. If the demotion has ended since, it is still true that this attempt
/// has no effect.
#[cold]
fn demoted_outcome(operation: &Operation, state: &SystemState) -> Option<Result<Reply, ApplyError>> {
    let demotion = state.demotions().current().filter(|_| operation.is_client_write())?;
    let earlier = operation.as_append().and_then(|append| match state.is_key_expired(append) {
        true => Some(Err(IdentityRejected::KeyExpired.into())),
        false => state.cached_outcome(append),
    });
    earlier.or(Some(Err(ApplyError::Demoted(demotion))))
}

impl Attempt {
    fn new(original: RequestId, operation: Operation) -> Attempt {
        Attempt { operation, original, rechecks: 0, collision: Index(0), is_expensive: false, searches: 0 }
    }

    fn checked_append(&self) -> Option<&Append> {
        self.operation.as_append().filter(|append| append.needs_check())
    }

    fn search(&self, request: RequestId) -> Option<Search> {
        let mut search = Search::new(request, self.checked_append()?, self.collision);
        (search.is_expensive, search.is_repeated) = (self.is_expensive, self.searches > 2);
        inject!(
            RecheckSkipsSearch,
            if self.rechecks > 0 {
                (search.key, search.conditions) = (None, Vec::new())
            }
        );
        Some(search)
    }

    /// Records the result of a search. Returns the response, if the result decides the request.
    fn record(
        &mut self,
        result: SearchResult,
        state: Option<&SystemState>,
    ) -> Option<Result<Reply, ApplyError>> {
        let append = self.operation.as_append_mut()?;
        match result {
            SearchResult::Checked(check, further, jobs, dependencies) => {
                self.searches = self.searches.saturating_add(1);
                append.set_check(check);
                append.set_further_conflicts(&further);
                let preconditions = append.preconditions.get_or_insert_default();
                (preconditions.jobs, preconditions.dependencies) = (jobs, dependencies);
            }
            // The key of a deleted entry ends with the deduplication window, whether or not a purge has dropped it yet.
            SearchResult::KeyFound { index, is_gone: true, .. }
                if state.is_some_and(|state| state.is_past_deduplication(index)) =>
            {
                if append.key_origins().any(|origin| origin < index) {
                    return Some(Err(IdentityRejected::KeyExpired.into()));
                }
                self.collision = index;
            }
            SearchResult::KeyFound { index, entry, .. } => match append.retry_of(index, &entry) {
                Some(Ok(Reply::Appended { first, last, .. }))
                    if append
                        .ack()
                        .is_some_and(|ack| state.is_none_or(|state| !state.queues().is_obsolete(ack))) =>
                {
                    let (ack, stub) = (append.ack().cloned(), Some(Stub::Duplicate { first, last }));
                    let preconditions =
                        Some(Box::new(Preconditions { ack, stub, ..Preconditions::default() }));
                    *append = Append { preconditions, ..Append::plain([Bytes::new()].into()) };
                }
                Some(outcome) => return Some(outcome.map_err(ApplyError::from)),
                None => self.collision = index,
            },
            SearchResult::Unavailable => {
                return Some(
                    state.and_then(|state| state.duplicate_reply(append)).ok_or(ApplyError::Recheck),
                );
            }
            SearchResult::Exhausted if !self.is_expensive => self.is_expensive = true,
            SearchResult::Exhausted => {
                let duplicate = state.and_then(|state| state.duplicate_reply(append));
                return Some(duplicate.ok_or(CommandError::ConditionTooExpensive.into()));
            }
        }
        None
    }
}

impl Resolver {
    /// Takes a client's operation of any kind. Returns `None` if it waits for [`Resolver::finish_searches`].
    ///
    /// `state` is the member's applied state, if it has one.
    pub fn submit(
        &mut self,
        request: RequestId,
        mut operation: Operation,
        state: Option<&SystemState>,
    ) -> Option<Step> {
        if let Some(append) = operation.as_append_mut() {
            append.index_key();
        }
        self.advance(request, Attempt::new(request, operation), state)
    }

    /// The next batch of searches; `None` if no request waits. The batch is empty if the requests wait only for each other.
    /// It must be finished before the next one is taken.
    pub fn next_searches(&self) -> Option<Vec<Search>> {
        let mut has_expensive = false;
        let searches = self.order.iter().filter_map(|request| self.waiting.get(request)?.search(*request));
        let searches =
            searches.filter(|search| !search.is_expensive || !core::mem::replace(&mut has_expensive, true));
        (!self.order.is_empty()).then(|| searches.take(MAX_SEARCHES).collect())
    }

    /// Takes the results of a batch, and returns the steps of the requests that no longer wait, in order. A search without a
    /// result is part of the next batch again.
    pub fn finish_searches(
        &mut self,
        mut results: BTreeMap<RequestId, SearchResult>,
        state: Option<&SystemState>,
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        self.sessions.clear();
        for request in core::mem::take(&mut self.order) {
            let Some(mut attempt) = self.waiting.remove(&request) else { continue };
            match results.remove(&request).map(|result| attempt.record(result, state)) {
                Some(Some(outcome)) => steps.push(self.reply(&attempt, outcome)),
                // Without a new result, another search of the conflict window would only take time.
                None if attempt.checked_append().is_some() => self.hold(request, attempt),
                Some(None) | None => steps.extend(self.advance(request, attempt, state)),
            }
        }
        steps
    }

    /// Takes the outcome of a proposal: `is_undecided` if it is [`ApplyError::Recheck`]. `next_id` returns an unused id.
    pub fn complete(
        &mut self,
        request: RequestId,
        is_undecided: bool,
        next_id: impl FnOnce() -> RequestId,
    ) -> Completion {
        let Some(Attempt { operation, original, rechecks, .. }) = self.proposed.remove(&request) else {
            return Completion::Respond(request);
        };
        if !is_undecided || rechecks >= MAX_RECHECKS {
            self.attempts.remove(&original);
            return Completion::Respond(original);
        }
        let next = next_id();
        self.attempts.insert(original, next);
        self.sessions.extend(session_of(&operation));
        self.waiting.insert(next, Attempt { rechecks: rechecks + 1, ..Attempt::new(original, operation) });
        // Later appends of its session may be waiting.
        self.order.push_front(next);
        Completion::Recheck
    }

    /// Forgets the request that was submitted under this id. It is not proposed again.
    pub fn cancel(&mut self, request: RequestId) -> Cancellation {
        let attempt = self.attempts.remove(&request).unwrap_or(request);
        if self.waiting.remove(&attempt).is_none() {
            self.proposed.remove(&attempt);
            return Cancellation::Proposed(attempt);
        }
        if self.order.len() > 2 * self.waiting.len() + MAX_SEARCHES {
            // One id stays, so that a batch follows and releases the sessions.
            self.order.retain(|id| *id == attempt || self.waiting.contains_key(id));
        }
        Cancellation::Withdrawn
    }

    /// Number of requests that wait, or that may be checked again.
    pub fn pending(&self) -> usize {
        self.waiting.len() + self.proposed.len()
    }

    /// Proposes or rejects the attempt, unless it must wait.
    fn advance(
        &mut self,
        request: RequestId,
        mut attempt: Attempt,
        state: Option<&SystemState>,
    ) -> Option<Step> {
        if !self.sessions.is_empty()
            && session_of(&attempt.operation).is_some_and(|id| self.sessions.contains(&id))
        {
            self.hold(request, attempt);
            return None;
        }
        if let Some(state) = state.filter(|state| state.is_demoted())
            && attempt.operation.as_append_mut().is_none_or(|append| state.refresh_check(append))
            && let Some(outcome) = demoted_outcome(&attempt.operation, state)
        {
            return Some(self.reply(&attempt, outcome));
        }
        let Some(append) = attempt.operation.as_append_mut().filter(|append| may_need_recheck(append)) else {
            return Some(Step::Propose { request, operation: attempt.operation });
        };
        if let Some(state) = state {
            if !state.refresh_check(append) {
                self.hold(request, attempt);
                return None;
            }
            if let Some(conflict) = certain_conflict(append) {
                return Some(self.reply(&attempt, Err(ApplyError::ConditionFailed { conflict })));
            }
        }
        let mut operation = attempt.operation.clone();
        if let Some(preconditions) =
            operation.as_append_mut().and_then(|append| append.preconditions.as_mut())
        {
            preconditions.clear_names();
        }
        self.proposed.insert(request, attempt);
        Some(Step::Propose { request, operation })
    }

    fn hold(&mut self, request: RequestId, attempt: Attempt) {
        self.sessions.extend(session_of(&attempt.operation));
        self.waiting.insert(request, attempt);
        self.order.push_back(request);
    }

    fn reply(&mut self, attempt: &Attempt, outcome: Result<Reply, ApplyError>) -> Step {
        self.attempts.remove(&attempt.original);
        Step::Reply { request: attempt.original, outcome }
    }
}
