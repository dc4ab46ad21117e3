//! The entries of a batch or of a forwarded group. They are stored together, apart from their commands, and none depends on
//! those before it. So storage can address a single entry, and a scan of the log decodes no command.
//!
//! ```text
//!   list:   number of entries | number of grants | name of each grant | entry | entry | ...
//!   entry:  following, flags | [number of its grant] | [length of fields] | length of payload | fields | payload
//! ```
//! All numbers are varints. Grants are listed once each, in the order of their first entries, so a list has only one encoding.

use crate::model::encoding::{DecodeError, Reader, Writer, split_short_number};
use crate::model::entry::Entry;
use crate::model::grants::GrantName;
use crate::model::limits;
use crate::state_machine::appends::{Append, Entries};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

// The first number of an entry has these flags, and above them `Entry::following`.
const WITH_FIELDS: usize = 1;
const WITH_GRANT: usize = 2;
const FLAG_BITS: u32 = 2;

/// The smallest encoded entry, in bytes: its flags, and the length of an empty payload.
const MIN_ENTRY_BYTES: usize = 2;

/// The numbers with which an entry begins.
struct EntryHeader {
    following: usize,
    grant: Option<usize>,
    fields_bytes: usize,
    payload_bytes: usize,
    /// The length of these numbers.
    own_bytes: usize,
}

impl EntryHeader {
    #[inline]
    fn parse(bytes: &[u8]) -> Option<EntryHeader> {
        let mut rest = bytes;
        let mut number = || {
            let (number, after) = split_short_number(rest)?;
            rest = after;
            Some(number)
        };
        let flags = number()?;
        let grant = if flags & WITH_GRANT != 0 { Some(number()?) } else { None };
        let fields_bytes = if flags & WITH_FIELDS != 0 { number().filter(|bytes| *bytes > 0)? } else { 0 };
        let payload_bytes = number()?;
        let (following, own_bytes) = (flags >> FLAG_BITS, bytes.len() - rest.len());
        let is_bounded =
            following < limits::BATCH_ENTRIES && fields_bytes.max(payload_bytes) <= limits::ENTRY_BYTES;
        is_bounded.then_some(EntryHeader { following, grant, fields_bytes, payload_bytes, own_bytes })
    }

    #[inline]
    fn read(r: &mut Reader) -> Result<EntryHeader, DecodeError> {
        let found = r.remaining().len() as u64;
        let header =
            EntryHeader::parse(r.remaining()).ok_or(DecodeError::OutOfBounds { what: "entry", found })?;
        r.skip(header.own_bytes)?;
        Ok(header)
    }
}

/// The head of a list of entries: all that is needed to decode any one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryList {
    count: usize,
    grants: Vec<GrantName>,
}

impl EntryList {
    /// The number of entries.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The encoded size of the entry with which `bytes` begin; `None` if its header is incomplete or invalid.
    #[inline]
    pub fn entry_bytes(bytes: &[u8]) -> Option<usize> {
        EntryHeader::parse(bytes).map(|header| header.own_bytes + header.fields_bytes + header.payload_bytes)
    }

    /// Decodes one whole entry of this list. It shares `bytes`.
    ///
    /// # Errors
    /// If the bytes are not exactly one valid entry.
    pub fn decode_entry(&self, bytes: Bytes) -> Result<Entry, DecodeError> {
        let mut r = Reader::new(bytes);
        let entry = self.read_entry(&mut r)?;
        r.end()?;
        Ok(entry)
    }

    /// Reads the head, and leaves the entries.
    pub(crate) fn read_head(r: &mut Reader) -> Result<EntryList, DecodeError> {
        // Not bounded by the remaining bytes: storage keeps the head apart from the entries.
        let count = r.short_length("entries", limits::BATCH_ENTRIES, 0)?;
        let mut grants = Vec::new();
        for _ in 0..r.short_length("grants", count, 2)? {
            let name = r.short_text("grant", limits::GRANT_NAME_BYTES)?;
            if name.is_empty() {
                return Err(DecodeError::OutOfBounds { what: "grant", found: 0 });
            }
            grants.push(name.into());
        }
        Ok(EntryList { count, grants })
    }

    /// Reads the next entry.
    #[inline]
    pub(crate) fn read_entry(&self, r: &mut Reader) -> Result<Entry, DecodeError> {
        let header = EntryHeader::read(r)?;
        self.read_content(&header, r)
    }

