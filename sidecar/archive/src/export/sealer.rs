//! Writes the entries of an import into history files.
//!
//! A file must know its range before its first entry, and the input may be a pipe. So the entries of one file wait in a spool on
//! the disk, which keeps the memory independent of the size of a file.

use bytes::Bytes;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_files::history::{FileWriter, WriteOptions};
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_log::export::SealedEntries;
use synod_log::history::{Content, HistoryFile, Layout, Range};
use synod_log::query::TermHasher;
use synod_log::value::{Entry, LogEntry};
use synod_log::{Digest, Index, Time, limits};

/// The size of files doubles after each this many, so that a log of any size stays far below [`limits::HISTORY_FILES`].
const FILES_PER_SIZE: usize = 32;
const BUFFER_BYTES: usize = 256 << 10;
/// What a record of the spool has beside its entry, unless that has a grant or a key.
const RECORD_OVERHEAD_BYTES: usize = 30;

/// The history files of an import, and the entries of the next one.
pub(super) struct Sealer {
    dir: PathBuf,
    hasher: TermHasher,
    /// The size of the first files before compression.
    file_bytes: u64,
    sealed: SealedEntries,
    /// The indexes of the entries in the spool.
    range: Range,
    spool: BufWriter<File>,
    spooled_bytes: u64,
}

impl Sealer {
    /// Begins the entries after the index `after`, whose files go into the data directory `dir`.
    pub(super) fn new(dir: &Path, hasher: TermHasher, after: Index, file_bytes: u64) -> io::Result<Sealer> {
        Ok(Sealer {
            dir: dir.to_owned(),
            hasher,
            file_bytes,
            sealed: SealedEntries { files: Vec::new(), last_gap: after },
            range: Range { after, through: after },
            spool: BufWriter::with_capacity(BUFFER_BYTES, tempfile::tempfile_in(dir)?),
            spooled_bytes: 0,
        })
    }

    /// The index after which the next entry must be.
    pub(super) fn last_index(&self) -> Index {
        self.range.through
    }

    pub(super) fn push(&mut self, index: Index, logged: &LogEntry) -> io::Result<()> {
        if index > self.range.through.next() {
            self.sealed.last_gap = index.previous();
        }
        self.range.through = index;
        let record = encode(index, logged);
        self.spool.write_all(&(record.len() as u32).to_le_bytes())?;
        self.spool.write_all(&record)?;
        self.spooled_bytes += record.len() as u64;
        let is_full = self.spooled_bytes >> (self.sealed.files.len() / FILES_PER_SIZE) >= self.file_bytes;
        if is_full { self.seal() } else { Ok(()) }
    }

    fn seal(&mut self) -> io::Result<()> {
        self.spool.rewind()?;
        let mut spool = BufReader::with_capacity(BUFFER_BYTES, self.spool.get_ref());
        let writer = FileWriter::create(&self.dir, self.range, self.hasher, WriteOptions::default());
        let mut writer = writer.map_err(io::Error::other)?;
        let mut file =
            HistoryFile::new(self.range, Content { length: 0, digest: Digest([0; 32]) }, Layout::default());
        let mut last = self.range.after;
        while last < self.range.through {
            let (index, logged) = read_record(&mut spool)?;
            writer.push(index, &logged).map_err(io::Error::other)?;
            file.count(index, &logged.entry);
            last = index;
        }
        let (Content { length, digest }, layout) = writer.finish().map_err(io::Error::other)?;
        self.sealed.files.push(HistoryFile { length, digest, layout, ..file });
        (self.range.after, self.spooled_bytes) = (last, 0);
        self.spool.rewind()
    }

    pub(super) fn finish(mut self) -> io::Result<SealedEntries> {
        if self.range.after < self.range.through {
            self.seal()?;
        }
        Ok(self.sealed)
    }
}

fn encode(index: Index, LogEntry { time, entry }: &LogEntry) -> Bytes {
    let mut w = Writer::with_capacity(entry.size() + RECORD_OVERHEAD_BYTES);
    w.u64(index.0);
    w.u64(time.unwrap_or_default().0);
    w.array(&entry.following.to_le_bytes());
    w.bytes(entry.grant.as_ref().map_or(&[], |grant| grant.as_bytes()));
    w.bytes(&entry.payload);
    w.bytes(entry.encoded_fields());
    w.finish()
}

fn read_record(spool: &mut impl Read) -> io::Result<(Index, LogEntry)> {
    let mut length = [0; 4];
    spool.read_exact(&mut length)?;
    let mut record = vec![0; u32::from_le_bytes(length) as usize];
    spool.read_exact(&mut record)?;
    decode(record.into()).map_err(io::Error::other)
}

fn decode(record: Bytes) -> Result<(Index, LogEntry), DecodeError> {
    let mut r = Reader::new(record);
    let (index, time, following) =
        (Index(r.u64()?), Time(r.u64()?).for_entry(), u16::from_le_bytes(r.array()?));
    let grant = r.text("grant", limits::GRANT_NAME_BYTES)?;
    let grant = (!grant.is_empty()).then(|| Arc::new(grant));
    let mut entry =
        Entry::from_parts(r.bytes("payload", usize::MAX)?, r.bytes("fields", usize::MAX)?, grant)?;
    entry.following = following;
    Ok((index, LogEntry { time, entry }))
}
