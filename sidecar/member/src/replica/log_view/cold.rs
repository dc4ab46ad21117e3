//! Pages of evicted entries (docs: decisions/0163). An attempt to read one fails with the blocks that it needs. They are fetched
//! while the reader holds nothing that other reads need, and the next attempt has them.

use crate::replica::driver::PageSize;
use crate::replica::history::cold::timed_out;
use crate::replica::history::store::HistoryStore;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::Error;
use synod_history::{BlockLocation, FileReader};
use synod_index::Direction;
use synod_log::history::{self, HistoryFile, LocalCopy, Manifest, RemoteCopy};
use synod_log::{Digest, Index};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

/// A page ends after this many bytes of blocks, or this many requests.
const PAGE_BYTES: u64 = 2 << 20;
const PAGE_REQUESTS: usize = 64;
/// Blocks that are at most this far apart share a request.
const MAX_GAP_BYTES: u64 = 32 << 10;
/// The pause before a reader is turned away, so that a subscription does not spin.
const BUSY_DELAY: Duration = Duration::from_millis(200);

/// Readers that wait for the store. Each counts as a request in flight, so they must be a small part of those.
static READER_PERMITS: Semaphore = Semaphore::const_new(128);
/// Bytes of the blocks that readers hold or wait for.
static MEMORY_PERMITS: Semaphore = Semaphore::const_new(16 << 20);
/// One cold page is decoded at a time, so all cold readers together take one page permit and one thread for that.
static DECODE_PERMIT: Semaphore = Semaphore::const_new(1);

/// Why evicted entries cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ColdError {
    #[error("entries {range} are in object storage, and cannot be read now ({error}): try again")]
    Unavailable { range: history::Range, error: String },
    #[error(
        "entries {range} are in object storage, where {error}: put the object back, start a member that has the file, or give \
         them up with `synod admin abandon-file`"
    )]
    Lost { range: history::Range, error: String },
    #[error("too many reads wait for object storage at this member: try again")]
    Busy,
}

impl ColdError {
    fn new(file: &HistoryFile, error: &Error) -> ColdError {
        // Unless the log agrees, this member may only lag behind a rewrite.
        let is_lost =
            file.remote == RemoteCopy::Damaged && matches!(error, Error::Missing(_) | Error::Damaged { .. });
        let (range, error) = (file.range(), error.to_string());
        if is_lost { ColdError::Lost { range, error } } else { ColdError::Unavailable { range, error } }
    }
}

/// Blocks that are close together.
#[derive(Debug)]
struct Run {
    file: HistoryFile,
    bytes: Range<u64>,
}

/// The blocks that one page needs, in the order of its scan.
#[derive(Debug, Default)]
pub(crate) struct FetchPlan(Vec<Run>);

