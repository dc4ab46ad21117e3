//! The optional fields of an entry: each has a tag, a length and bytes.
//!
//! A new field takes the next tag, and needs a new format level: an unknown one is an error. The bytes of the fields count against the
//! limits and when content is compared, except those of an idempotency key, and of a trace in comparisons.

use super::LAST_TAG;
use crate::model::encoding::{DecodeError, Writer, short_bytes_len, split_short_bytes};
use bytes::Bytes;

/// Fields in ascending order of their tags; may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fields {
    encoded: Bytes,
    /// The [`bit`] of each tag. An entry is asked for a dozen rare fields on its way into the log, and this answers without parsing.
    present: u16,
}

const fn bit(tag: u8) -> u16 {
    const { assert!((LAST_TAG as u32) < u16::BITS) };
    1 << tag
}

/// The first field's tag and bytes, and the rest; `None` if there is no valid one.
#[inline]
fn split_field(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, rest) = bytes.split_first()?;
    let (field, rest) = split_short_bytes(rest)?;
    Some((*tag, field, rest))
}

/// Encodes fields, in ascending order of their tags.
pub(super) struct FieldWriter {
    encoded: Writer,
    present: u16,
}

impl FieldWriter {
    /// Returns a writer for fields of these lengths, of which 0 stands for no field. The capacity is exact, so that `Bytes`
    /// takes the buffer without another allocation.
    pub(super) fn for_lengths(lengths: &[usize]) -> FieldWriter {
        let capacity =
            lengths.iter().filter(|length| **length > 0).map(|length| 1 + short_bytes_len(*length));
        FieldWriter { encoded: Writer::with_capacity(capacity.sum()), present: 0 }
    }

    /// Begins a field. The caller must write exactly `length` bytes.
    pub(super) fn begin(&mut self, tag: u8, length: usize) -> &mut Writer {
        debug_assert!(self.present < bit(tag), "tags ascend");
        self.present |= bit(tag);
        self.encoded.u8(tag);
        self.encoded.varint(length as u64);
        &mut self.encoded
    }

    pub(super) fn finish(self) -> Fields {
        Fields { encoded: self.encoded.finish(), present: self.present }
    }
}

impl Fields {
    /// No fields.
    pub(crate) const NONE: Fields = Fields { encoded: Bytes::new(), present: 0 };

    /// Encodes fields that are in ascending order, and take about `capacity` bytes.
    pub(super) fn encode<'a>(fields: impl Iterator<Item = (u8, &'a [u8])>, capacity: usize) -> Fields {
        let mut w = FieldWriter { encoded: Writer::with_capacity(capacity), present: 0 };
        fields.for_each(|(tag, bytes)| w.begin(tag, bytes.len()).array(bytes));
        w.finish()
    }

    /// Returns a copy that shares no buffer with these fields.
    pub(super) fn copied(&self) -> Fields {
        Fields { encoded: Bytes::copy_from_slice(&self.encoded), present: self.present }
    }

    /// Size of the encoded fields, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.encoded.len()
    }

    /// Whether there is no field.
    pub(crate) fn is_empty(&self) -> bool {
        self.encoded.is_empty()
    }

    /// The bytes of the field with this tag, sharing the buffer.
    pub(super) fn get(&self, wanted: u8) -> Option<Bytes> {
        self.find(wanted).map(|bytes| self.encoded.slice_ref(bytes))
    }

    /// The bytes of the field with this tag.
    #[inline]
    pub(super) fn find(&self, wanted: u8) -> Option<&[u8]> {
        if self.present & bit(wanted) == 0 { None } else { self.search(wanted) }
    }

    /// Whether there is a field with this tag.
    #[inline]
    pub(super) fn has(&self, tag: u8) -> bool {
        self.present & bit(tag) != 0
    }

    fn search(&self, wanted: u8) -> Option<&[u8]> {
        self.iter().find(|(tag, _)| *tag == wanted).map(|(_, bytes)| bytes)
    }

    /// Whether there is no field but those with these tags.
    #[inline]
    pub(super) fn has_only(&self, tags: &[u8]) -> bool {
        tags.iter().fold(self.present, |others, tag| others & !bit(*tag)) == 0
    }

    /// The tag and the bytes of each field. They were checked when they were decoded.
    fn iter(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut rest = &self.encoded[..];
        core::iter::from_fn(move || {
            let (tag, bytes, next) = split_field(rest)?;
            rest = next;
            Some((tag, bytes))
        })
    }

    /// Returns the same fields, with the one of this tag replaced, added or removed.
    pub(super) fn with(&self, tag: u8, bytes: Option<&[u8]>) -> Fields {
        // Exact for a new short field, so that `Bytes` takes the buffer without another allocation.
        let capacity = self.encoded.len() + bytes.map_or(0, |bytes| 2 + bytes.len());
        let before = self.iter().take_while(|(found, _)| *found < tag);
        let after = self.iter().filter(|(found, _)| *found > tag);
        Fields::encode(before.chain(bytes.map(|bytes| (tag, bytes))).chain(after), capacity)
    }

    /// Decodes fields. Tags must be ascending, without duplicates.
    pub(super) fn decode(bytes: Bytes) -> Result<Fields, DecodeError> {
        let (mut rest, mut last, mut present) = (&bytes[..], 0, 0);
        while !rest.is_empty() {
            let Some((tag, _, next)) = split_field(rest) else {
                return Err(DecodeError::OutOfBounds { what: "optional field", found: rest.len() as u64 });
            };
            if tag > LAST_TAG {
                return Err(DecodeError::Unknown { what: "field of an entry", found: tag.into() });
            }
            if tag <= last {
                return Err(DecodeError::OutOfBounds { what: "order of fields", found: u64::from(tag) });
            }
            (rest, last, present) = (next, tag, present | bit(tag));
        }
        Ok(Fields { encoded: bytes, present })
    }

    /// The encoded fields, for a digest.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.encoded
    }
}
