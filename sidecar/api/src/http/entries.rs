//! Appending and reading entries over HTTP.

use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, append_body, filter, input, json_response};
use crate::entry_json::JsonEntry;
use axum::http::HeaderMap;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use synod_log::limits;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::{
    self, AppendRequest, Condition, IdempotencyKey, NewEntry, ReadRequest, ReadResponse, Reason, Reset,
    Resource, TailRequest,
};

/// Entries in one page.
const DEFAULT_PAGE_ENTRIES: u64 = 1_024;
const MAX_PAGE_ENTRIES: u64 = 4_096;
/// Approximate payload bytes in one page.
const DEFAULT_PAGE_BYTES: u64 = 256 << 10;
const MAX_PAGE_BYTES: u64 = 1 << 20;

/// The indexes of the appended entries, which never change.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Appended {
    /// The index of the first entry.
    first_index: u64,
    /// The index of the last entry.
    last_index: u64,
    /// Whether an earlier attempt had already appended the entries. Then nothing was added now.
    duplicate: bool,
}

/// A page of entries, and the range of the log.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Page {
    /// The entries in the requested order; empty if there are none yet. A page may be empty before the end.
    entries: Vec<JsonEntry>,
    /// The start of the next page; backwards, 0 after the last page.
    next: u64,
    /// The index up to which the log was searched; backwards, at which the search began. Use it as a condition's `after`.
    through: u64,
    /// The lowest start at which this read does not fail with `COMPACTED`.
    first_index: u64,
    /// The last index, as fresh as requested; `first_index - 1` if no entry can be read.
    last_index: u64,
    /// Pass it with the request for the next page, to learn of removals in between. Absent on the last page.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    resume_token: String,
    /// With `state`: `changed` or `expired` if the entries that you have are out of date. Discard them, and begin again.
    #[serde(skip_serializing_if = "Option::is_none")]
    reset: Option<&'static str>,
}

/// The range of the log.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Tail {
    /// The index after the last entry that the default retention has removed. Rules may keep earlier entries.
    first_index: u64,
    /// The last index, as fresh as requested; `first_index - 1` if no entry can be read.
    last_index: u64,
}

/// Appends entries; to the stream in the path, if there is one.
pub(super) async fn append(service: &Service, mut incoming: ApiRequest) -> ApiResult {
    let body = input::read_body(std::mem::take(&mut incoming.body)).await?;
    submit(service, parse_body(body, &incoming.headers)?, incoming).await
}

/// Appends `content` as the parameters, the headers and the path say.
pub(super) async fn submit(service: &Service, content: AppendRequest, incoming: ApiRequest) -> ApiResult {
    let key = input::idempotency_key(&incoming.headers)?;
    let minted_at = incoming.query.number("minted_at")?;
    if minted_at.is_some() && key.is_none() {
        return Err(Problem::invalid("minted_at requires the header Idempotency-Key"));
    }
    let mut request = AppendRequest {
        fence: incoming.query.number("fence")?,
        lock: super::locks::required_lock(&incoming.query)?,
        identity: key.map(|key| Identity::Key(IdempotencyKey { key, minted_at })),
        ..content
    };
    add_parameters(&mut request, &incoming.query, incoming.name)?;
    let v1::AppendResponse { first_index, last_index, duplicate } =
        service.append(&incoming.context, request).await?;
    json_response(&Appended { first_index, last_index, duplicate })
}

fn parse_body(body: Bytes, request_headers: &HeaderMap) -> Result<AppendRequest, Problem> {
    let headers = append_body::entry_headers(request_headers)?;
    match input::is_json(request_headers) {
        true if !headers.is_empty() => {
            let message =
                "with a JSON body, put each entry's headers in the body: {\"text\": ..., \"headers\": {...}}";
            Err(Problem::invalid(message))
        }
        true => append_body::parse(&body),
        // An empty body is more likely a forgotten one than an entry.
        false if body.is_empty() => {
            let message = "the body is the entry, and it is empty: append an empty entry as JSON";
            Err(Problem::new(Reason::Invalid.of(Resource::Entry), message))
        }
        false => {
            let entry = NewEntry { headers, ..body.into() };
            Ok(AppendRequest { entries: vec![entry], ..AppendRequest::default() })
        }
    }
}

