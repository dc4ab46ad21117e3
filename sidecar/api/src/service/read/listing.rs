//! Lists of streams and of types.

use super::consistency;
use super::page_read::out_of_date;
use super::rows::RowReader;
use crate::failure::{self, Result};
use crate::log_id;
use crate::position::{Position, QueryHash};
use crate::service::{RequestContext, Service};
use std::collections::BTreeMap;
use synod_files::history::LastEntry;
use synod_log::query::{Query, QueryItem, category_of};
use synod_log::reads::{Moment, Reset};
use synod_log::retention::Footprint;
use synod_log::value::Entry;
use synod_log::{ClusterId, Index, Time, limits};
use synod_member::replica::driver::{Handle, RequestError};
use synod_member::replica::log_view::{Listing, NameKind, ReadError, ReadView, with_view};
use synod_net::access::is_category;
use synod_proto::v1::{
    Consistency, ListStreamsRequest, ListStreamsResponse, ListTypesRequest, ListTypesResponse, Reason,
    StreamInfo,
};
use tokio::time::Instant;

/// Names in one page.
const DEFAULT_NAMES: usize = 100;
const MAX_NAMES: usize = 1_000;

/// A page passes over deleted streams in this many rounds, each with more names than the last, up to a bound.
const MAX_ROUNDS: usize = 12;
const MAX_ROUND_NAMES: usize = 8_192;

/// A page of a list. All pages show the moment of the first.
pub(crate) struct List {
    pub(crate) handle: Handle,
    pub(crate) moment: Moment,
    query: Query,
    query_hash: QueryHash,
    log: ClusterId,
}

impl List {
    /// Reads the last entries of streams, as they were at the list's moment.
    pub(crate) fn rows(&self, deadline: Instant) -> RowReader<'_> {
        RowReader { handle: &self.handle, read_point: self.moment.index, is_exact: true, deadline }
    }

    /// Checks that the log had all of the moment while the page was read. Returns the position of the next page, if there is one.
    pub(crate) fn finish(&self, has_more: bool) -> Result<String> {
        let (history, hasher, index) =
            (ReadView::new(&self.handle).history, self.handle.hasher(), self.moment.index);
        if !self.moment.is_retained(&history, &self.query, Index(0), hasher) {
            return Err(out_of_date(Reset::Changed));
        }
        if !has_more {
            return Ok(String::new());
        }
        Ok(Position::of_page(index, &self.moment, index, hasher)
            .with_query(self.query_hash)
            .into_text(self.log, &self.handle))
    }
}

impl Service {
    pub(crate) async fn list_streams(
        &self,
        context: &RequestContext,
        ListStreamsRequest { category, after, limit, consistency, position }: ListStreamsRequest,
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
        let list = self.begin_list(context, &prefix, &position, consistency).await?;
        let (mut names, next) =
            self.list_names(context, &list, NameKind::Stream, &prefix, after, limit).await?;
        let (handle, at) = (&list.handle, list.moment.index);
        // The index of names has only each stream's last entry.
        let changed =
            Vec::from_iter(names.iter().filter(|(_, last)| last.index > at).map(|(name, _)| name.clone()));
        let mut unread = &changed[..];
        while !unread.is_empty() {
            let rows = list.rows(context.deadline).read(unread).await?.rows;
            for (name, row) in unread.iter().zip(&rows) {
                let time = row.time.as_ref().and_then(synod_proto::micros).map(Time);
                names.insert(
                    name.clone(),
                    LastEntry { index: Index(row.version), time, is_tombstone: row.version == 0 },
                );
            }
            unread = &unread[rows.len()..];
        }
        let position = list.finish(!next.is_empty())?;
        let history = ReadView::new(handle).history;
        if let through @ Index(1..) = history.removals.gaps.unaccepted_loss {
            return Err(ReadError::Lost { through }.into());
        }
        // Another tag may have kept an entry whose successors the default retention has removed. It is not the stream's version.
        let is_head = |name: &String, index: Index| {
            let stream = Query { items: vec![QueryItem { types: Vec::new(), tags: vec![name.clone()] }] };
            index > history.missing_match(&Footprint::of(&stream, handle.hasher()))
        };
        let living = names.into_iter().filter(|(name, last)| !last.is_tombstone && is_head(name, last.index));
        let streams = living.map(|(name, last)| StreamInfo {
            name,
            version: last.index.0,
            time: last.time.map(|time| synod_proto::timestamp(time.0)),
        });
        Ok(ListStreamsResponse { streams: streams.collect(), next, position })
    }

