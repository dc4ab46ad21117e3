//! An entry as JSON: the same shape over HTTP, on the command line and in an export.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use synod_log::Time;
use synod_log::value::LogEntry;
use synod_proto::v1;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// One entry of the log.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Entry")]
pub struct JsonEntry {
    /// The position in the log: 1 for the first entry. Removed entries leave gaps.
    pub index: u64,
    /// The payload, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// The payload in base64 with padding, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    /// When the leader proposed it (RFC 3339, UTC); never before the previous entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// No queue delivers it before this time; absent if it has no delay or due time.
    #[serde(skip_serializing_if = "Option::is_none")]
    due_time: Option<String>,
    /// What happened, such as `withdrawn`; absent if it has no type.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    event_type: Option<String>,
    /// The streams that it belongs to, sorted; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    /// Headers by name; absent if there are none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    /// The grant of the client that appended it; absent for a member's own socket.
    #[serde(skip_serializing_if = "Option::is_none")]
    grant: Option<String>,
    /// `delete`, `erase` or `idle` if this entry ends the stream of its only tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    tombstone: Option<&'static str>,
    /// True if one of its streams was erased, so that it has lost its payload and headers; otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    redacted: bool,
    /// True if the log has appended it for itself; otherwise absent. Only raw reads, and queries for its type, return it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    system: bool,
    /// True if it reports that an erasure has redacted earlier entries of the stream in `tags`; otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    redaction_marker: bool,
}

impl JsonEntry {
    /// An entry whose payload is shown as text if it is UTF-8.
    pub fn new(
        index: u64,
        payload: &[u8],
        time: Option<Time>,
        headers: BTreeMap<String, String>,
    ) -> JsonEntry {
        let (text, base64) = match std::str::from_utf8(payload) {
            Ok(text) => (Some(text.to_owned()), None),
            Err(_) => (None, Some(STANDARD.encode(payload))),
        };
        JsonEntry {
            index,
            text,
            base64,
            time: time.and_then(format_time),
            due_time: None,
            event_type: None,
            tags: Vec::new(),
            headers,
            grant: None,
            tombstone: None,
            redacted: false,
            system: false,
            redaction_marker: false,
        }
    }

    /// The same entry with a type and tags.
    #[must_use]
    pub fn with_tags(self, event_type: Option<String>, tags: Vec<String>) -> JsonEntry {
        JsonEntry { event_type, tags, ..self }
    }

    /// The same entry with the grant that appended it.
    #[must_use]
    pub fn with_grant(self, grant: Option<String>) -> JsonEntry {
        JsonEntry { grant, ..self }
    }

    /// The same entry with its due time.
    #[must_use]
    pub fn with_due_time(self, time: Option<Time>) -> JsonEntry {
        JsonEntry { due_time: time.and_then(format_time), ..self }
    }

    /// The same entry as a tombstone, or as a redacted one.
    #[must_use]
    pub fn with_markers(self, tombstone: v1::Tombstone, redacted: bool) -> JsonEntry {
        let tombstone = match tombstone {
            v1::Tombstone::Unspecified => None,
            v1::Tombstone::Delete => Some("delete"),
            v1::Tombstone::Erase => Some("erase"),
            v1::Tombstone::Idle => Some("idle"),
        };
        JsonEntry { tombstone, redacted, ..self }
    }

    /// The same entry as a system entry, or as that of an application.
    #[must_use]
    pub fn with_system(self, system: bool, redaction_marker: bool) -> JsonEntry {
        JsonEntry { system, redaction_marker, ..self }
    }

    /// An entry read from a disk.
    pub fn from_logged(index: u64, logged: &LogEntry) -> JsonEntry {
        super::convert::entry(index, logged.clone()).into()
    }
}

impl From<v1::Entry> for JsonEntry {
    fn from(wire: v1::Entry) -> JsonEntry {
        let tombstone = wire.tombstone();
        let v1::Entry {
            index,
            payload,
            time,
            headers,
            r#type,
            tags,
            grant,
            tombstone: _,
            redacted,
            system,
            redaction_marker,
            due_time,
        } = wire;
        let time = time.and_then(|time| synod_proto::micros(&time)).map(Time);
        let event_type = Some(r#type).filter(|name| !name.is_empty());
        JsonEntry::new(index, &payload, time, headers)
            .with_tags(event_type, tags)
            .with_markers(tombstone, redacted)
            .with_system(system, redaction_marker)
            .with_due_time(due_time.as_ref().and_then(synod_proto::micros).map(Time))
            .with_grant(Some(grant).filter(|name| !name.is_empty()))
    }
}

/// Formats a time as RFC 3339.
pub fn format_time(time: Time) -> Option<String> {
    let nanos = i128::from(time.0) * 1_000;
    OffsetDateTime::from_unix_timestamp_nanos(nanos).ok()?.format(&Rfc3339).ok()
}

/// Parses an RFC 3339 time; a fraction of a microsecond is rounded up.
pub fn read_time(text: &str) -> Option<Time> {
    let nanos = OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos();
    let micros = u128::try_from(nanos).ok()?.div_ceil(1_000);
    Some(Time(u64::try_from(micros).unwrap_or(u64::MAX)).min(Time::LATEST))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_round_trip_through_rfc_3339() {
        for (micros, text) in [
            (1, "1970-01-01T00:00:00.000001Z"),
            (1_764_590_147_123_456, "2025-12-01T11:55:47.123456Z"),
            (1_764_590_147_000_000, "2025-12-01T11:55:47Z"),
            (Time::LATEST.0, "9999-12-31T23:59:59.999999Z"),
        ] {
            assert_eq!(format_time(Time(micros)).as_deref(), Some(text));
            assert_eq!(read_time(text), Some(Time(micros)));
        }
        assert_eq!(read_time("2025-12-01T13:55:47.1234551+02:00"), Some(Time(1_764_590_147_123_456)));
        for bad in ["", "2025-12-01", "2025-12-01T11:55:47", "1969-12-31T23:59:59Z", "1764590147"] {
            assert_eq!(read_time(bad), None, "{bad}");
        }
    }
}
