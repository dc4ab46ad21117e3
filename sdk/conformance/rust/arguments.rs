//! The arguments of calls, and the values in answers, as JSON has them.

use crate::machine::Quirk;
use crate::problem::Problem;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};
use synod_client::{Checkpoint, Condition, Consistency, Consumer, Due, Entry, NewEntry, Query, Start, Until};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The arguments of all calls.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Arguments {
    pub(crate) client: Option<String>,
    pub(crate) log_id: Option<String>,
    pub(crate) socket: Option<String>,
    pub(crate) cancel_after_ms: Option<u64>,
    pub(crate) entries: Vec<Payload>,
    pub(crate) key: Option<String>,
    pub(crate) minted_at: Option<u64>,
    pub(crate) last_index_is: Option<u64>,
    pub(crate) fence: Option<u64>,
    pub(crate) timeout_ms: Option<u64>,
    pub(crate) from: Option<u64>,
    pub(crate) limit: Option<u64>,
    pub(crate) reverse: bool,
    pub(crate) retained_only: bool,
    pub(crate) raw: bool,
    pub(crate) erase: bool,
    pub(crate) position: String,
    pub(crate) rival: Option<String>,
    pub(crate) redact: bool,
    pub(crate) category: Option<String>,
    pub(crate) after_name: String,
    pub(crate) consistency: Fresh,
    pub(crate) start: StartArgument,
    pub(crate) end: Option<End>,
    pub(crate) take: Option<usize>,
    pub(crate) count: usize,
    pub(crate) stream: Option<StreamName>,
    #[serde(deserialize_with = "not_null")]
    pub(crate) expected: Option<u64>,
    pub(crate) versions: std::collections::BTreeMap<String, u64>,
    pub(crate) require_leader: bool,
    pub(crate) condition: Option<JsonCondition>,
    pub(crate) ack: Option<Vec<String>>,
    pub(crate) query: Option<JsonQuery>,
    pub(crate) lease_ms: Option<u64>,
    pub(crate) max_attempts: Option<u32>,
    pub(crate) backoff_ms: Option<u64>,
    pub(crate) max_backoff_ms: Option<u64>,
    pub(crate) order_by: Option<String>,
    pub(crate) max_in_flight: Option<u32>,
    pub(crate) max_dead_letters: Option<u32>,
    pub(crate) after: Option<u64>,
    pub(crate) max: Option<u32>,
    pub(crate) wait_ms: u64,
    pub(crate) receipts: Vec<String>,
    pub(crate) action: String,
    pub(crate) delay_ms: Option<u64>,
    pub(crate) error: String,
    pub(crate) indexes: Option<Vec<u64>>,
    pub(crate) concurrency: Option<usize>,
    pub(crate) name: String,
    pub(crate) index: Option<u64>,
    pub(crate) expiry_ms: Option<u64>,
    pub(crate) state: Option<Payload>,
    pub(crate) size: usize,
    pub(crate) checkpoint_every: Option<u64>,
    pub(crate) checkpoint_interval_ms: Option<u64>,
    #[serde(with = "time::serde::rfc3339::option")]
    pub(crate) position_time: Option<OffsetDateTime>,
    pub(crate) local: bool,
    pub(crate) command: Value,
    pub(crate) r#type: Option<String>,
    pub(crate) tags: Vec<String>,
    pub(crate) replica: String,
    pub(crate) tombstones: Vec<String>,
    pub(crate) release: Option<String>,
    pub(crate) digest: bool,
    pub(crate) scratch: bool,
    pub(crate) streamed: bool,
    pub(crate) quirk: Option<Quirk>,
    pub(crate) wait: bool,
    pub(crate) due_ms: Option<u64>,
    pub(crate) cancel: Option<JsonCancellation>,
    pub(crate) job_timeout_ms: Option<u64>,
    pub(crate) max_leased: Option<u32>,
    pub(crate) rate: Option<f64>,
    pub(crate) on_dead_letter: String,
    pub(crate) run_redacted: Option<bool>,
    pub(crate) job_state: String,
    pub(crate) if_at_most: Option<u32>,
    pub(crate) max_per_group: Option<u32>,
    pub(crate) dead_letter_type: Option<String>,
    pub(crate) dead_letter_ttl_ms: Option<u64>,
    pub(crate) lease: Option<Vec<String>>,
    pub(crate) queues: Option<Vec<String>>,
    pub(crate) weights: Option<BTreeMap<String, u32>>,
    pub(crate) skip_if_unfinished_in: Option<String>,
    pub(crate) lock: Option<u64>,
    pub(crate) ttl_ms: Option<u64>,
    pub(crate) value: String,
    pub(crate) r#try: bool,
    pub(crate) prefix: String,
    pub(crate) watch: String,
    pub(crate) cron: String,
    pub(crate) time_zone: String,
    pub(crate) missed: String,
}

