//! The calls of the session: numbered, kept until the log has decided them, and retried in order.
//!
//! ```text
//!  waiting --number, send--> in flight --decided--> settled --all before it too--> forgotten
//!                  ^            |  (refused for now, or nobody knows)
//!                  +--- kept <--+
//! ```
//!
//! The rules, which every part must keep (docs: decisions/0007; protocol.md, "Sessions"):
//! - A number that may have been sent with some content is never given to another call. A call gives its
//!   number back only if it was never sent, or if every attempt was certainly not appended. Only the last
//!   number can be given back.
//! - After a failure, nothing new is sent until every attempt in flight is answered. Then all calls are sent
//!   again, in order.
//! - A caller is answered when its deadline passes, but a number below others must still be used up. This is
//!   done with a *filler*: a call that the log always refuses, because its expected index is impossible. If
//!   the original call was appended after all, the filler is answered as a repeat or as other content, which
//!   also uses up the number.
//! - When the session has expired, a call that may have been appended in it ends as unknown, and never goes
//!   into a new session. The other calls do, in order.
//!
//! This module has no I/O and no clock: [`super::stream`] does what it decides.

use super::{
    Appended, Attempt, Condition, Content, GRACE, IN_FLIGHT, IN_FLIGHT_BYTES, Job, Judged, ended, judge,
    no_answer, too_slow, transport,
};
use crate::error::{AppendError, RequestError};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{AppendRequest, Reason, SessionCall};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Duration, Instant};

#[cfg(test)]
mod tests;

/// An impossible index: a call that expects it is always rejected when it is applied.
const NEVER: u64 = u64::MAX;
/// Timeout of a filler at the member.
const FILLER_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a numbered call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Waiting to be sent.
    Kept,
    InFlight,
    /// Decided by the log.
    Settled,
}

/// A numbered call.
#[derive(Debug)]
struct Call {
    content: Content,
    condition: Condition,
    /// `None` for a filler.
    caller: Option<Caller>,
    stage: Stage,
    /// Whether some attempt with this number was, or still may be, appended.
    maybe: bool,
}

#[derive(Debug)]
struct Caller {
    deadline: Instant,
    answer: oneshot::Sender<Result<Appended, AppendError>>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Caller {
    /// Answers the caller, which may have given up and no longer listen.
    fn tell(self, outcome: Result<Appended, AppendError>) {
        drop(self.answer.send(outcome));
    }
}

impl Call {
    /// Turns the call into a filler: its caller is answered, but its number must still be used up.
    fn fill(&mut self) {
        self.content = vec![Bytes::new()].into();
        self.condition = Condition { expected_index: Some(NEVER), fence: None };
    }

    fn end(&mut self, outcome: Result<Appended, AppendError>) {
        if let Some(caller) = self.caller.take() {
            caller.tell(outcome);
        }
    }
}

/// Whether new calls may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Open,
    /// After a failure, waits for the responses to all attempts in flight.
    Draining,
}

/// What to do after a response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Continue with the calls that are ready.
    GoOn,
    /// Wait before the failed calls are retried, at least as long as the member asked for.
    Pause(Option<Duration>),
}

/// All calls of the session.
#[derive(Debug)]
pub(super) struct Ordered {
    session: Option<u64>,
    /// The number of the first call in `calls`.
    first: u64,
    calls: VecDeque<Call>,
    /// No call below this number has to be sent.
    send_from: u64,
    waiting: VecDeque<Job>,
    /// Limits the bytes in flight.
    bytes: Arc<Semaphore>,
    in_flight: usize,
    flow: Flow,
    /// Whether the session has expired; handled once all calls in flight are answered.
    expired: bool,
    /// The error of the last failed attempt.
    last_error: Option<RequestError>,
    /// The time of the next check for passed deadlines; no deadline is earlier.
    look_at: Option<Instant>,
}

impl Ordered {
    pub(super) fn new() -> Ordered {
        Ordered {
            session: None,
            first: 1,
            calls: VecDeque::new(),
            send_from: 1,
            waiting: VecDeque::new(),
            bytes: Arc::new(Semaphore::new(IN_FLIGHT_BYTES as usize)),
            in_flight: 0,
            flow: Flow::Open,
            expired: false,
            last_error: None,
            look_at: None,
        }
    }

