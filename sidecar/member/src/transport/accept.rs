//! The incoming side: streams that peers open to this member.

use super::{Contact, Context, GreetingError, MAX_MESSAGE_BYTES, check_greeting, duplicate, wire};
use futures::Stream;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;
use synod_net::runtime::task::spawn;
use synod_paxos::MemberId;
use synod_proto::peer::v1::peer_server::{Peer, PeerServer};
use synod_proto::peer::v1::{Greeting, PeerFrame, peer_frame::Frame};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Timeout for the greeting on a new stream. It is constant, because it bounds what a stranger can hold.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// The peer service of one member.
#[derive(Clone)]
pub struct PeerService {
    context: Context,
}

type Greetings = Pin<Box<dyn Stream<Item = Result<Greeting, Status>> + Send>>;

impl PeerService {
    /// The service, for a router.
    pub fn server(context: Context) -> PeerServer<PeerService> {
        PeerServer::new(PeerService { context }).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    async fn accept(&self, request: Request<Streaming<PeerFrame>>) -> Result<Response<Greetings>, Status> {
        let caller = self.context.authenticate(request.extensions())?;
        let remote = caller.remote();
        let mut frames = request.into_inner();
        let first = tokio::time::timeout(GREETING_TIMEOUT, frames.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no handshake was received"))??;
        let own = self.context.identity().borrow().clone();
        let greeting = match first {
            Some(PeerFrame { frame: Some(Frame::Greeting(greeting)) }) => greeting,
            _ => return Err(Status::invalid_argument(GreetingError::Malformed.to_string())),
        };
        let member = check_greeting(&own, &greeting)
            .map_err(|error| Status::failed_precondition(format!("the dialling member {error}")))?;
        duplicate::check(&self.context, own.member, &greeting).await?;
        caller.admit().map_err(|error| Status::resource_exhausted(error.to_string()))?;
        let (response, responses) = mpsc::channel(1);
        let own_greeting = self.context.greeting(&own);
        let greeted_as_quarantined = own_greeting.quarantined;
        // The channel has capacity for one.
        drop(response.try_send(Ok(own_greeting)));
        if member != own.member {
            // The channel may have no receiver; then every address is being dialled already.
            drop(
                self.context
                    .contacts
                    .send(Contact { member, addresses: peer_addresses(greeting.address, remote) }),
            );
            spawn(receive(
                self.context.clone(),
                own.member,
                member,
                greeted_as_quarantined,
                frames,
                response,
            ));
        }
        Ok(Response::new(Box::pin(ReceiverStream::new(responses))))
    }
}

/// Addresses of a peer that has dialled this member: the one that it advertises, and the advertised port at
/// the address it came from, because a name may not resolve for a while (docs: design/operator-rules.md, "Network").
fn peer_addresses(advertised: String, remote: Option<SocketAddr>) -> Vec<String> {
    let port = advertised.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let direct = remote.zip(port).map(|(remote, port)| SocketAddr::new(remote.ip(), port).to_string());
    let mut all: Vec<String> = direct.into_iter().chain([advertised]).filter(|a| !a.is_empty()).collect();
    all.dedup();
    all
}

/// Passes a peer's messages to the core while the stream is open. `response` is held only so that the peer sees its
/// response stream close when this stream ends.
async fn receive(
    context: Context,
    own: MemberId,
    peer: MemberId,
    greeted_as_quarantined: bool,
    mut frames: Streaming<PeerFrame>,
    response: mpsc::Sender<Result<Greeting, Status>>,
) {
    let identity = context.identity();
    // The stream ends if its greeting is no longer true, which may be the case already. The peer then greets this member
    // again, and drops the connection if this is a stray copy.
    let mut quarantined = std::pin::pin!(context.wait_until_quarantined());
    loop {
        let frame = tokio::select! {
            frame = frames.message() => frame,
            () = response.closed() => return,
            () = &mut quarantined, if !greeted_as_quarantined => return,
            () = context.shared.closed() => return,
        };
        let Ok(Some(frame)) = frame else { return };
        let Some(Frame::Envelope(envelope)) = frame.frame else { continue };
        let disk_full = envelope.disk_full;
        let incoming = match wire::decode(envelope) {
            Ok(incoming) => incoming,
            Err(wire::UNKNOWN) => {
                // From a newer version, which sends nothing important that older ones do not know.
                context.shared.note_unknown_message();
                tracing::debug!(%peer, "a message of an unknown kind is dropped");
                continue;
            }
            Err(error) => {
                tracing::warn!(%peer, %error, "a peer's message is dropped");
                continue;
            }
        };
        let (member, cluster) = {
            let identity = identity.borrow();
            (identity.member, identity.cluster)
        };
        // After a renewal this process is another member: the peer must greet it again.
        if member != own {
            return;
        }
        let is_ours = cluster.is_some_and(|(cluster, _)| cluster == incoming.cluster);
        if !is_ours || incoming.to != own || incoming.from != peer {
            tracing::debug!(%peer, to = %incoming.to, cluster = %incoming.cluster, "dropped a message addressed to another member");
            continue;
        }
        context.shared.space().note_peer_disk(peer, disk_full);
        if !context.handle().deliver(incoming).await {
            return;
        }
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type ControlStream = Greetings;
    type DataStream = Greetings;
    type BulkStream = Greetings;

    async fn control(&self, request: Request<Streaming<PeerFrame>>) -> Result<Response<Greetings>, Status> {
        self.accept(request).await
    }

    async fn data(&self, request: Request<Streaming<PeerFrame>>) -> Result<Response<Greetings>, Status> {
        self.accept(request).await
    }

    async fn bulk(&self, request: Request<Streaming<PeerFrame>>) -> Result<Response<Greetings>, Status> {
        self.accept(request).await
    }
}
