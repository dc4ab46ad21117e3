//! Subscriptions and watches as server-sent events.

use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service};
use crate::failure;
use crate::log_id;
use crate::position::Position;
use crate::service::ResponseStream;
use axum::body::Body;
use axum::http::{HeaderValue, Response, header};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use prost::Message;
use std::convert::Infallible;
use std::io::{self, Write};
use std::sync::Arc;
use synod_proto::json::{Encoded, Json, Shape};
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{Entry, FirstRetained, SubscribeRequest, SubscribeResponse, WatchTableRequest};

/// A comment, which tells a client that the connection works.
const HEARTBEAT: &str = ": alive\n\n";

/// Sends an event for each entry. Its id is `INDEX@POSITION`, because a connection can break within a message. Events between
/// messages have the id `@POSITION`.
pub(super) async fn subscribe(service: &Service, request: ApiRequest) -> ApiResult {
    let mut subscription: SubscribeRequest = request.message(None)?;
    if let Some((index, position)) = last_event_id(&request)? {
        subscription.start = index.map(|index| Start::From(index + 1));
        let after_entry = index.and_then(|index| Position::within_message(position, synod_log::Index(index)));
        subscription.position = after_entry.unwrap_or_else(|| position.to_owned());
    }
    if subscription.position.is_empty() && subscription.consumer.is_empty() {
        // The rest of a stream must not pass for all of it.
        let start = if subscription.stream.is_some() {
            Start::From(1)
        } else {
            Start::FirstRetained(FirstRetained {})
        };
        subscription.start.get_or_insert(start);
    }
    let is_filtered = subscription.query.is_some() || subscription.stream.is_some();
    let messages = service.subscribe(&request.context, subscription).await?;
    Ok(response(messages, move |message| entry_events(&message, is_filtered).into()))
}

fn entry_events(message: &SubscribeResponse, is_filtered: bool) -> Vec<u8> {
    let SubscribeResponse { entries, redacted, through, position, event } = message;
    let mut text = Vec::new();
    // First, and without an id: the ids of this message count them as delivered.
    for entry in redacted {
        text.extend(format!("event: redacted\n{}", data(entry)).as_bytes());
    }
    write_entries(&mut text, entries, position)
        .expect("an entry has a JSON form, and writing to memory cannot fail");
    match event {
        // With an id, a client that began at the tail and has no entry yet resumes here, and not at a later tail.
        Some(Event::CaughtUp(caught_up)) => {
            text.extend(format!("event: caught-up\nid: @{position}\n{}", data(caught_up)).as_bytes())
        }
        Some(Event::Heartbeat(_)) => text.extend(HEARTBEAT.as_bytes()),
        None => {}
    }
    // Without a filter, progress is news only after a gap.
    if (is_filtered || event.is_none()) && *through > entries.last().map_or(0, |entry| entry.index) {
        text.extend(progress_event(&format!("@{position}"), *through).as_bytes());
    }
    text
}

/// Writes the events of a page in place. With temporary strings for each entry, concurrent subscriptions contend for the allocator.
fn write_entries(text: &mut Vec<u8>, entries: &[Entry], position: &str) -> io::Result<()> {
    let (shape, mut encoded) = (Shape::of::<Entry>(), Vec::new());
    for entry in entries {
        encoded.clear();
        entry.encode_raw(&mut encoded);
        write!(text, "id: {}@{position}\ndata: ", entry.index)?;
        serde_json::to_writer(&mut *text, &Encoded { shape, bytes: &encoded })?;
        text.extend_from_slice(b"\n\n");
    }
    Ok(())
}

/// Sends an event for each row. The id of a progress event is `INDEX@POSITION`, so that no client resumes in a restored log.
pub(super) async fn watch_table(service: &Arc<Service>, request: ApiRequest) -> ApiResult {
    let mut watch: WatchTableRequest = request.message(None)?;
    if let Some((index, position)) = last_event_id(&request)? {
        // A member of 0.5.0 gives out the log id instead, and a client may hold that across an upgrade.
        watch.position = match position.parse() {
            Ok(log) => log_id::check_id(&service.shared, log).map(|()| String::new())?,
            Err(_) => position.to_owned(),
        };
        watch.after = Some(index.ok_or_else(invalid_event_id)?);
    }
    Ok(response(service.watch_table(&request.context, watch).await?, |message| {
        let mut text = String::from_iter(message.rows.iter().map(data));
        match message.through {
            Some(through) => {
                text.push_str(&progress_event(&format!("{through}@{}", message.position), through))
            }
            None => text.push_str(HEARTBEAT),
        }
        text.into()
    }))
}

