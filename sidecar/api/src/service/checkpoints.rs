//! Saving, fetching, listing and deleting checkpoints.

use super::permits::Permit;
use super::read::consistency;
use super::read::flow_control::{SLOW_READER_TIMEOUT, with_flow_control};
use super::{RequestContext, ResponseStream, Service};
use crate::failure::{self, Result, invalid};
use bytes::Bytes;
use futures::StreamExt;
use std::time::Duration;
use synod_log::machines::Ticket;
use synod_log::value::{CheckpointOperation, Operation};
use synod_log::{Digest, Index, Settings, encoding, names};
use synod_member::maintenance::checkpoints::{Error, SaveTarget, Upload, from_proto, to_proto};
use synod_proto::v1::{
    DeleteCheckpointsRequest, DeleteCheckpointsResponse, Failure, FetchCheckpointRequest,
    FetchCheckpointResponse, GetUploadRequest, GetUploadResponse, ListCheckpointsRequest,
    ListCheckpointsResponse, ListedCheckpoint, Reason, Resource, SaveBegin,
};

/// Number of fetches that one member serves at a time.
pub(super) const MAX_FETCHES: usize = 64;
/// Number of a member's concurrent uploads that remote clients may use; the others are reserved for its own pod.
pub(super) const MAX_REMOTE_UPLOADS: usize = 4;
/// Timeout for the next chunk of an upload.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// Retry hint when too many transfers are in progress.
const BUSY_RETRY_HINT: Duration = Duration::from_millis(500);

impl RequestContext {
    /// The name of the checkpoints of a client that gives none.
    pub(crate) fn default_checkpoint_name(&self) -> String {
        self.grant().map_or_else(|| "default".to_owned(), |grant| format!("{grant}/default"))
    }

    /// The name that a request means. Fails unless the client may use it.
    pub(super) fn checkpoint_name(&self, name: String) -> Result<String> {
        if name.is_empty() {
            return Ok(self.default_checkpoint_name());
        }
        names::check(&name).map_err(|error| invalid(error.to_string()))?;
        self.remote.as_ref().map_or(Ok(()), |remote| remote.check_prefix("checkpoint", &name))?;
        Ok(name)
    }
}

impl Service {
    /// Starts or resumes an upload. The adapter feeds it, since the framing of chunks depends on the protocol, and holds
    /// the permit meanwhile.
    pub(crate) async fn begin_checkpoint(
        &self,
        context: &RequestContext,
        begin: SaveBegin,
    ) -> Result<(Upload, Option<Permit>)> {
        failure::ensure_writable(&self.shared)?;
        if self.shared.handle().summary().is_behind {
            return Err(failure::impaired().into());
        }
        let permit = context.grant().map(|grant| self.remote_uploads.try_acquire(Some(grant))).transpose();
        let permit = permit.map_err(|limit| {
            let message =
                format!("{limit} checkpoints are already being saved by remote clients: retry later");
            failure::rejected(Reason::Backpressure, message).retry_after(BUSY_RETRY_HINT)
        })?;
        let SaveBegin { index, length, digest, offset, name, ticket, fingerprint } = begin;
        let name = context.checkpoint_name(name)?;
        // A replica always has a ticket, but a log below the level of machines cannot record one.
        let has_level = self
            .shared
            .handle()
            .summary()
            .settings
            .is_some_and(|settings| settings.format_level >= Settings::MACHINES_LEVEL);
        let target = SaveTarget {
            name,
            share: context.share(),
            ticket: parse_ticket(ticket)?.filter(|_| has_level),
            fingerprint: parse_digest(&fingerprint)?,
        };
        let announced = match (length, parse_digest(&digest)?) {
            (Some(length), Some(digest)) => {
                Some(synod_log::value::Checkpoint { index: Index(index), length, digest })
            }
            (None, None) => None,
            _ => return Err(invalid("give the length and the digest of the state, or neither")),
        };
        Ok((self.checkpoints.begin(target, Index(index), announced, offset).await?, permit))
    }

    pub(crate) async fn get_upload(
        &self,
        _: &RequestContext,
        request: GetUploadRequest,
    ) -> Result<GetUploadResponse> {
        let checkpoint = from_proto(request.checkpoint);
        let checkpoint =
            checkpoint.ok_or_else(|| invalid("name the state by its index, length and SHA-256"))?;
        Ok(GetUploadResponse { bytes: self.checkpoints.received_bytes(&checkpoint) })
    }

