//! From the protobuf encoding to JSON.

use super::shape::{Cardinality, Field, Kind, Shape};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use serde::ser::{Error, SerializeMap, SerializeSeq};
use serde::{Serialize, Serializer};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const TIME_BYTES: usize = "2030-01-31T12:00:00.123456789Z".len();

/// An encoded message that serializes in its JSON form.
#[derive(Debug)]
pub struct Encoded<'a> {
    /// Its type.
    pub shape: &'a Shape,
    /// Its encoding by this crate: numeric lists are packed, and no nested message is split.
    pub bytes: &'a [u8],
}

/// One occurrence of a field. Its wire type decides whether `bits` or `bytes` has the value.
#[derive(Clone, Copy, Default)]
struct Record<'a> {
    number: u32,
    bits: u64,
    bytes: &'a [u8],
}

impl<'a> Record<'a> {
    fn take<E: Error>(number: u32, wire_type: WireType, input: &mut &'a [u8]) -> Result<Record<'a>, E> {
        let mut record = Record { number, ..Record::default() };
        match wire_type {
            WireType::Varint => record.bits = decode_varint(input).map_err(E::custom)?,
            WireType::SixtyFourBit => record.bits = input.try_get_u64_le().map_err(E::custom)?,
            WireType::LengthDelimited => {
                let length = prost::decode_length_delimiter(&mut *input).map_err(E::custom)?;
                record.bytes =
                    input.split_off(..length).ok_or_else(|| E::custom("the message is truncated"))?;
            }
            _ => return Err(E::custom("no field has this wire type")),
        }
        Ok(record)
    }
}

/// The records of a message, ordered by field number. Those of one field keep their order.
fn records<E: Error>(mut input: &[u8]) -> Result<Vec<Record<'_>>, E> {
    let mut records = Vec::with_capacity(8);
    while !input.is_empty() {
        let (number, wire_type) = decode_key(&mut input).map_err(E::custom)?;
        records.push(Record::take(number, wire_type, &mut input)?);
    }
    records.sort_by_key(|record| record.number);
    Ok(records)
}

impl Serialize for Encoded<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let records = records(self.bytes)?;
        let mut groups = records.chunk_by(|a, b| a.number == b.number).peekable();
        let mut object = serializer.serialize_map(None)?;
        for field in &self.shape.fields {
            let records = groups.next_if(|group| group[0].number == field.number).unwrap_or_default();
            if field.prints_default || !records.is_empty() {
                print_field(&mut object, field, records)?;
            }
        }
        if groups.next().is_some() {
            return Err(S::Error::custom("the message has an unknown field"));
        }
        object.end()
    }
}

fn print_field<M: SerializeMap>(object: &mut M, field: &Field, records: &[Record]) -> Result<(), M::Error> {
    let last = records.last().copied().unwrap_or_default();
    match (field.cardinality, &field.kind) {
        (Cardinality::List, kind) => object.serialize_entry(&field.name, &List(kind, records)),
        (Cardinality::Map, kind) => object.serialize_entry(&field.name, &Map(kind, records)),
        (Cardinality::Single, Kind::Content) => match str::from_utf8(last.bytes) {
            Ok(text) => object.serialize_entry("text", text),
            Err(_) => object.serialize_entry("base64", &STANDARD.encode(last.bytes)),
        },
        (Cardinality::Single, kind) => object.serialize_entry(&field.name, &Value(kind, last)),
    }
}

struct List<'a>(&'a Kind, &'a [Record<'a>]);

impl Serialize for List<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let List(kind, records) = *self;
        let packed_type = match kind {
            Kind::Bool | Kind::Unsigned(_) | Kind::Enum(_) => WireType::Varint,
            Kind::Double => WireType::SixtyFourBit,
            Kind::Id(wire_type) => *wire_type,
            _ => return serializer.collect_seq(records.iter().map(|record| Value(kind, *record))),
        };
        let mut list = serializer.serialize_seq(None)?;
        for record in records {
            let mut packed = record.bytes;
            while !packed.is_empty() {
                list.serialize_element(&Value(kind, Record::take(record.number, packed_type, &mut packed)?))?;
            }
        }
        list.end()
    }
}

struct Map<'a>(&'a Kind, &'a [Record<'a>]);

impl Serialize for Map<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Map(kind, pairs) = *self;
        let mut object = serializer.serialize_map(None)?;
        for pair in pairs {
            // A pair is a message with the key in field 1 and the value in field 2.
            let parts = records(pair.bytes)?;
            let part = |number| parts.iter().find(|part| part.number == number).copied().unwrap_or_default();
            object.serialize_entry(&Value(&Kind::Text, part(1)), &Value(kind, part(2)))?;
        }
        object.end()
    }
}

struct Value<'a>(&'a Kind, Record<'a>);

impl Serialize for Value<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Value(kind, Record { bits, bytes, .. }) = *self;
        match kind {
            Kind::Bool => serializer.serialize_bool(bits != 0),
            Kind::Unsigned(_) => serializer.serialize_u64(bits),
            Kind::Double => serializer.serialize_f64(f64::from_bits(bits)),
            Kind::Id(_) => serializer.collect_str(&format_args!("{bits:016x}")),
            Kind::Text | Kind::Content => {
                serializer.serialize_str(str::from_utf8(bytes).map_err(S::Error::custom)?)
            }
            Kind::Hex => serializer.serialize_str(&hex::encode(bytes)),
            Kind::Uuid => uuid::Uuid::from_slice(bytes).ok().map(|id| id.to_string()).serialize(serializer),
            Kind::Enum(names) => match names.iter().find(|(number, _)| *number == bits) {
                Some((_, name)) => serializer.serialize_str(name),
                // A newer member has sent it.
                None => serializer.serialize_u64(bits),
            },
            Kind::Duration => {
                let span = prost_types::Duration::decode(bytes).map_err(S::Error::custom)?;
                let nanos = i128::from(span.seconds) * 1_000_000_000 + i128::from(span.nanos);
                match u64::try_from(nanos / 1_000_000) {
                    Ok(millis) if nanos % 1_000_000 == 0 => serializer.serialize_u64(millis),
                    _ => serializer.serialize_f64(nanos as f64 / 1e6),
                }
            }
            Kind::Timestamp => {
                let time = prost_types::Timestamp::decode(bytes).map_err(S::Error::custom)?;
                format_time(time, &mut [0; TIME_BYTES]).serialize(serializer)
            }
            Kind::Message(shape) => Encoded { shape, bytes }.serialize(serializer),
        }
    }
}

/// Every entry has a time, so this allocates nothing.
fn format_time(time: prost_types::Timestamp, buffer: &mut [u8; TIME_BYTES]) -> Option<&str> {
    let second = OffsetDateTime::from_unix_timestamp(time.seconds).ok()?;
    let time = second.replace_nanosecond(time.nanos.try_into().ok()?).ok()?;
    let mut unused = buffer.as_mut_slice();
    time.format_into(&mut unused, &Rfc3339).ok()?;
    let length = TIME_BYTES - unused.len();
    str::from_utf8(&buffer[..length]).ok()
}
