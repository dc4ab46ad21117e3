//! The threads that use the disk: one writes, one reads views.
//!
//! While one transaction syncs, everything that arrives is queued and goes into the next one (docs:
//! design/architecture.md, "The member"). Views have their own thread, so that they never wait behind a sync.

use crate::replica::telemetry::Metrics;
use crate::storage::{IndexExtent, LogReader, LogStorage, StorageError, View};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};
use synod_paxos::messages::ViewId;
use synod_paxos::{Completed, Slot, SlotRecord, WriteBatch, storage};
use tokio::sync::oneshot;

/// Bytes of values in one transaction, above which the rest waits for the next one.
const TRANSACTION_BYTES: usize = 16 << 20;
/// Delay of the response for a view that could not be read, because the core asks again at once.
const READ_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A write batch for the writer, with its index extents.
#[derive(Debug)]
pub(super) struct WriteJob {
    pub(super) batch: WriteBatch,
    pub(super) extents: Vec<IndexExtent>,
    /// Every slot up to this one that added entries has its index extent in this job or an earlier one.
    pub(super) known_through: Slot,
}

/// A call of [`LogStorage::purge`].
#[derive(Debug)]
pub(crate) struct PurgeJob {
    pub(super) through: Slot,
    pub(super) max_copy_bytes: u64,
    pub(super) reply: oneshot::Sender<bool>,
}

/// A request to the writer.
#[derive(Debug)]
pub(super) enum WriterJob {
    Write(WriteJob),
    Purge(PurgeJob),
}

/// A result from one of the disk threads.
#[derive(Debug)]
pub(crate) enum DiskEvent {
    /// The completed writes, and the slot up to which all index extents are durable.
    Persisted(Completed, Slot),
    ViewRecords {
        view: ViewId,
        records: Vec<SlotRecord>,
        end: bool,
    },
    /// A snapshot that the core requested; `state` is `None` if it cannot be read, and `damaged` says whether
    /// damage is the reason.
    Snapshot {
        slot: Slot,
        state: Option<Bytes>,
        damaged: bool,
    },
    Failed(StorageError),
}

/// A request to the reader.
#[derive(Debug)]
pub(super) enum ViewJob {
    Open(ViewId, Box<View>),
    Read { view: ViewId, from: Slot, bytes: usize },
    Close(ViewId),
    Snapshot { slot: Slot, reader: LogReader },
}

/// Starts the writer. It ends when its sender is dropped, after the last job, or at the first error.
pub(super) fn start_writer(
    mut storage: LogStorage,
    metrics: Arc<Metrics>,
    notify: impl Fn(DiskEvent) + Send + 'static,
) -> io::Result<(Sender<WriterJob>, thread::JoinHandle<()>)> {
    let (sender, jobs) = channel();
    let thread = thread::Builder::new().name("synod-disk".to_owned()).spawn(move || {
        let mut run = |first| {
            let (batches, purge) = next_group(first, &jobs, &mut storage);
            let began = Instant::now();
            metrics.commit_batches.inc_by(batches.len() as u64);
            if let Some(completed) = storage::commit(batches, &mut storage)? {
                metrics.commit_seconds.observe(began.elapsed().as_secs_f64());
                notify(DiskEvent::Persisted(completed, storage.indexed_through()));
            }
            if let Some(PurgeJob { through, max_copy_bytes, reply }) = purge {
                // The caller may be gone.
                let _ = reply.send(storage.purge(through, max_copy_bytes)?);
            }
            Ok(())
        };
        if let Err(error) = jobs.iter().try_for_each(&mut run) {
            notify(DiskEvent::Failed(error));
        }
    })?;
    Ok((sender, thread))
}

/// The writes that are queued from `first` on, up to [`TRANSACTION_BYTES`] or to a purge.
fn next_group(
    first: WriterJob,
    jobs: &Receiver<WriterJob>,
    storage: &mut LogStorage,
) -> (Vec<WriteBatch>, Option<PurgeJob>) {
    let (mut batches, mut bytes) = (Vec::new(), 0);
    for job in std::iter::once(first).chain(jobs.try_iter()) {
        let WriteJob { batch, extents, known_through } = match job {
            WriterJob::Write(write) => write,
            WriterJob::Purge(purge) => return (batches, Some(purge)),
        };
        storage.add_extents(extents, known_through);
        bytes += batch.value_bytes();
        batches.push(batch);
        if bytes >= TRANSACTION_BYTES {
            break;
        }
    }
    (batches, None)
}

/// Starts the reader; it ends when its sender is dropped.
pub(super) fn start_view_reader(
    notify: impl Fn(DiskEvent) + Send + 'static,
) -> io::Result<(Sender<ViewJob>, thread::JoinHandle<()>)> {
    let (sender, jobs) = channel();
    let thread = thread::Builder::new().name("synod-views".to_owned()).spawn(move || {
        let mut views: BTreeMap<ViewId, View> = BTreeMap::new();
        for job in jobs {
            match job {
                ViewJob::Open(id, view) => drop(views.insert(id, *view)),
                ViewJob::Close(id) => drop(views.remove(&id)),
                ViewJob::Snapshot { slot, reader } => {
                    let read = reader.snapshot(slot);
                    if let Err(error) = &read {
                        tracing::error!(%error, slot = slot.0, "cannot read a snapshot that a peer requested");
                    }
                    let damaged = read.as_ref().is_err_and(StorageError::is_damage);
                    notify(DiskEvent::Snapshot { slot, state: read.ok(), damaged });
                }
                ViewJob::Read { view: id, from, bytes } => {
                    // Damaged records are returned as such. A failed read is retried, here or at another member: a member
                    // must not exit because of a read on behalf of a peer.
                    let (records, end) = match views.get(&id).map(|view| view.read(from, bytes)) {
                        Some(Ok(read)) => read,
                        Some(Err(error)) => {
                            tracing::error!(%error, from = from.0, "cannot read records that a peer requested");
                            thread::sleep(READ_RETRY_DELAY);
                            (Vec::new(), false)
                        }
                        None => (Vec::new(), false),
                    };
                    notify(DiskEvent::ViewRecords { view: id, records, end });
                }
            }
        }
    })?;
    Ok((sender, thread))
}
