//! The requests that read the log: pages, batches, subscriptions and the tail.

use super::batch::Batch;
use super::consistency;
use super::flow_control::{SLOW_READER_TIMEOUT, with_flow_control};
use super::page_read::PageRead;
use super::pages::{Page, memory_size};
use super::selection::{Mode, Selection, new_feed, parse_mode};
use super::start::starts_at_consumer;
use super::subscription::{self, Format, Subscription};
use crate::convert;
use crate::failure::{self, Result};
use crate::log_id;
use crate::position::Position;
use crate::service::{RequestContext, ResponseStream, Service, trace_headers};
use futures::TryStreamExt;
use std::sync::Arc;
use synod_log::Index;
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::ReadView;
use synod_net::access::{Permission, RateClass};
use synod_net::connections::ResponseMemory;
use synod_net::spans;
use synod_proto::v1::{
    ReadMode, ReadRequest, ReadResponse, ReadStreamRequest, Reason, SubscribeRequest, SubscribeResponse,
    TailRequest, TailResponse,
};

/// Largest number of reads in one batch.
const MAX_READS: usize = 256;

impl Service {
    /// Serves one message of a read stream. It takes its own read point, so it sees every append that completed before it arrived.
    pub(crate) async fn read_batch(
        &self,
        context: &RequestContext,
        ReadStreamRequest { reads, consistency, .. }: ReadStreamRequest,
    ) -> Result<Page<Vec<ReadResponse>>> {
        // Taken first, so that it also bounds the batches that wait for their quota.
        let read_permit = self.read_permit(context)?;
        if let Some(remote) = &context.remote {
            // The client port has seen only the stream, so each batch is authorized and charged as a request.
            remote.principal.require("read", Some(Permission::Read))?;
            context.charge_request(RateClass::General).await?;
            remote.principal.count_request();
        }
        if !(1..=MAX_READS).contains(&reads.len()) {
            return Err(failure::invalid(format!("a batch has 1 to {MAX_READS} reads, not {}", reads.len())));
        }
        let (handle, _) = consistency::data_read_point(&self.shared, consistency, context.deadline).await?;
        let Batch { pages, bytes, permit, .. } = Batch::read(
            &handle,
            context.remote.as_ref(),
            log_id::current(&self.shared)?,
            reads,
            context.deadline,
        )
        .await?;
        let memory = ResponseMemory { bytes, read_permit: Some(Arc::new(read_permit)) };
        Ok(Page { response: pages, memory, permit })
    }

    /// Returns a page that only the gRPC codec can send.
    pub(crate) async fn read_encoded(&self, context: &RequestContext, request: ReadRequest) -> Result<Page> {
        let consistency = request.consistency;
        let read = PageRead::new(&self.shared, context.remote.as_ref(), request, context.deadline)?;
        let read_permit = self.read_permit(context)?;
        let (handle, last) =
            consistency::data_read_point(&self.shared, consistency, context.deadline).await?;
        let (response, permit) = Box::pin(read.run(context.remote.as_ref(), &handle, last))
            .await
            .map_err(|error| add_checkpoint_hint(error, &handle, &context.default_checkpoint_name()))?;
        let bytes = response.entries.iter().map(memory_size).sum();
        Ok(Page {
            response,
            memory: ResponseMemory { bytes, read_permit: Some(Arc::new(read_permit)) },
            permit,
        })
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
        if !request.consumer.is_empty() {
            context.check_consumer(&request.consumer)?;
        }
        let permit = self.subscriber_permit(context)?;
        // The error of a consumer has its own advice.
        let is_consumer = starts_at_consumer(&request);
        let requires_leader = request.require_leader;
        let (handle, name) = (self.shared.handle(), context.default_checkpoint_name());
        let subscription =
            Subscription::begin(self.shared.clone(), request, selection, format, permit, context.deadline)
                .await
                .map_err(
                    |failure| {
                        if is_consumer { failure } else { add_checkpoint_hint(failure, &handle, &name) }
                    },
                )?;
        let state = (Box::new(subscription), context.trace.clone());
        let messages = futures::stream::try_unfold(state, |(mut subscription, trace)| async move {
            let message = subscription.message().await?;
            if let Some(message) = &message {
                trace_headers::record_deliveries(&message.response, trace.as_ref());
            }
            Ok(message.map(|message| (message, (subscription, trace))))
        });
        let messages = with_flow_control(messages, SLOW_READER_TIMEOUT, subscription::slow_reader_failure);
        let messages = messages.map_err(move |failure| add_checkpoint_hint(failure, &handle, &name));
        let messages = Box::pin(messages.map_ok(|message| message.response));
        Ok(if requires_leader { self.require_leader(messages) } else { messages })
    }

    pub(crate) async fn tail(&self, context: &RequestContext, request: TailRequest) -> Result<TailResponse> {
        let _permit = self.read_permit(context)?;
        let (handle, last) =
            consistency::read_point(&self.shared, request.consistency, context.deadline).await?;
        let view = ReadView::new(&handle);
        Ok(TailResponse {
            last_index: last.0,
            first_index: handle.first_index().0,
            position: Position::of_tail(last, new_feed(&view, last))
                .into_text(log_id::current(&self.shared)?, &handle),
            last_purged_tombstone: Some(view.history.last_purged_tombstone().0).filter(|index| *index > 0),
        })
    }
}

/// Adds to `COMPACTED` the newest checkpoint of `name`, if a reader can continue from it.
fn add_checkpoint_hint(mut failure: failure::Error, handle: &Handle, name: &str) -> failure::Error {
    if let (Reason::Compacted, Some(first)) = (failure.reason(), failure.first_index.map(Index)) {
        let newest = handle.checkpoints().borrow().get(name).last().map(|newest| newest.index);
        *failure = failure::compacted(first, newest.filter(|newest| newest.next() >= first));
    }
    failure
}

fn subscribed(context: &RequestContext, request: &SubscribeRequest) -> Result<Selection> {
    let mode = parse_mode(request.mode)?;
    if mode == ReadMode::State {
        return Err(failure::invalid(
            "the mode STATE is only for reads: read the state, and subscribe to CHANGES from its `position`",
        ));
    }
    let query = convert::stream_or_query(request.stream.clone(), request.query.clone())?;
    let mut selection =
        Selection::requested(context.remote.as_ref(), query, Mode::new(mode, request.retained_only)?)?;
    selection.stops_at_redactions =
        !request.consumer.is_empty() && selection.mode == Mode::Default && mode != ReadMode::Changes;
    Ok(selection.with_notices(matches!(mode, ReadMode::Changes | ReadMode::Raw)))
}
