//! Optional fields of a batch and of an entry: each has a tag, a length and bytes.
//!
//! An unknown field from a later version is kept unchanged and skipped, so a new field needs no new encoding.
//! If no decision that members must make alike depends on it, it needs no new format level
//! (docs: decisions/0040). In every version its bytes count against the limits and when content is compared,
//! except those of an idempotency key, and of a trace in comparisons.

use crate::codec::{DecodeError, Reader, Writer};
use bytes::Bytes;

/// Fields in ascending order of their tags; may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields(Bytes);

impl Fields {
    /// No fields.
    pub const NONE: Fields = Fields(Bytes::new());

    /// Returns fields with a single one.
    pub(super) fn one(tag: u8, bytes: &[u8]) -> Fields {
        let mut w = Writer::with_capacity(bytes.len() + 4);
        w.u8(tag);
        w.short_bytes(bytes);
        Fields(w.finish())
    }

    /// Returns a copy that shares no buffer with these fields.
    pub(super) fn copied(&self) -> Fields {
        Fields(Bytes::copy_from_slice(&self.0))
    }

    /// Size of the encoded fields, in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no field.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The bytes of the field with this tag, sharing the buffer.
    pub(super) fn get(&self, wanted: u8) -> Option<Bytes> {
        self.find(wanted).map(|bytes| self.0.slice_ref(bytes))
    }

    /// The bytes of the field with this tag.
    pub(super) fn find(&self, wanted: u8) -> Option<&[u8]> {
        self.iter().find(|(tag, _)| *tag >= wanted).filter(|(tag, _)| *tag == wanted).map(|(_, bytes)| bytes)
    }

    /// The tag and the bytes of each field. They were checked when they were decoded.
    fn iter(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut rest = &self.0[..];
        core::iter::from_fn(move || {
            let (&tag, after_tag) = rest.split_first()?;
            let (digits, after_length) =
                after_tag.split_at(after_tag.iter().position(|byte| *byte < 0x80)? + 1);
            let length = digits.iter().rev().fold(0, |length, digit| length << 7 | usize::from(digit & 0x7f));
            let (bytes, next) = after_length.split_at_checked(length)?;
            rest = next;
            Some((tag, bytes))
        })
    }

    /// Returns the same fields, with the one of this tag replaced, added or removed.
    pub(super) fn with(&self, tag: u8, bytes: Option<&[u8]>) -> Fields {
        // Exact for a new short field, so that `Bytes` takes the buffer without another allocation.
        let mut w = Writer::with_capacity(self.0.len() + bytes.map_or(0, |bytes| 2 + bytes.len()));
        let before = self.iter().take_while(|(found, _)| *found < tag);
        let after = self.iter().filter(|(found, _)| *found > tag);
        for (tag, bytes) in before.chain(bytes.map(|bytes| (tag, bytes))).chain(after) {
            w.u8(tag);
            w.short_bytes(bytes);
        }
        Fields(w.finish())
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        w.short_bytes(&self.0);
    }

    /// Decodes fields of at most `bound` bytes. Tags must be ascending, without duplicates.
    pub(super) fn read(r: &mut Reader, bound: usize) -> Result<Fields, DecodeError> {
        Fields::decode(r.short_bytes("optional fields", bound)?)
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Fields, DecodeError> {
        let fields = Fields(bytes);
        let mut inner = Reader::new(fields.0.clone());
        let mut last = 0;
        while !inner.is_at_end() {
            let tag = inner.u8()?;
            inner.skip_short_bytes("optional field")?;
            if tag <= last {
                return Err(DecodeError::OutOfBounds { what: "order of fields", found: u64::from(tag) });
            }
            last = tag;
        }
        Ok(fields)
    }

    /// The encoded fields, for a digest.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }
}
