//! The requests of the session: numbered, kept until the log has decided them, and retried in order.
//!
//! ```text
//!  waiting --number, send--> in flight --decided--> settled --all before it too--> forgotten
//!                  ^            |  (transient error, or unknown outcome)
//!                  +- pending <-+
//! ```
//!
//! The rules, which every part must keep (docs: design/appends.md, "Sequence numbers"; design/appends.md, "Sessions"):
//! - A number that may have been sent with some content is never given to another request. A request gives its
//!   number back only if it was never sent, or if every attempt was certainly not appended. Only the last
//!   number can be given back.
//! - After a failure, nothing new is sent until every attempt in flight is answered. Then all requests are sent
//!   again, in order.
//! - A caller is answered when its deadline passes, but a number below others must still be used up. This is
//!   done with a *filler*: a request that the log always rejects, because its condition is impossible. If
//!   the original request was appended after all, the filler is answered as a duplicate or as other content, which
//!   also uses up the number.
//! - When the session has expired, a request that may have been appended in it ends as unknown, and never goes
//!   into a new session. The other requests do, in order.
//!
//! This module has no I/O and no clock: [`super::stream`] does what it decides.

use super::{
    Appended, Attempt, Content, ErrorClass, IN_FLIGHT, IN_FLIGHT_BYTES, Job, Outgoing, RESPONSE_GRACE,
    classify, final_error, no_response, too_slow_error, transport_error,
};
use crate::error::{AppendError, RequestError};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{Condition, Reason, Resource, SessionCall};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Duration, Instant};

#[cfg(test)]
mod tests;

/// An impossible index: a request with a condition after it is always rejected when it is applied.
const IMPOSSIBLE_INDEX: u64 = u64::MAX;
/// Timeout of a filler at the member.
const FILLER_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a numbered request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Waiting to be sent.
    Pending,
    InFlight,
    /// Decided by the log.
    Settled,
}

/// A numbered request.
#[derive(Debug)]
struct SessionAppend {
    content: Content,
    /// `None` for a filler.
    caller: Option<Caller>,
    stage: Stage,
    /// Whether some attempt with this number was, or still may be, appended.
    maybe_appended: bool,
    /// The number up to which all requests were decided when the last attempt was sent.
    acknowledged: u64,
}

#[derive(Debug)]
struct Caller {
    deadline: Instant,
    response: oneshot::Sender<Result<Appended, AppendError>>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Caller {
    /// Answers the caller, which may have given up and no longer listen.
    fn respond(self, outcome: Result<Appended, AppendError>) {
        drop(self.response.send(outcome));
    }
}

impl SessionAppend {
    /// Turns the request into a filler: its caller has its response, but its number must still be used up.
    fn make_filler(&mut self) {
        self.content = vec![Bytes::new()].into();
        self.content.conditions = vec![Condition::last_index_is(IMPOSSIBLE_INDEX)];
    }

    fn end(&mut self, outcome: Result<Appended, AppendError>) {
        if let Some(caller) = self.caller.take() {
            caller.respond(outcome);
        }
    }
}

/// Whether new requests may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Open,
    /// After a failure, waits for the responses to all attempts in flight.
    Draining,
}

/// What to do after a response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Continue with the requests that are ready.
    Continue,
    /// Wait before the failed requests are retried, at least as long as the member requested.
    Pause(Option<Duration>),
}

/// All requests of the session.
#[derive(Debug)]
pub(super) struct Ordered {
    session: Option<u64>,
    /// The number of the first request in `calls`.
    first: u64,
    appends: VecDeque<SessionAppend>,
    /// No request below this number has to be sent.
    send_from: u64,
    waiting: VecDeque<Job>,
    /// Limits the bytes in flight.
    bytes: Arc<Semaphore>,
    in_flight: usize,
    flow: Flow,
    /// Whether the session has expired; handled once all requests in flight have their responses.
    expired: bool,
    /// The error of the last failed attempt.
    last_error: Option<RequestError>,
    /// The time of the next check for passed deadlines; no deadline is earlier.
    next_check: Option<Instant>,
}

