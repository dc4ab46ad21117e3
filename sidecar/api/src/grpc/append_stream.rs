//! Groups of appends on one stream. Each response carries its request's id, and is sent as soon as it is known.

use super::{Adapter, middleware};
use crate::failure;
use crate::service::RequestContext;
use crate::service::appends::group::AdmittedGroup;
use crate::service::scope::Remote;
use futures::future::OptionFuture;
use futures::{Stream, StreamExt};
use std::collections::{BTreeSet, HashMap};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use synod_log::RequestId;
use synod_member::replica::driver::{CommandOutcome, GroupOutcome, Handle};
use synod_net::connections::REASON_OK;
use synod_net::runtime::task::spawn;
use synod_proto::v1::{
    self, AppendOutcome, AppendStreamRequest, AppendStreamResponse, Failure, Reason, Resource,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

/// Name of one append of a stream in the metrics.
pub(crate) const STREAMED_APPEND: &str = "Log.AppendStream (one append)";
/// Maximum number of pending appends on one stream; no more are read until some complete.
const MAX_PENDING: usize = 8_192;
/// Largest number of outcomes that wait for a slow client.
const MAX_QUEUED_OUTCOMES: u32 = 1_024;

/// A response, and its share of [`MAX_QUEUED_OUTCOMES`].
type QueuedResponse = (Result<AppendStreamResponse, Status>, Option<OwnedSemaphorePermit>);

pub(crate) type Responses = Pin<Box<dyn Stream<Item = Result<AppendStreamResponse, Status>> + Send>>;

pub(super) fn serve(
    adapter: Adapter,
    context: RequestContext,
    requests: Streaming<AppendStreamRequest>,
) -> Responses {
    let (responses, stream) = mpsc::unbounded_channel();
    let (outcomes, completions) = mpsc::unbounded_channel();
    let handle = adapter.service.shared.handle();
    let worker = StreamWorker {
        adapter,
        context,
        handle,
        responses,
        outcomes,
        queue_permits: Arc::new(Semaphore::new(MAX_QUEUED_OUTCOMES as usize)),
        pending: HashMap::new(),
        pending_appends: 0,
        deadlines: BTreeSet::new(),
        final_status: None,
    };
    spawn(worker.run(requests, completions));
    Box::pin(UnboundedReceiverStream::new(stream).map(|(response, _permit)| response))
}

/// Serves one stream. The limit of appends in flight bounds the outcomes, and `queue_permits` the responses.
struct StreamWorker {
    adapter: Adapter,
    context: RequestContext,
    handle: Handle,
    responses: mpsc::UnboundedSender<QueuedResponse>,
    queue_permits: Arc<Semaphore>,
    outcomes: mpsc::UnboundedSender<GroupOutcome>,
    pending: HashMap<u64, PendingRequest>,
    /// The number of appends in `pending`.
    pending_appends: usize,
    deadlines: BTreeSet<(Instant, u64)>,
    /// The status that ends the stream once every request that was read has its response.
    final_status: Option<Status>,
}

/// A request that was submitted to the core and has no response yet.
struct PendingRequest {
    appends: AdmittedGroup,
    request: RequestId,
    submitted_at: Instant,
    deadline: Option<Instant>,
}

impl StreamWorker {
    async fn run(
        mut self,
        mut requests: Streaming<AppendStreamRequest>,
        mut completions: mpsc::UnboundedReceiver<GroupOutcome>,
    ) {
        let mut open = true;
        let shared = self.adapter.service.shared.clone();
        let remote = self.context.remote.clone();
        let mut drained = pin!(OptionFuture::from(remote.as_ref().map(Remote::drained)));
        // Created once, so that each request does not register and remove a timer and three waiters.
        let (handle, responses) = (self.handle.clone(), self.responses.clone());
        let (mut stopping, mut core_ended) = (pin!(shared.stopped()), pin!(handle.stopped()));
        let (mut client_gone, mut timer) =
            (pin!(responses.closed()), pin!(tokio::time::sleep(Duration::ZERO)));
        while open || !self.pending.is_empty() {
            let first_deadline = self.deadlines.first().map(|(at, _)| *at);
            if let Some(at) = first_deadline.filter(|at| *at < timer.deadline() || timer.is_elapsed()) {
                timer.as_mut().reset(at);
            }
            let has_capacity = open && self.pending_appends < MAX_PENDING;
            let alive = tokio::select! {
                Some((id, outcome)) = completions.recv() => self.complete_all((id, outcome), &mut completions).await,
                request = requests.message(), if has_capacity => match request {
                    Ok(Some(request)) => self.submit(request).await,
                    // The client sends nothing more, but still waits for responses.
                    Ok(None) => {
                        open = false;
                        true
                    }
                    // Nothing after this can be read; requests that were read before continue.
                    Err(status) => {
                        self.final_status = Some(middleware::add_details(&status).unwrap_or(status));
                        open = false;
                        true
                    }
                },
                () = &mut timer, if first_deadline.is_some() => {
                    self.expire();
                    true
                }
                () = &mut stopping, if open => {
                    self.stop_reading();
                    open = false;
                    true
                }
                Some(why) = &mut drained, if open && remote.is_some() => {
                    self.drain(why);
                    open = false;
                    true
                }
                () = &mut core_ended => {
                    if open {
                        self.stop_reading();
                    }
                    self.abandon().await;
                    false
                }
                () = &mut client_gone => false,
            };
            if !alive {
                break;
            }
        }
        for waiting in self.pending.values() {
            self.handle.cancel(waiting.request);
        }
        if let Some(status) = self.final_status.take() {
            // The client may be gone.
            drop(self.responses.send((Err(status), None)));
        }
    }

    /// Sends a response that counts as `weight` outcomes; returns `false` if the client is gone.
    async fn respond(&self, response: AppendStreamResponse, weight: usize) -> bool {
        let weight = u32::try_from(weight).unwrap_or(u32::MAX).min(MAX_QUEUED_OUTCOMES);
        // If the client is gone, the queue is dropped with its permits.
        let permit = self.queue_permits.clone().acquire_many_owned(weight).await.ok();
        self.responses.send((Ok(response), permit)).is_ok()
    }

    async fn fail(&self, id: u64, failure: Failure) -> bool {
        self.adapter.metrics.count(STREAMED_APPEND, failure.kind().word(), 1);
        self.respond(
            AppendStreamResponse { request_id: id, failure: Some(failure.of_append()), outcomes: Vec::new() },
            1,
        )
        .await
    }

    /// Responds to a request, given the outcomes of its proposed appends.
    async fn finish(&self, id: u64, appends: AdmittedGroup, proposed: Vec<CommandOutcome>) -> bool {
        let outcomes = appends.finish(&self.handle, proposed);
        let reason = |outcome: &AppendOutcome| outcome.failure.as_ref().map(Failure::kind);
        for alike in outcomes.chunk_by(|one, next| reason(one) == reason(next)) {
            let word = reason(&alike[0]).map_or(REASON_OK, |reason| reason.word());
            self.adapter.metrics.count(STREAMED_APPEND, word, alike.len() as u64);
        }
        let weight = outcomes.len();
        self.respond(AppendStreamResponse { request_id: id, failure: None, outcomes }, weight).await
    }

    async fn submit(&mut self, request: AppendStreamRequest) -> bool {
        let AppendStreamRequest { request_id: id, timeout_ms, appends: group } = request;
        // This check comes first: a response with this id must belong to the only request that has it.
        if self.pending.contains_key(&id) {
            let message =
                format!("request_id {id} belongs to a request that is still in flight: use another");
            // The client could not tell the responses apart, so the stream ends.
            self.final_status = Some(failure::rejected(Reason::Invalid, message).into());
            return false;
        }
        if group.is_empty() {
            let message = "the message has no valid `appends`, or a field that is unknown to this member: use a client for the log's version";
            return self.fail(id, failure::rejected(Reason::Invalid.of(Resource::Request), message)).await;
        }
        let (appends, operations) =
            match self.adapter.service.prepare_group(&self.context, &self.handle, &group).await {
                Ok(prepared) => prepared,
                Err(failure) => return self.fail(id, failure.into_failure()).await,
            };
        let count = operations.len();
        if count == 0 {
            return self.finish(id, appends, Vec::new()).await;
        }
        let request = match self.handle.propose_group(
            operations,
            appends.unproposed_bytes,
            id,
            self.outcomes.clone(),
        ) {
            Ok(request) => request,
            Err(rejection) => return self.finish(id, appends, vec![Err(rejection); count]).await,
        };
        let submitted_at = Instant::now();
        let deadline = (timeout_ms > 0).then(|| submitted_at + Duration::from_millis(u64::from(timeout_ms)));
        self.deadlines.extend(deadline.map(|at| (at, id)));
        self.pending_appends += appends.count();
        self.pending.insert(id, PendingRequest { appends, request, submitted_at, deadline });
        true
    }

    /// Responds with `first` and all outcomes that are ready after it.
    async fn complete_all(
        &mut self,
        first: GroupOutcome,
        completions: &mut mpsc::UnboundedReceiver<GroupOutcome>,
    ) -> bool {
        for (id, outcome) in std::iter::once(first).chain(std::iter::from_fn(|| completions.try_recv().ok()))
        {
            if !self.complete(id, outcome).await {
                return false;
            }
        }
        true
    }

    async fn complete(&mut self, id: u64, outcomes: Vec<CommandOutcome>) -> bool {
        let Some(PendingRequest { appends, submitted_at, deadline, .. }) = self.pending.remove(&id) else {
            return true;
        };
        self.adapter.metrics.time(STREAMED_APPEND, submitted_at);
        if let Some(at) = deadline {
            self.deadlines.remove(&(at, id));
        }
        self.pending_appends -= appends.count();
        self.finish(id, appends, outcomes).await
    }

    /// Cancels requests that have passed their deadline; the core's response to the cancellation is their outcome.
    fn expire(&mut self) {
        let now = Instant::now();
        while let Some(&(at, id)) = self.deadlines.first()
            && at <= now
        {
            self.deadlines.pop_first();
            if let Some(waiting) = self.pending.get(&id) {
                self.handle.cancel(waiting.request);
            }
        }
    }

    /// Ends the stream with an error once every request that was read has its response: the client may have sent more.
    fn stop_reading(&mut self) {
        self.final_status.get_or_insert_with(|| failure::stopping().into());
    }

    /// Ends the stream with `why` once the appends in flight have their responses.
    fn drain(&mut self, why: Failure) {
        // They would wait for a leader here, while another member may have one.
        if why.reason() == Reason::NoLeader {
            self.pending.values().for_each(|pending| self.handle.cancel(pending.request));
        }
        self.final_status = Some(Failure { outcome: v1::Outcome::Unknown.into(), ..why }.into());
    }

    /// Called when the core has ended: whether it proposed the pending requests is unknown.
    async fn abandon(&mut self) {
        for (id, pending) in std::mem::take(&mut self.pending) {
            if !self.finish(id, pending.appends, Vec::new()).await {
                return;
            }
        }
    }
}
