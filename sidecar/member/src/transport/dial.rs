//! The outgoing side: one task for each address, which keeps three streams to the member at that address.

use super::connection::{connect_peer, open_channel};
use super::link::{Frames, Lanes, Link};
use super::port_probe::is_refused;
use super::resolver::{Resolved, Resolver};
use super::timeouts::{KeepAlive, Packets, Timeouts};
use super::{Contact, Context, GreetingError, LinkedPeer, PeerSource, check_greeting};
use crate::replica::driver::{Command, Identity, Link as _};
use futures::{Stream, StreamExt};
use std::collections::btree_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use synod_net::error_chain;
use synod_net::runtime::backoff::Backoff;
use synod_net::runtime::task::spawn;
use synod_paxos::{Incarnation, MemberId};
use synod_proto::peer::v1::peer_client::PeerClient;
use synod_proto::peer::v1::{Greeting, PeerFrame, peer_frame::Frame};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, oneshot, watch};
use tokio::task::JoinHandle;
use tonic::{Code, Status, Streaming};
use tracing::Instrument;

const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// Pauses at an address that led to this member itself, or to one that is already connected. A stale DNS record is soon
/// corrected; later attempts would only cost queries and handshakes.
const MIN_REDUNDANT_BACKOFF: Duration = Duration::from_secs(10);
const MAX_REDUNDANT_BACKOFF: Duration = Duration::from_mins(10);
/// Interval between checks of the list of peers.
const PEER_LIST_INTERVAL: Duration = Duration::from_secs(1);
/// Number of different reasons that are logged while a peer is unreachable.
const MAX_LOGGED_REASONS: usize = 8;
/// Largest number of addresses that are known only from peers, besides the list.
const MAX_LEARNED_ADDRESSES: usize = 64;
/// Time after which such an address is forgotten if it was never reached.
const LEARNED_ADDRESS_TTL: Duration = Duration::from_secs(60);

static NEXT_LINK: AtomicU64 = AtomicU64::new(1);

/// Reasons why a connection could not be made, or ended.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("dns error: {0}")]
    Resolve(io::Error),
    #[error("tcp connect error: {0}")]
    Connect(io::Error),
    #[error(transparent)]
    Handshake(io::Error),
    #[error(
        "the peer accepts connections, but its handshake timed out: it hangs, or the path drops large packets (check the MTU)"
    )]
    HandshakeTimeout,
    #[error("the name does not resolve, and its last address leads to another member")]
    Moved,
    #[error("{0}")]
    Rpc(Box<Status>),
    #[error("the peer {0}")]
    Greeting(#[from] GreetingError),
    #[error("the peer's streams identify as different members")]
    Mixed,
    #[error("this is the member itself")]
    Own,
    #[error("another address leads to the same member")]
    AlreadyLinked,
    #[error("the peer is quarantined, and its address is not on the list")]
    Quarantined,
    #[error(
        "no peer service at this address: check the port, or replace a member whose version is no longer supported"
    )]
    Unsupported,
}

impl From<Status> for DialError {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::Unimplemented => DialError::Unsupported,
            _ => DialError::Rpc(Box::new(status)),
        }
    }
}

/// Keeps a task for each address on the list, and for each one learned from peers.
pub struct Dialer {
    context: Context,
    source: PeerSource,
    runtime: Handle,
    listed: watch::Sender<HashSet<String>>,
    tasks: HashMap<String, JoinHandle<()>>,
}

impl Dialer {
    /// A dialler for the addresses of `source`, whose connections run on `runtime`.
    pub fn new(context: Context, source: PeerSource, runtime: Handle) -> Dialer {
        Dialer { context, source, runtime, listed: watch::Sender::default(), tasks: HashMap::new() }
    }

