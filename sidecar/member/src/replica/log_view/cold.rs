//! Pages of evicted entries (docs: design/storage.md, "Cold reads"). An attempt to read one fails with the blocks that
//! it needs. They are fetched while the reader holds nothing that other reads need, and the next attempt has them.

use crate::replica::driver::PageSize;
use crate::replica::files::cold::timed_out;
use crate::replica::files::store::HistoryStore;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::Error;
use synod_files::history::{BlockLocation, FileReader};
use synod_files::index::Direction;
use synod_log::history::{HistoryFile, LocalCopy, Manifest, RemoteCopy};
use synod_log::{Digest, Index, history};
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
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ColdError {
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

/// Blocks of one file that are close together, and are fetched with one request.
#[derive(Debug)]
struct Run {
    file: HistoryFile,
    bytes: Range<u64>,
}

/// The blocks that one page needs, in the order of its scan.
#[derive(Debug, Default)]
pub struct FetchPlan {
    runs: Vec<Run>,
}

/// How far from its first index a page of this size reaches, if the file's entries are equal in size and evenly spread. The tables
/// do not count a block's entries. If the estimate is too low, the page is only shorter.
fn estimate_page_span(file: &HistoryFile, bounds: PageSize) -> u64 {
    let file_entries = file.entries.max(1);
    let average_bytes = (file.entry_bytes / file_entries).max(1);
    let page_entries = (bounds.bytes as u64 / average_bytes).clamp(1, bounds.entries.max(1) as u64);
    (page_entries - 1).saturating_mul(file.through.0 - file.after.0) / file_entries
}

impl FetchPlan {
    /// Plans which blocks to fetch for the start of a range. `files` must be in scan order. Does blocking I/O.
    pub(super) fn of_range<'a>(
        store: &HistoryStore,
        files: impl Iterator<Item = &'a HistoryFile>,
        range: history::Range,
        direction: Direction,
        bounds: PageSize,
    ) -> Result<FetchPlan, synod_files::history::Error> {
        let mut plan = FetchPlan::default();
        for file in files {
            let span = estimate_page_span(file, bounds);
            let start = match direction {
                Direction::Forward => range.after.max(file.after).next(),
                Direction::Backward => range.through.min(file.through),
            };
            let completes_page = |last: Index| match direction {
                Direction::Forward => last.0 >= start.0.saturating_add(span).min(range.through.0),
                Direction::Backward => last.0 <= start.0.saturating_sub(span),
            };
            let is_complete = store.read(file, |reader| {
                if !reader.is_evicted() {
                    // A local file after the planned blocks can fill the rest of the page.
                    return Ok(!plan.runs.is_empty());
                }
                for block in reader.locate(start, direction)? {
                    let BlockLocation { last, bytes } = block?;
                    // A backward scan has left the range.
                    if last <= range.after {
                        return Ok(true);
                    }
                    plan.add(file, bytes);
                    if plan.is_full() || completes_page(last) {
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

    /// Plans which blocks to fetch for as many of these sealed entries as fit a page. Does blocking I/O.
    pub(super) fn of_indexes(
        store: &HistoryStore,
        manifest: &Manifest,
        indexes: &[Index],
    ) -> Result<FetchPlan, synod_files::history::Error> {
        let mut plan = FetchPlan::default();
        for &index in indexes {
            let Some(file) = file_of(manifest, index) else { continue };
            let is_complete = store.read(file, |reader| {
                if let Some(block) = evicted_block(reader, index)? {
                    plan.add(file, block);
                }
                Ok(plan.is_full())
            });
            if plan.has_ended(is_complete)? {
                break;
            }
        }
        Ok(plan)
    }

    /// Whether planning stops after a file with this result.
    fn has_ended(
        &self,
        is_complete: Result<bool, synod_files::history::Error>,
    ) -> Result<bool, synod_files::history::Error> {
        match is_complete {
            // The reader first gets the entries before an unreadable file. Its next page reports the error.
            Err(_) if !self.runs.is_empty() => Ok(true),
            result => result,
        }
    }

    /// Adds a block, to the last run if that is near.
    fn add(&mut self, file: &HistoryFile, block: Range<u64>) {
        // Fetching a small gap costs less than another request. The block may be on either side of the run.
        if let Some(run) = self.runs.last_mut()
            && run.file.digest == file.digest
            && block.start.max(run.bytes.start) <= block.end.min(run.bytes.end) + MAX_GAP_BYTES
        {
            run.bytes = run.bytes.start.min(block.start)..run.bytes.end.max(block.end);
            return;
        }
        self.runs.push(Run { file: file.clone(), bytes: block });
    }

    fn is_full(&self) -> bool {
        self.runs.len() >= PAGE_REQUESTS || self.bytes() >= PAGE_BYTES
    }

    fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.bytes.end - run.bytes.start).sum()
    }

    /// Fetches all blocks at once. Returns those before the first that fails, unless there are none.
    pub(super) async fn fetch(
        self,
        store: &HistoryStore,
        manifest: &Manifest,
        deadline: Instant,
    ) -> Result<Arc<FetchedBlocks>, ColdError> {
        let Some(first) = self.runs.first() else { return Ok(Arc::default()) };
        let Ok(reader) = READER_PERMITS.try_acquire() else {
            tokio::time::sleep(BUSY_DELAY).await;
            return Err(ColdError::Busy);
        };
        let memory = timeout_at(deadline, MEMORY_PERMITS.acquire_many(self.bytes() as u32)).await;
        let memory = memory.map_err(|_| ColdError::new(&first.file, &timed_out()))?;
        let reads = Vec::from_iter(
            self.runs.iter().map(|run| store.cold().read(&run.file, run.bytes.clone()).get(deadline)),
        );
        self.read_ahead(store, manifest);
        let (results, mut runs) = (futures::future::join_all(reads).await, Vec::new());
        for (Run { file, bytes }, result) in self.runs.into_iter().zip(results) {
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
    fn read_ahead(&self, store: &HistoryStore, manifest: &Manifest) {
        let (Some(first), Some(last)) = (self.runs.first(), self.runs.last()) else { return };
        // Offsets count through the blocks of all files, as if they were one, so that a scan is recognised across files.
        let offsets = |run: &Run| {
            let earlier = manifest.files.iter().take_while(|file| file.after < run.file.after);
            let file_start: u64 = earlier.map(|file| file.layout.data_bytes).sum();
            file_start + run.bytes.start..file_start + run.bytes.end
        };
        let (first, last) = (offsets(first), offsets(last));
        let page = first.start.min(last.start)..first.end.max(last.end);
        // The reader of a sparse stream would skip most of what is prefetched.
        let is_dense = page.end - page.start <= 2 * self.bytes();
        if !is_dense {
            return;
        }
        let Some(ahead) = store.cold().note_page(page) else { return };
        let mut file_start = 0;
        for file in &manifest.files {
            let within_file = |offset: u64| offset.saturating_sub(file_start).min(file.layout.data_bytes);
            let bytes = within_file(ahead.start)..within_file(ahead.end);
            if !bytes.is_empty() && store.local_copy(file) == LocalCopy::Tables {
                // This starts the request, and does not wait for it.
                store.cold().read(file, bytes);
            }
            file_start += file.layout.data_bytes;
        }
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
) -> Result<Option<Range<u64>>, synod_files::history::Error> {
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
