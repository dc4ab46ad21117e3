//! Locks over HTTP.

use super::parameters::MAX_WAIT_MS;
use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, events, input, json_response};
use crate::payload_json::Payload;
use schemars::JsonSchema;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use synod_proto::v1::{
    self, AcquireLockRequest, GetLockRequest, ListLocksRequest, ReleaseLockRequest, RenewLockRequest,
    WatchLockRequest, WatchLocksRequest,
};

/// A lock, with its holder's value.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Lock {
    /// Its name.
    name: String,
    /// The fencing token, which grows with each acquisition; 0 if the lock is free.
    token: u64,
    /// The holder's id.
    holder: String,
    #[serde(flatten)]
    value: Payload,
    /// The holder's TTL in milliseconds.
    ttl_ms: u64,
    /// Number of clients that wait for it.
    waiters: u32,
}

/// A page of the locks that are held.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Locks {
    /// The locks, ordered by name.
    locks: Vec<Lock>,
    /// Where the list continues: pass it as `after`. Absent on the last page.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    next: String,
}

/// The outcome of a request for a lock.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct LockAcquired {
    /// Whether the caller holds the lock.
    acquired: bool,
    /// The lock, whoever holds it.
    lock: Lock,
    /// The TTL began no earlier than this many milliseconds after the start of the request.
    waited_ms: u64,
}

/// The lock is renewed.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct LockRenewed {
    /// How many milliseconds it is held, from no earlier than the start of the request.
    ttl_ms: u64,
}

/// The caller neither holds the lock nor waits for it.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct LockReleased {
    /// Whether it held the lock until this request.
    released: bool,
}

fn millis(wire: Option<prost_types::Duration>) -> u64 {
    wire.as_ref().and_then(synod_proto::span).map_or(0, |span| span.as_millis() as u64)
}

impl From<v1::Lock> for Lock {
    fn from(v1::Lock { name, token, holder, value, ttl, waiters }: v1::Lock) -> Lock {
        Lock { name, token, holder, value: Payload::new(&value), ttl_ms: millis(ttl), waiters }
    }
}

/// The lock that an append requires, if any.
pub(super) fn required_lock(query: &input::Query) -> Result<Option<v1::LockToken>, Problem> {
    match (query.text("lock"), query.number("lock_token")?) {
        (None, None) => Ok(None),
        (Some(name), Some(token)) => Ok(Some(v1::LockToken { name: name.to_owned(), token })),
        _ => Err(Problem::invalid("lock and lock_token require each other")),
    }
}

pub(super) async fn acquire(service: &Arc<Service>, incoming: ApiRequest) -> ApiResult {
    let ApiRequest { name, query, mut context, .. } = incoming;
    let wait = match query.number("wait_ms")?.unwrap_or_default() {
        millis @ ..=MAX_WAIT_MS => Duration::from_millis(millis),
        _ => return Err(Problem::invalid(format!("wait_ms must be at most {MAX_WAIT_MS}"))),
    };
    context.deadline += wait;
    let request = AcquireLockRequest {
        name,
        holder: query.nonempty_text("holder")?.unwrap_or_default().to_owned(),
        value: query.text("value").unwrap_or_default().to_owned().into(),
        ttl: query.number("ttl_ms")?.map(Duration::from_millis).map(synod_proto::duration),
        wait: Some(synod_proto::duration(wait)),
        keep_waiting: query.flag("keep_waiting")?,
    };
    let v1::AcquireLockResponse { acquired, lock, waited } = service.acquire_lock(&context, request).await?;
    json_response(&LockAcquired {
        acquired,
        lock: lock.unwrap_or_default().into(),
        waited_ms: millis(waited),
    })
}

pub(super) async fn renew(
    service: &Service,
    ApiRequest { name, query, context, .. }: ApiRequest,
) -> ApiResult {
    let request = RenewLockRequest { name, token: query.number("token")?.unwrap_or_default() };
    json_response(&LockRenewed { ttl_ms: millis(service.renew_lock(&context, request).await?.ttl) })
}

pub(super) async fn release(
    service: &Service,
    ApiRequest { name, query, context, .. }: ApiRequest,
) -> ApiResult {
    let holder = query.nonempty_text("holder")?.unwrap_or_default().to_owned();
    let request = ReleaseLockRequest { name, token: query.number("token")?.unwrap_or_default(), holder };
    json_response(&LockReleased { released: service.release_lock(&context, request).await?.released })
}

pub(super) async fn get(service: &Service, ApiRequest { name, query, context, .. }: ApiRequest) -> ApiResult {
    let request = GetLockRequest { name, consistency: Some(query.consistency()?) };
    json_response(&Lock::from(service.get_lock(&context, request).await?.lock.unwrap_or_default()))
}

pub(super) async fn list(service: &Service, ApiRequest { query, context, .. }: ApiRequest) -> ApiResult {
    let after = query.text("after").unwrap_or_default().to_owned();
    let prefix = query.text("prefix").unwrap_or_default().to_owned();
    let request = ListLocksRequest { after, prefix, consistency: Some(query.consistency()?) };
    let page = service.list_locks(&context, request).await?;
    json_response(&Locks { locks: page.locks.into_iter().map(Lock::from).collect(), next: page.next })
}

pub(super) async fn watch(service: &Service, ApiRequest { name, context, .. }: ApiRequest) -> ApiResult {
    Ok(events::response(service.watch_lock(&context, WatchLockRequest { name }).await?, |message| {
        let data = serde_json::to_string(&Lock::from(message.lock.unwrap_or_default())).unwrap_or_default();
        format!("event: lock\ndata: {data}\n\n").into()
    }))
}

pub(super) async fn watch_prefix(
    service: &Arc<Service>,
    ApiRequest { query, context, .. }: ApiRequest,
) -> ApiResult {
    let request = WatchLocksRequest { prefix: query.text("prefix").unwrap_or_default().to_owned() };
    Ok(events::response(service.watch_locks(&context, request).await?, |message| {
        let mut text = String::from(if message.restart { "event: restart\ndata: {}\n\n" } else { "" });
        for change in message.changes {
            let event = if change.ended { "ended" } else { "acquired" };
            let data =
                serde_json::to_string(&Lock::from(change.lock.unwrap_or_default())).unwrap_or_default();
            text.push_str(&format!("event: {event}\ndata: {data}\n\n"));
        }
        text.push_str(if message.complete { "event: complete\ndata: {}\n\n" } else { ": alive\n\n" });
        text.into()
    }))
}