    /// Runs until it is dropped or the process stops.
    pub async fn run(mut self) {
        let mut contacts = self.context.contacts.subscribe();
        let mut identified = self.context.identified.subscribe();
        let mut interval = tokio::time::interval(PEER_LIST_INTERVAL);
        let shared = self.context.shared.clone();
        loop {
            tokio::select! {
                () = shared.closed() => return,
                _ = interval.tick() => {
                    if let Some(addresses) = self.source.changed() {
                        tracing::info!(count = addresses.len(), "the list of peers was read");
                        self.listed.send_replace(addresses);
                    }
                    self.tasks.retain(|_, task| !task.is_finished());
                    let listed = self.listed.borrow().clone();
                    listed.iter().for_each(|address| self.start(address));
                    // This also repeats the report, for a core that a recovery or a restore has replaced.
                    self.context.identified.send_modify(|known| known.retain(|address, _| self.tasks.contains_key(address)));
                }
                _ = identified.changed() => {
                    if let Some(members) = self.listed_members() {
                        self.context.handle().send_command(Command::ListedPeers(members));
                    }
                }
                contact = contacts.recv() => match contact {
                    Ok(contact) if !self.context.linked.lock().contains_key(&contact.member) => {
                        for address in &contact.addresses {
                            if self.tasks.len() < self.listed.borrow().len() + MAX_LEARNED_ADDRESSES {
                                self.start(address);
                            }
                        }
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                },
            }
        }
    }

    /// The other members at the listed addresses; `None` while one of these has not been reached.
    fn listed_members(&self) -> Option<BTreeSet<MemberId>> {
        if !self.source.is_loaded() {
            return None;
        }
        // The DNS record of a pod that has just restarted may be stale, so a start does not wait for its own address.
        let own = self.context.identity().borrow().address.clone();
        let identified = self.context.identified.borrow();
        let mut members = BTreeSet::new();
        for address in self.listed.borrow().iter().filter(|address| **address != own) {
            members.extend(*identified.get(address)?);
        }
        Some(members)
    }

    fn start(&mut self, address: &str) {
        if self.tasks.get(address).is_none_or(JoinHandle::is_finished) {
            let dialling = dial_loop(self.context.clone(), address.to_owned(), self.listed.subscribe());
            let task = self.runtime.spawn(dialling.in_current_span());
            self.tasks.insert(address.to_owned(), task);
        }
    }
}

impl Drop for Dialer {
    fn drop(&mut self) {
        self.tasks.values().for_each(JoinHandle::abort);
    }
}

/// Dials an address until it is removed from the list; one that was never listed, until it has failed for a while. An
/// established connection stays in either case, and a peer at a forgotten address makes itself known again.
async fn dial_loop(context: Context, address: String, list: watch::Receiver<HashSet<String>>) {
    let mut contacts = context.contacts.subscribe();
    let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
    let mut redundant_backoff = Backoff::new(MIN_REDUNDANT_BACKOFF, MAX_REDUNDANT_BACKOFF);
    let mut logged = HashSet::new();
    let (mut resolver, mut timeouts) = (Resolver::default(), Timeouts::default());
    let (mut reached, mut was_listed) = (Instant::now(), false);
    loop {
        let is_listed = list.borrow().contains(&address);
        if !is_listed && (was_listed || reached.elapsed() > LEARNED_ADDRESS_TTL) {
            return tracing::info!(address, "an address that is not on the list is no longer dialled");
        }
        was_listed = is_listed;
        let (began, mut unlinked) = (Instant::now(), context.unlinked.subscribe());
        let ended = connect(&context, &address, is_listed, &mut resolver, &mut timeouts).await;
        let is_spare = matches!(ended, Err(DialError::AlreadyLinked));
        let wait = match ended {
            Ok(()) => {
                reached = Instant::now();
                logged.clear();
                if began.elapsed() > MAX_BACKOFF {
                    backoff.reset();
                }
                backoff.next_delay()
            }
            Err(DialError::Own | DialError::AlreadyLinked) => redundant_backoff.next_delay(),
            Err(DialError::Rpc(status)) if status.code() == Code::AlreadyExists => {
                context.shared.note_duplicate(status.message());
                backoff.next_delay()
            }
            Err(error) => {
                let why = error_chain(&error);
                // A repeated reason is logged once until the peer was reached.
                if !logged.contains(&why) && logged.len() < MAX_LOGGED_REASONS {
                    if matches!(&error, DialError::Rpc(status) if status.code() == Code::FailedPrecondition) {
                        // Unlike a restart, another version or another cluster does not go away by itself.
                        tracing::warn!(address, why, "a peer rejects this member; retrying");
                    } else {
                        tracing::info!(address, why, "a peer cannot be reached; retrying");
                    }
                    logged.insert(why);
                }
                backoff.next_delay()
            }
        };
        tokio::select! {
            () = tokio::time::sleep(with_jitter(wait)) => {}
            _ = unlinked.changed(), if is_spare => redundant_backoff.reset(),
            () = wait_for_contact(&context, &mut contacts, &address) => {
                backoff.reset();
                (reached, was_listed) = (Instant::now(), false);
            }
        }
        if is_spare {
            reached = Instant::now();
        }
    }
}

/// Resolves when a member at `address`, to which there is no connection, dials this one.
async fn wait_for_contact(context: &Context, contacts: &mut broadcast::Receiver<Contact>, address: &str) {
    loop {
        // `context` has a sender, so an error only means that some contacts were missed.
        if let Ok(Contact { member, addresses }) = contacts.recv().await
            && addresses.iter().any(|other| other == address)
            && !context.linked.lock().contains_key(&member)
        {
            return;
        }
    }
}

/// A random time between half and all of `span`, so that members that start together do not dial in lockstep.
fn with_jitter(span: Duration) -> Duration {
    let random = synod_net::runtime::clock::random_seed().unwrap_or(0) % 512;
    span * (512 + u32::try_from(random).unwrap_or(0)) / 1_024
}

/// The greeting, and then the queued frames once the peer has greeted: a peer that does not know the service
/// must not consume any.
fn outgoing_frames(greeting: Greeting, greeted: oneshot::Receiver<Frames>) -> impl Stream<Item = PeerFrame> {
    let first = PeerFrame { frame: Some(Frame::Greeting(greeting)) };
    let rest = futures::stream::once(greeted).flat_map(|frames| {
        futures::stream::unfold(frames.ok(), |frames| async move {
            let mut frames = frames?;
            let frame = frames.next().await?;
            Some((frame, Some(frames)))
        })
    });
    futures::stream::iter([first]).chain(rest)
}

#[derive(Clone, Copy)]
enum StreamKind {
    Control,
    Data,
    Bulk,
}

/// A stream on which the peer has greeted.
struct GreetedStream {
    greeting: Greeting,
    responses: Streaming<Greeting>,
    /// Takes the queue of frames for the peer.
    greeted: oneshot::Sender<Frames>,
}

impl GreetedStream {
    /// Starts to send `frames`. The result reports the end of the stream.
    fn start(self, frames: Frames) -> Streaming<Greeting> {
        // If the stream has ended in the meantime, its responses report it.
        drop(self.greeted.send(frames));
        self.responses
    }
}

/// A TCP connection for each stream, so that neither HTTP/2 nor TCP delays one stream because of another.
struct Connections {
    remote: SocketAddr,
    round_trip: Duration,
    streams: [TcpStream; 3],
}

/// Connects to the first of the addresses that accepts.
async fn connect_lanes(
    context: &Context,
    addresses: &[SocketAddr],
    packets: Packets,
) -> Result<Connections, DialError> {
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    for &remote in addresses {
        let (began, connect) = (Instant::now(), || connect_peer(context, remote, packets));
        match tokio::try_join!(connect(), connect(), connect()) {
            Ok(streams) => {
                // A whole second is the wait for the retransmission of a lost SYN.
                let round_trip = Duration::new(0, began.elapsed().subsec_nanos());
                return Ok(Connections { remote, round_trip, streams: streams.into() });
            }
            Err(error) => failure = error,
        }
    }
    Err(DialError::Connect(failure))
}

/// Opens a stream on a connection, and checks the greeting of the peer.
async fn open_stream(
    context: &Context,
    address: &str,
    own: &Identity,
    kind: StreamKind,
    connection: TcpStream,
    keep_alive: KeepAlive,
) -> Result<GreetedStream, DialError> {
    let channel = open_channel(context, address, connection, keep_alive).await;
    let mut client = PeerClient::new(channel.map_err(DialError::Handshake)?);
    let (greeted, queued) = oneshot::channel();
    let frames = outgoing_frames(context.greeting(own), queued);
    let responses = match kind {
        StreamKind::Control => client.control(frames).await,
        StreamKind::Data => client.data(frames).await,
        StreamKind::Bulk => client.bulk(frames).await,
    };
    let mut responses = responses?.into_inner();
    let greeting = responses.message().await?.ok_or(GreetingError::Malformed)?;
    check_greeting(own, &greeting)?;
    Ok(GreetedStream { greeting, responses, greeted })
}

/// Opens the control, data and bulk streams at the same time, and checks that they lead to one process.
async fn open_streams(
    context: &Context,
    address: &str,
    own: &Identity,
    Connections { streams: [control, data, bulk], round_trip, .. }: Connections,
    timeouts: &mut Timeouts,
) -> Result<[GreetedStream; 3], DialError> {
    let (began, keep_alive) = (Instant::now(), timeouts.keep_alive(round_trip));
    let opening = futures::future::try_join3(
        open_stream(context, address, own, StreamKind::Control, control, keep_alive),
        open_stream(context, address, own, StreamKind::Data, data, keep_alive.for_values()),
        open_stream(context, address, own, StreamKind::Bulk, bulk, keep_alive.for_values()),
    );
    let Ok(opened) = tokio::time::timeout(timeouts.handshake(round_trip), Box::pin(opening)).await else {
        timeouts.on_handshake_timeout();
        return Err(DialError::HandshakeTimeout);
    };
    let (control, data, bulk) = opened?;
    let speaker = |stream: &GreetedStream| (stream.greeting.member, stream.greeting.process);
    if speaker(&data) != speaker(&control) || speaker(&bulk) != speaker(&control) {
        return Err(DialError::Mixed);
    }
    timeouts.on_handshake(control.greeting.process, began.elapsed());
    Ok([control, data, bulk])
}

/// A guard that ensures a single connection to a member when several addresses lead to it.
struct LinkClaim<'a> {
    context: &'a Context,
    member: MemberId,
}

