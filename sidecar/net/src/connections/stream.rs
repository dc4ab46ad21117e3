//! The connections themselves: accepts them, gives them a slot, secures them, and hands them to a server.

use super::admission::{Activity, AdmissionTicket, ConnectionLimit, ConnectionSlot, ConnectionTable, Source};
use super::authority::AuthorityRewriter;
use super::{Gate, KnownPeers, Limits, tunnel};
use crate::audit::Actor;
use crate::tls::Tls;
use futures::Stream;
use rustls::pki_types::CertificateDer;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use synod_descriptors as descriptors;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::Sleep;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;
use tonic::{Extensions, Status};

/// Pause after an accept that failed for lack of a descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The client at the other end of a connection; an extension of every request that comes through it.
#[derive(Clone, Debug)]
pub struct Caller {
    remote: Option<SocketAddr>,
    uid: Option<u32>,
    certificates: Option<Arc<Vec<CertificateDer<'static>>>>,
    ticket: AdmissionTicket,
}

impl Caller {
    /// The caller of a request.
    ///
    /// # Errors
    /// If the request did not come through a connection of this module.
    pub fn of(extensions: &Extensions) -> Result<&Caller, Status> {
        extensions.get().ok_or_else(|| Status::internal("the caller of this request is not known"))
    }

    /// The client's address, over TCP.
    pub fn remote(&self) -> Option<SocketAddr> {
        self.remote
    }

    /// The client's user id, over a Unix socket.
    pub fn uid(&self) -> Option<u32> {
        self.uid
    }

    /// This client in the audit log.
    pub fn actor(&self) -> Actor {
        Actor { address: self.remote, uid: self.uid, ..Actor::default() }
    }

    /// The certificates that the client presented, its own first.
    pub fn certificates(&self) -> Option<&[CertificateDer<'static>]> {
        self.certificates.as_deref().map(Vec::as_slice)
    }

    /// Confirms to the listener that the caller may call here, so that its connection may stay.
    ///
    /// # Errors
    /// If there are too many such connections.
    pub fn admit(&self) -> Result<(), ConnectionLimit> {
        self.ticket.admit()
    }

    /// As [`Caller::admit`], but the connection counts for `owner` and not for its address.
    pub fn admit_as(&self, owner: Source) -> Result<(), ConnectionLimit> {
        self.ticket.admit_as(owner)
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.ticket.is_admitted()
    }
}

/// A listener's source of connections.
pub trait Accept: Send + 'static {
    /// A connection.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;
    /// Whether the clients have no host to name, so that their authorities must be rewritten for the server.
    const HAS_NO_HOST: bool;
    /// Accepts the next connection.
    fn next(&self) -> impl Future<Output = io::Result<Self::Stream>> + Send;
    /// The other end's address and user, and the source that it counts for.
    fn origin(stream: &Self::Stream) -> (Option<SocketAddr>, Option<u32>, Source);
}

impl Accept for UnixListener {
    type Stream = UnixStream;
    const HAS_NO_HOST: bool = true;

    async fn next(&self) -> io::Result<UnixStream> {
        self.accept().await.map(|(stream, _)| stream)
    }

    fn origin(stream: &UnixStream) -> (Option<SocketAddr>, Option<u32>, Source) {
        let uid = stream.peer_cred().ok().map(|credentials| credentials.uid());
        (None, uid, uid.map_or(Source::Unknown, Source::User))
    }
}

impl Accept for TcpListener {
    type Stream = TcpStream;
    const HAS_NO_HOST: bool = false;

    async fn next(&self) -> io::Result<TcpStream> {
        let (stream, _) = self.accept().await?;
        // A connection that is already reset will end by itself.
        drop(stream.set_nodelay(true));
        Ok(stream)
    }

    fn origin(stream: &TcpStream) -> (Option<SocketAddr>, Option<u32>, Source) {
        let remote = stream.peer_addr().ok();
        (remote, None, remote.map_or(Source::Unknown, |remote| Source::of(remote.ip())))
    }
}

/// The limits on how long a connection may still wait.
#[derive(Debug)]
struct Waiting {
    evicted: oneshot::Receiver<()>,
    timeout: Pin<Box<Sleep>>,
}

/// A connection that holds a slot.
#[derive(Debug)]
pub(super) struct TrackedStream<S> {
    stream: S,
    slot: ConnectionSlot,
    /// `None` once the connection is admitted.
    waiting: Option<Waiting>,
    /// Declared after `stream`, so that it is returned when the descriptor has been closed.
    _descriptor: OwnedSemaphorePermit,
}

impl<S> TrackedStream<S> {
    fn new(
        stream: S,
        descriptor: OwnedSemaphorePermit,
        slot: ConnectionSlot,
        evicted: oneshot::Receiver<()>,
        limits: &Limits,
    ) -> TrackedStream<S> {
        let timeout = Box::pin(tokio::time::sleep(limits.timeout));
        TrackedStream { stream, slot, waiting: Some(Waiting { evicted, timeout }), _descriptor: descriptor }
    }

