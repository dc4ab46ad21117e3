//! The consumers service on the socket: durable, named positions that hold back trimming.
//!
//! All calls are idempotent: a position moves back only by an explicit seek, and a
//! removed one stays removed.

use crate::driver::{ApplicationState, Handle, RequestError};
use crate::server::middleware::WithErrorDetails;
use crate::server::read::consistency;
use crate::server::{Guard, deadline, failure};
use crate::shared::Shared;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::system::{CallRejected, Reply};
use synod_paxos::value::Operation;
use synod_paxos::{Index, Rejection};
use synod_proto::v1::consumers_server::{Consumers, ConsumersServer};
use synod_proto::v1::{
    AdvanceConsumerRequest, AdvanceConsumerResponse, Consumer, GetConsumerRequest, GetConsumerResponse,
    ListConsumersRequest, ListConsumersResponse, Reason, RegisterConsumerRequest, RegisterConsumerResponse,
    RemoveConsumerRequest, RemoveConsumerResponse, SeekConsumerRequest, SeekConsumerResponse,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Largest message that is read, in bytes: a name and a number need less.
const MAX_MESSAGE_BYTES: usize = 4 << 10;

/// The service on one member's socket.
#[derive(Clone)]
pub struct ConsumersService {
    shared: Arc<Shared>,
    guard: Guard,
}

impl ConsumersService {
    /// The service, for a router.
    pub fn server(shared: Arc<Shared>, guard: Guard) -> WithErrorDetails<ConsumersServer<ConsumersService>> {
        let service = ConsumersServer::new(ConsumersService::new(shared.clone(), guard));
        WithErrorDetails::new(service.max_decoding_message_size(MAX_MESSAGE_BYTES), shared)
    }

    /// The service itself, for callers in this process.
    pub(crate) fn new(shared: Arc<Shared>, guard: Guard) -> ConsumersService {
        ConsumersService { shared, guard }
    }

    /// Sets a position. Returns the resulting one, and whether the call registered the consumer.
    async fn set(&self, operation: Operation, deadline: Instant) -> Result<(u64, bool), ConsumerError> {
        match self.shared.handle().call_and_wait(operation, Some(deadline)).await {
            Ok(Reply::ConsumerSet(index)) => Ok((index.0, false)),
            Ok(Reply::ConsumerCreated(index)) => Ok((index.0, true)),
            Ok(other) => unreachable!("the core answered a consumer with {other:?}"),
            Err(error) => Err(ConsumerError(error)),
        }
    }

    /// Number of entries after a position.
    fn lag(&self, index: u64) -> u64 {
        self.shared.handle().position().index.0.saturating_sub(index)
    }

    async fn positions(&self, handle: &Handle) -> Result<ApplicationState, Status> {
        handle.application().await.map_err(|error| failure::status(failure::request_error(&error)))
    }
}

/// The error of a consumer operation.
struct ConsumerError(RequestError);

impl ConsumerError {
    fn status(&self) -> Status {
        failure::status(failure::request_error(&self.0))
    }

    /// The first index of the log, if the operation was rejected because the log begins later than expected.
    fn first_index(&self) -> Option<Index> {
        match &self.0 {
            RequestError::Rejected(Rejection::Consumer(CallRejected::Compacted { first })) => Some(*first),
            _ => None,
        }
    }
}

#[tonic::async_trait]
impl Consumers for ConsumersService {
    async fn register(
        &self,
        request: Request<RegisterConsumerRequest>,
    ) -> Result<Response<RegisterConsumerResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let RegisterConsumerRequest { name, index, expiry } = request.into_inner();
        let expiry = expiry.map(|expiry| synod_proto::span(&expiry).unwrap_or(Duration::MAX));
        // A new position can only hold back trimming, which would free space.
        self.guard.may_append().map_err(|failure| failure::status(*failure))?;
        let from_first_retained = index.is_none();
        let mut wanted = index.map_or_else(|| self.shared.handle().first_index().previous(), Index);
        loop {
            let (name, index) = (name.clone(), wanted);
            let operation = match expiry {
                None => Operation::SetConsumer { name, index },
                Some(expiry) => Operation::LeaseConsumer { name, index, expiry },
            };
            match self.set(operation, deadline).await {
                Ok((index, created)) => {
                    let lag = self.lag(index);
                    return Ok(Response::new(RegisterConsumerResponse { index, created, lag }));
                }
                // The log was trimmed in the meantime. Its start only moves forward, so the loop ends.
                Err(rejected) => match rejected.first_index().filter(|_| from_first_retained) {
                    Some(first) if first.previous() > wanted => wanted = first.previous(),
                    _ => return Err(rejected.status()),
                },
            }
        }
    }

    async fn advance(
        &self,
        request: Request<AdvanceConsumerRequest>,
    ) -> Result<Response<AdvanceConsumerResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let AdvanceConsumerRequest { name, index } = request.into_inner();
        let advanced = self.set(Operation::AdvanceConsumer { name, index: Index(index) }, deadline).await;
        let (index, _) = advanced.map_err(|rejected| rejected.status())?;
        Ok(Response::new(AdvanceConsumerResponse { index, lag: self.lag(index) }))
    }

    async fn seek(
        &self,
        request: Request<SeekConsumerRequest>,
    ) -> Result<Response<SeekConsumerResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let SeekConsumerRequest { name, index } = request.into_inner();
        // A position that moves back can only hold back trimming, which would free space.
        self.guard.may_append().map_err(|failure| failure::status(*failure))?;
        let moved = self.set(Operation::SeekConsumer { name, index: Index(index) }, deadline).await;
        let (index, _) = moved.map_err(|rejected| rejected.status())?;
        Ok(Response::new(SeekConsumerResponse { index, lag: self.lag(index) }))
    }

    async fn remove(
        &self,
        request: Request<RemoveConsumerRequest>,
    ) -> Result<Response<RemoveConsumerResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let name = request.into_inner().name;
        let handle = self.shared.handle();
        let removed = handle.call_and_wait(Operation::RemoveConsumer { name }, Some(deadline)).await;
        removed.map_err(|error| ConsumerError(error).status())?;
        Ok(Response::new(RemoveConsumerResponse {}))
    }

    async fn list(
        &self,
        request: Request<ListConsumersRequest>,
    ) -> Result<Response<ListConsumersResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let consistency = request.into_inner().consistency;
        let _permit = self.guard.read_permit().map_err(|failure| failure::status(*failure))?;
        let (handle, _) = consistency::read_point(&self.shared, consistency, deadline).await?;
        let positions = self.positions(&handle).await?;
        let consumers = positions.consumers.iter().map(|(name, index)| consumer(&positions, name, *index));
        Ok(Response::new(ListConsumersResponse {
            consumers: consumers.collect(),
            first_index: positions.first_index.0,
            last_index: positions.last_index.0,
        }))
    }

    async fn get(
        &self,
        request: Request<GetConsumerRequest>,
    ) -> Result<Response<GetConsumerResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let GetConsumerRequest { name, consistency } = request.into_inner();
        let _permit = self.guard.read_permit().map_err(|failure| failure::status(*failure))?;
        let (handle, _) = consistency::read_point(&self.shared, consistency, deadline).await?;
        let positions = self.positions(&handle).await?;
        let Some(index) = positions.consumers.get(&name).copied() else {
            let message = format!("no consumer is registered as {name:?}: register it first");
            return Err(failure::status(failure::rejected(Reason::UnknownConsumer, message)));
        };
        Ok(Response::new(GetConsumerResponse {
            consumer: Some(consumer(&positions, &name, index)),
            first_index: positions.first_index.0,
            last_index: positions.last_index.0,
        }))
    }
}

fn consumer(positions: &ApplicationState, name: &str, index: Index) -> Consumer {
    let expiry = positions.consumer_expiry.get(name).map(|expiry| synod_proto::duration(*expiry));
    let lag = positions.last_index.0.saturating_sub(index.0);
    Consumer { name: name.to_owned(), index: index.0, lag, expiry }
}
