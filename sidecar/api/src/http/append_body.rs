//! Parses the body of an append. Anything unknown is rejected, never ignored.

use super::filter::{JsonQuery, List};
use super::parameters::MAX_JOBS;
use super::problem::Problem;
use crate::entry_json::read_time;
use axum::http::HeaderMap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::de::{Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use synod_log::limits;
use synod_proto::v1::new_entry::Due;
use synod_proto::v1::{self, AppendRequest, NewEntry, Reason, Resource};

/// Largest number of entries in one append.
const MAX_ENTRIES: usize = 4_096;
/// Prefix of the request headers that become headers of the entry, when the body is the entry.
const ENTRY_HEADER: &str = "synod-header-";

/// What to append.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "NewEntries")]
pub(super) struct NewEntries {
    /// 1 to 4,096 entries. All or none are appended, at consecutive indexes.
    #[schemars(with = "Vec<JsonNewEntry>", length(min = 1, max = 4_096))]
    entries: Bounded,
    /// Append only if this holds.
    condition: Option<Condition>,
    /// Append only if all of these hold too: at most 16, with `condition`.
    #[serde(default)]
    #[schemars(with = "Vec<Condition>", length(max = limits::CONDITIONS))]
    conditions: List<Condition, { limits::CONDITIONS }>,
    /// Acknowledge these jobs together with the append: both happen, or neither.
    ack: Option<Acknowledgement>,
    /// Cancel these jobs together with the append: both happen, or neither.
    cancel: Option<Cancellation>,
}

/// An optimistic concurrency check, decided atomically with the append.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Condition {
    /// Fail with `CONDITION_FAILED` if an entry after `after` matches this.
    fail_if: JsonQuery,
    /// The index up to which the caller has seen the matches: `through` of a read. With 0, the default, no match may exist.
    #[serde(default)]
    after: u64,
    /// Consider only the entries that are still in the log, instead of failing with `COMPACTED`.
    #[serde(default)]
    retained_only: bool,
    /// The entry at `after` must itself match `fail_if`, unless `after` is 0 or has been removed. Set it if `after` is a
    /// stream's version.
    #[serde(default)]
    exact: bool,
}

impl From<Condition> for v1::Condition {
    fn from(Condition { fail_if, after, retained_only, exact }: Condition) -> v1::Condition {
        v1::Condition { fail_if: Some(fail_if.into()), after, retained_only, exact }
    }
}

/// Jobs of one queue that an append completes.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Acknowledgement {
    /// The queue's name.
    queue: String,
    /// The receipts. The append fails with `LEASE_LOST` unless all are valid.
    #[schemars(with = "Vec<String>", length(min = 1, max = MAX_JOBS))]
    receipts: List<String, MAX_JOBS>,
    /// Only require that the receipts are valid: the jobs stay leased.
    #[serde(default)]
    keep_leases: bool,
}

/// Jobs of one queue that an append cancels.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Cancellation {
    /// The queue's name.
    queue: String,
    /// The indexes of the jobs. Those that have finished are ignored.
    #[schemars(with = "Vec<u64>", length(min = 1, max = MAX_JOBS))]
    indexes: List<u64, MAX_JOBS>,
}

/// An entry: one of `text`, `base64` and `tombstone`.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "NewEntry")]
pub(super) struct JsonNewEntry {
    /// The payload as a text.
    text: Option<String>,
    /// The payload in base64 with padding.
    base64: Option<String>,
    /// Headers by name.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, String>")]
    headers: Headers,
    /// What happened, such as `withdrawn`: at most 255 bytes.
    #[serde(default, rename = "type")]
    event_type: String,
    /// The streams that the entry belongs to, each 1 to 255 bytes.
    #[serde(default)]
    #[schemars(with = "Vec<String>", length(max = limits::TAGS))]
    tags: List<String, { limits::TAGS }>,
    /// Makes this entry a tombstone, which deletes its stream. It has exactly one tag and nothing else.
    tombstone: Option<Tombstone>,
    /// Queues deliver it this many milliseconds after the append, at most 100 years.
    delay_ms: Option<u64>,
    /// Queues deliver it at this time (RFC 3339), instead of `delay_ms`.
    due_time: Option<String>,
}

/// How a stream is deleted. With `erase`, its bytes are purged by a deadline, also from entries that are in other streams.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Tombstone {
    Delete,
    Erase,
}

/// Headers by name, each at most once. Parsing stops at the bound, so that more headers use no memory.
#[derive(Debug, Default, Serialize)]
struct Headers(BTreeMap<String, String>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Headers, D::Error> {
        struct Pairs;
        impl<'de> Visitor<'de> for Pairs {
            type Value = Headers;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of strings")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Headers, A::Error> {
                let mut headers = BTreeMap::new();
                while let Some((name, value)) = pairs.next_entry::<String, String>()? {
                    if headers.len() == limits::HEADERS {
                        let max = limits::HEADERS;
                        return Err(A::Error::custom(format_args!("an entry has at most {max} headers")));
                    }
                    if headers.contains_key(&name) {
                        return Err(A::Error::custom(format_args!("the header {name:?} is given twice")));
                    }
                    headers.insert(name, value);
                }
                Ok(Headers(headers))
            }
        }
        from.deserialize_map(Pairs)
    }
}