impl LinkClaim<'_> {
    fn take<'a>(context: &'a Context, member: MemberId, peer: LinkedPeer) -> Option<LinkClaim<'a>> {
        // Create the claim only if it is taken: an unused `LinkClaim` would, when dropped, release the existing
        // one, and deadlock on the lock that this statement still holds.
        let taken = match context.linked.lock().entry(member) {
            Entry::Vacant(entry) => {
                entry.insert(peer);
                true
            }
            Entry::Occupied(_) => false,
        };
        taken.then(|| LinkClaim { context, member })
    }
}

impl Drop for LinkClaim<'_> {
    fn drop(&mut self) {
        self.context.linked.lock().remove(&self.member);
        self.context.unlinked.send_replace(());
    }
}

/// Connects, and returns when the connection ends; `Ok` if it was established.
async fn connect(
    context: &Context,
    address: &str,
    listed: bool,
    resolver: &mut Resolver,
    timeouts: &mut Timeouts,
) -> Result<(), DialError> {
    let Resolved { addresses, expected } = resolver.resolve(address).await.map_err(DialError::Resolve)?;
    let packets = timeouts.packets();
    let connections = connect_lanes(context, &addresses, packets).await?;
    let (remote, keep_alive) = (connections.remote, timeouts.keep_alive(connections.round_trip));
    if listed && expected.is_none() {
        // The address belongs to a member, whose incoming connections are then preferred.
        context.known.add(remote.ip());
    }
    let (own, began) = (context.identity().borrow().clone(), Instant::now());
    let streams = open_streams(context, address, &own, connections, timeouts).await;
    timeouts.on_attempt(streams.is_err(), began.elapsed());
    let streams = streams?;
    if packets == Packets::Small {
        tracing::info!(
            address,
            "this connection uses small packets, because the last handshake got stuck: check the MTU"
        );
    }
    let Greeting { member, incarnation, process, quarantined, .. } = streams[0].greeting;
    let member = MemberId(member);
    if expected.is_some_and(|expected| expected != member) {
        resolver.forget();
        return Err(DialError::Moved);
    }
    if quarantined && !listed {
        // A quarantined copy must not hold the only connection to its member id when the original returns.
        return Err(DialError::Quarantined);
    }
    // Also for an address that is not listed yet: a peer may dial this member before the list is read, and the connection
    // that is made in return then stays.
    let other = (member != own.member).then_some(member);
    context.identified.send_modify(|known| _ = known.insert(address.to_owned(), other));
    if member == own.member {
        return Err(DialError::Own);
    }
    resolver.remember(remote, member);
    let peer = LinkedPeer { address: address.to_owned(), remote, process, keep_alive, packets };
    let _claim = LinkClaim::take(context, member, peer).ok_or(DialError::AlreadyLinked)?;
    let began = Instant::now();
    run_link(context, address, own.member, streams).await;
    timeouts.on_link_end(began.elapsed());
    // In a separate task, because a lost node would delay the next attempt to connect.
    let (handle, from) = (context.handle(), context.dial_from);
    let probe = async move {
        if is_refused(remote, from).await {
            tracing::info!(%member, %remote, "the peer's address refuses connections");
            handle.send_command(Command::PeerGone(member, Incarnation(incarnation)));
        }
    };
    spawn(probe.in_current_span());
    Ok(())
}

