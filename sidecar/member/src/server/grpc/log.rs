//! The log service on the socket.

use super::append_stream;
use crate::connections::{Caller, PagePermitExtension, ResponseMemory};
use crate::server::middleware::WithErrorDetails;
use crate::server::read::consistency;
use crate::server::read::flow_control;
use crate::server::read::flow_control::with_flow_control;
use crate::server::read::pages;
use crate::server::read::pages::{PAGE, PageReader};
use crate::server::read::subscription;
use crate::server::read::subscription::Subscription;
use crate::server::{Guard, convert, deadline, duplicate_response, ensure_active, failure, trace_headers};
use crate::shared::Shared;
use crate::spans::Trace;
use futures::{Stream, TryStreamExt};
use std::pin::Pin;
use std::sync::Arc;
use synod_paxos::system::Reply;
use synod_paxos::value::Operation;
use synod_paxos::{Index, SessionId};
use synod_proto::v1::log_server::{Log, LogServer};
use synod_proto::v1::{
    AppendRequest, AppendResponse, AppendStreamRequest, CloseSessionRequest, CloseSessionResponse, Entry,
    OpenSessionRequest, OpenSessionResponse, ReadRequest, ReadResponse, Reason, SubscribeRequest,
    SubscribeResponse, TailRequest, TailResponse,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

/// Largest message that is read, in bytes: more than a valid call can have.
const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// Approximate limits of the largest page that can be requested: entries and bytes.
const MAX_PAGE: (usize, usize) = (4_096, 1 << 20);

pub(crate) type Messages = Pin<Box<dyn Stream<Item = Result<SubscribeResponse, Status>> + Send>>;

/// Approximate memory that an entry of a page takes besides its payload, in bytes.
const ENTRY_OVERHEAD: usize = 96;

/// Approximate memory that a header takes besides its name and value, in bytes.
const HEADER_OVERHEAD: usize = 96;

/// Approximate memory that the headers of an entry take, in bytes.
fn headers(entry: &Entry) -> usize {
    entry.headers.iter().map(|(name, value)| name.len() + value.len() + HEADER_OVERHEAD).sum()
}

/// The service on one member's socket.
#[derive(Clone)]
pub struct LogService {
    shared: Arc<Shared>,
    guard: Guard,
}

impl LogService {
    /// The service, for a router.
    pub fn server(shared: Arc<Shared>, guard: Guard) -> WithErrorDetails<LogServer<LogService>> {
        let service = LogServer::new(LogService::new(shared.clone(), guard));
        WithErrorDetails::new(service.max_decoding_message_size(MAX_MESSAGE_BYTES), shared)
    }

    /// The service itself, for callers in this process.
    pub(crate) fn new(shared: Arc<Shared>, guard: Guard) -> LogService {
        LogService { shared, guard }
    }

    /// Executes an operation through the log.
    async fn call(&self, operation: Operation, deadline: Instant) -> Result<Reply, Status> {
        ensure_active(&self.shared)?;
        self.guard.may_append().map_err(|failure| failure::status(*failure))?;
        let outcome = self.shared.handle().call_and_wait(operation, Some(deadline)).await;
        outcome.map_err(|error| failure::status(failure::request_error(&error)))
    }
}

#[tonic::async_trait]
impl Log for LogService {
    type AppendStreamStream = append_stream::Responses;
    type SubscribeStream = Messages;

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        ensure_active(&self.shared)?;
        let trace = request.extensions().get::<Trace>().cloned();
        let append = convert::append(request.into_inner());
        let append = append.map_err(|failure| failure::status(failure.of_append()))?;
        let handle = self.shared.handle();
        let append = trace_headers::inject(append, trace.as_ref(), handle.summary().settings.as_ref());
        if let Err(failure) = self.guard.may_append() {
            let repeated = duplicate_response(&handle, &append).await;
            return repeated.map(Response::new).ok_or_else(|| failure::status(failure.of_append()));
        }
        let outcome = handle.call_and_wait(append, Some(deadline)).await;
        let reply = outcome.map_err(|error| failure::status(failure::append_error(&error)))?;
        match convert::appended(reply) {
            Some(appended) => Ok(Response::new(appended)),
            None => unreachable!("the core answered an append with {reply:?}"),
        }
    }

    async fn open_session(
        &self,
        request: Request<OpenSessionRequest>,
    ) -> Result<Response<OpenSessionResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let user = Caller::of(request.extensions())?.uid();
        let report = self.shared.handle().status().await;
        let settings =
            report.map_err(|error| failure::status(failure::request_error(&error)))?.status.settings;
        if let Some(settings) = &settings {
            self.guard.sessions.may_open(user, settings).map_err(|failure| failure::status(*failure))?;
        }
        match self.call(Operation::OpenSession, deadline).await? {
            Reply::SessionOpened(session) => {
                self.guard.sessions.opened(user, session);
                Ok(Response::new(OpenSessionResponse { session: session.0 }))
            }
            other => unreachable!("the core opened a session with {other:?}"),
        }
    }

    async fn close_session(
        &self,
        request: Request<CloseSessionRequest>,
    ) -> Result<Response<CloseSessionResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let session = SessionId(request.into_inner().session);
        self.call(Operation::CloseSession { session }, deadline).await?;
        self.guard.sessions.closed(session);
        Ok(Response::new(CloseSessionResponse {}))
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<AppendStreamRequest>>,
    ) -> Result<Response<append_stream::Responses>, Status> {
        // The response's headers would name no log, and the stream's later appends would go to an unknown one.
        if self.shared.cluster().is_none() {
            return Err(failure::status(crate::server::log_id::no_log(&self.shared).of_append()));
        }
        let responses = append_stream::serve(self.shared.clone(), self.guard.clone(), request.into_inner());
        Ok(Response::new(responses))
    }

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<ReadResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let ReadRequest { from, limit, max_bytes, reverse, consistency } = request.into_inner();
        let read_permit = self.guard.read_permit().map_err(|failure| failure::status(*failure))?;
        if from == 0 && !reverse {
            let message = "indexes begin at 1: read from 1 for the whole log";
            return Err(failure::status(failure::rejected(Reason::Index, message)));
        }
        let (handle, last) = consistency::read_point(&self.shared, consistency, deadline).await?;
        let clamp = |wanted: u64, default: usize, max: usize| match wanted {
            0 => default,
            wanted => usize::try_from(wanted).unwrap_or(max).min(max),
        };
        let entries = clamp(limit, PAGE.0, MAX_PAGE.0);
        let bounds = (entries, clamp(u64::from(max_bytes), PAGE.1, MAX_PAGE.1));
        let page_permit = pages::acquire_permit().await;
        let (entries, next) = if reverse {
            let newest = if from == 0 { last } else { last.min(Index(from)) };
            let entries = match newest < handle.first_index() {
                true => Vec::new(),
                false => PageReader::page_backwards(&handle, newest, bounds).await?,
            };
            // When reading backwards, nothing follows the first retained entry.
            let next = entries.last().map_or(0, |oldest| oldest.index - 1);
            (entries, if Index(next) < handle.first_index() { 0 } else { next })
        } else {
            let mut reader = PageReader { handle: handle.clone(), next: Index(from) };
            reader.check_retained()?;
            let entries = match reader.next > last {
                true => Vec::new(),
                false => reader.page(last, bounds).await?,
            };
            (entries, reader.next.0)
        };
        let first_index = handle.first_index().0;
        let bytes = entries.iter().map(|entry| entry.payload.len() + ENTRY_OVERHEAD + headers(entry)).sum();
        let mut response = Response::new(ReadResponse { entries, next, first_index, last_index: last.0 });
        // A page stays in memory until the client has read it.
        response.extensions_mut().insert(ResponseMemory { bytes, read_permit: Some(Arc::new(read_permit)) });
        if let Some(page_permit) = page_permit {
            response.extensions_mut().insert(PagePermitExtension(Arc::new(page_permit)));
        }
        Ok(response)
    }

    async fn subscribe(&self, request: Request<SubscribeRequest>) -> Result<Response<Messages>, Status> {
        let deadline = deadline::of(request.metadata());
        let permit = self.guard.subscriber_permit().map_err(|failure| failure::status(*failure))?;
        let trace = request.extensions().get::<Trace>().cloned();
        let subscriber =
            Subscription::begin(self.shared.clone(), request.into_inner(), permit, deadline).await?;
        let messages =
            futures::stream::try_unfold((subscriber, trace), |(mut subscriber, trace)| async move {
                let message = subscriber.message().await?;
                if let Some((message, _)) = &message {
                    trace_headers::delivered(message, trace.as_ref());
                }
                Ok(message.map(|message| (message, (subscriber, trace))))
            });
        let messages =
            with_flow_control(messages, flow_control::SLOW_READER_TIMEOUT, subscription::slow_reader);
        Ok(Response::new(Box::pin(messages.map_ok(|(message, _page_permit)| message))))
    }

    async fn tail(&self, request: Request<TailRequest>) -> Result<Response<TailResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let _permit = self.guard.read_permit().map_err(|failure| failure::status(*failure))?;
        let consistency = request.into_inner().consistency;
        let (handle, last) = consistency::read_point(&self.shared, consistency, deadline).await?;
        Ok(Response::new(TailResponse { last_index: last.0, first_index: handle.first_index().0 }))
    }
}
