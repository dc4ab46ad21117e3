//! Loading, deleting and listing streams over HTTP.

use super::parameters::MAX_NAMES;
use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, entries, filter, input, json_response};
use crate::api::entry_json::{JsonEntry, format_time};
use crate::api::service::RequestContext;
use crate::api::{convert, failure};
use schemars::JsonSchema;
use serde::Serialize;
use synod_log::Time;
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{
    self, AppendRequest, ListStreamsRequest, ListTypesRequest, NewEntry, ReadRequest, Reason, Tombstone,
};

/// A page of a stream.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct StreamPage {
    /// The entries, oldest first.
    entries: Vec<JsonEntry>,
    /// True if the stream was deleted or expired before these entries: discard those that you had. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    restarted: bool,
    /// The stream's version, to append with as `expected`: the index of its last entry. Without one it is 0, or the last
    /// index that the default retention has removed. Only the last page has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// Where the stream continues: pass it as `from`. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// A stream that has entries.
#[derive(Debug, Serialize, JsonSchema)]
struct Stream {
    /// Its tag.
    name: String,
    /// The index of its last entry.
    version: u64,
    /// The time of that entry (RFC 3339, UTC).
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
}

/// A page of streams.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Streams {
    /// The streams, in the order of their names. A page may be short or empty before the end.
    streams: Vec<Stream>,
    /// Where the list continues: pass it as `after`. Absent on the last page.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    next: String,
}

/// A page of types.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Types {
    /// The types, sorted.
    types: Vec<String>,
    /// Where the list continues: pass it as `after`. Absent on the last page.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    next: String,
}

fn is_tombstone(entry: &v1::Entry) -> bool {
    entry.tombstone() != Tombstone::Unspecified
}

fn version_at(last: &v1::Entry) -> u64 {
    if is_tombstone(last) { 0 } else { last.index }
}

/// Reads a stream from index 1 by default, so that a lost beginning is an error and not a shorter stream.
pub(super) async fn read(service: &Service, incoming: ApiRequest) -> ApiResult {
    convert::check_stream(&incoming.name)?;
    let from = entries::start(incoming.query.number("from")?)?.unwrap_or(1);
    let query = Some(filter::of_stream(incoming.name));
    let request = ReadRequest { from, query, ..entries::page_request(&incoming.query)? };
    let page = service.read(&incoming.context, request.clone()).await?.response;
    let next = Some(page.next).filter(|next| *next <= page.last_index);
    let version = match (next, page.entries.last()) {
        (Some(_), _) => None,
        (None, Some(last)) => Some(version_at(last)),
        (None, None) => Some(earlier_version(service, &incoming.context, request, page.last_index).await?),
    };
    let ended = page.entries.iter().rposition(is_tombstone).map_or(0, |at| at + 1);
    let entries = page.entries.into_iter().skip(ended).map(JsonEntry::from).collect();
    json_response(&StreamPage { entries, restarted: ended > 0, version, next })
}

/// The version of a stream in which the forward read `empty` found no entry up to `tail`.
async fn earlier_version(
    service: &Service,
    context: &RequestContext,
    empty: ReadRequest,
    tail: u64,
) -> Result<u64, Problem> {
    let (mut from, mut compacted) = (empty.from - 1, 0);
    if from > tail {
        let message = format!("the log ends at index {tail}: read from {} or earlier", tail + 1);
        return Err(v1::Failure { tail: Some(tail), ..failure::rejected(Reason::BeyondTail, message) }.into());
    }
    let consistency =
        Some(v1::Consistency { kind: Some(Kind::Sequential(v1::Sequential { at_least: tail })) });
    while from > 0 {
        let request = ReadRequest { from, limit: 1, reverse: true, consistency, ..empty.clone() };
        let page = service.read(context, request).await?.response;
        if let Some(last) = page.entries.first() {
            return Ok(version_at(last));
        }
        (from, compacted) = (page.next, page.first_index - 1);
    }
    // Entries after `tail` were not searched, and may have been removed since.
    Ok(compacted.min(tail))
}

pub(super) async fn delete(service: &Service, incoming: ApiRequest) -> ApiResult {
    let kind = if incoming.query.flag("erase")? { Tombstone::Erase } else { Tombstone::Delete };
    let entries = vec![NewEntry { tombstone: kind.into(), ..NewEntry::default() }];
    entries::submit(service, AppendRequest { entries, ..AppendRequest::default() }, incoming).await
}

/// The parameters that all lists of names have.
pub(super) fn list_request(query: &input::Query) -> Result<ListTypesRequest, Problem> {
    Ok(ListTypesRequest {
        after: query.text("after").unwrap_or_default().to_owned(),
        limit: u32::try_from(query.bounded_number("limit", 0, MAX_NAMES)?).unwrap_or(u32::MAX),
        consistency: Some(query.consistency()?),
    })
}

pub(super) async fn list(service: &Service, incoming: ApiRequest) -> ApiResult {
    let ListTypesRequest { after, limit, consistency } = list_request(&incoming.query)?;
    let category = incoming.query.nonempty_text("category")?.unwrap_or_default().to_owned();
    let request = ListStreamsRequest { category, after, limit, consistency };
    let page = service.list_streams(&incoming.context, request).await?;
    let streams = page.streams.into_iter().map(|v1::StreamInfo { name, version, time }| {
        let time = time.as_ref().and_then(synod_proto::micros).map(Time).and_then(format_time);
        Stream { name, version, time }
    });
    json_response(&Streams { streams: streams.collect(), next: page.next })
}

pub(super) async fn list_types(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request = list_request(&incoming.query)?;
    let page = service.list_types(&incoming.context, request).await?;
    json_response(&Types { types: page.types, next: page.next })
}
