//! The requests that read the log: pages, batches, subscriptions and the tail.

use super::batch::Batch;
use super::consistency;
use super::flow_control::{SLOW_READER_TIMEOUT, with_flow_control};
use super::page_read::PageRead;
use super::pages::{Page, memory_size};
use super::selection::{Mode, Selection};
use super::subscription::{self, Format, Subscription};
use crate::convert;
use crate::service::{RequestContext, ResponseStream, Service, trace_headers};
use futures::TryStreamExt;
use std::sync::Arc;
use synod_log::Index;
use synod_member::failure::{self, Result};
use synod_member::replica::driver::Handle;
use synod_net::connections::ResponseMemory;
use synod_net::spans;
use synod_proto::codec;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::{
    Failure, ReadBatchRequest, ReadBatchResponse, ReadRequest, Reason, Resource, SubscribeRequest,
    SubscribeResponse, TailRequest, TailResponse,
};

/// Largest number of ranges in one batch of reads.
const MAX_RANGES: usize = 256;

impl Service {
    pub(crate) async fn read_batch(
        &self,
        context: &RequestContext,
        ReadBatchRequest { ranges, consistency }: ReadBatchRequest,
    ) -> Result<Page<ReadBatchResponse>> {
        let read_permit = self.read_permit(context)?;
        if !(1..=MAX_RANGES).contains(&ranges.len()) {
            return Err(failure::invalid(format!(
                "a batch has 1 to {MAX_RANGES} ranges, not {}",
                ranges.len()
            )));
        }
        if ranges.iter().any(|range| range.from == 0) {
            return Err(index_zero());
        }
        // An error, and not an unserved page: the client would repeat that as a query, where the name is a wildcard.
        ranges.iter().try_for_each(|range| convert::check_stream(&range.stream))?;
        let (handle, _) = consistency::data_read_point(&self.shared, consistency, context.deadline).await?;
        let Batch { pages, bytes, permit, .. } =
            Batch::read(&handle, context.remote.as_ref(), ranges, context.deadline).await?;
        let memory = ResponseMemory { bytes, read_permit: Some(Arc::new(read_permit)) };
        Ok(Page { response: ReadBatchResponse { pages }, memory, permit })
    }

    pub(crate) async fn read(&self, context: &RequestContext, request: ReadRequest) -> Result<Page> {
        let mut page = self.read_encoded(context, request).await?;
        codec::decode_pages(&mut page.response)
            .map_err(|error| failure::rejected(Reason::Internal, error))?;
        page.memory.bytes = page.response.entries.iter().map(memory_size).sum();
        Ok(page)
    }

    /// As [`Service::read`], with a response that only the gRPC codec can send.
    pub(crate) async fn read_encoded(&self, context: &RequestContext, request: ReadRequest) -> Result<Page> {
        let (consistency, starts_at_zero) = (request.consistency, request.from == 0 && !request.reverse);
        let read = PageRead::new(context.remote.as_ref(), request, context.deadline)?;
        let read_permit = self.read_permit(context)?;
        if starts_at_zero {
            return Err(index_zero());
        }
        let (handle, last) =
            consistency::data_read_point(&self.shared, consistency, context.deadline).await?;
        let (response, permit) =
            Box::pin(read.run(context.remote.as_ref(), &handle, last)).await.map_err(|error| {
                add_checkpoint_hint(error.into(), &handle, &context.default_checkpoint_name())
            })?;
        let bytes = response.entries.iter().map(memory_size).sum();
        Ok(Page {
            response,
            memory: ResponseMemory { bytes, read_permit: Some(Arc::new(read_permit)) },
            permit,
        })
    }

    /// The lowest index at which this subscription can start now.
    pub(crate) fn first_readable(
        &self,
        context: &RequestContext,
        request: &SubscribeRequest,
    ) -> Result<Index> {
        Ok(subscribed(context, request)?.first_index(&self.shared.handle()))
    }

    pub(crate) async fn subscribe(
        &self,
        context: &RequestContext,
        request: SubscribeRequest,
    ) -> Result<ResponseStream<SubscribeResponse>> {
        self.subscribe_as(context, request, Format::Entries).await
    }

    /// As [`Service::subscribe`], with messages that only the gRPC codec can send.
    pub(crate) async fn subscribe_encoded(
        &self,
        context: &RequestContext,
        request: SubscribeRequest,
    ) -> Result<ResponseStream<SubscribeResponse>> {
        // Traces need the headers of each entry.
        let format = if spans::is_exporting() { Format::Entries } else { Format::EncodedPages };
        self.subscribe_as(context, request, format).await
    }

    async fn subscribe_as(
        &self,
        context: &RequestContext,
        request: SubscribeRequest,
        format: Format,
    ) -> Result<ResponseStream<SubscribeResponse>> {
        let selection = subscribed(context, &request)?;
        if let Some(Start::Consumer(name)) = &request.start {
            context.check_consumer(name)?;
        }
        let permit = self.subscriber_permit(context)?;
        let requires_leader = request.require_leader;
        let subscription =
            Subscription::begin(self.shared.clone(), request, selection, format, permit, context.deadline)
                .await?;
        let state = (Box::new(subscription), context.trace.clone());
        let messages = futures::stream::try_unfold(state, |(mut subscription, trace)| async move {
            let message = subscription.message().await?;
            if let Some(message) = &message {
                trace_headers::record_deliveries(&message.response, trace.as_ref());
            }
            Ok(message.map(|message| (message, (subscription, trace))))
        });
        let messages = with_flow_control(messages, SLOW_READER_TIMEOUT, subscription::slow_reader_failure);
        let (handle, name) = (self.shared.handle(), context.default_checkpoint_name());
        let messages = messages.map_err(move |failure| add_checkpoint_hint(failure, &handle, &name));
        let messages = Box::pin(messages.map_ok(|message| message.response));
        Ok(if requires_leader { self.require_leader(messages) } else { messages })
    }

    pub(crate) async fn tail(&self, context: &RequestContext, request: TailRequest) -> Result<TailResponse> {
        let _permit = self.read_permit(context)?;
        let (handle, last) =
            consistency::read_point(&self.shared, request.consistency, context.deadline).await?;
        Ok(TailResponse { last_index: last.0, first_index: handle.first_index().0 })
    }
}

/// Adds to `COMPACTED` the newest checkpoint of `name`, if a reader can continue from it.
pub(crate) fn add_checkpoint_hint(mut failure: Box<Failure>, handle: &Handle, name: &str) -> Box<Failure> {
    if let (Reason::Compacted, Some(first)) = (failure.reason(), failure.first_index.map(Index)) {
        let newest = handle.checkpoints().borrow().get(name).last().map(|newest| newest.index);
        *failure = failure::compacted(first, newest.filter(|newest| newest.next() >= first));
    }
    failure
}

fn index_zero() -> Box<Failure> {
    failure::rejected(
        Reason::Invalid.of(Resource::Index),
        "indexes begin at 1: read from 1 for the whole log",
    )
    .into()
}

fn subscribed(context: &RequestContext, request: &SubscribeRequest) -> Result<Selection> {
    Selection::requested(
        context.remote.as_ref(),
        request.query.clone(),
        Mode::new(request.retained_only, request.raw)?,
    )
    .map(|selection| selection.with_notices(request.notices))
}
