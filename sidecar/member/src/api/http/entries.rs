//! Appending, reading and following entries over HTTP.

use super::input::IndexOrKeyword;
use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, append_body, events, filter, input, json_response};
use crate::api::entry_json::JsonEntry;
use crate::api::service::checkpoints;
use crate::api::{failure, log_id};
use axum::http::{HeaderMap, HeaderValue};
use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use synod_log::{Index, limits};
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{
    self, AppendRequest, AtTail, CaughtUp, Condition, IdempotencyKey, NewEntry, Now, ReadRequest,
    ReadResponse, Reason, SubscribeRequest, SubscribeResponse, TailRequest,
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
            Err(Problem::new(Reason::EmptyRequest, message))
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
        return Err(Problem::new(Reason::RequestTooLarge, message));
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
    let ReadResponse { entries, next, through, first_index, last_index } = page;
    let entries = entries.into_iter().map(JsonEntry::from).collect();
    json_response(&Page { entries, next, through, first_index, last_index })
}

/// The index to begin at, if the request gives one.
pub(super) fn start(from: Option<u64>) -> Result<Option<u64>, Problem> {
    match from {
        Some(0) => Err(Problem::new(Reason::Index, "indexes begin at 1: read from 1 for the whole log")),
        from => Ok(from),
    }
}

/// Where a stream begins, if the request says it.
fn requested_start(query: &input::Query) -> Result<Option<Start>, Problem> {
    let from = match query.index_or_keyword("from", "now")? {
        Some(IndexOrKeyword::Index(index)) => start(Some(index))?.map(Start::From),
        Some(IndexOrKeyword::Keyword) => Some(Start::Now(Now {})),
        None => None,
    };
    let time = query.time("time")?.map(|time| Start::Time(synod_proto::timestamp(time.0)));
    let consumer = query.text("consumer").map(|name| Start::Consumer(name.to_owned()));
    let mut given = [from, time, consumer].into_iter().flatten();
    let first = given.next();
    match given.next() {
        None => Ok(first),
        Some(_) => {
            Err(Problem::invalid("a stream begins at one of from, time and consumer: give one of them"))
        }
    }
}

/// Returns the index after the event `id`, which is `INDEX@LOG` or a bare index.
pub(super) fn resume_index(service: &Service, id: &HeaderValue) -> Result<u64, Problem> {
    let invalid = || Problem::invalid("the header Last-Event-ID is neither INDEX@LOG nor an index");
    let id = id.to_str().map_err(|_| invalid())?;
    let (index, log) = id.split_once('@').map_or((id, None), |(index, log)| (index, Some(log)));
    let index = Some(index).filter(|index| index.bytes().all(|byte| byte.is_ascii_digit()));
    let next = index.and_then(|index| index.parse::<u64>().ok()?.checked_add(1)).ok_or_else(invalid)?;
    if let Some(log) = log {
        log_id::check(&service.shared, log)?;
    }
    Ok(next)
}

/// Sends entries as server-sent events. Each event's id is the entry's index and the log id, so that a client that lost the
/// connection continues after its last entry, and not in a restored log.
pub(super) async fn follow(service: &Service, incoming: ApiRequest) -> ApiResult {
    let beginning = requested_start(&incoming.query)?;
    let end = incoming.query.index_or_keyword("until", "tail")?.map(|until| match until {
        IndexOrKeyword::Index(index) => End::Until(index),
        IndexOrKeyword::Keyword => End::Tail(AtTail {}),
    });
    let resume_from = incoming.headers.get("last-event-id").map(|id| resume_index(service, id));
    let log = log_id::log_id(&service.shared).ok_or_else(|| log_id::no_log_failure(&service.shared))?;
    let request = SubscribeRequest {
        start: None,
        query: filter::from_parameters(&incoming.query)?,
        end,
        retained_only: incoming.query.flag("retained_only")?,
        raw: incoming.query.flag("raw")?,
    };
    let Index(first) = service.first_readable(&incoming.context, &request)?;
    let start = resume_from.transpose()?.map(Start::From).or(beginning).unwrap_or(Start::From(first));
    if matches!(start, Start::From(from) if from < first) {
        let (failure, name) =
            (failure::compacted(Index(first), None), incoming.context.default_checkpoint_name());
        return Err(checkpoints::add_hint(failure.into(), &service.shared.handle(), &name).into());
    }
    let text = if matches!(start, Start::Now(_)) { event_text_from_now } else { event_text };
    // An id before the start would make a client resume too early. A start by time has no known index.
    let first_id = match start {
        Start::From(from) => from - 1,
        Start::Time(_) => u64::MAX,
        _ => 0,
    };
    let is_filtered = request.query.is_some();
    let messages =
        service.subscribe(&incoming.context, SubscribeRequest { start: Some(start), ..request }).await?;
    Ok(events::response(messages, move |message| {
        // Without a filter, progress is news only after a gap.
        if !is_filtered && message.event.is_some() {
            return text(message, &log);
        }
        let progress = progress_event(&message, &log, first_id);
        [text(message, &log), progress.into()].concat().into()
    }))
}

/// The event that reports how far a stream has searched; empty if the message's last entry says that.
fn progress_event(message: &SubscribeResponse, log: &str, first_id: u64) -> String {
    let through = message.through;
    if through <= message.entries.last().map_or(0, |entry| entry.index) {
        return String::new();
    }
    let id = if through >= first_id { format!("id: {through}@{log}\n") } else { String::new() };
    format!("{id}event: progress\ndata: {{\"through\":{through}}}\n\n")
}

/// As [`event_text`], for a stream that starts at the tail. The caught-up event gets an id, so that a client that
/// reconnects before the first entry resumes there and not at a later tail.
fn event_text_from_now(message: SubscribeResponse, log: &str) -> Bytes {
    let id = match &message.event {
        Some(Event::CaughtUp(CaughtUp { last_index })) => format!("id: {last_index}@{log}\n"),
        _ => String::new(),
    };
    [id.into_bytes(), event_text(message, log).into()].concat().into()
}

fn event_text(message: SubscribeResponse, log: &str) -> Bytes {
    let mut text = String::new();
    for entry in message.entries {
        let entry = JsonEntry::from(entry);
        let data = serde_json::to_string(&entry).unwrap_or_default();
        text.push_str(&format!("id: {}@{log}\ndata: {data}\n\n", entry.index));
    }
    match message.event {
        Some(Event::CaughtUp(CaughtUp { last_index })) => {
            text.push_str(&format!("event: caught-up\ndata: {{\"last_index\":{last_index}}}\n\n"));
        }
        Some(Event::Heartbeat(_)) => text.push_str(": alive\n\n"),
        None => {}
    }
    Bytes::from(text)
}