    /// Whether every caller is answered.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.calls.iter().all(|call| call.caller.is_none())
    }

    /// Whether a stream is needed.
    pub(super) fn has_work(&self) -> bool {
        !self.waiting.is_empty() || !self.calls.is_empty()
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
        self.look_at = Some(self.look_at.map_or(job.deadline, |at| at.min(job.deadline)));
        self.waiting.push_back(job);
    }

    pub(super) fn opened(&mut self, session: u64) {
        self.session = Some(session);
        self.first = 1;
        self.send_from = 1;
    }

    /// Handles a session that could not be opened. Returns whether a retry may help.
    pub(super) fn not_opened(&mut self, error: RequestError) -> bool {
        let may_pass = match judge(&error) {
            Judged::MayPass | Judged::Maybe => true,
            Judged::Rejected | Judged::Reused | Judged::Forgotten | Judged::UnexpectedIndex { .. } => false,
        };
        if !may_pass {
            for job in self.waiting.drain(..) {
                drop(job.answer.send(Err(AppendError::NotAppended(error.clone()))));
            }
        }
        self.last_error = Some(error);
        may_pass
    }

    /// Returns the next call to send, oldest first, with its number, request and deadline. It is then in
    /// flight until [`Ordered::answered`] or [`Ordered::cut`].
    pub(super) fn take(&mut self, now: Instant) -> Option<(u64, AppendRequest, Instant)> {
        let session = self.session?;
        if self.flow != Flow::Open {
            return None;
        }
        let at = match self.next_kept() {
            Some(at) => at,
            None if self.calls.len() >= IN_FLIGHT => return None,
            None => {
                let Job { content, condition, deadline, answer, permit } = self.next_waiting()?;
                let caller = Some(Caller { deadline, answer, permit });
                let call = Call { content, condition, caller, stage: Stage::Kept, maybe: false };
                self.calls.push_back(call);
                self.calls.len() - 1
            }
        };
        let sequence = self.first + at as u64;
        let call = self.calls.get_mut(at)?;
        call.stage = Stage::InFlight;
        self.send_from = sequence + 1;
        self.in_flight += 1;
        let identity = SessionCall { session, sequence, acknowledged: self.first - 1 };
        let request = call.condition.request(call.content.clone(), Some(Identity::Session(identity)));
        let deadline = call.caller.as_ref().map_or(now + FILLER_TIMEOUT, |caller| caller.deadline);
        Some((sequence, request, deadline))
    }

    /// Returns the first numbered call that must be sent again. If its caller has gone, the call is not
    /// retried; its number is used up if necessary.
    fn next_kept(&mut self) -> Option<usize> {
        let mut at = usize::try_from(self.send_from.saturating_sub(self.first)).ok()?;
        loop {
            let call = self.calls.get_mut(at)?;
            if call.stage != Stage::Kept {
                at += 1;
                continue;
            }
            if call.caller.take_if(|caller| caller.answer.is_closed()).is_some() {
                call.fill();
                self.give_back();
                continue;
            }
            return Some(at);
        }
    }

    /// Returns the next call to be numbered. Calls whose callers have gone are never sent.
    fn next_waiting(&mut self) -> Option<Job> {
        loop {
            let job = self.waiting.front()?;
            if job.answer.is_closed() {
                self.waiting.pop_front();
                continue;
            }
            if job.permit.is_some() {
                return self.waiting.pop_front();
            }
            let size = u32::try_from(job.content.bytes()).unwrap_or(u32::MAX).min(IN_FLIGHT_BYTES);
            // Without a permit, the call waits until a response frees one.
            let permit = self.bytes.clone().try_acquire_many_owned(size).ok()?;
            return self.waiting.pop_front().map(|job| Job { permit: Some(permit), ..job });
        }
    }

    /// Handles the response to an attempt.
    pub(super) fn answered(&mut self, sequence: u64, attempt: Attempt, now: Instant) -> Next {
        let at = sequence.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        let Some(call) = at.and_then(|at| self.calls.get_mut(at)) else { return Next::GoOn };
        if call.stage != Stage::InFlight {
            return Next::GoOn;
        }
        self.in_flight -= 1;
        call.stage = Stage::Kept;
        let error = match attempt {
            Attempt::Appended(appended) => return self.settle(sequence, Ok(appended)),
            Attempt::NotSent(error) => error,
            Attempt::OutOfTurn { due, error } => {
                // A log that was recovered without its last entries knows fewer of the session's numbers than were
                // acknowledged. No later one will ever be the next.
                self.expired |= due < self.first;
                error
            }
            Attempt::Lost(error) => {
                call.maybe = true;
                error
            }
            Attempt::Failed(error) => match judge(&error) {
                Judged::UnexpectedIndex { tail } => {
                    return self.settle(sequence, Err(AppendError::UnexpectedIndex { tail }));
                }
                // Either this is a filler, and the original call has used its number; or another client uses
                // the same session.
                Judged::Reused => return self.settle(sequence, Err(AppendError::NotAppended(error))),
                Judged::Forgotten if error.reason == Reason::SessionExpired => {
                    self.expired = true;
                    error
                }
                Judged::Forgotten => return self.settle(sequence, Err(AppendError::OutcomeUnknown(error))),
                Judged::Rejected => {
                    let maybe = call.maybe;
                    call.end(Err(ended(error.clone(), maybe)));
                    error
                }
                Judged::Maybe => {
                    call.maybe = true;
                    error
                }
                Judged::MayPass => error,
            },
        };
        let hint = error.retry_after;
        // A response at the deadline is final for the caller, even if it suggests a retry.
        if call.caller.as_ref().is_some_and(|caller| caller.deadline <= now) {
            let maybe = call.maybe;
            call.end(Err(ended(error.clone(), maybe)));
        }
        if call.caller.is_none() {
            call.fill();
        }
        self.last_error = Some(error);
        self.flow = Flow::Draining;
        self.give_back();
        self.drained(hint)
    }

    /// Records the log's decision about a call. Calls are dropped here, and soon forgotten by the log, once
    /// all earlier ones are decided too.
    fn settle(&mut self, sequence: u64, outcome: Result<Appended, AppendError>) -> Next {
        let at = sequence.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        if let Some(call) = at.and_then(|at| self.calls.get_mut(at)) {
            call.stage = Stage::Settled;
            call.end(outcome);
        }
        while self.calls.front().is_some_and(|call| call.stage == Stage::Settled) {
            self.calls.pop_front();
            self.first += 1;
        }
        self.drained(None)
    }

    /// Handles a broken stream: the outcome of every call in flight is unknown.
    pub(super) fn cut(&mut self, error: &RequestError) {
        for call in self.calls.iter_mut().filter(|call| call.stage == Stage::InFlight) {
            call.stage = Stage::Kept;
            call.maybe = true;
            if call.caller.is_none() {
                call.fill();
            }
        }
        self.in_flight = 0;
        self.flow = Flow::Draining;
        self.last_error = Some(error.clone());
        // The pump waits before it opens the next stream.
        let _ = self.drained(None);
    }

    /// When [`Ordered::expire`] must run next.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.look_at
    }

    /// Answers callers whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) {
        let last = self.last_error.clone();
        let mut look_at: Option<Instant> = None;
        let mut later = |at: Instant| look_at = Some(look_at.map_or(at, |least| least.min(at)));
        for call in &mut self.calls {
            let Some(caller) = &call.caller else { continue };
            // The member answers at the deadline, so wait a moment for what it says.
            let at = if call.stage == Stage::InFlight { caller.deadline + GRACE } else { caller.deadline };
            if at > now {
                later(at);
                continue;
            }
            let error = match &last {
                Some(error) if call.stage != Stage::InFlight => error.clone(),
                _ => no_answer(),
            };
            let unknown = call.maybe || call.stage == Stage::InFlight;
            call.end(Err(ended(error, unknown)));
            if call.stage == Stage::Kept {
                call.fill();
            }
        }
        let mut kept = VecDeque::with_capacity(self.waiting.len());
        for job in self.waiting.drain(..) {
            if job.deadline > now {
                later(job.deadline);
                kept.push_back(job);
            } else {
                let error = last.clone().unwrap_or_else(too_slow);
                drop(job.answer.send(Err(AppendError::NotAppended(error))));
            }
        }
        self.waiting = kept;
        self.look_at = look_at;
        self.give_back();
    }

    /// Fails all calls, because none of them can succeed any more.
    pub(super) fn abandon(&mut self, error: &RequestError) {
        for mut call in self.calls.drain(..) {
            let maybe = call.maybe || call.stage == Stage::InFlight;
            call.end(Err(ended(error.clone(), maybe)));
        }
        for job in self.waiting.drain(..) {
            drop(job.answer.send(Err(ended(error.clone(), false))));
        }
    }

    /// Gives back the numbers of fillers at the end, if no attempt can have been appended.
    fn give_back(&mut self) {
        let unused = |call: &Call| call.caller.is_none() && call.stage == Stage::Kept && !call.maybe;
        while self.calls.back().is_some_and(unused) {
            self.calls.pop_back();
        }
    }

    /// After a failure, resumes sending once all attempts in flight are answered.
    fn drained(&mut self, hint: Option<Duration>) -> Next {
        if self.in_flight > 0 || self.flow == Flow::Open {
            return Next::GoOn;
        }
        self.flow = Flow::Open;
        self.send_from = self.first;
        if !self.expired {
            return if self.calls.is_empty() { Next::GoOn } else { Next::Pause(hint) };
        }
        self.expired = false;
        self.session = None;
        let error = self.last_error.clone().unwrap_or_else(|| transport("the session has expired"));
        let mut again = VecDeque::new();
        for mut call in std::mem::take(&mut self.calls) {
            if call.maybe {
                call.end(Err(AppendError::OutcomeUnknown(error.clone())));
            }
            if let Some(Caller { deadline, answer, permit }) = call.caller.take() {
                let Call { content, condition, .. } = call;
                again.push_back(Job { content, condition, deadline, answer, permit });
            }
        }
        again.append(&mut self.waiting);
        self.waiting = again;
        Next::GoOn
    }
}
