//! Runs: immutable files with the tables of a history file and its footer, but without entries.
//!
//! Every checksum is seeded with the owner and the file's name, so that bytes from another cluster, member or range fail it.

use crate::history::block::{BlockReader, BlockWriter};
use crate::history::footer::{FOOTER_BYTES, Footer};
use crate::history::posting_reader::PostingReader;
use crate::history::postings::Filters;
use crate::history::table_set::{RecordSet, TableSet};
use crate::history::{Cache, create_run};
use crate::index::types::Error;
use crate::search::{Fingerprint, Span};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_log::Index;
use synod_log::history::Range;
use tempfile::TempPath;
use xxhash_rust::xxh3::xxh3_64;

/// Must change with the hash function of terms. Files of another format are rebuilt.
const FORMAT: &[u8] = b"synod tag index 4";
const SUFFIX: &str = ".run";
/// Bytes after which a new file is synced. On ext4 a sync of the log may have to wait for this file's dirty pages.
const SYNC_BYTES: u64 = 4 << 20;
/// Memory for the branches of a run while it is read past the shared cache.
const PRIVATE_CACHE_BYTES: usize = 1 << 20;

/// The name of a run's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunName {
    pub(crate) span: Span,
    /// Higher for a later file, so that a rebuilt run does not take the name of one that is still read.
    pub(crate) generation: u64,
}

impl RunName {
    pub(crate) fn parse(name: &str) -> Option<RunName> {
        let mut numbers = name.strip_suffix(SUFFIX)?.split('-').map(|number| number.parse::<u64>().ok());
        let mut next = || numbers.next()?.filter(|number| *number <= 1 << 62);
        let parsed = RunName { span: Span { first: next()?, last: next()? }, generation: next()? };
        ((1..=parsed.span.last).contains(&parsed.span.first) && parsed.file_name() == name).then_some(parsed)
    }

    fn file_name(self) -> String {
        format!("{:012}-{:012}-{}{SUFFIX}", self.span.first, self.span.last, self.generation)
    }
}

/// Where a run's file is, and the seed of its checksums.
#[derive(Debug)]
pub(crate) struct RunFile {
    pub(crate) path: PathBuf,
    pub(crate) span: Span,
    seed: u64,
}

impl RunFile {
    pub(crate) fn new(dir: &Path, name: RunName, owner: &[u8]) -> RunFile {
        let file_name = name.file_name();
        let seed = xxh3_64(&[FORMAT, owner, file_name.as_bytes()].concat());
        RunFile { path: dir.join(file_name), span: name.span, seed }
    }

    fn reader(&self, cache: &Cache) -> Arc<BlockReader> {
        BlockReader::with_seed(self.path.clone(), cache, self.seed)
    }

    /// A reader that sees what is on the disk now, and displaces nothing in the shared cache.
    fn private_reader(&self) -> Arc<BlockReader> {
        self.reader(&Cache::new(PRIVATE_CACHE_BYTES))
    }
}

/// What is in memory of a run. Its blocks and its descriptor are in the cache of the history files.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) file: RunFile,
    pub(crate) bytes: u64,
    pub(crate) tables: TableSet,
    pub(crate) blocks: Arc<BlockReader>,
}

fn read_footer(blocks: &BlockReader) -> Result<Footer, Error> {
    let (footer, length) = Footer::read(blocks)?;
    if length != footer.length {
        return Err(blocks.damaged("its length differs from that in its footer").into());
    }
    Ok(footer)
}

impl Run {
    /// Reads a run's footer.
    pub(crate) fn open(file: RunFile, cache: &Cache) -> Result<Run, Error> {
        let footer = read_footer(&file.private_reader())?;
        Ok(Run::new(file, &footer, cache))
    }

    fn new(file: RunFile, footer: &Footer, cache: &Cache) -> Run {
        Run { bytes: footer.length, tables: footer.tables, blocks: file.reader(cache), file }
    }

