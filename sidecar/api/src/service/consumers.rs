//! Consumers: durable, named positions that hold back retention.
//!
//! All requests are idempotent: a position moves back only by an explicit seek, and a removed consumer stays removed.

use super::read::consistency;
use super::{RequestContext, Service};
use crate::failure::{self, Result, ensure_active};
use std::time::Duration;
use synod_log::state_machine::Reply;
use synod_log::value::{ConsumerOperation, Operation};
use synod_member::replica::driver::ApplicationState;
use synod_paxos::Index;
use synod_proto::v1::{
    AdvanceConsumerRequest, AdvanceConsumerResponse, Consistency, Consumer, DeleteConsumerRequest,
    DeleteConsumerResponse, GetConsumerRequest, GetConsumerResponse, ListConsumersRequest,
    ListConsumersResponse, RegisterConsumerRequest, RegisterConsumerResponse, SeekConsumerRequest,
    SeekConsumerResponse,
};

impl Service {
    /// The index of a registration that names none. A consumer that has missed entries stays before them, and gets `COMPACTED`.
    async fn default_position(&self, name: String) -> Result<Index> {
        ensure_active(&self.shared)?;
        let handle = self.shared.handle();
        let position = handle.inspect(move |state| {
            // Rules and streams keep entries before those that the default retention has removed.
            let history = state.history();
            let first = if history.has_only_default_retention() {
                history.manifest.last_expired_by_default
            } else {
                history.manifest.min_reader_position()
            };
            state.consumers().positions().get(&name).map_or(first, |position| first.min(*position))
        });
        Ok(position.await?.unwrap_or_default())
    }

    /// Executes an operation that sets a position. Returns the resulting position.
    async fn set_position(
        &self,
        context: &RequestContext,
        operation: Operation,
    ) -> Result<RegisterConsumerResponse> {
        let handle = self.shared.handle();
        let (Index(index), created) = match self.execute(context, operation).await? {
            Reply::ConsumerSet(index) => (index, false),
            Reply::ConsumerCreated(index) => (index, true),
            other => unreachable!("the core set a consumer with {other:?}"),
        };
        Ok(RegisterConsumerResponse { index, created, lag: handle.position().index.0.saturating_sub(index) })
    }

    async fn read_consumers(
        &self,
        context: &RequestContext,
        consistency: Option<Consistency>,
    ) -> Result<ApplicationState> {
        let _permit = self.read_permit(context)?;
        let (handle, _) = consistency::read_point(&self.shared, consistency, context.deadline).await?;
        Ok(handle.application().await?)
    }

    pub(crate) async fn register_consumer(
        &self,
        context: &RequestContext,
        request: RegisterConsumerRequest,
    ) -> Result<RegisterConsumerResponse> {
        let RegisterConsumerRequest { name, index, expiry } = request;
        context.check_consumer(&name)?;
        let expiry = expiry.map(|expiry| synod_proto::span(&expiry).unwrap_or(Duration::MAX));
        let from_first_retained = index.is_none();
        let mut index = match index {
            Some(index) => Index(index),
            None => self.default_position(name.clone()).await?,
        };
        loop {
            let name = name.clone();
            let operation = match expiry {
                None => Operation::Consumer(ConsumerOperation::Set { name, index }),
                Some(expiry) => Operation::Consumer(ConsumerOperation::Lease { name, index, expiry }),
            };
            match self.set_position(context, operation).await {
                // The log was trimmed in the meantime. Its start only moves forward, so the loop ends.
                Err(failure) if from_first_retained && failure.first_index() > index.next().0 => {
                    index = Index(failure.first_index()).previous();
                }
                result => return result,
            }
        }
    }

    pub(crate) async fn advance_consumer(
        &self,
        context: &RequestContext,
        request: AdvanceConsumerRequest,
    ) -> Result<AdvanceConsumerResponse> {
        context.check_consumer(&request.name)?;
        let operation = Operation::Consumer(ConsumerOperation::Advance {
            name: request.name.clone(),
            index: Index(request.index),
        });
        let position = self.set_position(context, operation).await;
        let position = position.map_err(|error| failure::of_consumer(&request.name, error.into_failure()))?;
        Ok(AdvanceConsumerResponse { index: position.index, lag: position.lag })
    }

    pub(crate) async fn seek_consumer(
        &self,
        context: &RequestContext,
        request: SeekConsumerRequest,
    ) -> Result<SeekConsumerResponse> {
        context.check_consumer(&request.name)?;
        let missing = || failure::invalid("`index` is required: give 0 to start before the first entry");
        let index = Index(request.index.ok_or_else(missing)?);
        let operation = Operation::Consumer(ConsumerOperation::Seek { name: request.name, index });
        let position = self.set_position(context, operation).await?;
        Ok(SeekConsumerResponse { index: position.index, lag: position.lag })
    }

    pub(crate) async fn delete_consumer(
        &self,
        context: &RequestContext,
        request: DeleteConsumerRequest,
    ) -> Result<DeleteConsumerResponse> {
        context.check_consumer(&request.name)?;
        let operation = Operation::Consumer(ConsumerOperation::Remove { name: request.name });
        self.execute(context, operation).await?;
        Ok(DeleteConsumerResponse {})
    }

    pub(crate) async fn list_consumers(
        &self,
        context: &RequestContext,
        request: ListConsumersRequest,
    ) -> Result<ListConsumersResponse> {
        let state = self.read_consumers(context, request.consistency).await?;
        Ok(ListConsumersResponse {
            consumers: state
                .consumers
                .iter()
                .filter(|(name, _)| context.may_see(name))
                .map(|(name, index)| consumer(&state, name, *index))
                .collect(),
            first_index: state.first_index.0,
            last_index: state.last_index.0,
        })
    }

    pub(crate) async fn get_consumer(
        &self,
        context: &RequestContext,
        request: GetConsumerRequest,
    ) -> Result<GetConsumerResponse> {
        context.check_consumer(&request.name)?;
        let state = self.read_consumers(context, request.consistency).await?;
        let index =
            state.consumers.get(&request.name).ok_or_else(|| failure::unknown_consumer(&request.name))?;
        Ok(GetConsumerResponse {
            consumer: Some(consumer(&state, &request.name, *index)),
            first_index: state.first_index.0,
            last_index: state.last_index.0,
        })
    }
}

fn consumer(state: &ApplicationState, name: &str, index: Index) -> Consumer {
    let expiry = state.consumer_expiry.get(name).map(|expiry| synod_proto::duration(*expiry));
    let lag = state.last_index.0.saturating_sub(index.0);
    Consumer { name: name.to_owned(), index: index.0, lag, expiry }
}
