//! The arguments of calls, and the values in answers, as JSON has them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};
use synod_client::{Checkpoint, Consistency, Consumer, Entry, NewEntry, Start, Until};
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
    pub(crate) expected_index: Option<u64>,
    pub(crate) fence: Option<u64>,
    pub(crate) timeout_ms: Option<u64>,
    pub(crate) from: Option<u64>,
    pub(crate) limit: Option<u64>,
    pub(crate) reverse: bool,
    pub(crate) consistency: Fresh,
    pub(crate) start: From,
    pub(crate) end: Option<End>,
    pub(crate) take: Option<usize>,
    pub(crate) count: usize,
    pub(crate) stream: Option<u64>,
    pub(crate) name: String,
    pub(crate) index: Option<u64>,
    pub(crate) expiry_ms: Option<u64>,
    pub(crate) state: Option<Payload>,
    pub(crate) size: usize,
    pub(crate) checkpoint_every: Option<u64>,
    pub(crate) checkpoint_interval_ms: Option<u64>,
    pub(crate) local: bool,
    pub(crate) command: Value,
}

impl Arguments {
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

/// A text, or an object with a text or base64, and headers.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum Payload {
    Text(String),
    Object {
        text: Option<String>,
        base64: Option<String>,
        #[serde(default)]
        headers: BTreeMap<String, String>,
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
        let headers = match self {
            Payload::Text(_) => BTreeMap::new(),
            Payload::Object { headers, .. } => headers.clone(),
        };
        NewEntry { payload: self.bytes(), headers }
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
    if let Some(time) = entry.time {
        formatted["time"] = OffsetDateTime::from(time).format(&Rfc3339).unwrap_or_default().into();
    }
    formatted
}

pub(crate) fn consumer_to_json(consumer: &Consumer) -> Value {
    let expiry = consumer.expiry.map(|expiry| u64::try_from(expiry.as_millis()).unwrap_or(u64::MAX));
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
