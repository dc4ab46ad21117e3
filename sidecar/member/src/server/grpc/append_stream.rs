//! Many appends on one stream. Each response carries its request's tag, and is sent as soon as it is known.

use crate::connections::DONE;
use crate::driver::{CallOutcome, CallReply, Handle};
use crate::server::{Guard, convert, excluded, failure, middleware, repeated};
use crate::shared::Shared;
use futures::Stream;
use std::collections::{BTreeSet, HashMap};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::RequestId;
use synod_proto::v1::{
    AppendStreamRequest, AppendStreamResponse, Failure, Reason, append_stream_response::Outcome,
};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Name of one append of a stream in the metrics.
pub(crate) const STREAMED: &str = "Log.AppendStream (one append)";
/// Largest number of unanswered requests on one stream; no more are read until some are answered.
const UNANSWERED: usize = 8_192;
/// Largest number of responses that wait for a slow client.
const WAITING_ANSWERS: usize = 1_024;

pub(crate) type Answers = Pin<Box<dyn Stream<Item = Result<AppendStreamResponse, Status>> + Send>>;

pub(crate) fn serve(shared: Arc<Shared>, guard: Guard, requests: Streaming<AppendStreamRequest>) -> Answers {
    let (answers, stream) = mpsc::channel(WAITING_ANSWERS);
    let (outcomes, known) = mpsc::unbounded_channel();
    let handle = shared.handle();
    let serving = Serving {
        shared,
        guard,
        handle,
        answers,
        outcomes,
        unanswered: HashMap::new(),
        deadlines: BTreeSet::new(),
        last_word: None,
    };
    tokio::spawn(serving.run(requests, known));
    Box::pin(ReceiverStream::new(stream))
}

/// Serves one stream. The limit of appends in flight bounds the outcomes, and their
/// channel bounds the responses.
struct Serving {
    shared: Arc<Shared>,
    guard: Guard,
    handle: Handle,
    answers: mpsc::Sender<Result<AppendStreamResponse, Status>>,
    outcomes: mpsc::UnboundedSender<(u64, CallOutcome)>,
    unanswered: HashMap<u64, Unanswered>,
    deadlines: BTreeSet<(Instant, u64)>,
    /// The status that ends the stream once everything that was read is answered.
    last_word: Option<Status>,
}

/// A request that the core has taken.
struct Unanswered {
    request: RequestId,
    taken: Instant,
    deadline: Option<Instant>,
}

impl Serving {
    async fn run(
        mut self,
        mut requests: Streaming<AppendStreamRequest>,
        mut known: mpsc::UnboundedReceiver<(u64, CallOutcome)>,
    ) {
        let mut open = true;
        let shared = self.shared.clone();
        while open || !self.unanswered.is_empty() {
            let first_deadline = self.deadlines.first().map(|(at, _)| *at);
            let room = open && self.unanswered.len() < UNANSWERED;
            let alive = tokio::select! {
                Some((tag, outcome)) = known.recv() => self.settle(tag, outcome).await,
                request = requests.message(), if room => match request {
                    Ok(Some(request)) => self.take(request).await,
                    // The client sends nothing more, but still waits for answers.
                    Ok(None) => {
                        open = false;
                        true
                    }
                    // Nothing after this can be read; requests that were read before continue.
                    Err(status) => {
                        self.last_word = Some(middleware::explain(&status).unwrap_or(status));
                        open = false;
                        true
                    }
                },
                () = until(first_deadline) => {
                    self.expire();
                    true
                }
                () = shared.stopped(), if open => {
                    self.leave_unread();
                    open = false;
                    true
                }
                () = self.handle.stopped() => {
                    if open {
                        self.leave_unread();
                    }
                    self.abandon().await;
                    false
                }
                () = self.answers.closed() => false,
            };
            if !alive {
                break;
            }
        }
        for waiting in self.unanswered.values() {
            self.handle.cancel(waiting.request);
        }
        if let Some(status) = self.last_word.take() {
            // The client may be gone.
            drop(self.answers.send(Err(status)).await);
        }
    }

