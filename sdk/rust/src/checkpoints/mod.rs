//! Checkpoints: saving and fetching the application's state at an index.

mod download;

pub use download::Fetched;

use crate::error::{CheckpointError, RequestError, status_to_error};
use crate::retry::{Backoff, MAX_TIMEOUT};
use crate::transport::Transport;
use crate::{Client, Consistency, retry};
use bytes::{Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest as _, Sha256};
use std::fmt;
use std::future::Future;
use std::io::SeekFrom;
use std::sync::Arc;
use std::time::Duration;
use synod_proto::v1::checkpoints_client::CheckpointsClient;
use synod_proto::v1::save_checkpoint_request::Part;
use synod_proto::v1::{
    self, DeleteCheckpointsRequest, FetchCheckpointRequest, FetchCheckpointResponse, GetUploadRequest,
    ListCheckpointsRequest, Reason, Resource, SaveBegin, SaveCheckpointRequest, SaveFinish,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Default time for which a transfer may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Size of a chunk, in bytes; the member accepts up to 1 MiB.
const CHUNK: usize = 512 << 10;
/// Maximum size of a received message, which must fit a chunk.
const MAX_MESSAGE_BYTES: usize = 2 << 20;
/// The lowest rate at which a member is expected to receive, verify and replicate a state, in bytes per
/// second.
const MIN_TRANSFER_RATE: u64 = 8 << 20;
/// How often a state is sent again if it arrived with another digest: a crash of the member may have damaged
/// the part that it had stored.
const MAX_DIGEST_RETRIES: u32 = 2;

/// A saved state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last entry that the state includes.
    pub index: u64,
    /// Length of the state, in bytes.
    pub length: u64,
    /// The SHA-256 of the state.
    pub digest: [u8; 32],
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = hex::encode(&self.digest[..4]);
        write!(f, "checkpoint at {} ({} bytes, {digest})", self.index, self.length)
    }
}

/// A checkpoint in the list of [`Checkpoints::list`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedCheckpoint {
    /// Its name.
    pub name: String,
    /// The checkpoint.
    pub checkpoint: Checkpoint,
    /// Whether the member that was asked has it on disk. If not, it fetches it from another.
    pub here: bool,
    /// The checkpoint is the state at every index up to this one, because its machine has had no input since. Read the log after
    /// this index.
    pub valid_through: u64,
}

/// Progress of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    /// The digest is being computed; this many bytes were read.
    Read(u64),
    /// This many bytes of the state were sent, or were already stored at the member.
    Sent(u64),
    /// Everything was sent, and a quorum is writing the state to disk.
    Replicating,
    /// This many bytes of the state were received.
    Fetched(u64),
}

type Observer = Arc<dyn Fn(Progress) + Send + Sync>;

/// Checkpoints: the application's state at an index, which every member stores next to the log. The log may
/// be trimmed up to the newest one, but never past it. A new application instance fetches that state and
/// reads on after its index.
///
/// ```no_run
/// # async fn example(log: synod_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// // At the start: the newest state, then what was appended since.
/// let checkpoints = log.checkpoints();
/// let (mut state, mut from) = (Vec::new(), 1);
/// if let Some(fetched) = checkpoints.fetch_newest().await? {
///     from = fetched.checkpoint().index + 1;
///     fetched.copy_to(&mut state).await?;
/// }
/// let entries = log.subscribe(from).await?;
/// // Now and then: the state with every entry up to 4711 in it.
/// checkpoints.save(4711, std::io::Cursor::new(state)).await?;
/// # Ok(())
/// # }
/// ```
///
/// An interrupted transfer resumes where it stopped. It fails after [`Checkpoints::timeout`] without
/// progress.
#[derive(Clone)]
pub struct Checkpoints {
    client: Client,
    name: String,
    timeout: Duration,
    consistency: Consistency,
    observer: Observer,
    /// Set only in a save that the member has asked a replica for: its ticket, and the fingerprint of the machine's digest.
    ticket: Bytes,
    fingerprint: Bytes,
}

