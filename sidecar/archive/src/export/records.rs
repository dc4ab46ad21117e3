//! The kinds of lines in an export.

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use synod_log::export::{Base64, EntryRecord, Part};
use synod_log::query::TermHasher;
use synod_log::{ClusterId, Digest, Index, Time};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The version of the format. It rises only if a field changes its meaning, because an unknown field is an error anyway.
pub(super) const FORMAT: u32 = 1;

/// A line that is an entry.
pub(super) type EntryLine = EntryRecord<TimeText>;

/// Any other line: an object whose only field names its kind.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Record {
    /// The first line.
    Log(Header),
    State(Box<Part>),
    /// The next bytes of the checkpoint with this digest.
    Checkpoint {
        digest: Digest,
        base64: Base64,
    },
    /// The last line, with the number of lines before it that are not blank.
    End {
        lines: u64,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Header {
    pub(super) format: u32,
    /// The exported log. It is only for people.
    pub(super) id: Option<ClusterId>,
    /// No entry before this index remains.
    pub(super) first_index: Index,
    pub(super) hash_key: TermHasher,
    /// The log has at least this format level. The settings follow the entries, whose files depend on it.
    #[serde(default)]
    pub(super) format_level: u32,
}

/// What every version of the header has, so that a newer format is not reported as an unknown field.
#[derive(Deserialize)]
struct AnyHeader {
    log: Version,
}

#[derive(Deserialize)]
struct Version {
    format: u32,
}

/// The format that a line announces, if it is a header.
pub(super) fn format_of(line: &[u8]) -> Option<u32> {
    serde_json::from_slice(line).ok().map(|header: AnyHeader| header.log.format)
}

/// Whether a line, which begins with `{`, is a [`Record`]. Its first field tells, so an entry is parsed only once.
pub(super) fn is_record(line: &[u8]) -> bool {
    let fields = line[1..].trim_ascii_start();
    ["\"log\"", "\"state\"", "\"checkpoint\"", "\"end\""]
        .iter()
        .any(|name| fields.starts_with(name.as_bytes()))
}

/// A time in RFC 3339.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeText(Time);

impl From<Time> for TimeText {
    fn from(time: Time) -> TimeText {
        TimeText(time)
    }
}

impl From<TimeText> for Time {
    fn from(text: TimeText) -> Time {
        text.0
    }
}

impl Serialize for TimeText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0.0) * 1_000);
        let text = time.map_err(serde::ser::Error::custom)?.format(&Rfc3339);
        serializer.serialize_str(&text.map_err(serde::ser::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for TimeText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TimeText, D::Error> {
        deserializer.deserialize_any(TimeVisitor)
    }
}

/// Parses a time in place, without a copy of its text.
struct TimeVisitor;

const TIME_ADVICE: &str = "write a time from 1970 to 9999 with its zone, such as \"2026-12-01T09:30:00Z\"";

impl Visitor<'_> for TimeVisitor {
    type Value = TimeText;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a string: {TIME_ADVICE}")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<TimeText, E> {
        let time = OffsetDateTime::parse(text, &Rfc3339).ok();
        let micros = time.and_then(|time| u64::try_from(time.unix_timestamp_nanos().div_euclid(1_000)).ok());
        micros
            .map(Time)
            .filter(|time| *time <= Time::LATEST)
            .map(TimeText)
            .ok_or_else(|| E::custom(TIME_ADVICE))
    }
}