    pub(crate) async fn list_types(
        &self,
        context: &RequestContext,
        request: ListTypesRequest,
    ) -> Result<ListTypesResponse> {
        let list = self.begin_list(context, "", "", request.consistency).await?;
        let (names, next) =
            self.list_names(context, &list, NameKind::Type, "", request.after, request.limit).await?;
        let types = names.into_keys().filter(|name| !Entry::is_system_type(name));
        Ok(ListTypesResponse { types: types.collect(), next })
    }

    /// Authorizes a page of the names with this prefix, and finds its moment.
    pub(crate) async fn begin_list(
        &self,
        context: &RequestContext,
        prefix: &str,
        position: &str,
        consistency: Option<Consistency>,
    ) -> Result<List> {
        context.remote.iter().try_for_each(|remote| remote.check_readable("list", prefix))?;
        let _permit = self.read_permit(context)?;
        let (handle, read_point) =
            consistency::data_read_point(&self.shared, consistency, context.deadline).await?;
        let category =
            category_of(prefix).map(|name| QueryItem { types: Vec::new(), tags: vec![format!("{name}:*")] });
        let (query, query_hash) = (Query { items: Vec::from_iter(category) }, QueryHash::of_stream(prefix));
        let moment = if let Some(position) = Position::parse(&self.shared, position, || Some(query_hash))? {
            consistency::catch_up(&handle, &position, context.deadline).await?;
            position
                .moment(false, handle.hasher())?
                .ok_or_else(|| failure::invalid("`position` must be that of the previous page"))?
        } else {
            let history = ReadView::new(&handle).history;
            let index = read_point.max(history.min_state_index());
            handle.applied(index, context.deadline).await?;
            Moment::new(&history, &query, index, handle.hasher())
        };
        Ok(List { handle, moment, query, query_hash, log: log_id::current(&self.shared)? })
    }

    /// A page of the names with this prefix, and `after` of the next page. It leaves out the streams that had ended at its moment.
    pub(crate) async fn list_names(
        &self,
        context: &RequestContext,
        list: &List,
        kind: NameKind,
        prefix: &str,
        mut after: String,
        limit: u32,
    ) -> Result<(BTreeMap<String, LastEntry>, String)> {
        if after.len() > limits::TAG_BYTES {
            return Err(failure::invalid("`after` is a name of at most 255 bytes"));
        }
        let _permit = self.listings.try_acquire(context.grant()).map_err(|limit| {
            let message = format!("{limit} listings are already in flight: retry");
            failure::rejected(Reason::Backpressure, message).retry_after(failure::BACKPRESSURE_RETRY_HINT)
        })?;
        let limit = if limit == 0 { DEFAULT_NAMES } else { MAX_NAMES.min(limit as usize) };
        let (at, mut names) = (list.moment.index, BTreeMap::new());
        // One more name shows whether there is another page.
        let mut wanted = limit + 1;
        for _ in 0..MAX_ROUNDS {
            let page = &Listing::new(kind, prefix, &format!("{after}\0"), wanted);
            let fill = |view: ReadView| async move {
                let _turn = self.listing_turn.lock().await;
                page.clone().fill(view, at).await
            };
            let listed =
                tokio::time::timeout_at(context.deadline, with_view(&list.handle, context.deadline, fill))
                    .await;
            let found = listed.map_err(|_| RequestError::Deadline)??.names;
            let is_last = found.len() < wanted;
            for (name, last) in found {
                if !last.is_tombstone || last.index > at {
                    if names.len() == limit {
                        let next = names.keys().next_back().cloned().unwrap_or_default();
                        return Ok((names, next));
                    }
                    names.insert(name.clone(), last);
                }
                after = name;
            }
            if is_last {
                return Ok((names, String::new()));
            }
            wanted = MAX_ROUND_NAMES.min(8 * wanted);
        }
        Ok((names, after))
    }
}