/// Gives the streams to the core as a link, until one of them ends.
async fn run_link(context: &Context, address: &str, own: MemberId, streams: [GreetedStream; 3]) {
    let (member, name) = (MemberId(streams[0].greeting.member), streams[0].greeting.name.clone());
    let (outbox, space) = (context.outbox.clone(), context.shared.space().clone());
    let (link, Lanes { control, data, bulk }) =
        Link::new(NEXT_LINK.fetch_add(1, Ordering::Relaxed), outbox, space);
    let [on_control, on_data, on_bulk] = streams;
    let (mut control, mut data, mut bulk) =
        (on_control.start(control), on_data.start(data), on_bulk.start(bulk));
    let (handle, mut identity, id) = (context.handle(), context.identity(), link.id());
    tracing::info!(address, %member, name, "connected to a peer");
    handle.send_command(Command::LinkUp(member, Box::new(link)));
    let why = tokio::select! {
        end = control.message() => close_reason(end),
        end = data.message() => close_reason(end),
        end = bulk.message() => close_reason(end),
        () = wait_for_identity_change(&mut identity, own) => "this member was renewed".to_owned(),
        () = context.shared.closed() => "stopping".to_owned(),
    };
    handle.send_command(Command::LinkDown(member, id));
    tracing::info!(address, %member, why, "the connection to a peer ended");
}

fn close_reason(end: Result<Option<Greeting>, Status>) -> String {
    match end {
        Ok(Some(_)) => "the peer sent a second handshake".to_owned(),
        Ok(None) => "the peer closed it".to_owned(),
        Err(status) => status.message().to_owned(),
    }
}

async fn wait_for_identity_change(identity: &mut watch::Receiver<Identity>, own: MemberId) {
    // The sender is gone only when the process stops, which another branch reports.
    if identity.wait_for(|identity| identity.member != own).await.is_err() {
        std::future::pending::<()>().await;
    }
}