pub(super) async fn watch_role(service: &Service, request: ApiRequest) -> ApiResult {
    let roles = service.watch_role(&request.context, request.message(None)?).await?;
    Ok(response(roles, |role| format!("event: role\n{}", data(&role)).into()))
}

pub(super) async fn watch_lock(service: &Service, request: ApiRequest) -> ApiResult {
    let messages = service.watch_lock(&request.context, request.message(None)?).await?;
    Ok(response(messages, |message| {
        format!("event: lock\n{}", data(&message.lock.unwrap_or_default())).into()
    }))
}

pub(super) async fn watch_locks(service: &Arc<Service>, request: ApiRequest) -> ApiResult {
    let messages = service.watch_locks(&request.context, request.message(None)?).await?;
    Ok(response(messages, |message| {
        let mut text = String::from(if message.restart { "event: restart\ndata: {}\n\n" } else { "" });
        for change in message.changes {
            let event = if change.ended { "ended" } else { "acquired" };
            text.push_str(&format!("event: {event}\n{}", data(&change.lock.unwrap_or_default())));
        }
        text.push_str(if message.complete { "event: complete\ndata: {}\n\n" } else { HEARTBEAT });
        text.into()
    }))
}

/// Sends an event for each instruction. None has an id: a replica resumes with its own position, and not with the last event.
pub(super) async fn follow_machine(service: &Arc<Service>, request: ApiRequest) -> ApiResult {
    let instructions = service.follow_machine(&request.context, request.message(None)?).await?;
    Ok(response(instructions, |instruction| data(&instruction).into()))
}

/// The line that ends an event.
fn data(message: &impl prost::Name) -> String {
    format!("data: {}\n\n", serde_json::to_string(&Json(message)).unwrap_or_default())
}

fn progress_event(id: &str, through: u64) -> String {
    format!("event: progress\nid: {id}\ndata: {{\"through\":{through}}}\n\n")
}

/// The parts of the header Last-Event-ID before and after its `@`. One of them may be missing.
fn last_event_id(request: &ApiRequest) -> Result<Option<(Option<u64>, &str)>, Problem> {
    let Some(id) = request.headers.get("last-event-id") else { return Ok(None) };
    let id = id.to_str().map_err(|_| invalid_event_id())?;
    let (index, rest) = id.split_once('@').unwrap_or((id, ""));
    match index.parse() {
        Ok(index) if index < u64::MAX => Ok(Some((Some(index), rest))),
        _ if index.is_empty() && !rest.is_empty() => Ok(Some((None, rest))),
        _ => Err(invalid_event_id()),
    }
}

fn invalid_event_id() -> Problem {
    Problem::invalid("the header Last-Event-ID is neither the id of an event nor an index")
}

/// A response with one event for each message. The last event is `end`, or `failure` with the problem as its data:
/// without either, the connection was cut.
fn response<T: 'static>(
    messages: ResponseStream<T>,
    text: impl Fn(T) -> Bytes + Send + 'static,
) -> Response<Body> {
    let mut response = Response::new(Body::from_stream(events(messages, text)));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn events<T: 'static>(
    messages: ResponseStream<T>,
    text: impl Fn(T) -> Bytes + Send + 'static,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    futures::stream::unfold(Some((messages, text)), |state| async move {
        let (mut messages, text) = state?;
        Some(match messages.next().await {
            Some(Ok(message)) => (Ok(text(message)), Some((messages, text))),
            None => (Ok(Bytes::from_static(b"event: end\ndata: {}\n\n")), None),
            Some(Err(failure)) => (Ok(failure_event(failure)), None),
        })
    })
}

/// The event that ends a stream with an error.
pub(crate) fn failure_event(failure: failure::Error) -> Bytes {
    Bytes::from(format!("event: failure\ndata: {}\n\n", Problem::from(failure).to_json_line()))
}
