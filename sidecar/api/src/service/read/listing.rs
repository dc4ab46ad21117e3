//! Lists of streams and of types.

use super::consistency;
use crate::service::{RequestContext, Service};
use synod_log::query::{Query, QueryItem};
use synod_log::retention::Footprint;
use synod_log::value::Entry;
use synod_log::{Index, limits};
use synod_member::failure::{self, Result};
use synod_member::replica::driver::RequestError;
use synod_member::replica::log_view::{Listing, NameKind, ReadError, ReadView, with_view};
use synod_net::access::is_category;
use synod_proto::v1::{
    ListStreamsRequest, ListStreamsResponse, ListTypesRequest, ListTypesResponse, Reason, StreamInfo,
};

/// Names in one page.
const DEFAULT_NAMES: usize = 100;
const MAX_NAMES: usize = 1_000;

impl Service {
    pub(crate) async fn list_streams(
        &self,
        context: &RequestContext,
        ListStreamsRequest { category, after, limit, consistency }: ListStreamsRequest,
    ) -> Result<ListStreamsResponse> {
        let prefix = match category.as_str() {
            "" => category,
            name if is_category(name) => category + ":",
            _ => {
                return Err(failure::invalid(
                    "`category` is the part of a tag before its colon, such as \"order\"",
                ));
            }
        };
        let page = ListTypesRequest { after, limit, consistency };
        let (listing, next) = self.list_names(context, NameKind::Stream, &prefix, page).await?;
        let handle = self.shared.handle();
        let history = ReadView::new(&handle).history;
        if let through @ Index(1..) = history.removals.gaps.unaccepted_loss {
            return Err(ReadError::Lost { through }.into());
        }
        // Another tag may have kept an entry whose successors the default retention has removed. It is not the stream's version.
        let is_head = |name: &String, index: Index| {
            let stream = Query { items: vec![QueryItem { types: Vec::new(), tags: vec![name.clone()] }] };
            index > history.missing_match(&Footprint::of(&stream, handle.hasher()))
        };
        let living =
            listing.names.into_iter().filter(|(name, last)| !last.is_tombstone && is_head(name, last.index));
        let streams = living.map(|(name, last)| StreamInfo {
            name,
            version: last.index.0,
            time: last.time.map(|time| synod_proto::timestamp(time.0)),
        });
        Ok(ListStreamsResponse { streams: streams.collect(), next })
    }

    pub(crate) async fn list_types(
        &self,
        context: &RequestContext,
        request: ListTypesRequest,
    ) -> Result<ListTypesResponse> {
        let (listing, next) = self.list_names(context, NameKind::Type, "", request).await?;
        let types = listing.names.into_keys().filter(|name| !name.starts_with(Entry::SYSTEM_TYPE_PREFIX));
        Ok(ListTypesResponse { types: types.collect(), next })
    }

    /// A page of the names with this prefix, and `after` of the next page.
    pub(crate) async fn list_names(
        &self,
        context: &RequestContext,
        kind: NameKind,
        prefix: &str,
        ListTypesRequest { after, limit, consistency }: ListTypesRequest,
    ) -> Result<(Listing, String)> {
        context.remote.iter().try_for_each(|remote| remote.check_readable("list", prefix))?;
        if after.len() > limits::TAG_BYTES {
            return Err(failure::invalid("`after` is a name of at most 255 bytes"));
        }
        let _permit = self.listings.try_acquire(context.grant()).map_err(|limit| {
            let message = format!("{limit} listings are already in flight: retry");
            failure::rejected(Reason::Backpressure, message).retry_after(failure::BACKPRESSURE_RETRY_HINT)
        })?;
        let (handle, last) =
            consistency::data_read_point(&self.shared, consistency, context.deadline).await?;
        let limit = if limit == 0 { DEFAULT_NAMES } else { MAX_NAMES.min(limit as usize) };
        // One more name shows whether there is another page.
        let page = &Listing::new(kind, prefix, &(after + "\0"), limit + 1);
        let list = |view: ReadView| async move {
            let _turn = self.listing_turn.lock().await;
            page.clone().fill(view, last).await
        };
        let listed =
            tokio::time::timeout_at(context.deadline, with_view(&handle, context.deadline, list)).await;
        let mut listing = listed.map_err(|_| RequestError::Deadline)??;
        let has_more = listing.names.len() > limit && listing.names.pop_last().is_some();
        let next = listing.names.keys().next_back().filter(|_| has_more).cloned().unwrap_or_default();
        Ok((listing, next))
    }
}