/// Applies the parameters `type`, `tag`, `delay_ms`, `due_time` and `expected`, and the `stream` of the path, which may be empty.
fn add_parameters(request: &mut AppendRequest, query: &input::Query, stream: String) -> Result<(), Problem> {
    let event_type = query.nonempty_text("type")?;
    let tags: Vec<&String> =
        query.texts("tag").iter().chain(Some(&stream).filter(|tag| !tag.is_empty())).collect();
    // They are copied to each entry, so their size is checked first.
    let bytes = event_type.map_or(0, str::len) + tags.iter().map(|tag| tag.len()).sum::<usize>();
    if bytes * request.entries.len() > limits::BATCH_BYTES
        || tags.len() * request.entries.len() > limits::REQUEST_TAGS
    {
        let message = "the entries have too many or too long tags together: split the request";
        return Err(Problem::new(Reason::TooLarge.of(Resource::Request), message));
    }
    let due = append_body::due(query.number("delay_ms")?, query.text("due_time"))?;
    for entry in &mut request.entries {
        if let Some(due) = due
            && entry.due.replace(due).is_some()
        {
            return Err(Problem::invalid("give the due time either as a parameter or in the body"));
        }
        if let Some(event_type) = event_type {
            if !entry.r#type.is_empty() {
                return Err(Problem::invalid("give the type either as a parameter or in the body"));
            }
            event_type.clone_into(&mut entry.r#type);
        }
        for tag in &tags {
            if !entry.tags.contains(tag) {
                entry.tags.push((*tag).clone());
            }
        }
    }
    if let Some(after) = query.number("expected")? {
        let condition = match stream.is_empty() {
            true => Condition::last_index_is(after),
            false => Condition {
                fail_if: Some(filter::of_stream(stream)),
                after,
                retained_only: query.flag("retained_only")?,
                exact: true,
            },
        };
        if request.condition.replace(condition).is_some() {
            return Err(Problem::invalid("give either the parameter expected or a condition in the body"));
        }
    } else if query.has("retained_only") {
        return Err(Problem::invalid("retained_only requires the parameter expected"));
    }
    Ok(())
}

pub(super) async fn tail(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request = TailRequest { consistency: Some(incoming.query.consistency()?) };
    let tail = service.tail(&incoming.context, request).await?;
    json_response(&Tail { first_index: tail.first_index, last_index: tail.last_index })
}

/// The request for a page that the parameters describe, except for its start.
pub(super) fn page_request(query: &input::Query) -> Result<ReadRequest, Problem> {
    Ok(ReadRequest {
        from: 0,
        limit: query.bounded_number("limit", DEFAULT_PAGE_ENTRIES, MAX_PAGE_ENTRIES)?,
        max_bytes: u32::try_from(query.bounded_number("max_bytes", DEFAULT_PAGE_BYTES, MAX_PAGE_BYTES)?)
            .unwrap_or(u32::MAX),
        reverse: query.flag("reverse")?,
        consistency: Some(query.consistency()?),
        query: None,
        retained_only: query.flag("retained_only")?,
        raw: query.flag("raw")?,
        state: query.flag("state")?,
        seen: query.number("seen")?,
        resume_token: query.text("resume_token").unwrap_or_default().to_owned(),
    })
}

pub(super) async fn read(service: &Service, incoming: ApiRequest) -> ApiResult {
    let requested = start(incoming.query.number("from")?)?;
    let mut request = page_request(&incoming.query)?;
    request.query = filter::from_parameters(&incoming.query)?;
    // When reading backwards, 0 stands for the end of the log.
    request.from = requested.unwrap_or(if request.reverse { 0 } else { 1 });
    let page = loop {
        match service.read(&incoming.context, request.clone()).await {
            // The start of the log only moves forward, so the loop ends.
            Err(failure)
                if requested.is_none() && !request.reverse && failure.first_index() > request.from =>
            {
                request.from = failure.first_index();
            }
            page => break page?.response,
        }
    };
    let reset = reset_name(page.reset());
    let ReadResponse { entries, next, through, first_index, last_index, resume_token, .. } = page;
    let entries = entries.into_iter().map(JsonEntry::from).collect();
    json_response(&Page { entries, next, through, first_index, last_index, resume_token, reset })
}

/// The index to begin at, if the request gives one.
pub(super) fn start(from: Option<u64>) -> Result<Option<u64>, Problem> {
    match from {
        Some(0) => Err(Problem::new(
            Reason::Invalid.of(Resource::Index),
            "indexes begin at 1: read from 1 for the whole log",
        )),
        from => Ok(from),
    }
}

/// The name of a reset in JSON.
pub(super) fn reset_name(reset: Reset) -> Option<&'static str> {
    match reset {
        Reset::Unspecified => None,
        Reset::Changed => Some("changed"),
        Reset::Expired => Some("expired"),
    }
}
