//! The links between the members of a dev cluster: every one of them goes through here, so that it can be cut or slow.
//!
//! All members use 127.0.0.1, the only loopback address of macOS. So a member begins each connection with a byte that has its number.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Chunks in flight on a slow link, each way.
const MAX_CHUNKS_IN_FLIGHT: usize = 256;
const CHUNK_BYTES: usize = 16 << 10;

/// A member's links to all others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) is_cut: bool,
    /// In each direction.
    pub(super) delay: Duration,
}

/// The addresses of one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Addresses {
    /// Where it listens for its peers.
    pub(super) member: SocketAddr,
    /// Where its peers dial it.
    pub(super) proxy: SocketAddr,
    /// Where it serves its metrics, unless the user chooses a port.
    pub(super) health: SocketAddr,
}

/// The proxies between the members.
#[derive(Debug)]
pub(super) struct Links {
    addresses: Vec<Addresses>,
    links: watch::Sender<Vec<Link>>,
    _reservations: Vec<TcpSocket>,
    _proxies: JoinSet<()>,
}

impl Links {
    /// Reserves the ports of each member, and starts its proxy.
    pub(super) async fn open(count: u8) -> io::Result<Links> {
        let links = watch::Sender::new(vec![Link::default(); usize::from(count)]);
        let (mut addresses, mut reservations, mut proxies) = (Vec::new(), Vec::new(), JoinSet::new());
        for to in 0..usize::from(count) {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let (member, health) = (reserve_port(&mut reservations)?, reserve_port(&mut reservations)?);
            addresses.push(Addresses { member, proxy: listener.local_addr()?, health });
            proxies.spawn(proxy(listener, to, member, links.subscribe()));
        }
        Ok(Links { addresses, links, _reservations: reservations, _proxies: proxies })
    }

    /// The members' addresses.
    pub(super) fn addresses(&self) -> &[Addresses] {
        &self.addresses
    }

    pub(super) fn now(&self) -> Vec<Link> {
        self.links.borrow().clone()
    }

    /// Changes a member's links; those that are cut end at once.
    pub(super) fn change(&self, number: usize, change: impl FnOnce(&mut Link)) {
        self.links.send_modify(|links| {
            if let Some(link) = links.get_mut(number) {
                change(link);
            }
        });
    }
}

/// Keeps the system from giving a port to others, also while its member does not run. The socket never listens. It has the
/// wildcard address, since both Linux and macOS then let the member bind the same port of 127.0.0.1.
fn reserve_port(reservations: &mut Vec<TcpSocket>) -> io::Result<SocketAddr> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
    // Only now, because macOS would otherwise choose a port that is in use at one address.
    socket.set_reuseaddr(true)?;
    let port = socket.local_addr()?.port();
    reservations.push(socket);
    Ok((Ipv4Addr::LOCALHOST, port).into())
}

/// Accepts the connections to the member with the number `to`.
async fn proxy(listener: TcpListener, to: usize, member: SocketAddr, links: watch::Receiver<Vec<Link>>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(connections.spawn(connect(stream, to, member, links.clone()))),
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a link");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// The numbers of the two members of a connection.
#[derive(Clone, Copy)]
struct Ends {
    from: usize,
    to: usize,
}

fn is_cut(links: &[Link], Ends { from, to }: Ends) -> bool {
    links[from].is_cut || links[to].is_cut
}

/// Proxies one connection until an end closes it or the link is cut.
async fn connect(mut stream: TcpStream, to: usize, member: SocketAddr, links: watch::Receiver<Vec<Link>>) {
    let from = stream.read_u8().await.map(usize::from).ok().filter(|from| *from < links.borrow().len());
    let Some(from) = from else { return tracing::debug!(%member, "a connection from an unknown member") };
    let (ends, mut cut) = (Ends { from, to }, links.clone());
    let forwarding = async {
        let other = TcpStream::connect(member).await?;
        stream.set_nodelay(true)?;
        other.set_nodelay(true)?;
        let ((from_here, to_here), (from_there, to_there)) = (stream.into_split(), other.into_split());
        tokio::try_join!(
            forward(from_here, to_there, ends, &links),
            forward(from_there, to_here, ends, &links)
        )
    };
    tokio::select! {
        forwarded = forwarding => {
            if let Err(error) = forwarded {
                tracing::debug!(%error, %member, "a link ended");
            }
        }
        _ = cut.wait_for(|links| is_cut(links, ends)) => {}
    }
}

/// Forwards bytes in one direction, delaying each chunk by the link's delay at its arrival.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    ends: Ends,
    links: &watch::Receiver<Vec<Link>>,
) -> io::Result<()> {
    let (chunks, mut due) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_CHUNKS_IN_FLIGHT);
    let reading = async move {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            if from.read_buf(&mut chunk).await? == 0 {
                return Ok(());
            }
            let delay = {
                let links = links.borrow();
                links[ends.from].delay.max(links[ends.to].delay)
            };
            if chunks.send((Instant::now() + delay, chunk)).await.is_err() {
                return Ok(());
            }
        }
    };
    let writing = async move {
        while let Some((at, chunk)) = due.recv().await {
            // A timer goes off a millisecond late, which three members would add up for each append.
            if Instant::now() < at {
                tokio::time::sleep_until(at).await;
            }
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(reading, writing).map(|((), ())| ())
}
