//! An `AppendRequest` whose entries borrow their strings. The generated message allocates for each type, tag and header,
//! which was most of a member's work to admit a small append.
//!
//! Only those fields are decoded by hand. All others go to the generated code, so a new field needs no change here.

use crate::unknown_fields;
use crate::v1::{AppendRequest, NewEntry, new_entry};
use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{Message, Name};
use smallvec::SmallVec;
use std::fmt::Display;

/// The field number of `AppendRequest.entries`.
const ENTRIES: u32 = 10;
/// Field numbers of `NewEntry`.
const PAYLOAD: u32 = 1;
const HEADERS: u32 = 2;
const TYPE: u32 = 3;
const TAGS: u32 = 4;
/// Field numbers of an item of a map.
const KEY: u32 = 1;
const VALUE: u32 = 2;

/// A [`NewEntry`] that borrows its strings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EntryView<'a> {
    /// See [`NewEntry::payload`].
    pub payload: Bytes,
    /// Names and values, in strictly ascending order of the names.
    pub headers: SmallVec<(&'a str, &'a str), 4>,
    /// The type; empty for none.
    pub event_type: &'a str,
    /// The tags, as they were sent.
    pub tags: SmallVec<&'a str, 4>,
    /// See [`NewEntry::tombstone`].
    pub tombstone: i32,
    /// See [`NewEntry::due`].
    pub due: Option<new_entry::Due>,
}

impl<'a> From<&'a NewEntry> for EntryView<'a> {
    fn from(NewEntry { payload, headers, r#type, tags, tombstone, due }: &'a NewEntry) -> EntryView<'a> {
        EntryView {
            payload: payload.clone(),
            headers: headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect(),
            event_type: r#type,
            tags: tags.iter().map(String::as_str).collect(),
            tombstone: *tombstone,
            due: *due,
        }
    }
}

/// An [`AppendRequest`], with its entries beside it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AppendView<'a> {
    /// The request, whose own `entries` are empty.
    pub request: AppendRequest,
    /// The entries.
    pub entries: SmallVec<EntryView<'a>, 1>,
}

impl<'a> AppendView<'a> {
    /// The view of a decoded request, from which the caller has taken these entries.
    pub fn new(request: AppendRequest, entries: &'a [NewEntry]) -> AppendView<'a> {
        debug_assert!(request.entries.is_empty());
        AppendView { request, entries: entries.iter().map(EntryView::from).collect() }
    }

    /// Decodes an [`AppendRequest`]. The payloads share `encoded`.
    ///
    /// # Errors
    /// Returns a message for the client if the bytes are no such request, or have a field that this version does not know.
    pub fn decode(encoded: &'a Bytes) -> Result<AppendView<'a>, String> {
        let (mut view, mut rest) = (AppendView::default(), &encoded[..]);
        let (mut other_bytes, mut is_exact) = (0, true);
        while !rest.is_empty() {
            let before = rest.len();
            let (number, wire_type) = decode_key(&mut rest).map_err(unreadable)?;
            if number == ENTRIES {
                view.entries.push(decode_entry(encoded, take_field(wire_type, &mut rest)?, &mut is_exact)?);
                continue;
            }
            merge_field(&mut view.request, number, wire_type, &mut rest)?;
            other_bytes += before - rest.len();
        }
        // If the known fields account for every byte, the search is not needed.
        if !is_exact || view.request.encoded_len() != other_bytes {
            unknown_fields::check(&AppendRequest::full_name(), encoded)?;
        }
        Ok(view)
    }
}

fn unreadable(why: impl Display) -> String {
    format!("the message cannot be read: {why}")
}

fn merge_field(
    message: &mut impl Message,
    number: u32,
    wire_type: WireType,
    rest: &mut &[u8],
) -> Result<(), String> {
    message.merge_field(number, wire_type, rest, DecodeContext::default()).map_err(unreadable)
}

/// Takes the content of a length-delimited field, whose key has been read.
fn take_field<'a>(wire_type: WireType, rest: &mut &'a [u8]) -> Result<&'a [u8], String> {
    if wire_type != WireType::LengthDelimited {
        return Err(unreadable("a field has the wrong wire type"));
    }
    let length = usize::try_from(decode_varint(rest).map_err(unreadable)?).map_err(unreadable)?;
    rest.split_off(..length).ok_or_else(|| unreadable("a field is longer than its message"))
}

fn take_text<'a>(wire_type: WireType, rest: &mut &'a [u8]) -> Result<&'a str, String> {
    str::from_utf8(take_field(wire_type, rest)?).map_err(|_| unreadable("a string is not UTF-8"))
}

