//! The service through which members request checkpoints from each other.

use super::file::BLOCK_BYTES;
use super::{Checkpoints, Error, from_proto};
use futures::Stream;
use std::pin::Pin;
use std::sync::Arc;
use synod_proto::peer::v1::peer_checkpoints_server::{PeerCheckpoints, PeerCheckpointsServer};
use synod_proto::peer::v1::{
    CheckpointChunk, HoldCheckpointRequest, HoldCheckpointResponse, ReadCheckpointRequest,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};
use xxhash_rust::xxh3::xxh3_64;

/// Number of simultaneous transfers to peers; further ones wait.
const MAX_TRANSFERS: usize = 16;
/// Largest request in bytes: a request holds only a few ids.
const MAX_MESSAGE_BYTES: usize = 4 << 10;

/// Serves one member's checkpoints to its peers.
#[derive(Clone)]
pub struct PeerCheckpointsService {
    checkpoints: Checkpoints,
    reads: Arc<Semaphore>,
}

type Chunks = Pin<Box<dyn Stream<Item = Result<CheckpointChunk, Status>> + Send>>;

impl PeerCheckpointsService {
    /// The service, for a router.
    pub fn server(checkpoints: Checkpoints) -> PeerCheckpointsServer<PeerCheckpointsService> {
        let service = PeerCheckpointsService { checkpoints, reads: Arc::new(Semaphore::new(MAX_TRANSFERS)) };
        PeerCheckpointsServer::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

fn malformed() -> Status {
    Status::invalid_argument("the request names no checkpoint")
}

#[tonic::async_trait]
impl PeerCheckpoints for PeerCheckpointsService {
    type ReadStream = Chunks;

    async fn hold(
        &self,
        request: Request<HoldCheckpointRequest>,
    ) -> Result<Response<HoldCheckpointResponse>, Status> {
        let context = &self.checkpoints.0.context;
        let (from, _) = context.authorize(request.extensions(), request.get_ref().between.as_ref()).await?;
        let HoldCheckpointRequest { checkpoint, name, .. } = request.into_inner();
        let wanted = from_proto(checkpoint).ok_or_else(malformed)?;
        match self.checkpoints.hold(&name, wanted, from).await {
            Ok(()) => Ok(Response::new(HoldCheckpointResponse {})),
            Err(error @ Error::Superseded { .. }) => Err(Status::failed_precondition(error.to_string())),
            Err(error @ Error::Full { .. }) => Err(Status::resource_exhausted(error.to_string())),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn read(&self, request: Request<ReadCheckpointRequest>) -> Result<Response<Chunks>, Status> {
        self.checkpoints
            .0
            .context
            .authorize(request.extensions(), request.get_ref().between.as_ref())
            .await?;
        let ReadCheckpointRequest { checkpoint: wanted, offset, .. } = request.into_inner();
        let wanted = from_proto(wanted).ok_or_else(malformed)?;
        let checkpoints = self.checkpoints.clone();
        let permit = self.reads.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Status::unavailable("this member is stopping"))?;
        let Some(local) = checkpoints.open_local(wanted).await else {
            return Err(Status::not_found("this member does not have the checkpoint"));
        };
        let chunks = futures::stream::try_unfold((offset, permit), move |(offset, permit)| {
            let (checkpoints, local) = (checkpoints.clone(), local.clone());
            async move {
                if offset >= wanted.length {
                    return Ok(None);
                }
                checkpoints
                    .0
                    .limiter
                    .acquire(usize::try_from(BLOCK_BYTES.min(wanted.length - offset)).unwrap_or(0))
                    .await;
                let bytes = local.read(offset).await;
                let bytes = bytes
                    .ok_or_else(|| Status::data_loss("this member does not have the complete checkpoint"))?;
                checkpoints.0.metrics.checkpoint_bytes_sent.inc_by(bytes.len() as u64);
                let offset = offset + bytes.len() as u64;
                Ok(Some((CheckpointChunk { checksum: xxh3_64(&bytes), bytes }, (offset, permit))))
            }
        });
        Ok(Response::new(Box::pin(chunks)))
    }
}