    /// Reads the Bloom filters; `None` if they take more than `max_bytes`.
    pub(crate) fn load_filters(&self, max_bytes: usize) -> Result<Option<Filters>, Error> {
        Ok(Filters::load(&self.file.private_reader(), self.tables.filters, max_bytes)?)
    }

    /// The run as the source of a search, with its filters if they are in memory.
    pub(crate) fn postings<'a>(&'a self, filters: Option<&'a Filters>) -> PostingReader<'a> {
        PostingReader { blocks: &self.blocks, tables: &self.tables, filters }
    }

    /// Reads every block from the disk, and checks the postings against the run's span and its filters, both those in the
    /// file and the given ones. Returns the fingerprint of the postings in `span`.
    pub(crate) fn verify(&self, span: Span, filters: Option<&Filters>) -> Result<Fingerprint, Error> {
        let blocks = self.file.private_reader();
        let tables = read_footer(&blocks)?.tables;
        let stored = PostingReader { blocks: &blocks, tables: &tables, filters: None };
        let RecordSet { postings, streams, types, times, tombstones, blocks: _ } = tables.records(&blocks);
        let (mut fingerprint, mut previous_term) = (Fingerprint::default(), None);
        for posting in postings {
            let posting = posting?;
            if !self.file.span.contains(posting.index) {
                return Err(Error::damaged(&self.file.path, "a posting is outside of its range"));
            }
            if previous_term.replace(posting.term) != Some(posting.term) {
                let is_in_memory = filters.is_none_or(|filters| filters.may_contain(posting.term));
                if !is_in_memory || !stored.may_contain(posting.term)? {
                    return Err(Error::damaged(&self.file.path, "its filter lacks a term"));
                }
            }
            if span.contains(posting.index) {
                fingerprint.add(posting);
            }
        }
        streams.chain(types).try_for_each(|record| record.map(drop))?;
        times.into_iter().try_for_each(|record| record.map(drop))?;
        tombstones.into_iter().try_for_each(|record| record.map(drop))?;
        Ok(fingerprint)
    }
}

/// A run that is being written. Dropping it leaves nothing on the disk.
pub(crate) struct RunWriter {
    pub(crate) out: BlockWriter<BufWriter<File>>,
    file: RunFile,
    temporary: TempPath,
    synced: u64,
}

impl RunWriter {
    /// Begins a run under a temporary name, and creates `dir` if it is missing.
    pub(crate) fn create(dir: &Path, file: RunFile) -> Result<RunWriter, Error> {
        let (mut out, temporary) = create_run(dir, "unfinished-", Arc::new(|| Ok(())))?;
        out.seed = file.seed;
        Ok(RunWriter { out, file, temporary, synced: 0 })
    }

    fn unavailable(&self, error: io::Error) -> Error {
        Error::unavailable(&self.temporary, error)
    }

    /// Syncs the file if it has grown much since the last sync.
    pub(crate) fn sync_if_due(&mut self) -> Result<(), Error> {
        if self.out.offset >= self.synced + SYNC_BYTES { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> Result<(), Error> {
        self.synced = self.out.offset;
        let file = &mut self.out.file;
        file.flush().and_then(|()| file.get_ref().sync_data()).map_err(|error| self.unavailable(error))
    }

    /// Completes the file, which has these tables, and gives it its name.
    pub(crate) fn finish(mut self, tables: TableSet, cache: &Cache) -> Result<Run, Error> {
        let Span { first, last } = self.file.span;
        let range = Range { after: Index(first - 1), through: Index(last) };
        let footer = Footer { range, data_bytes: 0, length: self.out.offset + FOOTER_BYTES, tables };
        self.out.file.write_all(&footer.encode(self.file.seed)).map_err(|error| self.unavailable(error))?;
        // Not for correctness: without it a power cut could cost the rebuild of a large run.
        self.sync()?;
        let RunWriter { file, temporary, .. } = self;
        temporary.persist(&file.path).map_err(|failure| Error::unavailable(&file.path, failure.error))?;
        Ok(Run::new(file, &footer, cache))
    }
}