impl Ordered {
    pub(super) fn new() -> Ordered {
        Ordered {
            session: None,
            first: 1,
            appends: VecDeque::new(),
            send_from: 1,
            waiting: VecDeque::new(),
            bytes: Arc::new(Semaphore::new(IN_FLIGHT_BYTES as usize)),
            in_flight: 0,
            flow: Flow::Open,
            expired: false,
            last_error: None,
            next_check: None,
        }
    }

    /// Whether every caller has its response.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.appends.iter().all(|append| append.caller.is_none())
    }

    /// Whether a stream is needed.
    pub(super) fn has_work(&self) -> bool {
        !self.waiting.is_empty() || !self.appends.is_empty()
    }

    /// Whether a session must be opened before anything can be sent.
    pub(super) fn needs_session(&self) -> bool {
        self.session.is_none() && !self.waiting.is_empty()
    }

    /// The id of the open session.
    pub(super) fn session(&self) -> Option<u64> {
        self.session
    }

    pub(super) fn push(&mut self, job: Job) {
        self.next_check = Some(self.next_check.map_or(job.deadline, |at| at.min(job.deadline)));
        self.waiting.push_back(job);
    }

    /// Makes the next request open another session. No request may be unfinished.
    pub(super) fn forget_session(&mut self) {
        debug_assert!(!self.has_work(), "a request would be retried in another session");
        self.session = None;
    }

    pub(super) fn opened(&mut self, session: u64) {
        self.session = Some(session);
        self.first = 1;
        self.send_from = 1;
    }

    /// Handles a session that could not be opened. Returns whether a retry may help.
    pub(super) fn on_open_failed(&mut self, error: RequestError) -> bool {
        let is_transient = match classify(&error, false) {
            ErrorClass::Transient | ErrorClass::Ambiguous => true,
            ErrorClass::Rejected
            | ErrorClass::Reused
            | ErrorClass::Forgotten
            | ErrorClass::Conflict
            | ErrorClass::OutOfRange => false,
        };
        if !is_transient {
            for job in self.waiting.drain(..) {
                drop(job.response.send(Err(AppendError::NotAppended(error.clone()))));
            }
        }
        // A proxy that is still dialing says nothing; the cause of its previous failure says more.
        let cause = self.last_error.take().filter(|last| error.is_late() && last.is_unreachable());
        self.last_error = cause.or(Some(error));
        is_transient
    }

    /// Returns the next request to send, oldest first, with its number and deadline. It is then in
    /// flight until [`Ordered::on_response`] or [`Ordered::on_disconnect`].
    pub(super) fn take(&mut self, now: Instant) -> Option<(u64, Outgoing)> {
        let session = self.session?;
        if self.flow != Flow::Open {
            return None;
        }
        let at = match self.next_pending() {
            Some(at) => at,
            None if self.appends.len() >= IN_FLIGHT => return None,
            None => {
                let Job { content, deadline, response, permit } = self.next_waiting()?;
                let caller = Some(Caller { deadline, response, permit });
                let append = SessionAppend {
                    content,
                    caller,
                    stage: Stage::Pending,
                    maybe_appended: false,
                    acknowledged: 0,
                };
                self.appends.push_back(append);
                self.appends.len() - 1
            }
        };
        let sequence = self.first + at as u64;
        let append = self.appends.get_mut(at)?;
        append.stage = Stage::InFlight;
        append.acknowledged = self.first - 1;
        self.send_from = sequence + 1;
        self.in_flight += 1;
        let identity = SessionCall { session, sequence, acknowledged: self.first - 1 };
        let request = append.content.request(Some(Identity::Session(identity)));
        let deadline = append.caller.as_ref().map_or(now + FILLER_TIMEOUT, |caller| caller.deadline);
        Some((sequence, Outgoing { request, bytes: append.content.bytes(), deadline }))
    }

    /// Returns the first numbered request that must be sent again. If its caller has gone, the request is not
    /// retried; its number is used up if necessary.
    fn next_pending(&mut self) -> Option<usize> {
        let mut at = usize::try_from(self.send_from.saturating_sub(self.first)).ok()?;
        loop {
            let append = self.appends.get_mut(at)?;
            if append.stage != Stage::Pending {
                at += 1;
                continue;
            }
            if append.caller.take_if(|caller| caller.response.is_closed()).is_some() {
                append.make_filler();
                self.release_numbers();
                continue;
            }
            return Some(at);
        }
    }

    /// Returns the next request to be numbered. Calls whose callers have gone are never sent.
    fn next_waiting(&mut self) -> Option<Job> {
        loop {
            let job = self.waiting.front()?;
            if job.response.is_closed() {
                self.waiting.pop_front();
                continue;
            }
            if job.permit.is_some() {
                return self.waiting.pop_front();
            }
            let size = u32::try_from(job.content.bytes()).unwrap_or(u32::MAX).min(IN_FLIGHT_BYTES);
            // Without a permit, the request waits until a response frees one.
            let permit = self.bytes.clone().try_acquire_many_owned(size).ok()?;
            return self.waiting.pop_front().map(|job| Job { permit: Some(permit), ..job });
        }
    }

    /// Handles the response to an attempt.
    pub(super) fn on_response(&mut self, sequence: u64, attempt: Attempt, now: Instant) -> Next {
        let at = sequence.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        let Some(append) = at.and_then(|at| self.appends.get_mut(at)) else { return Next::Continue };
        if append.stage != Stage::InFlight {
            return Next::Continue;
        }
        self.in_flight -= 1;
        append.stage = Stage::Pending;
        let mut is_rejected = false;
        let error = match attempt {
            Attempt::Appended(appended) => return self.record_outcome(sequence, Ok(appended)),
            Attempt::ConditionFailed { conflict } => {
                return self.record_outcome(sequence, Err(AppendError::ConditionFailed { conflict }));
            }
            Attempt::NotSent(error) => error,
            Attempt::OutOfSequence { due, error } => {
                // A log that was recovered without its last entries knows fewer of the session's numbers than were
                // acknowledged. No later one will ever be the next. Numbers that were decided after this attempt was sent do not
                // count: it may have overtaken a request whose condition was checked again.
                self.expired |= due <= append.acknowledged;
                error
            }
            Attempt::Lost(error) => {
                append.maybe_appended = true;
                error
            }
            Attempt::Failed(error) => match classify(&error, append.content.ack.is_some()) {
                ErrorClass::Conflict | ErrorClass::OutOfRange => {
                    return self.record_outcome(sequence, Err(AppendError::NotAppended(error)));
                }
                // Either this is a filler, and the original request has used its number; or another client uses
                // the same session.
                ErrorClass::Reused => {
                    return self.record_outcome(sequence, Err(AppendError::NotAppended(error)));
                }
                ErrorClass::Forgotten if error.kind() == Reason::Forgotten.of(Resource::Session) => {
                    self.expired = true;
                    error
                }
                ErrorClass::Forgotten => {
                    return self.record_outcome(sequence, Err(AppendError::OutcomeUnknown(error)));
                }
                ErrorClass::Rejected => {
                    is_rejected = true;
                    let maybe_appended = append.maybe_appended;
                    append.end(Err(final_error(error.clone(), maybe_appended)));
                    error
                }
                ErrorClass::Ambiguous => {
                    append.maybe_appended = true;
                    error
                }
                ErrorClass::Transient => error,
            },
        };
        // A gap only follows from the failure of an earlier request, which has the cause and the retry hint.
        let is_effect = error.reason == Reason::SequenceGap && self.flow == Flow::Draining && !self.expired;
        let error = self.last_error.take_if(|last| is_effect && last.is_retryable()).unwrap_or(error);
        let hint = error.retry_after;
        // A response at the deadline is final for the caller, even if it suggests a retry.
        if append.caller.as_ref().is_some_and(|caller| caller.deadline <= now) {
            let maybe_appended = append.maybe_appended;
            append.end(Err(final_error(error.clone(), maybe_appended)));
        }
        if append.caller.is_none() {
            append.make_filler();
        }
        // A rejection concerns only its own append, and must not be reported as the cause of another's timeout.
        if !is_rejected {
            self.last_error = Some(error);
        }
        self.flow = Flow::Draining;
        self.release_numbers();
        self.resume_if_drained(hint)
    }

    /// Records the log's decision about a request. Requests are dropped here, and soon forgotten by the log, once
    /// all earlier ones are decided too.
    fn record_outcome(&mut self, sequence: u64, outcome: Result<Appended, AppendError>) -> Next {
        let at = sequence.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        if let Some(append) = at.and_then(|at| self.appends.get_mut(at)) {
            append.stage = Stage::Settled;
            append.end(outcome);
        }
        while self.appends.front().is_some_and(|append| append.stage == Stage::Settled) {
            self.appends.pop_front();
            self.first += 1;
        }
        if self.flow != Flow::Draining {
            self.last_error = None;
        }
        self.resume_if_drained(None)
    }

    /// Handles a broken stream: the outcome of every request in flight is unknown.
    pub(super) fn on_disconnect(&mut self, error: &RequestError) {
        for append in self.appends.iter_mut().filter(|append| append.stage == Stage::InFlight) {
            append.stage = Stage::Pending;
            append.maybe_appended = true;
            if append.caller.is_none() {
                append.make_filler();
            }
        }
        self.in_flight = 0;
        self.flow = Flow::Draining;
        self.last_error = Some(error.clone());
        // The pump waits before it opens the next stream.
        let _ = self.resume_if_drained(None);
    }

    /// When [`Ordered::expire`] must run next.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.next_check
    }

    /// Answers callers whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) {
        let last = self.last_error.clone();
        let mut next_check: Option<Instant> = None;
        let mut later = |at: Instant| next_check = Some(next_check.map_or(at, |least| least.min(at)));
        for append in &mut self.appends {
            let Some(caller) = &append.caller else { continue };
            // The member responds at the deadline, so wait a moment for what it says.
            let at = if append.stage == Stage::InFlight {
                caller.deadline + RESPONSE_GRACE
            } else {
                caller.deadline
            };
            if at > now {
                later(at);
                continue;
            }
            let error = match &last {
                Some(error) if append.stage != Stage::InFlight => error.clone(),
                _ => no_response(),
            };
            let unknown = append.maybe_appended || append.stage == Stage::InFlight;
            append.end(Err(final_error(error, unknown)));
            if append.stage == Stage::Pending {
                append.make_filler();
            }
        }
        let mut remaining = VecDeque::with_capacity(self.waiting.len());
        for job in self.waiting.drain(..) {
            if job.deadline > now {
                later(job.deadline);
                remaining.push_back(job);
            } else {
                let error = last.clone().unwrap_or_else(too_slow_error);
                drop(job.response.send(Err(final_error(error, false))));
            }
        }
        self.waiting = remaining;
        self.next_check = next_check;
        self.release_numbers();
    }

    /// Fails all requests, because none of them can succeed any more.
    pub(super) fn abandon(&mut self, error: &RequestError) {
        for mut append in self.appends.drain(..) {
            let maybe_appended = append.maybe_appended || append.stage == Stage::InFlight;
            append.end(Err(final_error(error.clone(), maybe_appended)));
        }
        for job in self.waiting.drain(..) {
            drop(job.response.send(Err(final_error(error.clone(), false))));
        }
    }

    /// Gives back the numbers of fillers at the end, if no attempt can have been appended.
    fn release_numbers(&mut self) {
        let unused = |append: &SessionAppend| {
            append.caller.is_none() && append.stage == Stage::Pending && !append.maybe_appended
        };
        while self.appends.back().is_some_and(unused) {
            self.appends.pop_back();
        }
    }

    /// After a failure, resumes sending once all attempts in flight have their responses.
    fn resume_if_drained(&mut self, hint: Option<Duration>) -> Next {
        if self.in_flight > 0 || self.flow == Flow::Open {
            return Next::Continue;
        }
        self.flow = Flow::Open;
        self.send_from = self.first;
        if !self.expired {
            return if self.appends.is_empty() { Next::Continue } else { Next::Pause(hint) };
        }
        self.expired = false;
        self.session = None;
        let error = self.last_error.clone().unwrap_or_else(|| transport_error("the session has expired"));
        let mut requeued = VecDeque::new();
        for mut append in std::mem::take(&mut self.appends) {
            if append.maybe_appended {
                append.end(Err(AppendError::OutcomeUnknown(error.clone())));
            }
            if let Some(Caller { deadline, response, permit }) = append.caller.take() {
                let SessionAppend { content, .. } = append;
                requeued.push_back(Job { content, deadline, response, permit });
            }
        }
        requeued.append(&mut self.waiting);
        self.waiting = requeued;
        Next::Continue
    }
}