impl Arguments {
    /// The tag of the stream through which the call goes.
    pub(crate) fn tag(&self) -> Option<&str> {
        match &self.stream {
            Some(StreamName::Tag(tag)) => Some(tag),
            _ => None,
        }
    }

    /// The number of an open subscription.
    pub(crate) fn subscription(&self) -> Option<usize> {
        match self.stream {
            Some(StreamName::Number(number)) => Some(number),
            _ => None,
        }
    }

    pub(crate) fn query(&self) -> Result<Option<Query>, Problem> {
        self.query.as_ref().map(JsonQuery::query).transpose()
    }

    pub(crate) fn required_query(&self) -> Result<Query, Problem> {
        self.query()?.ok_or_else(|| Problem::usage("a query is required"))
    }

    pub(crate) fn conditions(&self) -> Vec<Condition> {
        self.versions.iter().map(|(stream, version)| Condition::version_is(stream, *version)).collect()
    }

    pub(crate) fn condition(&self) -> Result<Option<Condition>, Problem> {
        let Some(JsonCondition { fail_if, after, retained_only, exact }) = &self.condition else {
            return Ok(self.last_index_is.map(Condition::last_index_is));
        };
        Ok(Some(Condition {
            fail_if: fail_if.query()?,
            after: *after,
            retained_only: *retained_only,
            exact: *exact,
        }))
    }

    pub(crate) fn due(&self) -> Result<Option<Due>, Problem> {
        match (self.delay_ms.map(Duration::from_millis), self.due_ms.map(Duration::from_millis)) {
            (delay, None) => Ok(delay.map(Due::After)),
            (None, Some(time)) => Ok(Some(Due::At(SystemTime::UNIX_EPOCH + time))),
            _ => Err(Problem::usage("the SDK cannot express a delay with a due time")),
        }
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX)
    }

    pub(crate) fn start(&self) -> Start {
        match &self.start {
            StartArgument::Index(index) => Start::Index(*index),
            StartArgument::Place(place) => place.clone().into(),
        }
    }

    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(Duration::from_millis)
    }

    /// The state of a checkpoint, or `size` bytes of the suite's pattern.
    pub(crate) fn state(&self) -> Vec<u8> {
        match &self.state {
            Some(state) => state.bytes().to_vec(),
            None => (0..self.size).map(|at| u8::try_from(at * 31 % 251).unwrap_or(0)).collect(),
        }
    }

    pub(crate) fn until(&self) -> Until {
        match self.end {
            None => Until::Never,
            Some(End::Tail) => Until::Tail,
            Some(End::Index(index)) => Until::Index(index),
        }
    }
}

fn not_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    u64::deserialize(from).map(Some)
}

/// The number of an open subscription, or the tag of a stream.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum StreamName {
    Number(usize),
    Tag(String),
}

/// `"all"`, or a list.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AllOr<T> {
    All,
    #[serde(untagged)]
    List(Vec<T>),
}

pub(crate) type JsonQuery = AllOr<JsonQueryItem>;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct JsonQueryItem {
    types: Vec<String>,
    tags: Vec<String>,
    categories: Vec<String>,
}

impl JsonQueryItem {
    fn query(&self) -> Query {
        let has_only_categories =
            self.types.is_empty() && self.tags.is_empty() && !self.categories.is_empty();
        let query = if has_only_categories { Query::all() } else { Query::item(&self.types, &self.tags) };
        self.categories.iter().fold(query, Query::in_category)
    }
}

