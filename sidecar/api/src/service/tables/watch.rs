//! The watch of a table: list the rows at one index, and subscribe from there.

use super::at_least;
use crate::failure::{self, Result};
use crate::log_id;
use crate::position::{Position, QueryHash};
use crate::service::permits::Permit;
use crate::service::read::consistency;
use crate::service::read::flow_control::{SLOW_READER_TIMEOUT, with_flow_control};
use crate::service::read::rows;
use crate::service::read::selection::Mode;
use crate::service::read::subscription::{Format, Subscription};
use crate::service::{RequestContext, ResponseStream, Service};
use std::sync::Arc;
use std::time::Duration;
use synod_log::Index;
use synod_proto::v1::{
    Entry, ListRowsRequest, ListRowsResponse, Reason, Resource, Row, SubscribeRequest, Tombstone,
    WatchTableRequest, WatchTableResponse,
};
use tokio::time::Instant;

/// Timeout of one page of the list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

enum Phase {
    /// The keys after this one remain to be listed, at this position.
    Listing {
        after: String,
        position: String,
        permit: Permit,
    },
    Following(Box<Subscription>),
}

struct Watcher {
    service: Arc<Service>,
    context: RequestContext,
    table: String,
    prefix: String,
    /// Identifies the table and the prefix in a position.
    query_hash: QueryHash,
    /// The index of the list.
    listed_at: Index,
    /// Where the last message of the subscription has ended, if the copy is the table at that index.
    end: Option<(u64, String)>,
    /// Changes that did not fit the last message.
    unsent: Vec<Row>,
}

fn response(rows: Vec<Row>, end: Option<(u64, String)>) -> WatchTableResponse {
    let (through, position) = end.unzip();
    WatchTableResponse { rows, through, position: position.unwrap_or_default() }
}

impl Watcher {
    async fn next(&mut self, phase: Phase) -> Result<(WatchTableResponse, Phase)> {
        match phase {
            Phase::Listing { after, position, permit } => {
                let ListRowsResponse { rows, next, through, position } =
                    Box::pin(self.list(after, position)).await?;
                self.listed_at = Index(through);
                if !next.is_empty() {
                    return Ok((response(rows, None), Phase::Listing { after: next, position, permit }));
                }
                let position = self.text_of(Position::new(self.listed_at, self.listed_at))?;
                let phase = self.subscribe(position.clone(), permit).await?;
                Ok((response(rows, Some((through, position))), phase))
            }
            Phase::Following(mut subscription) => {
                if self.unsent.is_empty() {
                    self.receive(&mut subscription).await?;
                }
                let rest = self.unsent.split_off(rows::page_length(&self.unsent));
                let rows = std::mem::replace(&mut self.unsent, rest);
                let end = self.end.take_if(|_| self.unsent.is_empty());
                Ok((response(rows, end), Phase::Following(subscription)))
            }
        }
    }

    async fn list(&mut self, after: String, position: String) -> Result<ListRowsResponse> {
        let (table, prefix) = (self.table.clone(), self.prefix.clone());
        let request = ListRowsRequest {
            table,
            prefix,
            after,
            position,
            limit: u32::MAX,
            consistency: Some(at_least(self.listed_at)),
        };
        self.context.deadline = Instant::now() + self.service.shared.handle().extend(PAGE_TIMEOUT);
        loop {
            match self.service.list_rows(&self.context, request.clone()).await {
                // A failure would make the client start over.
                Err(busy)
                    if busy.reason() == Reason::Backpressure && Instant::now() < self.context.deadline => {}
                page => return Ok(page?.response),
            }
            tokio::time::sleep(failure::BACKPRESSURE_RETRY_HINT).await;
        }
    }

    fn text_of(&self, position: Position) -> Result<String> {
        let shared = &self.service.shared;
        Ok(position.with_query(self.query_hash).into_text(log_id::current(shared)?, &shared.handle()))
    }

    async fn subscribe(&self, position: String, permit: Permit) -> Result<Phase> {
        let request = SubscribeRequest { position, ..SubscribeRequest::default() };
        let selection = rows::selection(format!("{}:*", self.table), Mode::Default)?
            .with_notices(true)
            .with_hash(self.query_hash);
        let (shared, deadline) = (self.service.shared.clone(), self.context.deadline);
        let subscription = Subscription::begin(shared, request, selection, Format::Entries, permit, deadline);
        Ok(Phase::Following(Box::new(subscription.await?.with_consistency())))
    }

    async fn receive(&mut self, subscription: &mut Subscription) -> Result<()> {
        let message = subscription.message().await?.ok_or_else(failure::stopping)?.response;
        // A redacted row keeps its version, so the change cannot be sent as a row.
        if message.redacted.iter().any(|entry| self.keys(entry).next().is_some()) {
            let message =
                "an erasure has redacted rows: discard the copy, and watch without `after` and `position`";
            return Err(failure::rejected(Reason::Compacted, message).into());
        }
        self.end = subscription.is_consistent().then_some((message.through, message.position));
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
        WatchTableRequest { table, prefix, after, position }: WatchTableRequest,
    ) -> Result<ResponseStream<WatchTableResponse>> {
        let query_hash = QueryHash::of_stream(&context.check_table(&table, &prefix)?);
        crate::failure::ensure_not_moved(&self.shared)?;
        let permit = self.subscriber_permit(context)?;
        let has_position = Position::parse(&self.shared, &position, || Some(query_hash))?.is_some();
        let mut watcher = Watcher {
            service: self.clone(),
            context: context.clone(),
            table,
            prefix,
            query_hash,
            listed_at: Index(0),
            end: None,
            unsent: Vec::new(),
        };
        let phase = match after {
            _ if has_position => watcher.subscribe(position, permit).await?,
            Some(after) => {
                let position = Position::of_index(Index(after));
                self.check_within_log(Index(after), context).await?;
                watcher.subscribe(watcher.text_of(position)?, permit).await?
            }
            None => {
                watcher.listed_at = consistency::read_point(&self.shared, None, context.deadline).await?.1;
                Phase::Listing { after: String::new(), position: String::new(), permit }
            }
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

    /// A copy from beyond the end of the log would be reported as current, and miss the changes up to its index.
    async fn check_within_log(&self, after: Index, context: &RequestContext) -> Result<()> {
        if after <= self.shared.handle().position().index {
            return Ok(());
        }
        let (_, last) = consistency::read_point(&self.shared, None, context.deadline).await?;
        if after <= last {
            return Ok(());
        }
        let message = format!(
            "`after` is beyond the end of the log at {}, so the copy is from another log or from before a restore: discard it, \
             and watch without `after`",
            last.0
        );
        Err(failure::rejected(Reason::OtherLog, message).into())
    }
}
