//! Finds the fields of a request that this version does not know.
//!
//! Protobuf decoders skip them. In a request that is unsafe: an append whose condition is skipped becomes unconditional, and a
//! read whose filter is skipped returns everybody's entries.

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::{DescriptorProto, FileDescriptorSet};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The field numbers of a message, each with the full name of its type; empty for a scalar.
type Fields = HashMap<u32, String>;

/// The messages of the public API, by full name.
static MESSAGES: LazyLock<HashMap<String, Fields>> = LazyLock::new(|| {
    let mut messages = HashMap::new();
    for file in FileDescriptorSet::decode(crate::SOCKET_DESCRIPTORS).unwrap_or_default().file {
        add_messages(&mut messages, file.package(), &file.message_type);
    }
    messages
});

fn add_messages(messages: &mut HashMap<String, Fields>, scope: &str, declared: &[DescriptorProto]) {
    for message in declared {
        let name = format!("{scope}.{}", message.name());
        let mut fields = Fields::new();
        for field in &message.field {
            fields
                .insert(field.number().cast_unsigned(), field.type_name().trim_start_matches('.').to_owned());
        }
        add_messages(messages, &name, &message.nested_type);
        messages.insert(name, fields);
    }
}

/// Fails with a message for the client if a valid encoding of the message with this full name has an unknown field.
pub(crate) fn check(name: &str, bytes: &[u8]) -> Result<(), String> {
    let Some(field) = find(name, bytes) else { return Ok(()) };
    let version = env!("CARGO_PKG_VERSION");
    Err(format!("{field} is unknown to this member: use a client for Synod {version}, or upgrade the log"))
}

/// Describes the first unknown field.
fn find(name: &str, mut bytes: &[u8]) -> Option<String> {
    let fields = MESSAGES.get(name)?;
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let Some(field_type) = fields.get(&number) else { return Some(format!("field {number} of {name}")) };
        if wire_type != WireType::LengthDelimited || field_type.is_empty() {
            skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?;
            continue;
        }
        let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
        if let Some(nested) = find(field_type, bytes.split_off(..length)?) {
            return Some(nested);
        }
    }
    None
}