impl JsonQuery {
    fn query(&self) -> Result<Query, Problem> {
        let AllOr::List(items) = self else { return Ok(Query::all()) };
        let query = items.iter().map(JsonQueryItem::query).reduce(Query::or);
        query.ok_or_else(|| Problem::usage("the SDK cannot express a query without items"))
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JsonCondition {
    fail_if: JsonQuery,
    after: u64,
    #[serde(default)]
    retained_only: bool,
    #[serde(default)]
    exact: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct JsonCancellation {
    pub(crate) queue: String,
    pub(crate) indexes: Vec<u64>,
}

/// The index at which a load begins, or the start of a subscription.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum StartArgument {
    Index(u64),
    Place(From),
}

impl Default for StartArgument {
    fn default() -> StartArgument {
        StartArgument::Place(From::First)
    }
}

/// A text, or an object with a text or base64, and headers, a type and tags.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum Payload {
    Text(String),
    Object {
        text: Option<String>,
        base64: Option<String>,
        #[serde(default)]
        headers: BTreeMap<String, String>,
        #[serde(rename = "type")]
        event_type: Option<String>,
        #[serde(default)]
        tags: Vec<String>,
        delay_ms: Option<u64>,
    },
}

impl Payload {
    fn bytes(&self) -> Bytes {
        match self {
            Payload::Text(text) | Payload::Object { text: Some(text), .. } => text.clone().into(),
            Payload::Object { base64, .. } => {
                BASE64_STANDARD.decode(base64.as_deref().unwrap_or_default()).unwrap_or_default().into()
            }
        }
    }

    pub(crate) fn entry(&self) -> NewEntry {
        let payload = self.bytes();
        match self {
            Payload::Text(_) => NewEntry::new(payload),
            Payload::Object { headers, event_type, tags, delay_ms, .. } => NewEntry {
                payload,
                headers: headers.clone(),
                event_type: event_type.clone(),
                tags: tags.clone(),
                tombstone: None,
                due: delay_ms.map(Duration::from_millis).map(Due::After),
                table: None,
            },
        }
    }
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fresh {
    #[default]
    Linearizable,
    Sequential,
    StaleBoundedMs(u64),
}

impl std::convert::From<Fresh> for Consistency {
    fn from(fresh: Fresh) -> Consistency {
        match fresh {
            Fresh::Linearizable => Consistency::Linearizable,
            Fresh::Sequential => Consistency::Sequential,
            Fresh::StaleBoundedMs(most) => Consistency::StaleBounded(Duration::from_millis(most)),
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum From {
    #[default]
    First,
    Now,
    Index(u64),
    Consumer(String),
    #[serde(with = "time::serde::rfc3339")]
    Time(OffsetDateTime),
}

impl std::convert::From<From> for Start {
    fn from(start: From) -> Start {
        match start {
            From::First => Start::First,
            From::Now => Start::Now,
            From::Index(index) => Start::Index(index),
            From::Consumer(name) => Start::Consumer(name),
            From::Time(time) => Start::Time(SystemTime::from(time)),
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum End {
    Tail,
    Index(u64),
}

pub(crate) fn entry_to_json(entry: Entry) -> Value {
    let mut formatted = json!({"index": entry.index});
    match std::str::from_utf8(&entry.payload) {
        Ok(text) => formatted["text"] = text.into(),
        Err(_) => formatted["base64"] = BASE64_STANDARD.encode(&entry.payload).into(),
    }
    if !entry.headers.is_empty() {
        formatted["headers"] = json!(entry.headers);
    }
    formatted["due_ms"] = json!(entry.due_time.map(epoch_millis));
    formatted["order_tag"] = json!(entry.tag_of("order"));
    formatted["order_id"] = json!(entry.id_of("order"));
    formatted["grant"] = json!(entry.grant);
    formatted["tombstone"] = json!(entry.tombstone.map(synod_client::Tombstone::as_str));
    formatted["redacted"] = json!(entry.redacted);
    formatted["type"] = json!(entry.event_type);
    if !entry.tags.is_empty() {
        formatted["tags"] = json!(entry.tags);
    }
    if let Some(time) = entry.time {
        formatted["time"] = OffsetDateTime::from(time).format(&Rfc3339).unwrap_or_default().into();
    }
    formatted
}

pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn epoch_millis(time: SystemTime) -> u64 {
    millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

pub(crate) fn consumer_to_json(consumer: &Consumer) -> Value {
    let expiry = consumer.expiry.map(millis);
    json!({"name": consumer.name, "index": consumer.index, "lag": consumer.lag, "expiry_ms": expiry})
}

pub(crate) fn checkpoint_to_json(checkpoint: &Checkpoint) -> Value {
    let digest = hex::encode(checkpoint.digest);
    json!({"index": checkpoint.index, "size": checkpoint.length, "sha256": digest})
}

/// The state of a fetched checkpoint, if it is small enough to be shown.
pub(crate) fn state_to_json(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        _ if bytes.len() > 1_024 => Value::Null,
        Ok(text) => text.into(),
        Err(_) => json!({"base64": BASE64_STANDARD.encode(bytes)}),
    }
}
