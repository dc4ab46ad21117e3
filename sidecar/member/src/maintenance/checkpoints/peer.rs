//! The service through which members request checkpoints from each other.

use super::{Checkpoints, Error, PEER_RATE, from_proto};
use crate::maintenance::transfer::{Chunks, MAX_REQUEST_BYTES, Sender};
use synod_proto::peer::v1::peer_checkpoints_server::{PeerCheckpoints, PeerCheckpointsServer};
use synod_proto::peer::v1::{HoldCheckpointRequest, HoldCheckpointResponse, ReadCheckpointRequest};
use tonic::{Request, Response, Status};

/// Serves one member's checkpoints to its peers.
#[derive(Clone)]
pub struct PeerCheckpointsService {
    checkpoints: Checkpoints,
    sender: Sender,
}

impl PeerCheckpointsService {
    /// The service, for a router.
    pub fn server(checkpoints: Checkpoints) -> PeerCheckpointsServer<PeerCheckpointsService> {
        let service = PeerCheckpointsService { checkpoints, sender: Sender::new(PEER_RATE) };
        PeerCheckpointsServer::new(service).max_decoding_message_size(MAX_REQUEST_BYTES)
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
        let transfer = self.sender.admit().await?;
        let Some(local) = self.checkpoints.open_local(wanted).await else {
            return Err(Status::not_found("this member does not have the checkpoint"));
        };
        Ok(transfer.send(offset..wanted.length, move |offset| {
            let local = local.clone();
            async move {
                let bytes = local.read(offset).await?;
                local.checkpoints.0.metrics.checkpoint_bytes_sent.inc_by(bytes.len() as u64);
                Some(bytes)
            }
        }))
    }
}
