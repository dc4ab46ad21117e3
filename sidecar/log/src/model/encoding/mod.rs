//! The encoding of commands and of the replicated state: CBOR (RFC 8949), which `minicbor` derives from their types (docs:
//! design/state.md, "Encoding").
//!
//! Each field and variant has a number, `#[n(3)]`, which never changes and is never reused. A new field takes the next number, and is
//! an `Option` or has `skip_if = "is_default"`. While it is unset, the bytes are those that the previous version writes. An operation
//! that sets it must return a new format level from its `level`, so that no leader proposes it before every member reads it.
//!
//! The library skips unknown fields, which would let members diverge silently. So a decoded value is encoded again, and is rejected
//! unless that gives the same bytes. This check also rejects unordered or repeated keys of a map, and padded numbers: a value has
//! one encoding, and hashes of the stored bytes can be compared.

mod primitives;
pub(crate) mod text;

pub use primitives::{DecodeError, Reader, Writer};
pub(crate) use primitives::{short_bytes_len, split_short_bytes, split_short_number};

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};

/// The result of an encoder that writes to `W`.
pub(crate) type Encoded<W> = Result<(), minicbor::encode::Error<<W as Write>::Error>>;
/// The result of a decoder.
pub(crate) type Decoded<T> = Result<T, minicbor::decode::Error>;

/// Encodes a value.
pub fn encode<T: Encode<()>>(value: &T) -> Bytes {
    let mut w = Writer::default();
    w.derived(value);
    w.finish()
}

/// Decodes the output of [`encode`], in time and memory that are linear in its length.
///
/// # Errors
/// If the bytes are not exactly what this version writes for some value of the type.
pub fn decode<T: Encode<()> + for<'b> Decode<'b, ()>>(bytes: Bytes) -> Result<T, DecodeError> {
    let mut r = Reader::new(bytes);
    let value = r.derived()?;
    r.end()?;
    Ok(value)
}

fn encode_into<T: Encode<()>>(value: &T, buffer: &mut Vec<u8>) {
    minicbor::encode(value, buffer).expect("writing to memory cannot fail");
}

impl Writer {
    /// Writes a value as [`encode`] does.
    pub fn derived<T: Encode<()>>(&mut self, value: &T) {
        encode_into(value, self.buffer());
    }
}

impl Reader {
    /// Reads a value as [`decode`] does, and leaves the bytes after it.
    pub fn derived<T: Encode<()> + for<'b> Decode<'b, ()>>(&mut self) -> Result<T, DecodeError> {
        let mut decoder = Decoder::new(self.remaining());
        let value: T = decoder.decode().map_err(explain)?;
        let mut canonical = Vec::with_capacity(decoder.position());
        encode_into(&value, &mut canonical);
        // No CBOR item is the beginning of another, so an equal prefix is the whole item.
        if !self.skip_prefix(&canonical) {
            return Err(DecodeError::UnknownField);
        }
        Ok(value)
    }
}

fn explain(error: minicbor::decode::Error) -> DecodeError {
    if error.is_unknown_variant() {
        DecodeError::UnknownField
    } else {
        DecodeError::Malformed(error.to_string())
    }
}

/// For `skip_if`: leaves out a field that has its default.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// For `with`: a field of [`Bytes`]. It is decoded as a copy, since a slice would keep the whole batch or snapshot in memory.
pub(crate) mod byte_string {
    use super::*;

    pub(crate) fn encode<C, W: Write>(bytes: &Bytes, e: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        e.bytes(bytes)?.ok()
    }

    pub(crate) fn decode<C>(d: &mut Decoder<'_>, _: &mut C) -> Decoded<Bytes> {
        d.bytes().map(Bytes::copy_from_slice)
    }
}

/// For `with`: a field with an [`Arc`], which the library does not support. It is encoded as if the `Arc` were not there.
pub(crate) mod shared {
    use super::*;

    pub(crate) fn encode<C, W: Write>(value: &impl Shared, e: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        e.encode(value.as_plain())?.ok()
    }

    pub(crate) fn decode<C, T: Shared>(d: &mut Decoder<'_>, _: &mut C) -> Decoded<T> {
        d.decode().map(T::from_plain)
    }

    pub(crate) trait Shared {
        /// The same type without the `Arc`.
        type Plain: for<'b> Decode<'b, ()>;
        fn as_plain(&self) -> impl Encode<()>;
        fn from_plain(plain: Self::Plain) -> Self;
    }

    impl<T: Encode<()> + for<'b> Decode<'b, ()>> Shared for Arc<T> {
        type Plain = T;

        fn as_plain(&self) -> impl Encode<()> {
            &**self
        }

        fn from_plain(plain: T) -> Self {
            Arc::new(plain)
        }
    }

    impl<T: Shared> Shared for Option<T> {
        type Plain = Option<T::Plain>;

        fn as_plain(&self) -> impl Encode<()> {
            self.as_ref().map(T::as_plain)
        }

        fn from_plain(plain: Self::Plain) -> Self {
            plain.map(T::from_plain)
        }
    }

    impl<V: Shared> Shared for BTreeMap<String, V> {
        type Plain = BTreeMap<String, V::Plain>;

        fn as_plain(&self) -> impl Encode<()> {
            BTreeMap::from_iter(self.iter().map(|(key, value)| (key, value.as_plain())))
        }

        fn from_plain(plain: Self::Plain) -> Self {
            plain.into_iter().map(|(key, value)| (key, V::from_plain(value))).collect()
        }
    }

    impl<V: Encode<()> + for<'b> Decode<'b, ()>> Shared for BTreeMap<Arc<String>, V> {
        type Plain = BTreeMap<String, V>;

        fn as_plain(&self) -> impl Encode<()> {
            BTreeMap::from_iter(self.iter().map(|(key, value)| (key.as_str(), value)))
        }

        fn from_plain(plain: Self::Plain) -> Self {
            plain.into_iter().map(|(key, value)| (Arc::new(key), value)).collect()
        }
    }
}
