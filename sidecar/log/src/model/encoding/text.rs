//! How an export writes the fields that JSON has no type for. Each module is for `#[serde(with = "...")]`.

/// Bytes in standard Base64.
pub(crate) mod base64 {
    use ::base64::Engine;
    use ::base64::prelude::BASE64_STANDARD;
    use alloc::string::String;
    use bytes::Bytes;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let decoded = BASE64_STANDARD.decode(String::deserialize(deserializer)?);
        decoded.map(Bytes::from).map_err(|error| D::Error::custom(format_args!("invalid Base64: {error}")))
    }
}

/// A hash of 128 bits as 32 hexadecimal digits, because few JSON libraries read such a number.
pub(crate) mod digest {
    use serde::{Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(digest: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        hex::serialize(digest.to_be_bytes(), serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        hex::deserialize(deserializer).map(u128::from_be_bytes)
    }
}

/// Bytes that are a value of their own in an export.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct Base64(#[serde(with = "base64")] pub bytes::Bytes);
