//! From JSON to the protobuf encoding. Anything unknown or ambiguous is rejected, never ignored. So is `null`:
//! as a version or a stream it is most likely a bug of the client, and to read it as unset would drop a check.

use super::shape::{Cardinality, Field, Kind, Shape};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::encoding::{self, WireType, encode_key, encode_varint};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Bounds the memory that finds a repeated name in a map. The API's own limits are far lower.
const MAX_MAP_NAMES: usize = 1_024;

/// Encodes a message from one or more JSON objects. Only one of them may have a given field.
#[derive(Debug)]
pub struct Parser {
    shape: &'static Shape,
    given: Vec<&'static Field>,
    encoded: Vec<u8>,
}

impl Parser {
    /// Begins an empty message.
    pub fn new(shape: &'static Shape) -> Parser {
        Parser { shape, given: Vec::new(), encoded: Vec::new() }
    }

    /// Adds the fields of an object.
    pub fn merge_value(&mut self, object: &serde_json::Value) -> serde_json::Result<()> {
        object.deserialize_map(self)
    }

    /// Adds the fields of the object in a text.
    pub fn merge_text(&mut self, text: &[u8]) -> serde_json::Result<()> {
        let mut input = serde_json::Deserializer::from_slice(text);
        input.deserialize_map(self)?;
        input.end()
    }

    /// Whether an object had this field.
    pub fn has(&self, name: &str) -> bool {
        self.given.iter().any(|field| field.name == name)
    }

    /// The encoded message.
    pub fn finish(self) -> Bytes {
        self.encoded.into()
    }

    /// Rejects a field that would silently replace an earlier one.
    fn note_given<E: Error>(&mut self, field: &'static Field) -> Result<(), E> {
        let oneof = field.descriptor.containing_oneof();
        for earlier in &self.given {
            if earlier.number == field.number {
                let name = Vec::from_iter(field.names()).join(" or ");
                return Err(E::custom(format_args!("{name} is given twice")));
            }
            if oneof.is_some() && earlier.descriptor.containing_oneof() == oneof {
                return Err(E::custom(format_args!("give either {} or {}", earlier.name, field.name)));
            }
        }
        self.given.push(field);
        Ok(())
    }
}

impl<'de> Visitor<'de> for &mut Parser {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        while let Some(name) = object.next_key::<String>()? {
            let Some(field) = self.shape.field(&name) else {
                let known = Vec::from_iter(self.shape.fields.iter().flat_map(Field::names)).join(", ");
                return Err(A::Error::custom(format_args!("unknown field `{name:.100}`; known: {known}")));
            };
            self.note_given(field)?;
            object.next_value_seed(Value {
                name: &name,
                kind: &field.kind,
                cardinality: field.cardinality,
                number: field.number,
                out: &mut self.encoded,
            })?;
        }
        Ok(())
    }
}

/// Encodes the value of a field, or an element of it.
struct Value<'a> {
    name: &'a str,
    kind: &'a Kind,
    cardinality: Cardinality,
    number: u32,
    out: &'a mut Vec<u8>,
}

