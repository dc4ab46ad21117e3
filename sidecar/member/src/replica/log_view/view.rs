//! A view of the log with one manifest. It pins nothing, so that a slow reader delays no trim and no purge. If a file or a slot that
//! it refers to is gone, the read fails, and [`with_view`] repeats it with a new view.

use super::cold::{ColdError, FetchPlan, FetchedBlocks, file_of};
use crate::replica::driver::Handle;
use crate::replica::tag_index::Behind;
use crate::storage::StorageError;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use synod_files::history::FileReader;
use synod_files::index::Direction;
use synod_log::Index;
use synod_log::history::{History, HistoryFile, LocalCopy, Range};
use synod_log::reads::FeedGap;
use synod_log::value::{Entry, LogEntry};
use tokio::time::Instant;

/// The longest pause between two attempts of a read.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a read waits for object storage, or for the repair of an object.
const COLD_TIMEOUT: Duration = Duration::from_secs(5);
/// With less time left it is not repeated, so that a timeout does not hide the cause.
const COLD_ATTEMPT: Duration = Duration::from_secs(1);

/// Why a view cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Entries that the reader must not miss were removed.
    #[error("entries before index {first} were removed")]
    Compacted {
        /// The first index from which nothing was removed.
        first: Index,
    },
    /// As `Compacted`, but rules keep other entries there, so a client must not continue at `first` by itself.
    #[error("some entries before index {first} were removed")]
    Incomplete {
        /// The first index from which nothing was removed.
        first: Index,
    },
    /// A reader's copy is out of date, and what would bring it up to date is gone.
    #[error("entries or tombstones up to index {} were removed before this reader got them", .0.through)]
    Missed(FeedGap),
    /// Entries were given up, and no administrator has accepted that for all readers.
    #[error(
        "entries up to index {through} were lost with a history file: set `retained_only` to read what remains, or accept the loss \
         for all readers with `synod admin accept-loss --lost-files`"
    )]
    Lost {
        /// The last index that is affected.
        through: Index,
    },
    /// The view is outdated, or the member has yet to replay a seal or to load its tombstones.
    #[error("this member is catching up with its history: try again, or use another member")]
    Pending,
    /// A history file is missing or unreadable.
    #[error("a history file cannot be read at this member ({0}): try again, or use another member")]
    File(#[from] synod_files::history::Error),
    /// The first entry is evicted. [`with_view`] fetches these blocks for the next attempt.
    #[error("the entries have just moved to object storage: try again")]
    Evicted(FetchPlan),
    /// Evicted entries cannot be fetched.
    #[error(transparent)]
    Cold(#[from] ColdError),
    /// The tag index has not reached the entries yet.
    #[error(transparent)]
    Index(#[from] Behind),
    /// The slots cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl ReadError {
    /// Whether another attempt may succeed before the deadline.
    fn is_worth_retrying(&self, deadline: Instant) -> bool {
        match self {
            // Removed entries do not come back.
            ReadError::Compacted { .. }
            | ReadError::Incomplete { .. }
            | ReadError::Missed { .. }
            | ReadError::Lost { .. } => false,
            // Waiting here would defeat the limit on readers that wait.
            ReadError::Cold(ColdError::Busy) => false,
            ReadError::Cold(_) => Instant::now() + COLD_ATTEMPT < deadline,
            // The member catches up, fetches the file or rebuilds its index in the background.
            ReadError::Pending
            | ReadError::File(_)
            | ReadError::Evicted(_)
            | ReadError::Index(_)
            | ReadError::Storage(_) => Instant::now() < deadline,
        }
    }
}

/// The log with one manifest.
#[derive(Clone, Debug)]
pub struct ReadView {
    /// The replica that is read.
    pub handle: Handle,
    /// The manifest and the deletions when the view was taken.
    pub history: Arc<History>,
    /// The generation of the tombstone table when this view was taken.
    pub(super) generation: u64,
    /// Later deletions are ignored, so that none takes effect in the middle of a page.
    deletions_through: Index,
    /// The same for erasures. It is never lower.
    erasures_through: Index,
    /// The evicted blocks that the previous attempt has asked for.
    fetched: Option<Arc<FetchedBlocks>>,
}

/// Runs `attempt` with new views until it succeeds or fails for a lasting reason. It waits for files and indexes until the
/// deadline, and for a damaged record as [`Handle::with_repair`] does. An attempt must read at most one page of sealed entries.
pub async fn with_view<T, F: Future<Output = Result<T, ReadError>>>(
    handle: &Handle,
    deadline: Instant,
    attempt: impl Fn(ReadView) -> F,
) -> Result<T, ReadError> {
    // Set when the read first needs object storage.
    let cold_deadline = OnceLock::new();
    // Runs the attempt, and once more if it asks for evicted blocks. Damaged records are the outer error, which `with_repair` handles.
    let attempt_with_fetch = || async {
        let mut fetched = None;
        loop {
            let is_first = fetched.is_none();
            let plan = match attempt(ReadView { fetched, ..ReadView::new(handle) }).await {
                Err(ReadError::Evicted(plan)) if is_first => plan,
                Err(ReadError::Storage(error)) => return Err(error),
                other => return Ok(other),
            };
            let deadline = *cold_deadline.get_or_init(|| deadline.min(Instant::now() + COLD_TIMEOUT));
            let manifest = handle.applied_history().read().history.manifest.clone();
            match Box::pin(plan.fetch(handle.history_store(), &manifest, deadline)).await {
                Ok(blocks) => fetched = Some(blocks),
                Err(error) => return Ok(Err(error.into())),
            }
        }
    };
    let mut delay = Duration::from_millis(1);
    loop {
        let result = handle.with_repair(attempt_with_fetch).await?;
        let Err(error) = &result else { return result };
        if !error.is_worth_retrying(*cold_deadline.get().unwrap_or(&deadline)) {
            return result;
        }
        let retry_at = deadline.min(Instant::now() + delay);
        let has_stopped = tokio::time::timeout_at(retry_at, handle.stopped()).await.is_ok();
        if has_stopped {
            return result;
        }
        delay = MAX_RETRY_DELAY.min(delay * 2);
    }
}

impl ReadView {
    /// A view of at least what the member has applied by now.
    pub fn new(handle: &Handle) -> ReadView {
        let published = handle.applied_history().read();
        let (history, generation) = (published.history.clone(), published.generation);
        ReadView {
            handle: handle.clone(),
            deletions_through: history.deletions.last,
            erasures_through: history.deletions.last,
            history,
            generation,
            fetched: None,
        }
    }

    /// The view without the deletions after a read point.
    pub fn at(self, read_point: Index) -> ReadView {
        ReadView {
            erasures_through: self.erasures_through.min(read_point),
            ..self.without_deletions_after(read_point)
        }
    }

    /// The view without the plain deletions after an index. Later erasures still count.
    pub fn without_deletions_after(self, index: Index) -> ReadView {
        ReadView { deletions_through: self.deletions_through.min(index), ..self }
    }

    /// Whether no entry from this index on is hidden, changed or removed.
    pub fn is_unchanged_from(&self, index: Index) -> bool {
        index >= self.erasures_through && index > self.history.manifest.last_changed
    }

    /// The part of `range` that is read from the slots.
    pub(super) fn unsealed(&self, range: Range) -> Option<Range> {
        let after = range.after.max(self.history.manifest.sealed_through);
        (after < range.through).then_some(Range { after, ..range })
    }

    /// The files that overlap `range`, in the order of a scan.
    pub(super) fn files(&self, range: Range, direction: Direction) -> impl Iterator<Item = &HistoryFile> {
        let overlapping =
            if range.after < range.through { self.history.manifest.files_in(range) } else { &[] };
        let mut files = overlapping.iter();
        std::iter::from_fn(move || match direction {
            Direction::Forward => files.next(),
            Direction::Backward => files.next_back(),
        })
    }

    pub(super) fn has_files_in(&self, range: Range) -> bool {
        self.files(range, Direction::Forward).next().is_some()
    }

    /// Opens a file for `read`, together with the evicted blocks that were fetched for this view. Does blocking I/O.
    pub(super) fn read_file<T>(
        &self,
        file: &HistoryFile,
        read: impl FnOnce(&FileReader) -> Result<T, synod_files::history::Error>,
    ) -> Result<T, ReadError> {
        let digest = file.digest;
        Ok(self.handle.history_store().read(file, |reader| match self.fetched.clone() {
            Some(fetched) => read(&reader.with_source(Arc::new(move |bytes| fetched.get(digest, bytes)))),
            None => read(reader),
        })?)
    }

    /// The file of this index, if only its tables are here.
    pub fn evicted_file(&self, index: Index) -> Option<&HistoryFile> {
        file_of(&self.history.manifest, index)
            .filter(|file| self.handle.history_store().local_copy(file) == LocalCopy::Tables)
    }

    /// A stored entry as readers see it after the deletions up to `through`; `None` if it is gone.
    pub(super) fn visible(
        &self,
        index: Index,
        entry: Entry,
        through: Index,
    ) -> Result<Option<Entry>, ReadError> {
        if self.is_unchanged_from(index) {
            return Ok(Some(entry));
        }
        let published = self.handle.applied_history().read();
        // After a purge, the table lacks tombstones that this view's older files still need. After a start, it is loaded from the
        // newest tombstone backwards. In both cases it could let a deleted entry through.
        let is_view_outdated = published.generation != self.generation;
        let may_lack_tombstones = index < published.unloaded;
        if is_view_outdated || may_lack_tombstones {
            return Err(ReadError::Pending);
        }
        Ok(published.tombstones.view_with(
            index,
            entry,
            self.deletions_through.min(through),
            self.erasures_through.min(through),
        ))
    }

    /// Stored entries as readers see them.
    pub fn hide_deleted(&self, entries: Vec<(Index, LogEntry)>) -> Result<Vec<(Index, LogEntry)>, ReadError> {
        if entries.iter().all(|(index, _)| self.is_unchanged_from(*index)) {
            return Ok(entries);
        }
        let mut remaining = Vec::with_capacity(entries.len());
        for (index, LogEntry { time, entry }) in entries {
            remaining.extend(
                self.visible(index, entry, self.erasures_through)?
                    .map(|entry| (index, LogEntry { time, entry })),
            );
        }
        Ok(remaining)
    }
}
