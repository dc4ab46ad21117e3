//! Entries as clients get them.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, message, uint64};
use synod_log::value::{LogEntry, SystemEntryKind};
use synod_log::{Index, Time};
use synod_proto::v1;

/// The field number of `entries` in `ReadResponse` and in `SubscribeResponse`.
const ENTRIES: u32 = 1;
/// Field numbers of `Entry`.
const INDEX: u32 = 1;
const PAYLOAD: u32 = 2;
const TIME: u32 = 3;
const HEADERS: u32 = 4;
const TYPE: u32 = 5;
const TAGS: u32 = 6;
const GRANT: u32 = 7;
/// Field numbers of an item of a map.
const KEY: u32 = 1;
const VALUE: u32 = 2;

/// An entry, as a message.
pub fn entry(index: u64, logged: LogEntry) -> v1::Entry {
    let LogEntry { time, entry } = logged;
    let time = time.map(|time| synod_proto::timestamp(time.0));
    let grant = entry.grant.as_deref().cloned().unwrap_or_default();
    if !entry.has_fields() {
        return v1::Entry { index, payload: entry.payload, time, grant, ..v1::Entry::default() };
    }
    let r#type = entry.event_type().unwrap_or_default().to_owned();
    let (headers, tags) =
        (entry.headers(), entry.tags().chain(entry.redacted_stream()).map(str::to_owned).collect());
    let tombstone = i32::from(match entry.system_kind() {
        Some(SystemEntryKind::Delete) => v1::Tombstone::Delete,
        Some(SystemEntryKind::Erase) => v1::Tombstone::Erase,
        Some(SystemEntryKind::Idle) => v1::Tombstone::Idle,
        Some(
            SystemEntryKind::Redacted
            | SystemEntryKind::KeyOnly
            | SystemEntryKind::Withdrawal
            | SystemEntryKind::Redaction,
        )
        | None => v1::Tombstone::Unspecified,
    });
    let redacted = entry.system_kind() == Some(SystemEntryKind::Redacted);
    let (system, redaction_marker) = (entry.is_system(), entry.redacted_stream().is_some());
    let due_time = entry.due_time().map(|time| synod_proto::timestamp(time.0));
    v1::Entry {
        index,
        payload: entry.payload,
        time,
        headers,
        due_time,
        r#type,
        tags,
        grant,
        tombstone,
        redacted,
        system,
        redaction_marker,
    }
}

/// Appends an entry to the encoding of a `ReadResponse` or a `SubscribeResponse`. An ordinary entry needs no message.
pub fn encode_entry(index: Index, logged: &LogEntry, page: &mut Vec<u8>) {
    encode_with_time(index, logged, &TimeField::new(logged.time), page);
}

/// As [`encode_entry`] for each entry. The entries of a slot share their time, which is encoded once.
pub fn encode_entries(entries: &[(Index, LogEntry)], page: &mut Vec<u8>) {
    for slot in entries.chunk_by(|(_, one), (_, next)| one.time == next.time) {
        let time = TimeField::new(slot[0].1.time);
        for (index, logged) in slot {
            encode_with_time(*index, logged, &time, page);
        }
    }
}

/// The encoded field `time` of an entry; empty if it has none.
struct TimeField {
    /// Enough for three keys, a length, and two varints of ten bytes.
    buffer: [u8; 24],
    length: usize,
}

impl TimeField {
    fn new(time: Option<Time>) -> TimeField {
        let mut field = TimeField { buffer: [0; 24], length: 0 };
        if let Some(time) = time {
            let timestamp = synod_proto::timestamp(time.0);
            message::encode(TIME, &timestamp, &mut field.buffer.as_mut_slice());
            field.length = message::encoded_len(TIME, &timestamp);
        }
        field
    }
}

fn encode_with_time(index: Index, logged: &LogEntry, time: &TimeField, page: &mut Vec<u8>) {
    let stored = &logged.entry;
    if stored.system_kind().is_some() || stored.has_due() {
        return message::encode(ENTRIES, &entry(index.0, logged.clone()), page);
    }
    let (event_type, grant) =
        (stored.type_bytes(), stored.grant.as_ref().map_or(&[][..], |grant| grant.as_bytes()));
    let length = uint64::encoded_len(INDEX, &index.0)
        + field_length(&stored.payload)
        + time.length
        + stored.header_bytes().map(header_length).map(delimited_length).sum::<usize>()
        + field_length(event_type)
        + stored.tag_bytes().map(field_length).sum::<usize>()
        + field_length(grant);
    encode_key(ENTRIES, WireType::LengthDelimited, page);
    encode_varint(length as u64, page);
    uint64::encode(INDEX, &index.0, page);
    put_bytes(PAYLOAD, &stored.payload, page);
    page.extend_from_slice(&time.buffer[..time.length]);
    for (name, value) in stored.header_bytes() {
        encode_key(HEADERS, WireType::LengthDelimited, page);
        encode_varint(header_length((name, value)) as u64, page);
        put_bytes(KEY, name, page);
        put_bytes(VALUE, value, page);
    }
    put_bytes(TYPE, event_type, page);
    stored.tag_bytes().for_each(|tag| put_bytes(TAGS, tag, page));
    put_bytes(GRANT, grant, page);
}

/// The number of bytes that [`put_bytes`] writes.
fn field_length(value: &[u8]) -> usize {
    if value.is_empty() { 0 } else { delimited_length(value.len()) }
}

/// The size of a length-delimited field whose content has this size.
fn delimited_length(content: usize) -> usize {
    1 + encoded_len_varint(content as u64) + content
}

fn header_length((name, value): (&[u8], &[u8])) -> usize {
    field_length(name) + field_length(value)
}

#[inline]
fn put_bytes(field: u32, value: &[u8], out: &mut Vec<u8>) {
    if !value.is_empty() {
        encode_key(field, WireType::LengthDelimited, out);
        encode_varint(value.len() as u64, out);
        out.extend_from_slice(value);
    }
}
