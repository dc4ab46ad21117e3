//! A run of the file index: an immutable table of the terms in some history files.
//!
//! ```text
//!   nodes of the table | header: its root, the digests of the files | footer: the format, the header's position
//! ```
//! A run names its files by their SHA-256, so what it says stays true whatever happens to the manifest.

use super::create_run;
use crate::history::block::{Access, Block, BlockReader, Pointer, WriteCheck, checksum};
use crate::history::cache::Cache;
use crate::history::columns::{ColumnReader, ColumnWriter};
use crate::history::error::Error;
use crate::history::table::{Record, RecordWriter, Records, Table, TableWriter};
use crate::search::Direction;
use crate::store::SYNC_BYTES;
use bytes::Bytes;
use std::cmp::Ordering;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_log::{Digest, limits};

/// Its last byte is the version of the format.
const MAGIC: u64 = u64::from_le_bytes(*b"synodfi1");
const FOOTER_BYTES: u64 = 4 * 8;
/// Bits that are kept of a term. Among a billion terms, one lookup in a thousand searches a file in vain.
const TERM_BITS: u32 = 40;
/// Bits of a file's number in its run.
const FILE_BITS: u32 = 10;
const _: () = assert!(limits::HISTORY_FILES <= 1 << FILE_BITS);

/// The fact that a file has a term: the term's high bits, followed by the file's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileTerm(u64);

impl FileTerm {
    pub(super) fn new(term: u64, file: usize) -> FileTerm {
        FileTerm(term >> (u64::BITS - TERM_BITS) << FILE_BITS).with_file(file)
    }

    pub(super) fn with_file(self, file: usize) -> FileTerm {
        FileTerm((self.short_term() << FILE_BITS) | file as u64)
    }

    pub(super) fn short_term(self) -> u64 {
        self.0 >> FILE_BITS
    }

    pub(super) fn file(self) -> usize {
        (self.0 % (1 << FILE_BITS)) as usize
    }
}

impl Record for FileTerm {
    // Most lookups in a large run decode a leaf for a single record.
    const PER_NODE: usize = 128;

    fn compare(&self, other: &Self) -> Ordering {
        self.cmp(other)
    }

    fn write(&self, previous: Option<&Self>, w: &mut ColumnWriter) {
        w.number(0, self.0 - previous.map_or(0, |record| record.0));
    }

    fn read(previous: Option<&Self>, r: &mut ColumnReader) -> Result<Self, DecodeError> {
        Ok(FileTerm(r.number(0)?.wrapping_add(previous.map_or(0, |record| record.0))))
    }
}

#[derive(Debug)]
pub(crate) struct Header {
    table: Table,
    files: Vec<Digest>,
}

impl Header {
    fn encode(&self) -> Bytes {
        let mut w = Writer::default();
        self.table.root.unwrap_or_default().write(&mut w);
        w.short_bytes(&Vec::from_iter(self.files.iter().flat_map(|digest| digest.0)));
        w.finish()
    }
}

impl Block for Header {
    fn decode(bytes: Bytes) -> Result<Header, DecodeError> {
        let mut r = Reader::new(bytes);
        let root = Pointer::read(&mut r)?;
        let digests = r.short_bytes("digests", size_of::<Digest>() << FILE_BITS)?;
        let files = digests.as_chunks().0.iter().copied().map(Digest).collect();
        r.end().map(|()| Header { table: Table { root: (root.length > 0).then_some(root) }, files })
    }

    fn memory(&self) -> usize {
        size_of_val(&self.files[..])
    }
}

fn decode_footer(bytes: Bytes) -> Result<Pointer, DecodeError> {
    let mut r = Reader::new(bytes);
    match r.u64()? {
        MAGIC => Ok(Pointer { offset: r.u64()?, length: r.u64()? }),
        found => Err(DecodeError::Unknown { what: "format of the file index", found }),
    }
}

/// An open run. Only its header stays in memory.
#[derive(Debug)]
pub(super) struct FileRun {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    header: Arc<Header>,
    blocks: Arc<BlockReader>,
    is_discarded: AtomicBool,
}

impl FileRun {
    pub(super) fn open(path: &Path, cache: &Cache) -> Result<FileRun, Error> {
        let blocks = BlockReader::new(path.to_owned(), cache);
        let (footer, bytes) = blocks.read_footer(FOOTER_BYTES)?;
        let pointer = decode_footer(footer).map_err(|error| blocks.damaged(error))?;
        let header = blocks.read(pointer, Access::Scan)?;
        Ok(FileRun { path: path.to_owned(), bytes, header, blocks, is_discarded: AtomicBool::new(false) })
    }

    /// Writes the ascending records of `files`. It needs no rename: a run that a crash has cut short fails its checksums.
    pub(super) fn write(
        folder: &Path,
        files: Vec<Digest>,
        records: impl Iterator<Item = Result<FileTerm, Error>>,
        check: WriteCheck,
        cache: &Cache,
    ) -> Result<FileRun, Error> {
        let io_error = |error| Error::io(folder, error);
        let (mut out, path) = create_run(folder, "files-", check)?;
        let (mut table, mut synced) = (TableWriter::default(), 0);
        for record in records {
            table.push(record?, &mut out)?;
            if out.offset >= synced + SYNC_BYTES {
                out.file.get_ref().sync_data().map_err(io_error)?;
                synced = out.offset;
            }
        }
        let header = Header { table: table.finish(&mut out)?, files };
        let Pointer { offset, length } = out.append(&header.encode())?;
        let mut w = Writer::default();
        [MAGIC, offset, length].into_iter().for_each(|field| w.u64(field));
        let footer = w.finish();
        out.file.write_all(&[&footer[..], &checksum(&footer, 0)].concat()).map_err(io_error)?;
        out.file.flush().map_err(io_error)?;
        // The inputs of a merge are removed next, so without this a power cut could cost the whole index.
        out.file.get_ref().sync_data().map_err(io_error)?;
        let run = FileRun::open(&path, cache)?;
        path.keep().map_err(|failure| io_error(failure.error))?;
        Ok(run)
    }

    /// The files, by their numbers.
    pub(super) fn files(&self) -> &[Digest] {
        &self.header.files
    }

    /// The records from the first of this term on.
    pub(super) fn records_from(&self, term: u64) -> Records<FileTerm> {
        let first = FileTerm::new(term, 0);
        self.header.table.records(&self.blocks, Direction::Forward, |record| *record < first)
    }

    /// Takes the run out of use. The compactor then removes it.
    pub(super) fn discard(&self) {
        self.is_discarded.store(true, Relaxed);
    }

    pub(super) fn is_discarded(&self) -> bool {
        self.is_discarded.load(Relaxed)
    }

    /// Discards the run if a failed read of it is a sign of damage.
    pub(super) fn report(&self, error: &Error) {
        if !matches!(error, Error::Io { .. }) {
            self.discard();
        }
    }
}
