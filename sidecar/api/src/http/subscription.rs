//! Subscriptions as server-sent events.

use super::entries::start;
use super::input::IndexOrKeyword;
use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, events, filter, input};
use crate::entry_json::JsonEntry;
use crate::log_id;
use crate::service::read::requests::add_checkpoint_hint;
use axum::http::HeaderValue;
use bytes::Bytes;
use std::sync::OnceLock;
use synod_log::Index;
use synod_member::failure;
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{AtTail, CaughtUp, FirstRetained, Now, SubscribeRequest, SubscribeResponse};

/// The last event that a client has received.
pub(super) struct LastEvent {
    pub(super) index: u64,
    /// Empty if the id has none.
    resume_token: String,
}

/// Makes the ids of one subscription's events.
struct EventIds {
    log: String,
    /// The highest index that had been removed when the subscription began.
    last_removed: u64,
    resume_token: OnceLock<String>,
}

impl EventIds {
    /// An id has the token only before the last removed entry. A client that resumed there without it would seem to have
    /// missed that entry.
    fn line(&self, index: u64) -> String {
        match self.resume_token.get() {
            Some(token) if index < self.last_removed => format!("id: {index}@{}@{token}\n", self.log),
            _ => format!("id: {index}@{}\n", self.log),
        }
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

/// Parses `INDEX`, `INDEX@LOG` or `INDEX@LOG@TOKEN`.
pub(super) fn parse_event_id(service: &Service, id: &HeaderValue) -> Result<LastEvent, Problem> {
    let invalid = || Problem::invalid("the header Last-Event-ID is neither INDEX@LOG nor an index");
    let id = id.to_str().map_err(|_| invalid())?;
    let mut parts = id.splitn(3, '@');
    let digits = parts.next().filter(|index| index.bytes().all(|byte| byte.is_ascii_digit()));
    let index =
        digits.and_then(|index| index.parse().ok()).filter(|index| *index < u64::MAX).ok_or_else(invalid)?;
    if let Some(log) = parts.next() {
        log_id::check(&service.shared, log)?;
    }
    Ok(LastEvent { index, resume_token: parts.next().unwrap_or_default().to_owned() })
}

/// Sends entries as server-sent events. Each event's id is the entry's index and the log id, so that a client that lost the
/// connection continues after its last entry, and not in a restored log.
pub(super) async fn follow(service: &Service, incoming: ApiRequest) -> ApiResult {
    let beginning = requested_start(&incoming.query)?;
    let end = incoming.query.index_or_keyword("until", "tail")?.map(|until| match until {
        IndexOrKeyword::Index(index) => End::Until(index),
        IndexOrKeyword::Keyword => End::Tail(AtTail {}),
    });
    let last_event =
        incoming.headers.get("last-event-id").map(|id| parse_event_id(service, id)).transpose()?;
    let log = log_id::log_id(&service.shared).ok_or_else(|| log_id::no_log_failure(&service.shared))?;
    let mut request = SubscribeRequest {
        query: filter::from_parameters(&incoming.query)?,
        end,
        retained_only: incoming.query.flag("retained_only")?,
        raw: incoming.query.flag("raw")?,
        require_leader: incoming.query.flag("require_leader")?,
        notices: incoming.query.flag("notices")?,
        ..SubscribeRequest::default()
    };
    let Index(first) = service.first_readable(&incoming.context, &request)?;
    let is_filtered = request.query.is_some();
    let requested = last_event.as_ref().map(|last| Start::From(last.index + 1)).or(beginning);
    request.resume_token = last_event.map(|last| last.resume_token).unwrap_or_default();
    if let Some(Start::From(from @ 2..)) = requested
        && request.resume_token.is_empty()
    {
        request.seen = Some(from - 1);
    }
    let start = requested.unwrap_or(Start::FirstRetained(FirstRetained {}));
    if request.resume_token.is_empty() && matches!(start, Start::From(from) if from < first) {
        let (failure, name) =
            (failure::compacted(Index(first), None), incoming.context.default_checkpoint_name());
        return Err(add_checkpoint_hint(failure.into(), &service.shared.handle(), &name).into());
    }
    let text = if matches!(start, Start::Now(_)) { event_text_from_now } else { event_text };
    // An id before the start would make a client resume too early. A start by time has no known index.
    let first_id = match start {
        Start::From(from) => from - 1,
        Start::Time(_) => u64::MAX,
        _ => 0,
    };
    let messages =
        service.subscribe(&incoming.context, SubscribeRequest { start: Some(start), ..request }).await?;
    let Index(last_removed) = service.shared.handle().applied_history().read().history.manifest.last_changed;
    let ids = EventIds { log, last_removed, resume_token: OnceLock::new() };
    Ok(events::response(messages, move |message| {
        if !message.resume_token.is_empty() {
            ids.resume_token.get_or_init(|| message.resume_token.clone());
        }
        // Without a filter, progress is news only after a gap.
        if !is_filtered && message.event.is_some() {
            return text(message, &ids);
        }
        let progress = progress_event(&message, &ids, first_id);
        [text(message, &ids), progress.into()].concat().into()
    }))
}

/// The event that reports how far a stream has searched; empty if the message's last entry says that.
fn progress_event(message: &SubscribeResponse, ids: &EventIds, first_id: u64) -> String {
    let through = message.through;
    if through <= message.entries.last().map_or(0, |entry| entry.index) {
        return String::new();
    }
    let id = if through >= first_id { ids.line(through) } else { String::new() };
    format!("{id}event: progress\ndata: {{\"through\":{through}}}\n\n")
}

/// As [`event_text`], for a stream that starts at the tail. The caught-up event gets an id, so that a client that
/// reconnects before the first entry resumes there and not at a later tail.
fn event_text_from_now(message: SubscribeResponse, ids: &EventIds) -> Bytes {
    let id = match &message.event {
        Some(Event::CaughtUp(CaughtUp { last_index })) => ids.line(*last_index),
        _ => String::new(),
    };
    [id.into_bytes(), event_text(message, ids).into()].concat().into()
}

fn event_text(message: SubscribeResponse, ids: &EventIds) -> Bytes {
    let mut text = String::new();
    for entry in message.entries {
        let entry = JsonEntry::from(entry);
        let data = serde_json::to_string(&entry).unwrap_or_default();
        text.push_str(&format!("{}data: {data}\n\n", ids.line(entry.index)));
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
