//! Bytes and times in JSON, as entries have them.

use crate::entry_json::format_time;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::Serialize;
use synod_log::Time;

/// Bytes, as one of two fields.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct Payload {
    /// The bytes, if they are UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// The bytes in base64 with padding, if they are not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
}

impl Payload {
    /// As text if the bytes are UTF-8.
    pub fn new(bytes: &[u8]) -> Payload {
        match std::str::from_utf8(bytes) {
            Ok(text) => Payload { text: Some(text.to_owned()), base64: None },
            Err(_) => Payload { text: None, base64: Some(STANDARD.encode(bytes)) },
        }
    }
}

pub(crate) fn time(wire: Option<synod_proto::Timestamp>) -> Option<String> {
    format_time(Time(synod_proto::micros(&wire?)?))
}
