//! The checkpoints service on the socket.

use crate::checkpoints::{
    CHUNK_BYTES, Checkpoints as CheckpointManager, Error, Upload, from_proto, to_proto,
};
use crate::server::middleware;
use crate::server::middleware::WithErrorDetails;
use crate::server::read::consistency;
use crate::server::read::flow_control;
use crate::server::read::flow_control::with_flow_control;
use crate::server::{deadline, failure};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::{Digest, Index};
use synod_proto::v1::checkpoints_server::{Checkpoints, CheckpointsServer};
use synod_proto::v1::save_checkpoint_request::Part;
use synod_proto::v1::{
    Failure, FetchCheckpointRequest, FetchCheckpointResponse, ListCheckpointsRequest,
    ListCheckpointsResponse, ListedCheckpoint, Reason, ResumeRequest, ResumeResponse, SaveBegin,
    SaveCheckpointRequest, SaveCheckpointResponse, SaveFinish,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};

/// Largest message that is read, in bytes: larger than the bound of a chunk, so that a chunk beyond it
/// gets its own error.
const MAX_MESSAGE_BYTES: usize = 2 << 20;
/// Number of fetches that one member serves at a time.
const MAX_FETCHES: usize = 64;
/// Timeout for sending or reading the next chunk of a state.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// Retry hint when too many transfers are in progress.
const RETRY_BUSY: Duration = Duration::from_millis(500);

/// The service on one member's socket.
#[derive(Clone)]
pub struct CheckpointsService {
    manager: CheckpointManager,
    fetches: Arc<Semaphore>,
}

impl CheckpointsService {
    /// The checkpoints of this member.
    pub(crate) fn manager(&self) -> &CheckpointManager {
        &self.manager
    }

    /// The service, for a router.
    pub fn server(manager: CheckpointManager) -> WithErrorDetails<CheckpointsServer<CheckpointsService>> {
        let shared = manager.shared().clone();
        let service = CheckpointsServer::new(CheckpointsService::new(manager));
        WithErrorDetails::new(service.max_decoding_message_size(MAX_MESSAGE_BYTES), shared)
    }

    /// The service itself, for callers in this process.
    pub(crate) fn new(manager: CheckpointManager) -> CheckpointsService {
        CheckpointsService { manager, fetches: Arc::new(Semaphore::new(MAX_FETCHES)) }
    }

    pub(crate) async fn begin(&self, begin: SaveBegin) -> Result<Upload, Status> {
        let SaveBegin { index, length, digest, offset } = begin;
        let announced = match (length, maybe_digest(&digest)?) {
            (Some(length), Some(digest)) => Some((length, digest)),
            (None, None) => None,
            _ => return Err(invalid("give the length and the digest of the state, or neither")),
        };
        self.manager.begin(Index(index), announced, offset).await.map_err(|error| to_status(&error))
    }
}

type Chunks = Pin<Box<dyn Stream<Item = Result<FetchCheckpointResponse, Status>> + Send>>;

fn invalid(message: &str) -> Status {
    failure::status(failure::rejected(Reason::Invalid, message))
}

/// Parses a SHA-256; `None` if the caller gave none.
fn maybe_digest(bytes: &[u8]) -> Result<Option<Digest>, Status> {
    match bytes {
        [] => Ok(None),
        _ => match bytes.try_into() {
            Ok(digest) => Ok(Some(Digest(digest))),
            Err(_) => Err(invalid("a digest is a SHA-256: 32 bytes")),
        },
    }
}

fn to_failure(error: &Error) -> Failure {
    let with_reason = |reason| failure::rejected(reason, error);
    match error {
        Error::Full { .. } => with_reason(Reason::DiskFull),
        Error::Disk { .. } => with_reason(Reason::Disk),
        Error::Mismatch => with_reason(Reason::Mismatch),
        Error::Offset { .. } => with_reason(Reason::Offset),
        Error::BeyondTail { tail } => Failure { tail: Some(tail.0), ..with_reason(Reason::BeyondTail) },
        Error::Compacted { first } => failure::compacted(*first, None),
        Error::Superseded { newest } => {
            Failure { checkpoint: Some(newest.0), ..with_reason(Reason::Superseded) }
        }
        Error::Busy => with_reason(Reason::Backpressure).retry_after(RETRY_BUSY),
        Error::TooSlow => with_reason(Reason::Stalled),
        Error::Unknown => with_reason(Reason::NoCheckpoint),
        Error::Behind => with_reason(Reason::Behind).retry_after(RETRY_BUSY),
        Error::NoSource(_) => with_reason(Reason::NoSource),
        Error::Request(error) => failure::request_error(error),
        Error::NotActive => with_reason(Reason::NotActive),
        Error::Stopping => failure::stopping(),
    }
}

pub(crate) fn to_status(error: &Error) -> Status {
    if matches!(error, Error::Disk { .. }) {
        tracing::error!(%error, "a checkpoint cannot be kept");
    }
    failure::status(to_failure(error))
}

/// The error for a caller that sends no further part of a state.
pub(crate) fn stalled() -> Status {
    let message =
        format!("no part of the state came for {} s: go on with another call", CHUNK_TIMEOUT.as_secs());
    failure::status(failure::rejected(Reason::Stalled, message))
}