impl fmt::Debug for Checkpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoints").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl Client {
    /// Returns access to checkpoints: saved states of the application.
    pub fn checkpoints(&self) -> Checkpoints {
        Checkpoints {
            client: self.clone(),
            name: String::new(),
            timeout: STALL_TIMEOUT,
            consistency: Consistency::Linearizable,
            observer: Arc::new(|_| {}),
            ticket: Bytes::new(),
            fingerprint: Bytes::new(),
        }
    }
}

fn to_wire(checkpoint: &Checkpoint) -> v1::Checkpoint {
    let Checkpoint { index, length, digest } = *checkpoint;
    v1::Checkpoint { index, length, digest: Bytes::copy_from_slice(&digest) }
}

fn checkpoint_from_wire(wire: Option<v1::Checkpoint>) -> Result<Checkpoint, RequestError> {
    let named = wire.and_then(|v1::Checkpoint { index, length, digest }| {
        Some(Checkpoint { index, length, digest: digest.as_ref().try_into().ok()? })
    });
    named.ok_or_else(|| RequestError::local(Reason::Internal, "the member named no checkpoint"))
}

/// Tracks the last progress of a transfer, and how long it may make none.
struct StallTimer {
    /// The time of the last progress, and the length of the state in bytes, as far as it is known.
    last_progress: Mutex<(Instant, u64)>,
    span: Duration,
}

impl StallTimer {
    fn new(span: Duration) -> StallTimer {
        StallTimer { last_progress: Mutex::new((Instant::now(), 0)), span }
    }

    fn last_progress(&self) -> MutexGuard<'_, (Instant, u64)> {
        self.last_progress.lock()
    }

    fn record_progress(&self) {
        self.last_progress().0 = Instant::now();
    }

    /// Records the length of the state. A member verifies a stored part before it accepts more, and after the
    /// last byte other members fetch the state; both take longer for a large one.
    fn set_length(&self, length: u64) {
        *self.last_progress() = (Instant::now(), length);
    }

    fn end(&self) -> Instant {
        let (last_progress, length) = *self.last_progress();
        last_progress + self.span.min(MAX_TIMEOUT) + Duration::from_secs(length / MIN_TRANSFER_RATE)
    }

    /// Runs `work`, unless there is no progress for too long.
    async fn run_unless_stalled<T, E: From<RequestError>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let stuck = async {
            while Instant::now() < self.end() {
                tokio::time::sleep_until(self.end()).await;
            }
        };
        tokio::select! {
            done = work => done,
            () = stuck => {
                let message = "the transfer stalled: check that a quorum of members is up and has free disk space";
                Err(RequestError::local(Reason::Deadline.of(Resource::Transfer), message).into())
            }
        }
    }
}

impl Checkpoints {
    /// Sets the name. Each application on a log needs its own, and a remote client's begins with `GRANT/`.
    /// By default it is "default", and for a remote client "GRANT/default".
    #[must_use]
    pub fn named(mut self, name: impl Into<String>) -> Checkpoints {
        self.name = name.into();
        self
    }

