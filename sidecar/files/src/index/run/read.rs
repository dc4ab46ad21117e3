//! Reads runs. A run keeps no file open, so the number of descriptors does not grow with the index.

use super::format::{self, CHECKSUM_BYTES, FENCE_BYTES, Fence, MAX_BLOCK_BYTES, RunName, TRAILER_BYTES};
use crate::index::types::Error;
use crate::search::BloomFilter;
use crate::search::TermBlock;
use crate::search::{Direction, Posting};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Blocks that a sequential scan reads at once.
const SCAN_BLOCKS: usize = 128;

/// What is in memory of a run.
pub(crate) struct Run {
    pub(crate) path: PathBuf,
    pub(crate) name: RunName,
    pub(crate) postings: u64,
    /// The number of distinct terms.
    pub(crate) terms: u64,
    pub(crate) file_bytes: u64,
    pub(super) seed: u64,
    pub(super) fences: Vec<Fence>,
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name.file_name())
    }
}

impl Run {
    /// Reads and verifies a run's fences, and its filter if that takes at most `filter_bytes`.
    pub(crate) fn load(
        dir: &Path,
        name: RunName,
        owner: &[u8],
        filter_bytes: usize,
    ) -> Result<(Run, Option<BloomFilter>), Error> {
        let (path, seed) = (dir.join(name.file_name()), name.checksum_seed(owner));
        let mut run = Run { path, name, postings: 0, terms: 0, file_bytes: 0, seed, fences: Vec::new() };
        let file = run.open()?;
        run.file_bytes = file.metadata().map_err(|error| Error::of_read(&run.path, error))?.len();
        let trailer = run.read(&file, run.file_bytes.saturating_sub(TRAILER_BYTES as u64)..run.file_bytes)?;
        let [postings, terms, blocks] =
            trailer.first_chunk().map(format::decode_triple).ok_or_else(|| run.damaged("it is too short"))?;
        // Nothing is verified yet: two numbers must agree before memory is allocated for the fences.
        let start = (blocks == postings.div_ceil(format::BLOCK_POSTINGS as u64))
            .then(|| run.file_bytes.checked_sub(blocks * FENCE_BYTES as u64 + TRAILER_BYTES as u64))
            .flatten()
            .ok_or_else(|| run.damaged("its trailer is invalid"))?;
        let stored = run.read(&file, start..run.file_bytes)?;
        let triples = run.verify(start, &stored)?.as_chunks().0.iter().map(format::decode_triple);
        let fences = triples.map(|[term, index, end]| Fence { first: Posting { term, index }, end });
        (run.postings, run.terms, run.fences) = (postings, terms, fences.take(blocks as usize).collect());
        let filter = run.block_offset(run.fences.len())..start;
        let are_blocks_valid = (0..run.fences.len()).all(|block| {
            run.fences[block].end.checked_sub(run.block_offset(block)).is_some_and(|n| n <= MAX_BLOCK_BYTES)
        });
        if !are_blocks_valid || filter.start > filter.end {
            return Err(run.damaged("its fences are invalid"));
        }
        if filter.end - filter.start > (filter_bytes + CHECKSUM_BYTES) as u64 {
            return Ok((run, None));
        }
        let mut stored = run.read(&file, filter.clone())?;
        let length = run.verify(filter.start, &stored)?.len();
        stored.truncate(length);
        Ok((run, BloomFilter::from_bytes(stored)))
    }

    pub(crate) fn open(&self) -> Result<File, Error> {
        File::open(&self.path).map_err(|error| Error::of_read(&self.path, error))
    }

    pub(crate) fn damaged(&self, why: &str) -> Error {
        Error::damaged(&self.path, why)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.fences.len() * size_of::<Fence>()
    }

