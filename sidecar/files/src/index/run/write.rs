//! Writes a run.

use super::format::{self, BLOCK_POSTINGS, Fence, RunName};
use super::read::Run;
use crate::index::types::Error;
use crate::search::BloomFilter;
use crate::search::Posting;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

const BUFFER_BYTES: usize = 64 << 10;
/// Bytes after which the file is synced. On ext4 a sync of the log may have to wait for this file's dirty pages.
const SYNC_BYTES: u64 = 4 << 20;

/// A file that is removed unless it was renamed.
#[derive(Debug)]
struct TemporaryFile(PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // The next start removes what is left.
        drop(fs::remove_file(&self.0));
    }
}

/// A run that is being written.
#[derive(Debug)]
pub(crate) struct RunWriter {
    run: Run,
    filter: Option<BloomFilter>,
    file: BufWriter<File>,
    temporary: TemporaryFile,
    /// The encoded postings of the current block.
    block: Vec<u8>,
    last: Option<Posting>,
}

impl RunWriter {
    /// Begins a run, and creates `dir` if it is missing. `filter` must be empty.
    pub(crate) fn create(
        dir: &Path,
        name: RunName,
        owner: &[u8],
        filter: Option<BloomFilter>,
    ) -> Result<RunWriter, Error> {
        let (path, seed) = (dir.join(name.file_name()), name.checksum_seed(owner));
        let temporary = TemporaryFile(path.with_extension("tmp"));
        // Not its parents: the data directory may have been removed.
        let file = match fs::create_dir(dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => File::create(&temporary.0),
        };
        let file = file.map_err(|error| Error::unavailable(&temporary.0, error))?;
        let run = Run { path, name, postings: 0, terms: 0, file_bytes: 0, seed, fences: Vec::new() };
        let file = BufWriter::with_capacity(BUFFER_BYTES, file);
        Ok(RunWriter { run, filter, file, temporary, block: Vec::new(), last: None })
    }

    /// Adds a posting of the run's span that is greater than the previous one.
    pub(crate) fn push(&mut self, posting: Posting) -> Result<(), Error> {
        if self.last.is_none_or(|last| last.term != posting.term) {
            self.run.terms += 1;
            self.filter.iter_mut().for_each(|filter| filter.insert(posting.term));
        }
        if self.block.is_empty() {
            self.run.fences.push(Fence { first: posting, end: 0 });
        }
        let previous = self.last.replace(posting).filter(|_| !self.block.is_empty());
        format::encode_posting(posting, previous, self.run.name.span.first, &mut self.block);
        self.run.postings += 1;
        if self.run.postings.is_multiple_of(BLOCK_POSTINGS as u64) {
            self.end_block().map_err(|error| Error::unavailable(&self.temporary.0, error))?;
        }
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        let (mut block, start) = (std::mem::take(&mut self.block), self.run.file_bytes);
        self.write_section(&block)?;
        if let Some(fence) = self.run.fences.last_mut() {
            fence.end = self.run.file_bytes;
        }
        block.clear();
        self.block = block;
        if start / SYNC_BYTES < self.run.file_bytes / SYNC_BYTES { self.sync() } else { Ok(()) }
    }

    fn write_section(&mut self, section: &[u8]) -> io::Result<()> {
        self.file.write_all(section)?;
        self.file.write_all(&format::checksum(self.run.seed, self.run.file_bytes, section))?;
        self.run.file_bytes += (section.len() + format::CHECKSUM_BYTES) as u64;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_data()
    }

    /// Completes the file and gives it its name.
    pub(crate) fn finish(mut self) -> Result<(Run, Option<BloomFilter>), Error> {
        let filter = self.filter.take();
        self.write_end(filter.as_ref()).map_err(|error| Error::unavailable(&self.temporary.0, error))?;
        self.run.fences.shrink_to_fit();
        Ok((self.run, filter))
    }

    fn write_end(&mut self, filter: Option<&BloomFilter>) -> io::Result<()> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        self.write_section(filter.map_or(&[], BloomFilter::bytes))?;
        let mut end = Vec::new();
        for fence in &self.run.fences {
            format::encode_triple([fence.first.term, fence.first.index, fence.end], &mut end);
        }
        format::encode_triple([self.run.postings, self.run.terms, self.run.fences.len() as u64], &mut end);
        self.write_section(&end)?;
        // Not for correctness: without it a power cut could cost the rebuild of a large run.
        self.sync()?;
        fs::rename(&self.temporary.0, &self.run.path)
    }
}
