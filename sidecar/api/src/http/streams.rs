//! Loading, deleting and listing streams over HTTP.

use super::parameters::MAX_NAMES;
use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, entries, filter, input, json_response};
use crate::convert;
use crate::entry_json::{JsonEntry, format_time};
use crate::service::RequestContext;
use schemars::JsonSchema;
use serde::Serialize;
use synod_log::Time;
use synod_member::failure;
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{
    self, AppendRequest, ListStreamsRequest, ListTypesRequest, NewEntry, ReadRequest, ReadResponse, Reason,
    Reset, Tombstone,
};

/// A page of a stream.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct StreamPage {
    /// The entries, oldest first.
    entries: Vec<JsonEntry>,
    /// True if the stream begins again with these entries: discard those that you had. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    restarted: bool,
    /// With `restarted`, why: `changed` after a deletion or redaction, or `expired`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reset: Option<&'static str>,
    /// The stream's version, to append with as `expected`: the index of its last entry. Without one it is 0, or the last
    /// index that the default retention has removed. Only the last page has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// Where the stream continues: pass it as `from`. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
    /// Pass it with the request for the next page, to learn of removals in between. Absent on the last page.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    resume_token: String,
    /// The index up to which the log was searched. To update a copy later, pass that of the last page as `seen`.
    through: u64,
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

/// Reads a stream from index 1 by default, so that a lost beginning is an error and not a shorter stream.
pub(super) async fn read(service: &Service, incoming: ApiRequest) -> ApiResult {
    convert::check_stream(&incoming.name)?;
    let from = entries::start(incoming.query.number("from")?)?.unwrap_or(1);
    let query = Some(filter::of_stream(incoming.name));
    let request = ReadRequest { from, query, state: true, ..entries::page_request(&incoming.query)? };
    let reader = StreamReader { service, context: &incoming.context, request };
    let (mut page, mut reset) = reader.page().await?;
    let mut head = None;
    if from > 1 && page.entries.is_empty() && page.next > page.last_index && reset == Reset::Unspecified {
        head = reader.earlier_entry(page.last_index).await?;
        if head.is_none() {
            // The stream may have ended between the two reads. The client's copy must not get the version of a new stream.
            (page, reset) = reader.page().await?;
        }
    }
    let restarted = reset != Reset::Unspecified;
    let last_trimmed = page.first_index.saturating_sub(1).min(page.last_index);
    let version = page.entries.last().map(|last| last.index).or(head).unwrap_or(last_trimmed);
    let next = Some(page.next).filter(|next| *next <= page.last_index);
    json_response(&StreamPage {
        entries: page.entries.into_iter().map(JsonEntry::from).collect(),
        restarted,
        reset: entries::reset_name(reset),
        version: next.is_none().then_some(version),
        next,
        resume_token: page.resume_token,
        through: page.through,
    })
}

/// The state reads for one page of a stream.
struct StreamReader<'a> {
    service: &'a Service,
    context: &'a RequestContext,
    request: ReadRequest,
}

impl StreamReader<'_> {
    async fn fetch(&self, request: ReadRequest) -> Result<ReadResponse, Problem> {
        Ok(self.service.read(self.context, request).await?.response)
    }

    /// Returns the requested page; or the stream's first page, and why the client must begin again.
    async fn page(&self) -> Result<(ReadResponse, Reset), Problem> {
        let request = &self.request;
        let has_only_from = request.from > 1 && request.seen.is_none() && request.resume_token.is_empty();
        let seen = if has_only_from { Some(request.from - 1) } else { request.seen };
        let page = self.fetch(ReadRequest { seen, ..request.clone() }).await?;
        let reset = page.reset();
        if reset == Reset::Unspecified {
            return Ok((page, reset));
        }
        if !has_only_from {
            let first = ReadRequest { from: 1, seen: None, resume_token: String::new(), ..request.clone() };
            return Ok((self.fetch(first).await?, reset));
        }
        // The cause may be older than this client's first page, and would then restart it for ever. So it restarts only
        // if none of the entries that it has is left.
        let page = self.fetch(request.clone()).await?;
        if self.earlier_entry(page.last_index).await?.is_some() {
            return Ok((page, Reset::Unspecified));
        }
        Ok((self.fetch(request.clone()).await?, reset))
    }

    /// The index of the stream's last entry before the requested page, in a view that includes `tail`.
    async fn earlier_entry(&self, tail: u64) -> Result<Option<u64>, Problem> {
        let mut from = self.request.from - 1;
        if from > tail {
            let message = format!("the log ends at index {tail}: read from {} or earlier", tail + 1);
            return Err(
                v1::Failure { tail: Some(tail), ..failure::rejected(Reason::BeyondTail, message) }.into()
            );
        }
        let consistency =
            Some(v1::Consistency { kind: Some(Kind::Sequential(v1::Sequential { at_least: tail })) });
        let backwards = ReadRequest {
            limit: 1,
            reverse: true,
            consistency,
            seen: None,
            resume_token: String::new(),
            ..self.request.clone()
        };
        while from > 0 {
            let page = match self.service.read(self.context, ReadRequest { from, ..backwards.clone() }).await
            {
                Err(failure) if failure.reason() == Reason::Compacted => break,
                page => page?.response,
            };
            if let Some(last) = page.entries.first() {
                return Ok(Some(last.index));
            }
            from = page.next;
        }
        Ok(None)
    }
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
