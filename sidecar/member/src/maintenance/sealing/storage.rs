//! This member's slots and files, as the decisions in [`synod_log::history`] read and write them.

use crate::replica::driver::{Handle, PageSize};
use crate::replica::files::cold::{ColdStore, REQUEST_BYTES};
use crate::replica::shared::Shared;
use crate::space::Space;
use crate::storage::StorageError;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use synod_files::history::{DataSource, Direction, FileReader, FileWriter, WriteOptions};
use synod_log::Index;
use synod_log::history::{Content, FileFormat, HistoryFile, Layout, Range, Source, Storage, StreamSummary};
use synod_log::query::TermHasher;
use synod_log::value::LogEntry;
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::task::spawn;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

const PAGE: PageSize = PageSize { entries: 16_384, bytes: 2 << 20 };
const READ_AHEAD_BYTES: u64 = 6 << 20;
/// How long a rewrite waits for a block from object storage. Seals wait for the rewrite, so it is short while the store fails.
const COLD_TIMEOUT: Duration = Duration::from_secs(5);
const FAILING_TIMEOUT: Duration = Duration::from_millis(500);

/// Why work on the history has failed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TaskError {
    #[error(transparent)]
    File(#[from] synod_files::history::Error),
    #[error(transparent)]
    Slots(#[from] StorageError),
    #[error("the slot of entry {0} is no longer at this member: try again")]
    Trimmed(Index),
    #[error("the work was cancelled")]
    Cancelled,
}

pub(super) type Items<'a, T> = Box<dyn Iterator<Item = Result<T, TaskError>> + 'a>;

/// The disk of a running member.
pub(super) struct LocalStorage {
    handle: Handle,
    space: Space,
    /// Dangles once nobody waits for the result.
    caller: Weak<()>,
}

/// Runs `work` on a thread that may block. If the future is dropped, the storage's next read fails.
pub(super) async fn with_storage<T: Send + 'static>(
    shared: &Shared,
    handle: &Handle,
    work: impl FnOnce(&LocalStorage) -> Result<T, TaskError> + Send + 'static,
) -> Result<T, TaskError> {
    let caller = Arc::new(());
    let storage = LocalStorage {
        handle: handle.clone(),
        space: shared.space().clone(),
        caller: Arc::downgrade(&caller),
    };
    run_blocking(move || work(&storage)).await
}

async fn read_page(handle: &Handle, from: Index, through: Index) -> Result<Vec<LogEntry>, TaskError> {
    // The state that names the range may be published before its entries.
    let _ = handle.watch().wait_for(|position| position.index >= through).await.is_ok();
    let page = if from < handle.first_slot_index() {
        Vec::new()
    } else {
        handle.entries(from, through, PAGE).await?
    };
    if page.is_empty() { Err(TaskError::Trimmed(from)) } else { Ok(page) }
}

/// Reads an evicted file from its start to its end.
fn cold_source(cold: Arc<ColdStore>, file: HistoryFile) -> DataSource {
    Arc::new(move |bytes| {
        let read = cold.read(&file, bytes.clone());
        let ahead = (bytes.end + READ_AHEAD_BYTES).next_multiple_of(REQUEST_BYTES);
        cold.read(&file, bytes.end..ahead.min(file.layout.data_bytes));
        if let Some(result) = read.try_get() {
            return result.ok();
        }
        let deadline = Instant::now() + if cold.is_failing() { FAILING_TIMEOUT } else { COLD_TIMEOUT };
        let (reply, response) = oneshot::channel();
        spawn(async move { drop(reply.send(read.get(deadline).await)) });
        response.blocking_recv().ok()?.inspect_err(|error| cold.note_failure(error)).ok()
    })
}

impl LocalStorage {
    fn check_cancelled(&self) -> Result<(), TaskError> {
        if self.caller.strong_count() == 0 { Err(TaskError::Cancelled) } else { Ok(()) }
    }

    fn read_slots(&self, Range { after, through }: Range) -> Items<'_, (Index, LogEntry)> {
        let (handle, (sender, mut pages)) = (self.handle.clone(), mpsc::channel(1));
        // A task reads one page ahead. Blocking on the read here instead would panic when the runtime shuts down.
        spawn(async move {
            let mut from = after.next();
            while from <= through
                && let Ok(permit) = sender.reserve().await
            {
                let page = read_page(&handle, from, through).await;
                from = page.as_ref().map_or(through.next(), |page| from.plus(page.len() as u64));
                permit.send(page);
            }
        });
        let mut page = Vec::new().into_iter();
        Box::new((after.next().0..=through.0).map(move |index| {
            loop {
                if let Some(logged) = page.next() {
                    return Ok((Index(index), logged));
                }
                self.check_cancelled()?;
                page = pages.blocking_recv().ok_or(TaskError::Cancelled)??.into_iter();
            }
        }))
    }

    fn read_file<T: 'static, I: Iterator<Item = Result<T, synod_files::history::Error>> + 'static>(
        &self,
        file: &HistoryFile,
        items: impl FnOnce(&FileReader) -> I,
    ) -> Items<'_, T> {
        let (store, digest) = (self.handle.history_store(), file.digest);
        match store.read(file, |reader| Ok(items(reader))) {
            Ok(items) => Box::new(items.map(move |item| {
                self.check_cancelled()?;
                Ok(item.inspect_err(|error| store.report(&digest, error))?)
            })),
            Err(error) => Box::new(std::iter::once(Err(error.into()))),
        }
    }
}

impl Storage for LocalStorage {
    type Error = TaskError;

    fn entries(&self, source: Source<'_>) -> impl Iterator<Item = Result<(Index, LogEntry), TaskError>> {
        match source {
            Source::Slots(range) => self.read_slots(range),
            Source::File(file) => self.read_file(file, |reader| {
                let source = cold_source(self.handle.history_store().cold().clone(), file.clone());
                reader.with_source(source).entries(file.after.next()..=file.through, Direction::Forward)
            }),
        }
    }

    fn streams(
        &self,
        file: &HistoryFile,
        from: &str,
    ) -> impl Iterator<Item = Result<StreamSummary, TaskError>> {
        self.read_file(file, |reader| reader.streams(from))
    }

    fn write(
        &self,
        range: Range,
        format: FileFormat,
        hasher: TermHasher,
        entries: impl Iterator<Item = Result<(Index, LogEntry), TaskError>>,
    ) -> Result<(Content, Layout), TaskError> {
        let (store, space, caller) = (self.handle.history_store(), self.space.clone(), self.caller.clone());
        let check = Arc::new(move || match caller.strong_count() {
            0 => Err(io::Error::other(TaskError::Cancelled)),
            _ if space.has_room_for_task() => Ok(()),
            _ => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "too little space is left: make the volume larger",
            )),
        });
        let mut writer = FileWriter::create(
            store.data_dir(),
            range,
            hasher,
            WriteOptions { format, check, ..Default::default() },
        )?;
        for read in entries {
            let (index, logged) = read?;
            writer.push(index, &logged)?;
        }
        let (content, layout) = writer.finish()?;
        store.add(content);
        store.metrics().history_files_written.inc();
        store.metrics().history_written_bytes.inc_by(content.length);
        Ok((content, layout))
    }
}
