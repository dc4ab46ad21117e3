//! The threads that use the disk: one writes, one reads views.
//!
//! While one transaction syncs, everything that arrives is queued and goes into the next one (docs:
//! architecture.md, "The member"). Views have their own thread, so that they never wait behind a sync.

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
use synod_paxos::{Completed, Row, Slot, WriteBatch, storage};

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

/// A result from one of the disk threads.
#[derive(Debug)]
pub(crate) enum DiskEvent {
    /// The completed writes, and the slot up to which all index extents are durable.
    Persisted(Completed, Slot),
    ViewRows {
        view: ViewId,
        rows: Vec<Row>,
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
    Open(ViewId, View),
    Read { view: ViewId, from: Slot, bytes: usize },
    Close(ViewId),
    Snapshot { slot: Slot, reader: LogReader },
}

/// Starts the writer. It ends when its sender is dropped, after the last job, or at the first error.
pub(super) fn start_writer(
    mut storage: LogStorage,
    metrics: Arc<Metrics>,
    notify: impl Fn(DiskEvent) + Send + 'static,
) -> io::Result<(Sender<WriteJob>, thread::JoinHandle<()>)> {
    let (sender, jobs) = channel();
    let thread = thread::Builder::new().name("synod-disk".to_owned()).spawn(move || {
        while let Some(batches) = next_group(&jobs, &mut storage) {
            let began = Instant::now();
            metrics.commit_batches.inc_by(batches.len() as u64);
            match storage::commit(batches, &mut storage) {
                Ok(Some(completed)) => {
                    metrics.commit_seconds.observe(began.elapsed().as_secs_f64());
                    notify(DiskEvent::Persisted(completed, storage.indexed_through()));
                }
                Ok(None) => {}
                Err(error) => {
                    notify(DiskEvent::Failed(error));
                    return;
                }
            }
        }
    })?;
    Ok((sender, thread))
}

/// Everything that is queued, up to [`TRANSACTION_BYTES`]; `None` once the sender is dropped
/// and the queue is empty.
fn next_group(jobs: &Receiver<WriteJob>, storage: &mut LogStorage) -> Option<Vec<WriteBatch>> {
    let mut batches = Vec::new();
    let mut bytes = 0;
    let mut next = jobs.recv().ok();
    while let Some(WriteJob { batch, extents, known_through }) = next {
        storage.add_extents(extents, known_through);
        bytes += batch.value_bytes();
        batches.push(batch);
        next = if bytes < TRANSACTION_BYTES { jobs.try_recv().ok() } else { None };
    }
    (!batches.is_empty()).then_some(batches)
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
                ViewJob::Open(id, view) => drop(views.insert(id, view)),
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
                    // Damaged rows are returned as such. A failed read is retried, here or at another member: a member
                    // must not exit because of a read on behalf of a peer.
                    let (rows, end) = match views.get(&id).map(|view| view.read(from, bytes)) {
                        Some(Ok(read)) => read,
                        Some(Err(error)) => {
                            tracing::error!(%error, from = from.0, "cannot read rows that a peer requested");
                            thread::sleep(READ_RETRY_DELAY);
                            (Vec::new(), false)
                        }
                        None => (Vec::new(), false),
                    };
                    notify(DiskEvent::ViewRows { view: id, rows, end });
                }
            }
        }
    })?;
    Ok((sender, thread))
}
