//! Sends history files to peers, and fetches them.

use crate::maintenance::transfer::{self, Chunks, MAX_REQUEST_BYTES, Sender};
use crate::replica::driver::Handle;
use crate::replica::files::store::HistoryStore;
use crate::transport::Context;
use bytes::Bytes;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;
use synod_files::history::{Error, Import};
use synod_log::history::{Content, HistoryFile, LocalCopy, Manifest};
use synod_log::{Digest, MemberId};
use synod_net::runtime::blocking::run_blocking;
use synod_paxos::Consistency;
use synod_proto::peer::v1::peer_history_client::PeerHistoryClient;
use synod_proto::peer::v1::peer_history_server::{PeerHistory, PeerHistoryServer};
use synod_proto::peer::v1::{
    FileChunk, ListHistoryFilesRequest, ListHistoryFilesResponse, ReadHistoryFileRequest,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

const CHUNK_BYTES: u64 = 512 << 10;
/// Rate at which one member sends files to all its peers together, in bytes per second.
const RATE: u64 = 512 << 20;
const READ_POINT_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves one member's files to its peers.
#[derive(Clone)]
pub struct PeerHistoryService {
    context: Context,
    sender: Sender,
}

impl PeerHistoryService {
    /// The service, for a router.
    pub fn server(context: Context) -> PeerHistoryServer<PeerHistoryService> {
        let service = PeerHistoryService { context, sender: Sender::new(RATE) };
        PeerHistoryServer::new(service).max_decoding_message_size(MAX_REQUEST_BYTES)
    }
}

#[tonic::async_trait]
impl PeerHistory for PeerHistoryService {
    type ReadStream = Chunks;

    async fn list(
        &self,
        request: Request<ListHistoryFilesRequest>,
    ) -> Result<Response<ListHistoryFilesResponse>, Status> {
        self.context.authorize(request.extensions(), request.get_ref().between.as_ref()).await?;
        let handle = self.context.shared.handle();
        let read = handle.inspect(|state| {
            state
                .history()
                .is_intact(state.configurations().latest())
                .then(|| state.history().manifest.clone())
        });
        let Ok(Some(Some(manifest))) = read.await else {
            return Err(Status::unavailable("no quorum has all files"));
        };
        let digests = manifest.files.iter().map(|file| Bytes::copy_from_slice(&file.digest.0)).collect();
        let evictable =
            read_evictable(&handle).await.iter().map(|digest| Bytes::copy_from_slice(&digest.0)).collect();
        Ok(Response::new(ListHistoryFilesResponse { version: manifest.version, digests, evictable }))
    }

    async fn read(&self, request: Request<ReadHistoryFileRequest>) -> Result<Response<Chunks>, Status> {
        self.context.authorize(request.extensions(), request.get_ref().between.as_ref()).await?;
        let ReadHistoryFileRequest { digest, last_bytes, .. } = request.into_inner();
        let digest =
            Digest(digest[..].try_into().map_err(|_| Status::invalid_argument("a digest has 32 bytes"))?);
        let transfer = self.sender.admit().await?;
        let store = self.context.shared.handle().history_store().clone();
        store.intact_length(&digest).ok_or_else(|| Status::not_found("it has no intact copy"))?;
        let open = move || {
            let path = synod_files::history::path(store.data_dir(), &digest);
            File::open(&path)
                .and_then(|file| Ok((file.metadata()?.len(), Arc::new(file))))
                .map_err(|error| Error::of_read(&path, error))
                .inspect_err(|error| store.report(&digest, error))
        };
        let (length, file) =
            run_blocking(open).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let offset =
            length.checked_sub(last_bytes).ok_or_else(|| Status::not_found("it has no whole copy"))?;
        Ok(transfer.send(offset..length, move |offset| {
            let (file, mut bytes) = (file.clone(), vec![0; CHUNK_BYTES.min(length - offset) as usize]);
            run_blocking(move || file.read_exact_at(&mut bytes, offset).ok().map(|()| bytes.into()))
        }))
    }
}

/// The files whose data may be dropped, by a linearizable read; none if that fails.
pub(super) async fn read_evictable(handle: &Handle) -> Vec<Digest> {
    let is_tiered = handle.watch_history().borrow().tiering.is_enabled;
    if !is_tiered
        || handle
            .read_point(Consistency::Linearizable, Instant::now() + handle.extend(READ_POINT_TIMEOUT))
            .await
            .is_err()
    {
        return Vec::new();
    }
    let read = handle.inspect(|state| {
        state
            .history()
            .manifest
            .files
            .iter()
            .filter(|file| state.may_evict(file))
            .map(|file| file.digest)
            .collect()
    });
    read.await.ok().flatten().unwrap_or_default()
}

async fn list_at_leader(context: &Context) -> Option<ListHistoryFilesResponse> {
    let leader = context.shared.handle().summary().leader?;
    let request = ListHistoryFilesRequest { between: context.between(leader) };
    Some(PeerHistoryClient::new(context.channel(leader).await.ok()?).list(request).await.ok()?.into_inner())
}

/// The leader's [`read_evictable`].
pub(super) async fn evictable_at_leader(context: &Context) -> Vec<Digest> {
    let timeout = 2 * context.shared.handle().extend(READ_POINT_TIMEOUT);
    let response = tokio::time::timeout(timeout, list_at_leader(context)).await;
    let listed = response.ok().flatten().unwrap_or_default().evictable;
    listed.iter().filter_map(|digest| digest[..].try_into().ok().map(Digest)).collect()
}

/// The files of `own` that the leader's manifest has listed too, and lists no more; `None` if the leader does not say.
pub(super) async fn replaced_at_leader(context: &Context, own: &Manifest) -> Option<Vec<Digest>> {
    let ListHistoryFilesResponse { version, digests, .. } = list_at_leader(context).await?;
    let known = own.files.iter().filter(|file| file.version <= version).map(|file| file.digest);
    Some(known.filter(|digest| !digests.iter().any(|listed| **listed == digest.0)).collect())
}

async fn request(
    context: &Context,
    peer: MemberId,
    digest: Digest,
    last_bytes: u64,
) -> Result<Streaming<FileChunk>, Status> {
    let digest = Bytes::copy_from_slice(&digest.0);
    let request = ReadHistoryFileRequest { between: context.between(peer), digest, last_bytes };
    transfer::open(async { PeerHistoryClient::new(context.channel(peer).await?).read(request).await }).await
}

/// Whether a peer responds, and says that it does not have the whole file.
pub async fn confirm_no_copy(context: &Context, peer: MemberId, file: &HistoryFile) -> bool {
    let response = request(context, peer, file.digest, file.length).await;
    response.is_err_and(|status| status.code() == tonic::Code::NotFound)
}

/// The length of a copy, which is the end of the file.
pub(super) fn length_of(file: &HistoryFile, copy: LocalCopy) -> u64 {
    if copy == LocalCopy::Whole { file.length } else { file.length - file.layout.data_bytes }
}

/// Appends to a copy that will have `length` bytes. Returns `None` when it is complete, durable and in the store.
pub(super) async fn import_chunk(
    store: &HistoryStore,
    file: &HistoryFile,
    length: u64,
    import: Option<Import>,
    bytes: Bytes,
) -> Result<Option<Import>, Error> {
    store.metrics().history_fetched_bytes.inc_by(bytes.len() as u64);
    let (store, file) = (store.clone(), file.clone());
    run_blocking(move || {
        let mut import = import.map_or_else(|| Import::create(store.data_dir()), Ok)?;
        import.push(&bytes)?;
        if import.length() < length {
            return Ok(Some(import));
        }
        // A task may have written the whole file meanwhile.
        if !store.has(&file) {
            import.finish(&file)?;
            store.add(Content { length, ..file.content() });
        }
        Ok(None)
    })
    .await
}

/// Receives the rest of the file from one peer. What has arrived stays in `partial` if the connection fails.
async fn receive(
    context: &Context,
    peer: MemberId,
    file: &HistoryFile,
    length: u64,
    partial: &mut Option<Import>,
) -> Result<(), Status> {
    let store = context.shared.handle().history_store().clone();
    let offset = partial.as_ref().map_or(0, Import::length);
    let mut chunks = request(context, peer, file.digest, length - offset).await?;
    while let Some(bytes) = transfer::next_chunk(&mut chunks).await? {
        let imported = import_chunk(&store, file, length, partial.take(), bytes).await;
        *partial = imported.map_err(|error| Status::data_loss(error.to_string()))?;
        if partial.is_none() {
            return Ok(());
        }
    }
    *partial = None;
    Err(Status::data_loss("its copy is too short"))
}

/// Fetches a file or its tables into this member's store, and returns when it is durable. The error says why each peer has failed.
pub(crate) async fn fetch_from_peers(
    context: &Context,
    file: &HistoryFile,
    copy: LocalCopy,
) -> Result<(), String> {
    let length = length_of(file, copy);
    let (mut partial, mut failures) = (None, Vec::new());
    for peer in transfer::sources(context, None) {
        let is_resumed = partial.is_some();
        let mut received = receive(context, peer, file, length, &mut partial).await;
        if received.is_err() && is_resumed && partial.is_none() {
            // The wrong bytes may have been the previous peer's.
            received = receive(context, peer, file, length, &mut partial).await;
        }
        let Err(status) = received else { return Ok(()) };
        failures.push(format!("{peer}: {}", status.message()));
    }
    Err(if failures.is_empty() { "no peer is connected".into() } else { failures.join("; ") })
}