    /// Sets how long a transfer may make no progress. Default: two minutes. One second per 8 MiB of the state
    /// is added, for the time until a quorum has it.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Checkpoints {
        self.timeout = timeout;
        self
    }

    /// Sets how fresh [`Checkpoints::list`] and the fetches must be. Default: linearizable. With
    /// [`Consistency::Sequential`] they also work on a member that is disconnected from the others.
    #[must_use]
    pub fn consistency(mut self, consistency: Consistency) -> Checkpoints {
        self.consistency = consistency;
        self
    }

    /// Sets a function that receives the progress of transfers.
    #[must_use]
    pub fn observe(mut self, observer: impl Fn(Progress) + Send + Sync + 'static) -> Checkpoints {
        self.observer = Arc::new(observer);
        self
    }

    #[cfg(feature = "machine")]
    pub(crate) fn with_ticket(self, ticket: Bytes, fingerprint: Bytes) -> Checkpoints {
        Checkpoints { ticket, fingerprint, ..self }
    }

    /// Returns the first part of a save whose length is not known.
    fn begin(&self, index: u64) -> SaveBegin {
        let (ticket, fingerprint) = (self.ticket.clone(), self.fingerprint.clone());
        SaveBegin { name: self.name.clone(), index, ticket, fingerprint, ..SaveBegin::default() }
    }

    fn service(&self) -> CheckpointsClient<Transport> {
        CheckpointsClient::new(self.client.channels.checkpoints.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Saves a state that includes every entry up to `index`, which this client must have read. Returns when
    /// a quorum of members has it on disk and the log lists it. The state is read twice, for its digest and
    /// to send it, and must not change meanwhile. Saving the same state again is harmless, and sends no part
    /// that the member already has.
    ///
    /// # Errors
    /// See [`CheckpointError`]; `Reason::BeyondTail` if the member has not applied `index`,
    /// `Reason::Conflict` if there is a newer checkpoint, `Reason::DiskFull`.
    pub async fn save<R>(&self, index: u64, mut state: R) -> Result<Checkpoint, CheckpointError>
    where
        R: AsyncRead + AsyncSeek + Unpin,
    {
        let mut digest = Sha256::new();
        let mut length = 0;
        let mut buffer = vec![0; CHUNK];
        state.seek(SeekFrom::Start(0)).await?;
        loop {
            let count = state.read(&mut buffer).await?;
            if count == 0 {
                break;
            }
            digest.update(&buffer[..count]);
            length += count as u64;
            (self.observer)(Progress::Read(length));
            // A state in memory is always ready, so hashing a large one would keep all other tasks off this thread.
            tokio::task::yield_now().await;
        }
        let wanted = Checkpoint { index, length, digest: digest.finalize().into() };
        let timeout = StallTimer::new(self.timeout);
        timeout.set_length(length);
        let (mut backoff, mut mismatches) = (Backoff::default(), 0);
        loop {
            let error = match timeout.run_unless_stalled(self.send(&wanted, &mut state, &timeout)).await {
                Err(CheckpointError::Request(error)) => error,
                done => return done,
            };
            mismatches += u32::from(error.kind() == Reason::Interrupted.of(Resource::Checkpoint));
            if !self.wait_for_retry(&error, &timeout, &mut backoff, mismatches).await {
                return Err(error.into());
            }
        }
    }

    /// Saves a state that can be read only once. An interrupted transfer cannot be resumed and has to be
    /// started over. Otherwise like [`Checkpoints::save`].
    ///
    /// # Errors
    /// See [`Checkpoints::save`].
    pub async fn save_stream<R>(&self, index: u64, mut state: R) -> Result<Checkpoint, CheckpointError>
    where
        R: AsyncRead + Unpin,
    {
        let timeout = StallTimer::new(self.timeout);
        let mut whole = None;
        let begin = self.begin(index);
        let sent = timeout.run_unless_stalled(self.stream(begin, &mut state, &timeout, &mut whole)).await;
        let mut error = match sent {
            Err(CheckpointError::Request(error)) => error,
            done => return done,
        };
        // The state may have arrived completely, although the response was lost.
        let mut backoff = Backoff::default();
        while let Some(wanted) = whole {
            if !self.wait_for_retry(&error, &timeout, &mut backoff, 0).await {
                break;
            }
            if self.resume_offset(&wanted).await.is_ok_and(|offset| offset < wanted.length) {
                break;
            }
            match timeout
                .run_unless_stalled(self.send(&wanted, &mut std::io::Cursor::new([]), &timeout))
                .await
            {
                Err(CheckpointError::Request(again)) => error = again,
                done => return done,
            }
        }
        Err(error.into())
    }

    /// Waits before a retry. Returns false if there should be none.
    async fn wait_for_retry(
        &self,
        error: &RequestError,
        timeout: &StallTimer,
        backoff: &mut Backoff,
        mismatches: u32,
    ) -> bool {
        let wait = error.retry_after.unwrap_or(backoff.next_delay());
        let is_final = !error.is_retryable()
            || error.kind() == Reason::Deadline.of(Resource::Transfer) && Instant::now() >= timeout.end();
        if is_final || mismatches > MAX_DIGEST_RETRIES || Instant::now() + wait >= timeout.end() {
            return false;
        }
        tokio::time::sleep(wait).await;
        true
    }

    async fn resume_offset(&self, wanted: &Checkpoint) -> Result<u64, RequestError> {
        let request = GetUploadRequest { checkpoint: Some(to_wire(wanted)) };
        Ok(self.service().get_upload(request).await.map_err(status_to_error)?.into_inner().bytes)
    }

    /// Sends the part of the state that the member does not have.
    async fn send<R>(
        &self,
        wanted: &Checkpoint,
        state: &mut R,
        timeout: &StallTimer,
    ) -> Result<Checkpoint, CheckpointError>
    where
        R: AsyncRead + AsyncSeek + Unpin,
    {
        let offset = self.resume_offset(wanted).await?;
        state.seek(SeekFrom::Start(offset)).await?;
        let Checkpoint { index, length, digest } = *wanted;
        let begin = SaveBegin {
            length: Some(length),
            digest: Bytes::copy_from_slice(&digest),
            offset,
            ..self.begin(index)
        };
        self.stream(begin, state, timeout, &mut Some(*wanted)).await
    }

    /// Makes one Save request. `whole` is set to the checkpoint once its digest is known.
    async fn stream<R>(
        &self,
        begin: SaveBegin,
        state: &mut R,
        timeout: &StallTimer,
        whole: &mut Option<Checkpoint>,
    ) -> Result<Checkpoint, CheckpointError>
    where
        R: AsyncRead + Unpin,
    {
        let (parts, queue) = mpsc::channel(2);
        let feed = self.send_chunks(begin, state, timeout, whole, parts);
        let mut service = self.service();
        let call = service.save_checkpoint(ReceiverStream::new(queue));
        tokio::pin!(feed, call);
        let response = tokio::select! {
            response = &mut call => response,
            fed = &mut feed => {
                fed?;
                call.await
            }
        };
        Ok(checkpoint_from_wire(response.map_err(status_to_error)?.into_inner().checkpoint)?)
    }

    async fn send_chunks<R>(
        &self,
        begin: SaveBegin,
        state: &mut R,
        timeout: &StallTimer,
        whole: &mut Option<Checkpoint>,
        parts: mpsc::Sender<SaveCheckpointRequest>,
    ) -> Result<(), CheckpointError>
    where
        R: AsyncRead + Unpin,
    {
        // If the member no longer accepts parts, the response to the request says why.
        let send_part = |part| parts.send(SaveCheckpointRequest { part: Some(part) });
        let (index, mut length, mut digest) = (begin.index, begin.offset, Sha256::new());
        if send_part(Part::Begin(begin)).await.is_err() {
            return Ok(());
        }
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK);
            while chunk.len() < CHUNK && state.read_buf(&mut chunk).await? > 0 {}
            if chunk.is_empty() {
                break;
            }
            digest.update(&chunk);
            length += chunk.len() as u64;
            if send_part(Part::Chunk(chunk.freeze())).await.is_err() {
                return Ok(());
            }
            timeout.record_progress();
            (self.observer)(Progress::Sent(length));
        }
        let whole =
            whole.get_or_insert_with(|| Checkpoint { index, length, digest: digest.finalize().into() });
        let digest = Bytes::copy_from_slice(&whole.digest);
        // If the state is now shorter than when its digest was computed, the member rejects it.
        drop(send_part(Part::Finish(SaveFinish { length: whole.length, digest })).await);
        timeout.set_length(length);
        (self.observer)(Progress::Replicating);
        Ok(())
    }

    /// Returns the checkpoints of this name, ascending by index.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn list(&self) -> Result<Vec<ListedCheckpoint>, RequestError> {
        self.request_list(false).await
    }

    /// Returns the checkpoints of every name that this client may use, by name and index.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn list_all(&self) -> Result<Vec<ListedCheckpoint>, RequestError> {
        self.request_list(true).await
    }

    /// Deletes all checkpoints of this name, if there are any. They no longer hold back retention.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn delete(&self) -> Result<(), RequestError> {
        let call = |request| {
            let mut service = self.service();
            async move { service.delete_checkpoints(request).await }
        };
        let request = DeleteCheckpointsRequest { name: self.name.clone() };
        retry::with_retries(self.client.timeout.min(self.timeout), request, call).await.map(drop)
    }

    async fn request_list(&self, all: bool) -> Result<Vec<ListedCheckpoint>, RequestError> {
        let service = self.service();
        let call = |request| {
            let mut service = service.clone();
            async move { service.list_checkpoints(request).await }
        };
        let request = ListCheckpointsRequest {
            name: self.name.clone(),
            all,
            consistency: self.consistency.to_wire(&self.client.seen),
        };
        let list = retry::with_retries(self.client.timeout.min(self.timeout), request, call).await?;
        let listed = list.checkpoints.into_iter().map(|listed| {
            let checkpoint = checkpoint_from_wire(listed.checkpoint)?;
            Ok(ListedCheckpoint {
                checkpoint,
                valid_through: listed.valid_through.max(checkpoint.index),
                here: listed.here,
                name: listed.name,
            })
        });
        listed.collect()
    }

    /// Fetches the newest state; `None` if none was saved yet.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn fetch_newest(&self) -> Result<Option<Fetched>, RequestError> {
        match self.fetch(None).await {
            Ok(fetched) => Ok(Some(fetched)),
            Err(error) if error.kind() == Reason::NotFound.of(Resource::Checkpoint) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fetches the state at `index`, or the newest one.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::NotFound` if there is none.
    pub async fn fetch(&self, index: Option<u64>) -> Result<Fetched, RequestError> {
        self.fetch_matching(index, Bytes::new()).await
    }

    /// Fetches a checkpoint that a member has named. Its digest identifies it, so the fetch needs no quorum.
    #[cfg(feature = "machine")]
    pub(crate) async fn fetch_exactly(&self, wanted: &v1::Checkpoint) -> Result<Fetched, RequestError> {
        let local = self.clone().consistency(Consistency::Sequential);
        match local.fetch_matching(Some(wanted.index), wanted.digest.clone()).await {
            // The transfers of a remote client may reach another member, which does not list the checkpoint yet.
            Err(error) if error.reason == Reason::NotFound => {
                self.fetch_matching(Some(wanted.index), wanted.digest.clone()).await
            }
            fetched => fetched,
        }
    }

    async fn fetch_matching(&self, index: Option<u64>, digest: Bytes) -> Result<Fetched, RequestError> {
        let timeout = StallTimer::new(self.timeout);
        let mut backoff = Backoff::default();
        loop {
            let error = match timeout.run_unless_stalled(self.open(index, digest.clone(), 0)).await {
                Ok((checkpoint, chunks)) => {
                    return Ok(Fetched::new(self.clone(), checkpoint, chunks, timeout));
                }
                Err(error) => error,
            };
            if !self.wait_for_retry(&error, &timeout, &mut backoff, 0).await {
                return Err(error);
            }
        }
    }

    async fn open(
        &self,
        index: Option<u64>,
        digest: Bytes,
        offset: u64,
    ) -> Result<(Checkpoint, Streaming<FetchCheckpointResponse>), RequestError> {
        let consistency = self.consistency.to_wire(&self.client.seen);
        let request = FetchCheckpointRequest { index, digest, offset, consistency, name: self.name.clone() };
        let mut chunks =
            self.service().fetch_checkpoint(request).await.map_err(status_to_error)?.into_inner();
        let head = chunks.message().await.map_err(status_to_error)?.and_then(|head| head.checkpoint);
        Ok((checkpoint_from_wire(head)?, chunks))
    }
}