impl FetchPlan {
    /// For the first entries of a range, which `files` cover in the order of the scan. Blocks.
    pub(super) fn of_range<'a>(
        store: &HistoryStore,
        files: impl Iterator<Item = &'a HistoryFile>,
        range: history::Range,
        direction: Direction,
        bounds: PageSize,
    ) -> Result<FetchPlan, synod_history::Error> {
        let (mut plan, is_forward) = (FetchPlan::default(), direction == Direction::Forward);
        for file in files {
            // The tables do not count a block's entries. If this estimate is too low, the page is shorter.
            let entries = (bounds.bytes as u64 / (file.entry_bytes / file.entries.max(1)).max(1))
                .clamp(1, bounds.entries.max(1) as u64);
            let span = (entries - 1).saturating_mul(file.through.0 - file.after.0) / file.entries.max(1);
            let start =
                if is_forward { range.after.max(file.after).next() } else { range.through.min(file.through) };
            let is_enough = |last: Index| match is_forward {
                true => last.0 >= start.0.saturating_add(span).min(range.through.0),
                false => last.0 <= start.0.saturating_sub(span),
            };
            let is_complete = store.read(file, |reader| {
                if !reader.is_evicted() {
                    return Ok(!plan.0.is_empty());
                }
                for block in reader.locate(start, direction)? {
                    let BlockLocation { last, bytes } = block?;
                    if last <= range.after || !plan.add(file, bytes) || is_enough(last) {
                        return Ok(true);
                    }
                }
                Ok(false)
            });
            if plan.has_ended(is_complete)? {
                break;
            }
        }
        Ok(plan)
    }

    /// For the first of these sealed entries. Blocks.
    pub(super) fn of_indexes(
        store: &HistoryStore,
        manifest: &Manifest,
        indexes: &[Index],
    ) -> Result<FetchPlan, synod_history::Error> {
        let mut plan = FetchPlan::default();
        for &index in indexes {
            let Some(file) = file_of(manifest, index) else { continue };
            let is_complete = store.read(file, |reader| {
                Ok(evicted_block(reader, index)?.is_some_and(|bytes| !plan.add(file, bytes)))
            });
            if plan.has_ended(is_complete)? {
                break;
            }
        }
        Ok(plan)
    }

    /// An unreadable file ends the page before it, and fails the next.
    fn has_ended(
        &self,
        is_complete: Result<bool, synod_history::Error>,
    ) -> Result<bool, synod_history::Error> {
        if self.0.is_empty() { is_complete } else { Ok(is_complete.unwrap_or(true)) }
    }

    /// Adds a block, and returns whether there is room for more.
    fn add(&mut self, file: &HistoryFile, block: Range<u64>) -> bool {
        let is_near = |run: &&mut Run| {
            run.file.digest == file.digest
                && block.start.max(run.bytes.start) <= block.end.min(run.bytes.end) + MAX_GAP_BYTES
        };
        match self.0.last_mut().filter(is_near) {
            Some(Run { bytes, .. }) => *bytes = bytes.start.min(block.start)..bytes.end.max(block.end),
            None => self.0.push(Run { file: file.clone(), bytes: block }),
        }
        self.0.len() < PAGE_REQUESTS && self.bytes() < PAGE_BYTES
    }

    fn bytes(&self) -> u64 {
        self.0.iter().map(|run| run.bytes.end - run.bytes.start).sum()
    }

    /// Fetches all blocks at once. Returns those before the first that fails, unless there are none.
    pub(super) async fn fetch(
        self,
        store: &HistoryStore,
        manifest: &Manifest,
        deadline: Instant,
    ) -> Result<Arc<FetchedBlocks>, ColdError> {
        let Some(first) = self.0.first() else { return Ok(Arc::default()) };
        let Ok(reader) = READER_PERMITS.try_acquire() else {
            tokio::time::sleep(BUSY_DELAY).await;
            return Err(ColdError::Busy);
        };
        let memory = timeout_at(deadline, MEMORY_PERMITS.acquire_many(self.bytes() as u32)).await;
        let memory = memory.map_err(|_| ColdError::new(&first.file, &timed_out()))?;
        let reads = Vec::from_iter(
            self.0.iter().map(|run| store.cold().read(&run.file, run.bytes.clone()).get(deadline)),
        );
        self.read_ahead(store, manifest);
        let (results, mut runs) = (futures::future::join_all(reads).await, Vec::new());
        for (Run { file, bytes }, result) in self.0.into_iter().zip(results) {
            match result {
                Ok(content) => runs.push(FetchedRun { file: file.digest, bytes, content }),
                Err(error) if runs.is_empty() => return Err(ColdError::new(&file, &error)),
                Err(_) => break,
            }
        }
        // The semaphores are never closed.
        let _permits = [Some(reader), memory.ok(), DECODE_PERMIT.acquire().await.ok()];
        Ok(Arc::new(FetchedBlocks { runs, _permits }))
    }

    /// Prefetches what follows, also in other files, if this page is dense and continues a scan.
    fn read_ahead(&self, store: &HistoryStore, manifest: &Manifest) -> Option<()> {
        let position = |run: &Run| {
            let earlier = manifest.files.iter().take_while(|file| file.after < run.file.after);
            let base: u64 = earlier.map(|file| file.layout.data_bytes).sum();
            base + run.bytes.start..base + run.bytes.end
        };
        let (first, last) = (position(self.0.first()?), position(self.0.last()?));
        let page = Some(first.start.min(last.start)..first.end.max(last.end));
        let ahead = store.cold().note_page(page.filter(|page| page.end - page.start <= 2 * self.bytes())?)?;
        let mut base = 0;
        for file in &manifest.files {
            let [start, end] =
                [ahead.start, ahead.end].map(|at| at.saturating_sub(base).min(file.layout.data_bytes));
            if start < end && store.local_copy(file) == LocalCopy::Tables {
                store.cold().read(file, start..end);
            }
            base += file.layout.data_bytes;
        }
        Some(())
    }
}

/// The file whose range has this index.
pub(super) fn file_of(manifest: &Manifest, index: Index) -> Option<&HistoryFile> {
    manifest.files_in(history::Range { after: index.previous(), through: index }).first()
}

/// The bytes that must be fetched to read this entry, if any.
pub(super) fn evicted_block(
    reader: &FileReader,
    index: Index,
) -> Result<Option<Range<u64>>, synod_history::Error> {
    let block = if reader.is_evicted() { reader.locate(index, Direction::Forward)?.next() } else { None };
    Ok(block.transpose()?.map(|block| block.bytes))
}

#[derive(Debug)]
struct FetchedRun {
    file: Digest,
    bytes: Range<u64>,
    content: Bytes,
}

/// The blocks for one attempt.
#[derive(Debug, Default)]
pub(super) struct FetchedBlocks {
    runs: Vec<FetchedRun>,
    _permits: [Option<SemaphorePermit<'static>>; 3],
}

impl FetchedBlocks {
    pub(super) fn get(&self, file: Digest, Range { start, end }: Range<u64>) -> Option<Bytes> {
        let run = self
            .runs
            .iter()
            .find(|run| run.file == file && run.bytes.start <= start && end <= run.bytes.end)?;
        Some(run.content.slice((start - run.bytes.start) as usize..(end - run.bytes.start) as usize))
    }
}