    pub(crate) async fn fetch_checkpoint(
        &self,
        context: &RequestContext,
        request: FetchCheckpointRequest,
    ) -> Result<ResponseStream<FetchCheckpointResponse>> {
        let FetchCheckpointRequest { index, digest, offset, consistency, name } = request;
        let name = context.checkpoint_name(name)?;
        let (index, digest) = (index.map(Index), parse_digest(&digest)?);
        let permit = self.fetches.try_acquire(context.grant()).map_err(|limit| {
            let message =
                format!("{limit} checkpoints are already being fetched from this member: retry later");
            failure::rejected(Reason::Backpressure, message).retry_after(BUSY_RETRY_HINT)
        })?;
        failure::ensure_not_moved(&self.shared)?;
        let fresh = || consistency::read_point(&self.shared, consistency, context.deadline);
        let found = match digest {
            None => {
                fresh().await?;
                self.checkpoints.find(&name, index, None).await?
            }
            // A client that resumes a download already knows the checkpoint, so no fresh view is needed first. A member
            // that has just started may not have applied yet what it served before.
            Some(_) => match self.checkpoints.find(&name, index, digest).await {
                Err(Error::Unknown) => {
                    fresh().await.map_err(|_| Error::Behind)?;
                    self.checkpoints.find(&name, index, digest).await?
                }
                found => found?,
            },
        };
        if offset > found.length {
            return Err(invalid("the offset is beyond the end of the state"));
        }
        let head = FetchCheckpointResponse { checkpoint: Some(to_proto(&found)), chunk: Bytes::new() };
        let chunks = self.checkpoints.read(found, offset).map(move |chunk| {
            // The transfer counts until the last chunk is sent.
            let _permit = &permit;
            Ok(FetchCheckpointResponse { checkpoint: None, chunk: chunk? })
        });
        let shared = self.shared.clone();
        let chunks =
            futures::stream::iter([Ok(head)]).chain(chunks.take_until(async move { shared.stopped().await }));
        let slow = |_: &FetchCheckpointResponse| {
            let message =
                "the client read nothing for a minute: fetch again from the offset that it has reached";
            failure::rejected(Reason::Interrupted.of(Resource::Subscription), message)
        };
        Ok(Box::pin(with_flow_control(chunks, SLOW_READER_TIMEOUT, slow)))
    }

    pub(crate) async fn list_checkpoints(
        &self,
        context: &RequestContext,
        request: ListCheckpointsRequest,
    ) -> Result<ListCheckpointsResponse> {
        let name = context.checkpoint_name(request.name)?;
        consistency::read_point(&self.shared, request.consistency, context.deadline).await?;
        let mut listed = self.checkpoints.list().await?;
        listed.retain(|listed| if request.all { context.may_see(&listed.name) } else { listed.name == name });
        let listed = listed.into_iter().map(|listed| ListedCheckpoint {
            checkpoint: Some(to_proto(&listed.checkpoint)),
            here: listed.here,
            valid_through: listed.valid_through.0,
            name: listed.name,
        });
        Ok(ListCheckpointsResponse { checkpoints: listed.collect() })
    }

    pub(crate) async fn delete_checkpoints(
        &self,
        context: &RequestContext,
        request: DeleteCheckpointsRequest,
    ) -> Result<DeleteCheckpointsResponse> {
        let name = context.checkpoint_name(request.name)?;
        self.execute(context, Operation::Checkpoint(CheckpointOperation::Delete { name })).await?;
        Ok(DeleteCheckpointsResponse {})
    }
}

/// Parses a SHA-256; `None` if the client gave none.
pub(crate) fn parse_digest(bytes: &[u8]) -> Result<Option<Digest>> {
    match bytes.try_into() {
        Ok(digest) => Ok(Some(Digest(digest))),
        Err(_) if bytes.is_empty() => Ok(None),
        Err(_) => Err(invalid("a digest is a SHA-256: 32 bytes")),
    }
}

/// The ticket of a save; `None` if the client gave none.
fn parse_ticket(bytes: Bytes) -> Result<Option<Ticket>> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let ticket: Option<Ticket> = encoding::decode(bytes).ok();
    let ticket = ticket.filter(|ticket| ticket.author.validate().is_ok());
    ticket.map(Some).ok_or_else(|| invalid("`ticket` must be the one from the instruction to save"))
}

/// The error for a client that sends no further chunk.
pub(crate) fn stalled() -> Failure {
    let message =
        format!("no chunk arrived for {} s: resume the upload with a new request", CHUNK_TIMEOUT.as_secs());
    failure::rejected(Reason::Deadline.of(Resource::Transfer), message)
}
