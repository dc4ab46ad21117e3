//! The service through which members request history files and checkpoints from each other.

use super::checkpoints::{self, Checkpoints};
use super::file_store::transfer::{Chunks, Sender};
use super::sealing;
use crate::transport::Context;
use prometheus_client::metrics::counter::Counter;
use synod_log::Digest;
use synod_proto::peer::v1::peer_files_server::{PeerFiles, PeerFilesServer};
use synod_proto::peer::v1::read_file_request::File;
use synod_proto::peer::v1::{
    HoldCheckpointRequest, HoldCheckpointResponse, ListHistoryFilesRequest, ListHistoryFilesResponse,
    ReadFileRequest,
};
use tonic::{Request, Response, Status};

/// Largest request in bytes: a request holds only a few ids.
const MAX_REQUEST_BYTES: usize = 4 << 10;
/// Rate at which one member sends checkpoints to all its peers together, in bytes per second
/// (docs: design/protocol.md, "Checkpoints").
const CHECKPOINT_RATE: u64 = 128 << 20;
/// The same for history files.
const HISTORY_RATE: u64 = 512 << 20;

/// Serves one member's files to its peers. Each kind has its own limits, so that a new member's history never delays a save.
#[derive(Clone)]
pub struct PeerFilesService {
    context: Context,
    checkpoints: Checkpoints,
    checkpoint_sender: Sender,
    history_sender: Sender,
}

impl PeerFilesService {
    /// The service, for a router.
    pub fn server(context: Context, checkpoints: Checkpoints) -> PeerFilesServer<PeerFilesService> {
        let checkpoint_sender =
            Sender::new(CHECKPOINT_RATE, checkpoints.metrics().checkpoint_bytes_sent.clone());
        let history_sender = Sender::new(HISTORY_RATE, Counter::default());
        let service = PeerFilesService { context, checkpoints, checkpoint_sender, history_sender };
        PeerFilesServer::new(service).max_decoding_message_size(MAX_REQUEST_BYTES)
    }
}

fn malformed() -> Status {
    Status::invalid_argument("the request must name a file, with a digest of 32 bytes")
}

#[tonic::async_trait]
impl PeerFiles for PeerFilesService {
    type ReadStream = Chunks;

    async fn read(&self, request: Request<ReadFileRequest>) -> Result<Response<Chunks>, Status> {
        self.context.authorize(request.extensions(), request.get_ref().between.as_ref()).await?;
        let ReadFileRequest { file, last_bytes, .. } = request.into_inner();
        let chunks = match file.ok_or_else(malformed)? {
            File::Checkpoint(checkpoint) => {
                let checkpoint = checkpoints::from_proto(Some(checkpoint)).ok_or_else(malformed)?;
                let checkpoints = self.checkpoints.clone();
                self.checkpoint_sender.send(move || checkpoints.open_reader(&checkpoint), last_bytes).await?
            }
            File::HistoryDigest(digest) => {
                let digest = Digest(digest[..].try_into().map_err(|_| malformed())?);
                let store = self.context.shared.handle().history_store().clone();
                self.history_sender.send(move || sealing::open_intact(store, digest), last_bytes).await?
            }
        };
        Ok(Response::new(chunks))
    }

    async fn hold_checkpoint(
        &self,
        request: Request<HoldCheckpointRequest>,
    ) -> Result<Response<HoldCheckpointResponse>, Status> {
        let (from, _) =
            self.context.authorize(request.extensions(), request.get_ref().between.as_ref()).await?;
        let HoldCheckpointRequest { checkpoint, name, .. } = request.into_inner();
        let checkpoint = checkpoints::from_proto(checkpoint).ok_or_else(malformed)?;
        match self.checkpoints.hold(&name, checkpoint, from).await {
            Ok(()) => Ok(Response::new(HoldCheckpointResponse {})),
            Err(error @ checkpoints::Error::Superseded { .. }) => {
                Err(Status::failed_precondition(error.to_string()))
            }
            Err(error @ checkpoints::Error::Full { .. }) => {
                Err(Status::resource_exhausted(error.to_string()))
            }
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn list_history_files(
        &self,
        request: Request<ListHistoryFilesRequest>,
    ) -> Result<Response<ListHistoryFilesResponse>, Status> {
        self.context.authorize(request.extensions(), request.get_ref().between.as_ref()).await?;
        sealing::list_files(&self.context.shared.handle()).await.map(Response::new)
    }
}
