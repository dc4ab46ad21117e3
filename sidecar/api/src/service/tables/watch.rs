//! The watch of a table: note the tail, list the rows up to it, and subscribe from there.

use super::{at_least, rows};
use crate::log_id;
use crate::position::Position;
use crate::service::permits::Permit;
use crate::service::read::consistency;
use crate::service::read::flow_control::{SLOW_READER_TIMEOUT, with_flow_control};
use crate::service::read::selection::Mode;
use crate::service::read::subscription::{Format, Subscription};
use crate::service::{RequestContext, ResponseStream, Service};
use std::sync::Arc;
use std::time::Duration;
use synod_log::Index;
use synod_member::failure::{self, Result};
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{
    Entry, ListRowsRequest, Reason, Resource, Row, SubscribeRequest, Tombstone, WatchTableRequest,
    WatchTableResponse,
};
use tokio::time::Instant;

/// Timeout of one page of the list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

enum Phase {
    /// The keys after this one remain to be listed.
    Listing(String, Permit),
    Following(Box<Subscription>),
}

struct Watcher {
    service: Arc<Service>,
    context: RequestContext,
    table: String,
    prefix: String,
    /// The subscription has delivered every change up to this index.
    position: Index,
    /// Whether the client has the rows that the list left out because they had changed.
    is_complete: bool,
    /// Changes that did not fit the last message.
    unsent: Vec<Row>,
}

impl Watcher {
    async fn next(&mut self, phase: Phase) -> Result<(WatchTableResponse, Phase)> {
        match phase {
            Phase::Listing(after, permit) => {
                let (rows, next) = Box::pin(self.list(after)).await?;
                let phase = if next.is_empty() {
                    self.subscribe(permit).await?
                } else {
                    Phase::Listing(next, permit)
                };
                Ok((WatchTableResponse { rows, through: None }, phase))
            }
            Phase::Following(mut subscription) => {
                if self.unsent.is_empty() {
                    self.receive(&mut subscription).await?;
                }
                let rest = self.unsent.split_off(rows::page_length(&self.unsent));
                let through = rest.first().map_or(self.position.0, |row| row.version - 1);
                let rows = std::mem::replace(&mut self.unsent, rest);
                let message = WatchTableResponse { rows, through: self.is_complete.then_some(through) };
                Ok((message, Phase::Following(subscription)))
            }
        }
    }

    /// A page of the rows that have not changed since the start, and `after` of the next page.
    async fn list(&mut self, after: String) -> Result<(Vec<Row>, String)> {
        let (table, prefix) = (self.table.clone(), self.prefix.clone());
        let request = ListRowsRequest {
            table,
            prefix,
            after,
            limit: u32::MAX,
            consistency: Some(at_least(self.position)),
        };
        self.context.deadline = Instant::now() + self.service.shared.handle().extend(PAGE_TIMEOUT);
        let mut page = loop {
            match self.service.list_rows(&self.context, request.clone()).await {
                // A failure would make the client start over.
                Err(busy)
                    if busy.reason() == Reason::Backpressure && Instant::now() < self.context.deadline => {}
                page => break page?.response,
            }
            tokio::time::sleep(failure::BACKPRESSURE_RETRY_HINT).await;
        };
        page.rows.retain(|row| row.version <= self.position.0);
        Ok((page.rows, page.next))
    }

    async fn subscribe(&self, permit: Permit) -> Result<Phase> {
        let position =
            Position::new(self.position, self.position).to_text(log_id::current(&self.service.shared)?);
        let request = SubscribeRequest { position, ..SubscribeRequest::default() };
        let selection = rows::selection(format!("{}:*", self.table), Mode::Default)?.with_notices(true);
        let (shared, deadline) = (self.service.shared.clone(), self.context.deadline);
        let subscription = Subscription::begin(shared, request, selection, Format::Entries, permit, deadline);
        Ok(Phase::Following(Box::new(subscription.await?)))
    }

    async fn receive(&mut self, subscription: &mut Subscription) -> Result<()> {
        let message = subscription.message().await?.ok_or_else(failure::stopping)?.response;
        // A redacted row keeps its version, so the change cannot be sent as a row.
        if message.entries.iter().any(|entry| entry.redaction_marker && self.keys(entry).next().is_some()) {
            let message = "an erasure has redacted rows: discard the copy, and watch without `after`";
            return Err(failure::rejected(Reason::Compacted, message).into());
        }
        self.position = Index(message.through);
        self.is_complete |= matches!(message.event, Some(Event::CaughtUp(_)));
        self.unsent = message.entries.iter().flat_map(|entry| self.changes(entry)).collect();
        Ok(())
    }

    fn changes(&self, entry: &Entry) -> Vec<Row> {
        let row = |key: &str| Row {
            key: key.to_owned(),
            value: entry.payload.clone(),
            version: entry.index,
            time: entry.time,
            deleted: entry.tombstone() != Tombstone::Unspecified,
        };
        self.keys(entry).map(row).collect()
    }

    fn keys<'a>(&self, entry: &'a Entry) -> impl Iterator<Item = &'a str> {
        let keys = entry.tags.iter().filter_map(|tag| tag.strip_prefix(&self.table)?.strip_prefix(':'));
        keys.filter(|key| !key.is_empty() && key.starts_with(&self.prefix))
    }
}

impl Service {
    pub(crate) async fn watch_table(
        self: &Arc<Self>,
        context: &RequestContext,
        WatchTableRequest { table, prefix, after }: WatchTableRequest,
    ) -> Result<ResponseStream<WatchTableResponse>> {
        context.check_table(&table, &prefix)?;
        synod_member::failure::ensure_not_moved(&self.shared)?;
        let permit = self.subscriber_permit(context)?;
        let position = match after {
            Some(after) => Index(after.min(u64::MAX - 1)),
            None => {
                // A marker that comes after the list would reset the watch, although the list has the redacted rows.
                let (handle, _) = consistency::read_point(&self.shared, None, context.deadline).await?;
                let erasure = handle.applied_history().read().history.removals.last_erasure;
                consistency::wait_for_follow_up(&handle, erasure, context.deadline).await
            }
        };
        let (service, context, is_complete) = (self.clone(), context.clone(), after.is_some());
        let watcher = Watcher { service, context, table, prefix, position, is_complete, unsent: Vec::new() };
        let phase = if is_complete {
            watcher.subscribe(permit).await?
        } else {
            Phase::Listing(String::new(), permit)
        };
        let messages = futures::stream::try_unfold((watcher, phase), |(mut watcher, phase)| async move {
            let (message, phase) = watcher.next(phase).await?;
            Ok(Some((message, (watcher, phase))))
        });
        let slow = |_: &WatchTableResponse| {
            failure::rejected(
                Reason::Interrupted.of(Resource::Subscription),
                "the client read nothing for a minute: resume after the last `through`",
            )
        };
        Ok(self.require_leader(Box::pin(with_flow_control(messages, SLOW_READER_TIMEOUT, slow))))
    }
}