    fn read(&self, file: &File, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut bytes, range.start).map_err(|error| Error::of_read(&self.path, error))?;
        Ok(bytes)
    }

    fn verify<'a>(&self, offset: u64, stored: &'a [u8]) -> Result<&'a [u8], Error> {
        format::verify(self.seed, offset, stored)
            .ok_or_else(|| self.damaged(&format!("the checksum of the section at byte {offset} is wrong")))
    }

    fn block_offset(&self, block: usize) -> u64 {
        block.checked_sub(1).map_or(0, |previous| self.fences[previous].end)
    }

    /// Passes the postings of these blocks to `each`; if it returns false, the rest of that block is skipped.
    fn read_blocks(
        &self,
        file: &File,
        blocks: Range<usize>,
        mut each: impl FnMut(Posting) -> bool,
    ) -> Result<(), Error> {
        let start = self.block_offset(blocks.start);
        let bytes = self.read(file, start..self.block_offset(blocks.end))?;
        for block in blocks {
            let (offset, end) = (self.block_offset(block), self.fences[block].end);
            let block = self.verify(offset, &bytes[(offset - start) as usize..(end - start) as usize])?;
            format::decode_block(block, self.name.span.first, &mut each)
                .ok_or_else(|| self.damaged("a block is malformed"))?;
        }
        Ok(())
    }

    /// Returns the indexes of `target`'s term in one block, ascending. They include the term's nearest index at or beyond
    /// the target's in this direction, if it has one.
    pub(crate) fn indexes_near(
        &self,
        file: &File,
        target: Posting,
        direction: Direction,
    ) -> Result<TermBlock, Error> {
        let next = self.fences.partition_point(|fence| fence.first <= target);
        let mut indexes = Vec::new();
        if let Some(block) = next.checked_sub(1) {
            self.read_blocks(file, block..next, |posting| {
                if posting.term == target.term {
                    indexes.push(posting.index);
                }
                posting.term <= target.term
            })?;
        }
        let begins_with_term =
            |block: usize| self.fences.get(block).filter(|fence| fence.first.term == target.term);
        let boundary = match direction {
            // The nearest index may be the first of the next block.
            Direction::Forward => begins_with_term(next).inspect(|fence| indexes.push(fence.first.index)),
            Direction::Backward => next.checked_sub(1).and_then(begins_with_term),
        };
        Ok(TermBlock { indexes, is_last: boundary.is_none() })
    }
}

/// Reads all postings of a run in order, and checks that order, their range and the fences.
#[derive(Debug)]
pub(crate) struct RunScan {
    pub(crate) run: Arc<Run>,
    next_block: usize,
    last: Option<Posting>,
    buffer: std::vec::IntoIter<Posting>,
}

impl RunScan {
    pub(crate) fn new(run: Arc<Run>) -> RunScan {
        RunScan { run, next_block: 0, last: None, buffer: Vec::new().into_iter() }
    }

    pub(crate) fn next_posting(&mut self) -> Result<Option<Posting>, Error> {
        if self.buffer.len() == 0 && self.next_block < self.run.fences.len() {
            self.refill()?;
        }
        Ok(self.buffer.next())
    }

    fn refill(&mut self) -> Result<(), Error> {
        let run = &*self.run;
        let blocks = self.next_block..(self.next_block + SCAN_BLOCKS).min(run.fences.len());
        let mut postings = Vec::with_capacity(blocks.len() * format::BLOCK_POSTINGS);
        run.read_blocks(&run.open()?, blocks.clone(), |posting| {
            postings.push(posting);
            true
        })?;
        let firsts = postings.iter().step_by(format::BLOCK_POSTINGS);
        if !firsts.eq(run.fences[blocks.clone()].iter().map(|fence| &fence.first))
            || !self.last.iter().chain(&postings).is_sorted_by(|a, b| a < b)
            || !postings.iter().all(|posting| run.name.span.contains(posting.index))
        {
            return Err(run.damaged("its postings are out of order"));
        }
        (self.next_block, self.last) = (blocks.end, postings.last().copied());
        self.buffer = postings.into_iter();
        Ok(())
    }
}