    /// Fails if the connection must be closed. Otherwise the task is woken when that changes.
    fn poll_admission(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let Some(waiting) = &mut self.waiting else { return Ok(()) };
        match Pin::new(&mut waiting.evicted).poll(context) {
            Poll::Ready(Ok(())) => {
                return Err(io::Error::new(
                    io::ErrorKind::ConnectionAborted,
                    "evicted for a newer connection",
                ));
            }
            Poll::Ready(Err(_)) => {
                self.waiting = None;
                return Ok(());
            }
            Poll::Pending => {}
        }
        match waiting.timeout.as_mut().poll(context) {
            Poll::Ready(()) => {
                Err(io::Error::new(io::ErrorKind::TimedOut, "the client did not authenticate in time"))
            }
            Poll::Pending => Ok(()),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_admission(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_admission(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_admission(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_admission(context)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_admission(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[derive(Debug)]
enum MaybeTls<S> {
    Plain(TrackedStream<S>),
    Tls(Box<TlsStream<TrackedStream<S>>>),
}

/// A connection that is ready for a server: its TLS handshake, if any, is complete.
#[derive(Debug)]
pub struct Connection<S> {
    stream: MaybeTls<S>,
    rewriter: Option<AuthorityRewriter>,
    /// A byte that was read to detect a tunnel, and is returned by the next read.
    peeked: Option<u8>,
    remote: Option<SocketAddr>,
    uid: Option<u32>,
}

/// Calls a method on the underlying stream, whichever kind it is.
macro_rules! either {
    ($self:ident, $stream:ident => $call:expr) => {
        match &mut $self.get_mut().stream {
            MaybeTls::Plain($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
            MaybeTls::Tls($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
        }
    };
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(byte) = self.peeked.take()
        {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let this = self.as_mut();
        let polled = either!(this, stream => stream.poll_read(context, buffer));
        if let Some(rewriter) = &mut self.rewriter {
            rewriter.edit(&mut buffer.filled_mut()[before..]);
        }
        polled
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Connection<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        either!(self, stream => stream.poll_write(context, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_shutdown(context))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => stream.poll_write_vectored(context, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            MaybeTls::Plain(stream) => stream.is_write_vectored(),
            MaybeTls::Tls(stream) => stream.is_write_vectored(),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Handles the `CONNECT` request with which the connection may begin. What follows it is served like a socket.
    ///
    /// # Errors
    /// If the connection must be closed.
    pub(super) async fn accept_tunnel(&mut self, gate: &dyn Gate) -> io::Result<()> {
        // No other method that is served begins with this letter, nor does HTTP/2.
        let first = self.read_u8().await?;
        if first != b'C' {
            self.peeked = Some(first);
            return Ok(());
        }
        let headers = tunnel::read_request(self).await?;
        let declined = gate.open_tunnel(&headers).await.err();
        tunnel::respond(self, declined.as_deref()).await?;
        self.rewriter = Some(AuthorityRewriter::new());
        declined.map_or(Ok(()), |failure| Err(io::Error::other(failure.message)))
    }
}

impl<S> Connection<S> {
    fn slot(&self) -> &ConnectionSlot {
        match &self.stream {
            MaybeTls::Plain(tracked) => &tracked.slot,
            MaybeTls::Tls(stream) => &stream.get_ref().0.slot,
        }
    }

    pub(super) fn activity(&self) -> Arc<Activity> {
        self.slot().activity()
    }
}

impl<S> Connected for Connection<S> {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        let (tracked, certificates) = match &self.stream {
            MaybeTls::Plain(tracked) => (tracked, None),
            MaybeTls::Tls(stream) => {
                let (tracked, session) = stream.get_ref();
                (tracked, session.peer_certificates().map(|chain| Arc::new(chain.to_vec())))
            }
        };
        Caller { remote: self.remote, uid: self.uid, certificates, ticket: tracked.slot.ticket() }
    }
}

/// The connections of a listener, as they become ready for a server.
pub struct Incoming<L: Accept> {
    listener: L,
    table: Arc<ConnectionTable>,
    /// A permit for each connection that may be open.
    descriptors: Arc<Semaphore>,
    tls: Option<Tls>,
    /// Whether clients authenticate with a token, and not with a certificate.
    is_client_port: bool,
    known: KnownPeers,
    handshakes: JoinSet<io::Result<Connection<L::Stream>>>,
    /// Whether the last accept failed, so that the failure is logged once.
    failed: bool,
}

impl<L: Accept> Incoming<L> {
    /// Accepts the connections of `listener` within `limits`, and secures them if there are certificates.
    pub fn new(listener: L, limits: Limits, tls: Option<Tls>, known: KnownPeers) -> Incoming<L> {
        let table = ConnectionTable::new(limits, L::HAS_NO_HOST);
        Incoming {
            listener,
            table,
            descriptors: Arc::new(Semaphore::new(limits.max_open())),
            tls,
            is_client_port: false,
            known,
            handshakes: JoinSet::new(),
            failed: false,
        }
    }

    /// Accepts the connections of the client port, whose idle ones can be displaced.
    pub fn for_clients(listener: L, limits: Limits, tls: Option<Tls>) -> Incoming<L> {
        let table = ConnectionTable::new(limits, true);
        Incoming {
            table,
            is_client_port: true,
            ..Incoming::new(listener, limits, tls, KnownPeers::default())
        }
    }

    /// The table of this listener's connection slots.
    pub fn table(&self) -> Arc<ConnectionTable> {
        self.table.clone()
    }

    /// The next connection. A failed accept or handshake never ends the listener
    /// (docs: reference/reliability.md, fault 55).
    pub async fn next(&mut self) -> Connection<L::Stream> {
        loop {
            tokio::select! {
                accepted = accept(&self.listener, &self.descriptors) => match accepted {
                    Ok((stream, descriptor)) => {
                        self.failed = false;
                        if let Some(connection) = self.begin(stream, descriptor) {
                            return connection;
                        }
                    }
                    Err(error) => self.pause(&error).await,
                },
                Some(secured) = self.handshakes.join_next() => match secured {
                    Ok(Ok(connection)) => return connection,
                    Ok(Err(error)) => tracing::debug!(%error, "a handshake failed"),
                    Err(error) => tracing::debug!(%error, "a handshake ended"),
                },
            }
        }
    }

    /// Allocates a slot for a connection. Returns `None` while its handshake is in progress.
    fn begin(
        &mut self,
        stream: L::Stream,
        descriptor: OwnedSemaphorePermit,
    ) -> Option<Connection<L::Stream>> {
        let (remote, uid, source) = L::origin(&stream);
        let is_known = remote.is_some_and(|remote| self.known.has(remote.ip()));
        let (slot, evicted) = self.table.enter(source, is_known);
        let tracked = TrackedStream::new(stream, descriptor, slot, evicted, self.table.limits());
        let rewriter = L::HAS_NO_HOST.then(AuthorityRewriter::new);
        let Some(tls) = self.tls.clone() else {
            return Some(Connection {
                stream: MaybeTls::Plain(tracked),
                rewriter,
                peeked: None,
                remote,
                uid,
            });
        };
        let is_client_port = self.is_client_port;
        self.handshakes.spawn(async move {
            let secured =
                if is_client_port { tls.accept_client(tracked).await } else { tls.accept(tracked).await };
            let stream = MaybeTls::Tls(Box::new(secured?));
            Ok(Connection { stream, rewriter, peeked: None, remote, uid })
        });
        None
    }

    async fn pause(&mut self, error: &io::Error) {
        let is_shortage = descriptors::is_shortage(error);
        if is_shortage {
            self.table.evict_one();
        }
        if !self.failed {
            self.failed = true;
            if is_shortage {
                descriptors::count_wait();
            }
            tracing::warn!(%error, limit = descriptors::limit(), "a connection could not be accepted; retrying");
        }
        // A client that resets connections before they are accepted must not hold up the others.
        tokio::time::sleep(if is_shortage { ACCEPT_PAUSE } else { Duration::from_millis(1) }).await;
    }

    /// The connections as a stream, for a gRPC server.
    pub fn stream(self) -> impl Stream<Item = io::Result<Connection<L::Stream>>> {
        futures::stream::unfold(self, |mut incoming| async move {
            let connection = incoming.next().await;
            Some((Ok(connection), incoming))
        })
    }
}

/// Accepts a connection once there is a descriptor for it. A burst of connections evicts older ones faster than their tasks close
/// them, so without this wait it would take the descriptors of the disk.
async fn accept<L: Accept>(
    listener: &L,
    descriptors: &Arc<Semaphore>,
) -> io::Result<(L::Stream, OwnedSemaphorePermit)> {
    let descriptor = descriptors.clone().acquire_owned().await.map_err(io::Error::other)?;
    Ok((listener.next().await?, descriptor))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connections::ListenerLimits;
    use futures::FutureExt;

    #[tokio::test]
    async fn evicted_connections_count_until_they_are_closed() {
        let limits = ListenerLimits::of(128, false).health;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut clients = Vec::new();
        for _ in 0..=limits.max_open() {
            clients.push(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        }
        let mut incoming = Incoming::new(listener, limits, None, KnownPeers::default());
        let mut open = Vec::new();
        for _ in 0..limits.max_open() {
            open.push(incoming.next().await);
        }
        assert!(incoming.table().usage().evicted > 0);
        assert!(incoming.next().now_or_never().is_none(), "the last client must wait in the kernel's queue");

        open.remove(0);
        incoming.next().await;
    }
}