/// Decodes an entry, which is a part of `buffer`. Clears `is_exact` if it may have an unknown field.
fn decode_entry<'a>(
    buffer: &Bytes,
    mut rest: &'a [u8],
    is_exact: &mut bool,
) -> Result<EntryView<'a>, String> {
    let (mut entry, mut others, mut other_bytes) = (EntryView::default(), NewEntry::default(), 0);
    while !rest.is_empty() {
        let before = rest.len();
        let (number, wire_type) = decode_key(&mut rest).map_err(unreadable)?;
        match number {
            PAYLOAD => entry.payload = buffer.slice_ref(take_field(wire_type, &mut rest)?),
            HEADERS => entry.headers.push(decode_header(take_field(wire_type, &mut rest)?, is_exact)?),
            TYPE => entry.event_type = take_text(wire_type, &mut rest)?,
            TAGS => entry.tags.push(take_text(wire_type, &mut rest)?),
            _ => {
                merge_field(&mut others, number, wire_type, &mut rest)?;
                other_bytes += before - rest.len();
            }
        }
    }
    *is_exact &= other_bytes == 0 || others.encoded_len() == other_bytes;
    let NewEntry { payload: _, headers: _, r#type: _, tags: _, tombstone, due } = others;
    // Of two items of a map with the same key, the last one counts. The sort is stable.
    entry.headers.reverse();
    entry.headers.sort_by_key(|(name, _)| *name);
    entry.headers.dedup_by_key(|(name, _)| *name);
    Ok(EntryView { tombstone, due, ..entry })
}

fn decode_header<'a>(mut rest: &'a [u8], is_exact: &mut bool) -> Result<(&'a str, &'a str), String> {
    let (mut name, mut value) = ("", "");
    while !rest.is_empty() {
        match decode_key(&mut rest).map_err(unreadable)? {
            (KEY, wire_type) => name = take_text(wire_type, &mut rest)?,
            (VALUE, wire_type) => value = take_text(wire_type, &mut rest)?,
            (number, wire_type) => {
                skip_field(wire_type, number, &mut rest, DecodeContext::default()).map_err(unreadable)?;
                *is_exact = false;
            }
        }
    }
    Ok((name, value))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::v1::{Condition, SessionCall, append_request::Identity};

    fn sample() -> AppendRequest {
        let headers = [("b", "2"), ("a", ""), ("c", "é")].map(|(name, value)| (name.into(), value.into()));
        let entry = NewEntry {
            payload: "payload".into(),
            headers: headers.into(),
            r#type: "paid".into(),
            tags: vec!["order:1".into(), "customer:2".into()],
            tombstone: 0,
            due: Some(new_entry::Due::Delay(prost_types::Duration { seconds: 3, nanos: 4 })),
        };
        AppendRequest {
            entries: vec![entry, NewEntry::default(), NewEntry { tombstone: 2, ..NewEntry::default() }],
            conditions: vec![Condition::last_index_is(7)],
            identity: Some(Identity::Session(SessionCall { session: 1, sequence: 2, acknowledged: 1 })),
            ..AppendRequest::default()
        }
    }

    /// Property: whatever byte is changed, the view agrees with the generated decoder and the search for unknown fields.
    #[test]
    fn view_equals_the_generated_message() {
        let (original, mut accepted) = (sample().encode_to_vec(), 0);
        for (at, byte) in (0..original.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut changed = original.clone();
            changed[at] = byte;
            let changed = Bytes::from(changed);
            let is_known = unknown_fields::check("synod.v1.AppendRequest", &changed).is_ok();
            let mut expected = AppendRequest::decode(changed.clone()).ok().filter(|_| is_known);
            let entries =
                expected.as_mut().map(|request| std::mem::take(&mut request.entries)).unwrap_or_default();
            let Ok(view) = AppendView::decode(&changed) else {
                // The generated decoder of a map does not check the wire type.
                let is_header_key = original[at] == 0x12 && u32::from(byte >> 3) == HEADERS;
                assert!(expected.is_none() || is_header_key, "byte {at} as {byte} is rejected");
                continue;
            };
            let expected = expected.unwrap_or_else(|| panic!("byte {at} as {byte} is accepted"));
            assert_eq!(view, AppendView::new(expected, &entries), "byte {at} as {byte}");
            accepted += 1;
        }
        assert!(accepted > 1_000, "only {accepted} requests were valid");
    }
}