    #[inline]
    fn read_content(&self, header: &EntryHeader, r: &mut Reader) -> Result<Entry, DecodeError> {
        let grant = header.grant.map(|number| {
            let unknown = DecodeError::OutOfBounds { what: "grant", found: number as u64 };
            self.grants.get(number).cloned().ok_or(unknown)
        });
        let fields = r.take(header.fields_bytes)?;
        let mut entry = Entry::from_parts(r.take(header.payload_bytes)?, fields, grant.transpose()?)?;
        entry.following = header.following as u16;
        Ok(entry)
    }

    /// Writes the list of the entries of these appends.
    pub(super) fn write<'a>(appends: impl Iterator<Item = &'a Append> + Clone, w: &mut Writer) {
        let (mut count, mut grants, mut numbers) = (0, Vec::new(), BTreeMap::new());
        for append in appends.clone() {
            count += append.entries.len();
            if let Some(grant) = append.grant() {
                numbers.entry(grant).or_insert_with(|| {
                    grants.push(grant);
                    grants.len() - 1
                });
            }
        }
        w.varint(count as u64);
        w.varint(grants.len() as u64);
        grants.iter().for_each(|grant| w.short_bytes(grant.as_bytes()));
        for append in appends {
            let grant = append.grant().map(|grant| numbers[grant]);
            for (entry, following) in append.entries.iter().zip((0..append.entries.len()).rev()) {
                write_entry(entry, following, grant, w);
            }
        }
    }
}

#[inline]
fn write_entry(entry: &Entry, following: usize, grant: Option<usize>, w: &mut Writer) {
    let fields = entry.encoded_fields();
    let with_fields = if fields.is_empty() { 0 } else { WITH_FIELDS };
    let with_grant = if grant.is_some() { WITH_GRANT } else { 0 };
    w.varint((following << FLAG_BITS | with_grant | with_fields) as u64);
    if let Some(number) = grant {
        w.varint(number as u64);
    }
    if !fields.is_empty() {
        w.varint(fields.len() as u64);
    }
    w.varint(entry.payload.len() as u64);
    w.array(fields);
    w.array(&entry.payload);
}

/// Hands out the entries of a list append by append, and checks that the list has its one valid encoding.
pub(super) struct AppendEntries {
    list: EntryList,
    entries: Reader,
    /// The number of grants that the entries so far have used.
    used_grants: usize,
}

impl AppendEntries {
    /// Takes a whole list from `r`.
    pub(super) fn take(r: &mut Reader) -> Result<AppendEntries, DecodeError> {
        let list = EntryList::read_head(r)?;
        let mut length = 0;
        for _ in 0..list.count {
            let rest = r.remaining().get(length..).unwrap_or_default();
            let missing = MIN_ENTRY_BYTES;
            length += EntryList::entry_bytes(rest).ok_or(DecodeError::Short { missing })?;
        }
        Ok(AppendEntries { list, entries: Reader::new(r.take(length)?), used_grants: 0 })
    }

    /// The entries of the next append.
    #[inline]
    pub(super) fn next_append(&mut self) -> Result<Entries, DecodeError> {
        let first = EntryHeader::read(&mut self.entries)?;
        if let Some(number) = first.grant {
            if number > self.used_grants {
                return Err(DecodeError::OutOfBounds { what: "order of grants", found: number as u64 });
            }
            self.used_grants = self.used_grants.max(number + 1);
        }
        let mut entries = Entries::with_capacity((first.following + 1).min(self.list.count));
        entries.push(self.list.read_content(&first, &mut self.entries)?);
        for following in (0..first.following).rev() {
            let header = EntryHeader::read(&mut self.entries)?;
            if (header.following, header.grant) != (following, first.grant) {
                return Err(DecodeError::malformed("an entry does not belong to its append"));
            }
            entries.push(self.list.read_content(&header, &mut self.entries)?);
        }
        Ok(entries)
    }

    /// Checks that every entry belongs to an append, and every grant to an entry.
    pub(super) fn end(self) -> Result<(), DecodeError> {
        let mut grants = self.list.grants;
        let listed = grants.len();
        grants.sort_unstable();
        grants.dedup();
        if self.used_grants != listed || grants.len() != listed {
            return Err(DecodeError::OutOfBounds { what: "grants", found: listed as u64 });
        }
        self.entries.end()
    }
}