    /// Sends a response; returns `false` if the client is gone.
    async fn answer(&self, tag: u64, outcome: Outcome) -> bool {
        let reason = match &outcome {
            Outcome::Appended(_) => DONE,
            Outcome::Failure(failure) => failure.reason().word(),
        };
        self.guard.calls.count(STREAMED, reason);
        self.answers.send(Ok(AppendStreamResponse { tag, outcome: Some(outcome) })).await.is_ok()
    }

    async fn fail(&self, tag: u64, failure: Failure) -> bool {
        self.answer(tag, Outcome::Failure(failure.of_append())).await
    }

    async fn take(&mut self, request: AppendStreamRequest) -> bool {
        let AppendStreamRequest { tag, append, timeout_ms } = request;
        // This check comes first: a response with this tag must belong to the only request that has it.
        if self.unanswered.contains_key(&tag) {
            let message = format!("tag {tag} is of a request that is not answered yet: use another");
            // The client could not tell the responses apart, so the stream ends.
            self.last_word = Some(failure::status(failure::rejected(Reason::Tag, message)));
            return false;
        }
        if let Some(failure) = excluded(&self.shared) {
            return self.fail(tag, failure).await;
        }
        let Some(append) = append else {
            let failure =
                failure::rejected(Reason::Malformed, "the request holds no append that can be read");
            return self.fail(tag, failure).await;
        };
        let append = match convert::append(append) {
            Ok(append) => append,
            Err(failure) => return self.fail(tag, *failure).await,
        };
        if let Err(failure) = self.guard.may_append() {
            return match repeated(&self.handle, &append).await {
                Some(appended) => self.answer(tag, Outcome::Appended(appended)).await,
                None => self.fail(tag, *failure).await,
            };
        }
        let reply = CallReply::Tagged(tag, self.outcomes.clone());
        match self.handle.call(append, reply) {
            Ok(request) => {
                let taken = Instant::now();
                let deadline = (timeout_ms > 0).then(|| taken + Duration::from_millis(u64::from(timeout_ms)));
                self.unanswered.insert(tag, Unanswered { request, taken, deadline });
                if let Some(at) = deadline {
                    self.deadlines.insert((at, tag));
                }
                true
            }
            Err((rejection, _)) => self.fail(tag, failure::rejection_of_append(&rejection)).await,
        }
    }

    async fn settle(&mut self, tag: u64, outcome: CallOutcome) -> bool {
        let Some(Unanswered { taken, deadline, .. }) = self.unanswered.remove(&tag) else { return true };
        self.guard.calls.time(STREAMED, taken);
        if let Some(at) = deadline {
            self.deadlines.remove(&(at, tag));
        }
        let outcome = match outcome {
            Ok(reply) => match convert::appended(reply) {
                Some(appended) => Outcome::Appended(appended),
                None => unreachable!("the core answered an append with {reply:?}"),
            },
            Err(rejection) => Outcome::Failure(failure::rejection_of_append(&rejection)),
        };
        self.answer(tag, outcome).await
    }

    /// Cancels requests that have passed their deadline; the core's answer to that is their outcome.
    fn expire(&mut self) {
        let now = Instant::now();
        while let Some(&(at, tag)) = self.deadlines.first()
            && at <= now
        {
            self.deadlines.pop_first();
            if let Some(waiting) = self.unanswered.get(&tag) {
                self.handle.cancel(waiting.request);
            }
        }
    }

    /// Ends the stream with an error once everything that was read is answered: the client may have sent more.
    fn leave_unread(&mut self) {
        self.last_word.get_or_insert_with(|| failure::status(failure::stopping()));
    }

    /// Called when the core has ended: whether it proposed the unanswered requests is unknown.
    async fn abandon(&mut self) {
        for (tag, _) in std::mem::take(&mut self.unanswered) {
            if !self.fail(tag, failure::stopping()).await {
                return;
            }
        }
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
