//! The end of a file: what it covers, and the roots of its tables. Every field has eight bytes.

use crate::history::block::{BlockReader, Pointer, checksum};
use crate::history::error::Error;
use crate::history::table::Table;
use crate::history::table_set::TableSet;
use bytes::Bytes;
use synod_log::Index;
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_log::history::Range;

/// Its last byte is the version of the format.
const MAGIC: u64 = u64::from_le_bytes(*b"synodhs3");
/// The version of a file that has a dictionary. That is the block between the last table and the footer.
const MAGIC_WITH_DICTIONARY: u64 = u64::from_le_bytes(*b"synodhs4");
pub(crate) const FOOTER_BYTES: u64 = 20 * 8;

#[derive(Debug)]
pub(crate) struct Footer {
    pub(crate) range: Range,
    /// Where the blocks of entries end. Searches and dictionaries read nothing before it.
    pub(crate) data_bytes: u64,
    /// The length of the whole file.
    pub(crate) length: u64,
    pub(crate) tables: TableSet,
}

impl Footer {
    /// Returns a file's footer, and its length on the disk.
    pub(crate) fn read(file: &BlockReader) -> Result<(Footer, u64), Error> {
        let (bytes, length) = file.read_footer(FOOTER_BYTES)?;
        Ok((Footer::decode(bytes).map_err(|error| file.damaged(error))?, length))
    }

    /// The block with the dictionary of the file's divided blocks, if it has any.
    pub(crate) fn dictionary(&self) -> Option<Pointer> {
        // The root of a table is its last block.
        let tables_end = self.roots().iter().flatten().map(|root| root.bytes().end).max()?;
        let length = self.length.checked_sub(FOOTER_BYTES)?.checked_sub(tables_end)?;
        (length > 0).then_some(Pointer { offset: tables_end, length })
    }

    fn roots(&self) -> [Option<Pointer>; 7] {
        let TableSet { blocks, postings, filters, streams, types, times, tombstones } = self.tables;
        [blocks, postings, filters, streams, types, times, tombstones].map(|table| table.root)
    }

    /// The footer with its checksum, which has only the file's seed: a reader does not know the offset yet.
    pub(crate) fn encode(&self, seed: u64) -> Vec<u8> {
        let mut w = Writer::default();
        let magic = if self.dictionary().is_some() { MAGIC_WITH_DICTIONARY } else { MAGIC };
        [magic, self.range.after.0, self.range.through.0, self.data_bytes, self.length]
            .into_iter()
            .for_each(|n| w.u64(n));
        for root in self.roots().map(Option::unwrap_or_default) {
            w.u64(root.offset);
            w.u64(root.length);
        }
        let bytes = w.finish();
        [&bytes[..], &checksum(&bytes, seed)].concat()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Footer, DecodeError> {
        let mut r = Reader::new(bytes);
        let found = r.u64()?;
        if ![MAGIC, MAGIC_WITH_DICTIONARY].contains(&found) {
            return Err(DecodeError::Unknown { what: "format of a history file", found });
        }
        let range = Range { after: Index(r.position("index")?), through: Index(r.position("index")?) };
        let (data_bytes, length) = (r.u64()?, r.u64()?);
        let mut table = || -> Result<Table, DecodeError> {
            let root = Pointer { offset: r.u64()?, length: r.u64()? };
            Ok(Table { root: (root.length > 0).then_some(root) })
        };
        let (blocks, postings, filters, streams, types) = (table()?, table()?, table()?, table()?, table()?);
        let (times, tombstones) = (table()?, table()?);
        let tables = TableSet { blocks, postings, filters, streams, types, times, tombstones };
        r.end().map(|()| Footer { range, data_bytes, length, tables })
    }
}