/// The next part of a state.
async fn next_part(parts: &mut Streaming<SaveCheckpointRequest>) -> Result<Part, Status> {
    let part = tokio::time::timeout(CHUNK_TIMEOUT, parts.message()).await.map_err(|_| stalled())?;
    let part = part.map_err(|status| middleware::add_details(&status).unwrap_or(status))?;
    let part = part.ok_or_else(|| invalid("the stream ended without `finish`: nothing was saved"))?;
    part.part.ok_or_else(|| invalid("a message holds no part"))
}

#[tonic::async_trait]
impl Checkpoints for CheckpointsService {
    type FetchStream = Chunks;

    async fn save(
        &self,
        request: Request<Streaming<SaveCheckpointRequest>>,
    ) -> Result<Response<SaveCheckpointResponse>, Status> {
        let mut parts = request.into_inner();
        let shared = self.manager.shared().clone();
        let upload = async {
            let Part::Begin(begin) = next_part(&mut parts).await? else {
                return Err(invalid("the first message is `begin`"));
            };
            let mut upload = self.begin(begin).await?;
            loop {
                match next_part(&mut parts).await? {
                    Part::Begin(_) => return Err(invalid("`begin` is the first message only")),
                    Part::Chunk(chunk) if chunk.len() > CHUNK_BYTES => {
                        let message = format!("a chunk has at most {CHUNK_BYTES} bytes, not {}", chunk.len());
                        let failure = failure::rejected(Reason::ChunkTooLarge, message);
                        return Err(failure::status(failure));
                    }
                    Part::Chunk(chunk) => {
                        upload.check_rate(chunk.len()).map_err(|error| to_status(&error))?;
                        upload.push(chunk).await.map_err(|error| to_status(&error))?;
                    }
                    Part::Finish(SaveFinish { length, digest }) => {
                        let digest = maybe_digest(&digest)?;
                        let saved = upload.finish(length, digest).await;
                        return saved.map_err(|error| to_status(&error));
                    }
                }
            }
        };
        let saved = tokio::select! {
            saved = upload => saved?,
            () = shared.stopped() => return Err(failure::status(failure::stopping())),
        };
        Ok(Response::new(SaveCheckpointResponse { checkpoint: Some(to_proto(&saved)) }))
    }

    async fn resume(&self, request: Request<ResumeRequest>) -> Result<Response<ResumeResponse>, Status> {
        let Some(checkpoint) = from_proto(request.into_inner().checkpoint) else {
            return Err(invalid("name the state by its index, length and SHA-256"));
        };
        let bytes = self.manager.received_bytes(&checkpoint);
        Ok(Response::new(ResumeResponse { bytes }))
    }

    async fn fetch(&self, request: Request<FetchCheckpointRequest>) -> Result<Response<Chunks>, Status> {
        let deadline = deadline::of(request.metadata());
        let FetchCheckpointRequest { index, digest, offset, consistency } = request.into_inner();
        let digest = maybe_digest(&digest)?;
        let permit = self.fetches.clone().try_acquire_owned().map_err(|_| {
            let message =
                format!("{MAX_FETCHES} checkpoints are being fetched here already: try again later");
            let failure = failure::rejected(Reason::Backpressure, message);
            failure::status(failure.retry_after(RETRY_BUSY))
        })?;
        let index = index.map(Index);
        let fresh = || consistency::read_point(self.manager.shared(), consistency, deadline);
        let found = match digest {
            None => {
                fresh().await?;
                self.manager.find(index, None).await
            }
            // A caller that resumes a download has already learned the checkpoint's name, so no fresh view is
            // needed first. A member that has just started may not have applied yet what it served before.
            Some(_) => match self.manager.find(index, digest).await {
                Err(Error::Unknown) => match fresh().await {
                    Ok(_) => self.manager.find(index, digest).await,
                    Err(_) => Err(Error::Behind),
                },
                found => found,
            },
        };
        let found = found.map_err(|error| to_status(&error))?;
        if offset > found.length {
            return Err(invalid("the offset is behind the end of the state"));
        }
        let head = FetchCheckpointResponse { checkpoint: Some(to_proto(&found)), chunk: Bytes::new() };
        let chunks = self.manager.read(found, offset).map(move |chunk| {
            // The transfer counts until the last chunk is sent.
            let _permit = &permit;
            let chunk = chunk.map_err(|error| to_status(&error))?;
            Ok(FetchCheckpointResponse { checkpoint: None, chunk })
        });
        let stopped = {
            let shared = self.manager.shared().clone();
            async move { shared.stopped().await }
        };
        let chunks = futures::stream::iter([Ok(head)]).chain(chunks.take_until(stopped));
        let slow = |_: &FetchCheckpointResponse| {
            let message = "this reader took nothing for a minute: fetch again, from the offset that it has";
            failure::rejected(Reason::SlowReader, message)
        };
        Ok(Response::new(Box::pin(with_flow_control(chunks, flow_control::SLOW_READER_TIMEOUT, slow))))
    }

    async fn list(
        &self,
        request: Request<ListCheckpointsRequest>,
    ) -> Result<Response<ListCheckpointsResponse>, Status> {
        let deadline = deadline::of(request.metadata());
        let consistency = request.into_inner().consistency;
        consistency::read_point(self.manager.shared(), consistency, deadline).await?;
        let listed = self.manager.list().await.map_err(|error| to_status(&error))?;
        let listed = listed.iter().map(|listed| ListedCheckpoint {
            checkpoint: Some(to_proto(&listed.checkpoint)),
            here: listed.here,
        });
        Ok(Response::new(ListCheckpointsResponse { checkpoints: listed.collect() }))
    }
}
