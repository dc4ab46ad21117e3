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

    /// The footer with its checksum, which has only the file's seed: a reader does not know the offset yet.
    pub(crate) fn encode(&self, seed: u64) -> Vec<u8> {
        let mut w = Writer::default();
        [MAGIC, self.range.after.0, self.range.through.0, self.data_bytes, self.length]
            .into_iter()
            .for_each(|n| w.u64(n));
        let TableSet { blocks, postings, filters, streams, types, times, tombstones } = self.tables;
        for table in [blocks, postings, filters, streams, types, times, tombstones] {
            let root = table.root.unwrap_or_default();
            w.u64(root.offset);
            w.u64(root.length);
        }
        let bytes = w.finish();
        [&bytes[..], &checksum(&bytes, seed)].concat()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Footer, DecodeError> {
        let mut r = Reader::new(bytes);
        let found = r.u64()?;
        if found != MAGIC {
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