/// A list of entries. Parsing stops at the bound, so that more entries use no memory.
#[derive(Debug, Serialize)]
struct Bounded {
    entries: Vec<JsonNewEntry>,
    is_too_long: bool,
}

impl<'de> Deserialize<'de> for Bounded {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Bounded, D::Error> {
        struct Entries;
        impl<'de> Visitor<'de> for Entries {
            type Value = Bounded;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list of entries")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Bounded, A::Error> {
                let mut entries = Vec::new();
                while entries.len() < MAX_ENTRIES {
                    match list.next_element()? {
                        Some(entry) => entries.push(entry),
                        None => return Ok(Bounded { entries, is_too_long: false }),
                    }
                }
                let mut is_too_long = false;
                while list.next_element::<IgnoredAny>()?.is_some() {
                    is_too_long = true;
                }
                Ok(Bounded { entries, is_too_long })
            }
        }
        from.deserialize_seq(Entries)
    }
}

/// The headers for an entry that is the body: those of the request with the prefix [`ENTRY_HEADER`].
pub(super) fn entry_headers(headers: &HeaderMap) -> Result<BTreeMap<String, String>, Problem> {
    let mut found = BTreeMap::new();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix(ENTRY_HEADER) else { continue };
        let value = std::str::from_utf8(value.as_bytes())
            .map_err(|_| Problem::invalid(format!("the header {ENTRY_HEADER}{name} is not UTF-8")))?;
        if found.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(Problem::invalid(format!("the header {ENTRY_HEADER}{name} is given twice")));
        }
    }
    Ok(found)
}

/// When an entry is due, by one of the two ways to say so.
pub(super) fn due(delay_ms: Option<u64>, due_time: Option<&str>) -> Result<Option<Due>, Problem> {
    match (delay_ms, due_time.map(read_time)) {
        (None, None) => Ok(None),
        (Some(millis), None) => Ok(Some(Due::Delay(synod_proto::duration(Duration::from_millis(millis))))),
        (None, Some(Some(time))) => Ok(Some(Due::DueTime(synod_proto::timestamp(time.0)))),
        (None, Some(None)) => Err(Problem::invalid("due_time must be a time such as 2030-01-31T12:00:00Z")),
        (Some(_), Some(_)) => Err(Problem::invalid("give either delay_ms or due_time")),
    }
}

/// The content of a JSON body.
pub(super) fn parse(body: &[u8]) -> Result<AppendRequest, Problem> {
    let many: NewEntries = serde_json::from_slice(body).map_err(|error| {
        let message = format!(
            "the body is not {{\"entries\": [{{\"text\": ...}} or {{\"base64\": ...}}, ...]}}: {error}; to append a JSON \
             text as one entry send it as application/octet-stream"
        );
        Problem::new(Reason::Invalid.of(Resource::Request), message)
    })?;
    let Bounded { entries, is_too_long } = many.entries;
    if is_too_long {
        let message = "the request has more than 4,096 entries: split it into several requests";
        return Err(Problem::new(Reason::TooLarge.of(Resource::Request), message));
    }
    let entries = (1..).zip(entries).map(|(position, entry)| entry.into_entry(position));
    let ack = many.ack.map(|ack| v1::Acknowledgement {
        queue: ack.queue,
        receipts: ack.receipts.0,
        keep_leases: ack.keep_leases,
    });
    Ok(AppendRequest {
        entries: entries.collect::<Result<_, _>>()?,
        condition: many.condition.map(Into::into),
        conditions: many.conditions.0.into_iter().map(Into::into).collect(),
        ack,
        cancel: many.cancel.map(|jobs| v1::Cancellation { queue: jobs.queue, indexes: jobs.indexes.0 }),
        ..AppendRequest::default()
    })
}

impl JsonNewEntry {
    /// `position` is its number in the request, from 1.
    fn into_entry(self, position: usize) -> Result<NewEntry, Problem> {
        let payload = match (self.text, self.base64) {
            (None, None) if self.tombstone.is_some() => Bytes::new(),
            (Some(text), None) => Bytes::from(text),
            (None, Some(text)) => STANDARD.decode(text).map(Bytes::from).map_err(|error| {
                Problem::new(
                    Reason::Invalid.of(Resource::Request),
                    format!("entry {position} is not base64: {error}"),
                )
            })?,
            _ => {
                let message = format!("entry {position} must have exactly one of text and base64");
                return Err(Problem::new(Reason::Invalid.of(Resource::Request), message));
            }
        };
        let tombstone = i32::from(match self.tombstone {
            None => v1::Tombstone::Unspecified,
            Some(Tombstone::Delete) => v1::Tombstone::Delete,
            Some(Tombstone::Erase) => v1::Tombstone::Erase,
        });
        Ok(NewEntry {
            payload,
            headers: self.headers.0,
            r#type: self.event_type,
            tags: self.tags.0,
            tombstone,
            due: due(self.delay_ms, self.due_time.as_deref())?,
        })
    }
}
