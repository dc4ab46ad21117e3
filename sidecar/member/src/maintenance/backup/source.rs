//! This member's log as the source of an upload or an export.

use crate::maintenance::checkpoints::{CHUNK_BYTES, Checkpoints};
use crate::replica::driver::Handle;
use bytes::Bytes;
use futures::TryStreamExt;
use parking_lot::Mutex;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use synod_archive::{Error, LogView, Position, Result, Source};
use synod_log::Digest;
use synod_log::history::HistoryFile;
use synod_log::value::Checkpoint;
use synod_net::runtime::blocking::run_blocking;
use synod_paxos::status::MemberState;
use synod_paxos::{Consistency, Slot, bounds};
use tokio::time::{Instant, sleep, timeout};

/// Timeout for a read point, and for the applied slots to become durable.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two checks whether they are.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Reads the log of one core.
#[derive(Debug)]
pub struct MemberSource {
    handle: Handle,
    checkpoints: Checkpoints,
    /// Sampled positions, ascending.
    pub(super) positions: Vec<Position>,
    /// In an upload, the history file that was last compared with its digest.
    verified: Option<Mutex<Option<Digest>>>,
}

impl MemberSource {
    /// A source for the current core.
    pub fn new(checkpoints: &Checkpoints) -> MemberSource {
        MemberSource {
            handle: checkpoints.shared().handle(),
            checkpoints: checkpoints.clone(),
            positions: Vec::new(),
            verified: None,
        }
    }

    /// A source that checks a history file wherever an upload begins, since that may replace the only other copy of a part.
    pub(super) fn for_upload(checkpoints: &Checkpoints) -> MemberSource {
        MemberSource { verified: Some(Mutex::default()), ..MemberSource::new(checkpoints) }
    }

    /// What this member has applied, once all of it is durable here.
    pub(crate) async fn view(&self) -> Result<LogView> {
        let view = self.handle.log_view().await;
        let view = view.ok_or_else(|| Error::local("this member is not active, or has not caught up yet"))?;
        let durable = async {
            while self.handle.status().await.map_err(Error::local)?.status.durable_through < view.end.slot {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(self.handle.extend(TIMEOUT), durable)
            .await
            .map_err(|_| Error::local("this member's disk does not keep up"))??;
        Ok(view)
    }

    /// Reads a chunk of a history file. The whole file is checked at its first and its last chunk, so that an archive never has
    /// all parts of a damaged copy.
    async fn read_history(&self, file: HistoryFile, offset: u64) -> Result<Bytes> {
        let store = self.handle.history_store().clone();
        let end = file.length.min(offset.saturating_add(CHUNK_BYTES as u64)).max(offset);
        if file.is_remote() && !store.has(&file) {
            let unavailable =
                |error| Error::Local(format!("the evicted entries {} cannot be read: {error}", file.range()));
            return store.cold().download(&file, offset..end).await.map_err(unavailable);
        }
        let (digest, is_last) = (Some(file.digest), offset < end && end == file.length);
        let is_first = offset == 0 || self.verified.as_ref().is_some_and(|last| *last.lock() != digest);
        let read = move || {
            let mut chunk = vec![0; (end - offset) as usize];
            let read = std::fs::File::open(synod_files::history::path(store.data_dir(), &file.digest))
                .and_then(|opened| {
                    // An eviction replaces the file by its tables.
                    if opened.metadata()?.len() != file.length {
                        return Err(std::io::ErrorKind::UnexpectedEof.into());
                    }
                    opened.read_exact_at(&mut chunk, offset)
                });
            if is_first || is_last || read.is_err() {
                store
                    .read(&file, |_| synod_files::history::verify(store.data_dir(), &file))
                    .map_err(Error::local)?;
            }
            read.map(|()| chunk.into()).map_err(Error::local)
        };
        let chunk = run_blocking(read).await?;
        self.verified.iter().for_each(|last| *last.lock() = digest);
        Ok(chunk)
    }

    /// Like [`MemberSource::view`], with every entry that was acknowledged before the call.
    pub async fn linearizable_view(&self) -> Result<LogView> {
        self.handle
            .read_point(Consistency::Linearizable, Instant::now() + self.handle.extend(TIMEOUT))
            .await
            .map_err(Error::local)?;
        self.view().await
    }
}

impl Source for MemberSource {
    async fn slots(&self, slots: RangeInclusive<Slot>) -> Result<Vec<Bytes>> {
        let status = self.handle.status().await.map_err(Error::local)?.status;
        let cluster = status.cluster.filter(|_| status.state == MemberState::Active);
        let cluster = cluster.ok_or_else(|| Error::local("this member is not active"))?;
        // Above the durable prefix, a record may be a vote for a value that was not chosen.
        let (first, last) = (*slots.start(), status.durable_through.min(*slots.end()));
        if first <= status.trim_through || first > last {
            return Err(Error::Local(format!("slot {first} is trimmed, or not chosen yet")));
        }
        let reader = self.handle.reader();
        let read = run_blocking(move || reader.view()?.read(first, bounds::CHUNK_BYTES)).await;
        let records = (first.0..=last.0).zip(read.map_err(Error::local)?.0);
        let intact = records.take_while(|(slot, record)| record.slot.0 == *slot && record.is_intact(cluster));
        let values: Vec<Bytes> = intact.map(|(_, record)| record.value).collect();
        if values.is_empty() {
            self.handle.report_damaged_record(first);
            return Err(Error::Local(format!("slot {first} was just trimmed, or is damaged on this disk")));
        }
        Ok(values)
    }

    async fn snapshot(&self, slot: Slot) -> Result<Bytes> {
        let reader = self.handle.reader();
        run_blocking(move || reader.snapshot(slot)).await.map_err(|_| {
            Error::Local(format!("the snapshot at slot {slot} was just trimmed, or is damaged on this disk"))
        })
    }

    async fn checkpoint(&self, checkpoint: Checkpoint, offset: u64) -> Result<Bytes> {
        let manifest = self.handle.watch_history().borrow().manifest.clone();
        if let Some(file) = manifest.files.iter().find(|file| file.digest == checkpoint.digest) {
            return self.read_history(file.clone(), offset).await;
        }
        let chunk = std::pin::pin!(self.checkpoints.read(checkpoint, offset)).try_next().await;
        chunk
            .map(Option::unwrap_or_default)
            .map_err(|error| Error::Local(format!("checkpoint {}: {error}", checkpoint.index)))
    }

    fn known_position(&self, slots: RangeInclusive<Slot>) -> Option<Position> {
        self.positions.iter().rfind(|position| slots.contains(&position.slot)).copied()
    }
}
