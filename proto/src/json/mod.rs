//! The JSON form of every message, derived from the descriptors. HTTP, OpenAPI and `-o json` all use it.
//!
//! It is not ProtoJSON, which writes indexes as strings and every payload in base64.
//!
//! | in the proto | in JSON |
//! |---|---|
//! | a field | its name in the proto; absent if it is unset; with its default value, except in entries and failures |
//! | `uint32`, `uint64`, `double` | a number |
//! | `fixed64` and `session`, ids that use all 64 bits | 16 hexadecimal digits |
//! | an enum value, `JOB_STATE_DEAD` | `"dead"`; absent if it is unspecified |
//! | `Duration lease` | `lease_ms`, a number |
//! | `Timestamp` | RFC 3339 |
//! | `bytes` named `payload`, `value` or `key` | `text` if it is UTF-8, and otherwise `base64` |
//! | other `bytes` | hexadecimal digits; a UUID for a cluster's id |
//!
//! Both directions translate between JSON and the protobuf encoding, with no tree of values in between. A page of entries
//! is therefore cheap to print, and a hostile request takes no more memory than its text.

mod parse;
mod print;
mod shape;

pub use parse::Parser;
pub use print::Encoded;
pub use shape::{Cardinality, Field, Kind, Shape, descriptors};

use prost::Name;
use serde::de::Error as _;
use serde::{Serialize, Serializer};

/// A message of `synod.v1` or `synod.admin.v1` that serializes in its JSON form.
#[derive(Debug)]
pub struct Json<'a, M>(pub &'a M);

impl<M: Name> Serialize for Json<'_, M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Encoded { shape: Shape::of::<M>(), bytes: &self.0.encode_to_vec() }.serialize(serializer)
    }
}

/// The JSON form of a message.
pub fn to_value(message: &impl Name) -> serde_json::Value {
    serde_json::json!(Json(message))
}

/// Parses a message from its JSON form.
///
/// # Errors
/// If a field is unknown, is given twice, or has a value of the wrong kind. The error names the field.
pub fn from_slice<M: Name + Default>(text: &[u8]) -> serde_json::Result<M> {
    let mut parser = Parser::new(Shape::of::<M>());
    parser.merge_text(text)?;
    M::decode(parser.finish()).map_err(serde_json::Error::custom)
}