impl<'a> Value<'a> {
    /// The kind, unless a list or a map is expected.
    fn single(&self) -> Option<&'a Kind> {
        (self.cardinality == Cardinality::Single).then_some(self.kind)
    }

    fn element(&mut self) -> Value<'_> {
        Value { cardinality: Cardinality::Single, out: self.out, ..*self }
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        encode_key(self.number, WireType::LengthDelimited, self.out);
        encode_varint(bytes.len() as u64, self.out);
        self.out.extend_from_slice(bytes);
    }

    fn put_duration(&mut self, span: Duration) {
        encoding::message::encode(self.number, &crate::duration(span), self.out);
    }

    /// Returns nothing if the string is no value of this kind.
    fn put_string(&mut self, text: &str) -> Option<()> {
        match self.single()? {
            Kind::Content if self.name == "base64" => self.put_bytes(&STANDARD.decode(text).ok()?),
            Kind::Text | Kind::Content => self.put_bytes(text.as_bytes()),
            Kind::Hex => self.put_bytes(&hex::decode(text).ok()?),
            Kind::Uuid => self.put_bytes(uuid::Uuid::try_parse(text).ok()?.as_bytes()),
            Kind::Id(wire_type) => {
                let id = u64::from_be_bytes(hex::FromHex::from_hex(text).ok()?);
                match wire_type {
                    WireType::Varint => encoding::uint64::encode(self.number, &id, self.out),
                    _ => encoding::fixed64::encode(self.number, &id, self.out),
                }
            }
            Kind::Enum(names) => {
                let (value, _) = names.iter().find(|(_, name)| name == text)?;
                encoding::uint64::encode(self.number, value, self.out);
            }
            Kind::Timestamp => {
                let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
                let time = crate::Timestamp {
                    seconds: time.unix_timestamp(),
                    nanos: time.nanosecond().try_into().ok()?,
                };
                encoding::message::encode(self.number, &time, self.out);
            }
            _ => return None,
        }
        Some(())
    }

    fn put_map<'de, A: MapAccess<'de>>(&mut self, mut object: A) -> Result<(), A::Error> {
        let mut keys = BTreeSet::new();
        while let Some(key) = object.next_key::<String>()? {
            // A pair is a message with the key in field 1 and the value in field 2.
            let mut pair = Vec::new();
            encoding::string::encode(1, &key, &mut pair);
            object.next_value_seed(Value { number: 2, out: &mut pair, ..self.element() })?;
            self.put_bytes(&pair);
            if let Some(key) = keys.replace(key) {
                return Err(A::Error::custom(format_args!("`{key:.100}` is given twice in {}", self.name)));
            }
            if keys.len() > MAX_MAP_NAMES {
                return Err(A::Error::custom(format_args!("there are too many {}", self.name)));
            }
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{} to be ", self.name)?;
        match self.single() {
            None if self.cardinality == Cardinality::List => f.write_str("a list"),
            None | Some(Kind::Message(_)) => f.write_str("an object"),
            Some(Kind::Bool) => f.write_str("true or false"),
            Some(Kind::Unsigned(max)) => write!(f, "a number from 0 to {max}"),
            Some(Kind::Double) => f.write_str("a number"),
            Some(Kind::Id(_)) => f.write_str("16 hexadecimal digits"),
            Some(Kind::Content) if self.name == "base64" => f.write_str("base64 with padding"),
            Some(Kind::Text | Kind::Content) => f.write_str("a string"),
            Some(Kind::Hex) => f.write_str("hexadecimal digits"),
            Some(Kind::Uuid) => f.write_str("a UUID"),
            Some(Kind::Enum(names)) => {
                write!(f, "one of {}", Vec::from_iter(names.iter().map(|(_, name)| name.as_str())).join(", "))
            }
            Some(Kind::Duration) => f.write_str("a number of milliseconds"),
            Some(Kind::Timestamp) => f.write_str("an RFC 3339 time, such as 2030-01-31T12:00:00Z"),
        }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        let Some(Kind::Bool) = self.single() else {
            return Err(E::invalid_type(Unexpected::Bool(value), &self));
        };
        encoding::bool::encode(self.number, &value, self.out);
        Ok(())
    }

    fn visit_u64<E: Error>(mut self, value: u64) -> Result<(), E> {
        match self.single() {
            Some(Kind::Unsigned(max)) if value <= *max => {
                encoding::uint64::encode(self.number, &value, self.out)
            }
            Some(Kind::Duration) => self.put_duration(Duration::from_millis(value)),
            Some(Kind::Double) => return self.visit_f64(value as f64),
            _ => return Err(E::invalid_value(Unexpected::Unsigned(value), &self)),
        }
        Ok(())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        match self.single() {
            Some(Kind::Double) => self.visit_f64(value as f64),
            _ => Err(E::invalid_value(Unexpected::Signed(value), &self)),
        }
    }

    fn visit_f64<E: Error>(mut self, value: f64) -> Result<(), E> {
        match (self.single(), Duration::try_from_secs_f64(value / 1e3)) {
            (Some(Kind::Double), _) => encoding::double::encode(self.number, &value, self.out),
            (Some(Kind::Duration), Ok(span)) => self.put_duration(span),
            _ => return Err(E::invalid_value(Unexpected::Float(value), &self)),
        }
        Ok(())
    }

    fn visit_str<E: Error>(mut self, text: &str) -> Result<(), E> {
        // The error does not repeat the string, which may be large or confidential.
        self.put_string(text)
            .ok_or_else(|| E::custom(format_args!("expected {}", &self as &dyn serde::de::Expected)))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        if self.cardinality != Cardinality::List {
            return Err(A::Error::invalid_type(Unexpected::Seq, &self));
        }
        while list.next_element_seed(self.element())?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, object: A) -> Result<(), A::Error> {
        if self.cardinality == Cardinality::Map {
            return self.put_map(object);
        }
        let Some(Kind::Message(shape)) = self.single() else {
            return Err(A::Error::invalid_type(Unexpected::Map, &self));
        };
        let mut nested = Parser::new(shape);
        (&mut nested).visit_map(object)?;
        self.put_bytes(&nested.encoded);
        Ok(())
    }
}
