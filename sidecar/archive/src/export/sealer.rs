//! Writes the entries of an import into history files.
//!
//! A file must know its range before its first entry, and the input may be a pipe. So the entries of one file wait in a spool on
//! the disk, which keeps the memory independent of the size of a file. A second thread compresses and indexes a full spool,
//! while the next one fills.

use bytes::Bytes;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use synod_files::history::{FileWriter, WriteOptions};
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_log::export::SealedEntries;
use synod_log::history::{Content, FileFormat, HistoryFile, Layout, Range};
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
    /// The size of the first files before compression.
    file_bytes: u64,
    sealed: SealedEntries,
    /// The file after those in `sealed`.
    running: Running,
    spool: Spool,
}

/// The entries of one file.
struct Spool {
    dir: PathBuf,
    hasher: TermHasher,
    format: FileFormat,
    range: Range,
    out: BufWriter<File>,
    bytes: u64,
}

/// The thread that writes a file, if there is one.
#[derive(Default)]
struct Running(Option<JoinHandle<io::Result<HistoryFile>>>);

impl Running {
    fn wait(&mut self) -> io::Result<Option<HistoryFile>> {
        let joined = self.0.take().map(JoinHandle::join);
        joined.map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).transpose()
    }
}

impl Drop for Running {
    /// After an error the caller removes the directory, so the thread must no longer create files there.
    fn drop(&mut self) {
        drop(self.0.take().map(JoinHandle::join));
    }
}

impl Sealer {
    /// Begins the entries after the index `after`, whose files go into the data directory `dir` of a log with this format level.
    pub(super) fn new(
        dir: &Path,
        hasher: TermHasher,
        after: Index,
        format_level: u32,
        file_bytes: u64,
    ) -> io::Result<Sealer> {
        Ok(Sealer {
            file_bytes,
            sealed: SealedEntries { files: Vec::new(), last_gap: after },
            running: Running::default(),
            spool: Spool::new(dir, hasher, FileFormat::at_level(format_level), after)?,
        })
    }

    /// The index after which the next entry must be.
    pub(super) fn last_index(&self) -> Index {
        self.spool.range.through
    }

    pub(super) fn push(&mut self, index: Index, logged: &LogEntry) -> io::Result<()> {
        if index > self.last_index().next() {
            self.sealed.last_gap = index.previous();
        }
        self.spool.push(index, logged)?;
        let is_full = self.spool.bytes >> (self.sealed.files.len() / FILES_PER_SIZE) >= self.file_bytes;
        if !is_full {
            return Ok(());
        }
        // Waiting for the previous file bounds the memory and the space of the spools.
        self.sealed.files.extend(self.running.wait()?);
        let next = Spool::new(&self.spool.dir, self.spool.hasher, self.spool.format, index)?;
        let full = std::mem::replace(&mut self.spool, next);
        self.running.0 = Some(thread::Builder::new().name("seal".to_owned()).spawn(|| full.seal())?);
        Ok(())
    }

    pub(super) fn finish(self) -> io::Result<SealedEntries> {
        let Sealer { mut sealed, mut running, spool, .. } = self;
        let last = (spool.bytes > 0).then(|| spool.seal()).transpose()?;
        sealed.files.extend(running.wait()?.into_iter().chain(last));
        Ok(sealed)
    }
}

impl Spool {
    fn new(dir: &Path, hasher: TermHasher, format: FileFormat, after: Index) -> io::Result<Spool> {
        let out = BufWriter::with_capacity(BUFFER_BYTES, tempfile::tempfile_in(dir)?);
        Ok(Spool {
            dir: dir.to_owned(),
            hasher,
            format,
            range: Range { after, through: after },
            out,
            bytes: 0,
        })
    }

    fn push(&mut self, index: Index, logged: &LogEntry) -> io::Result<()> {
        let record = encode(index, logged);
        self.out.write_all(&(record.len() as u32).to_le_bytes())?;
        self.out.write_all(&record)?;
        self.range.through = index;
        self.bytes += record.len() as u64;
        Ok(())
    }

    fn seal(self) -> io::Result<HistoryFile> {
        let Spool { dir, hasher, format, range, mut out, .. } = self;
        out.rewind()?;
        let mut spool = BufReader::with_capacity(BUFFER_BYTES, out.get_ref());
        let writer =
            FileWriter::create(&dir, range, hasher, WriteOptions { format, ..WriteOptions::default() });
        let mut writer = writer.map_err(io::Error::other)?;
        let mut file =
            HistoryFile::new(range, Content { length: 0, digest: Digest([0; 32]) }, Layout::default());
        let mut last = range.after;
        while last < range.through {
            let (index, logged) = read_record(&mut spool)?;
            writer.push(index, &logged).map_err(io::Error::other)?;
            file.count(index, &logged.entry);
            last = index;
        }
        let (Content { length, digest }, layout) = writer.finish().map_err(io::Error::other)?;
        Ok(HistoryFile { length, digest, layout, ..file })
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
