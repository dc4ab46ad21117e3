//! The links between the members of a dev cluster: every one of them goes through here, so that it can be cut or slow.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Where a member listens for its peers.
pub(super) const MEMBER_PORT: u16 = 7400;
/// Where its peers dial it.
pub(super) const PROXY_PORT: u16 = 7401;
/// The port of a member's metrics, unless the user chooses one.
pub(super) const HEALTH_PORT: u16 = 7402;
/// The first member's last byte.
const FIRST: u8 = 10;
/// Number of attempts to find free addresses.
const MAX_BIND_ATTEMPTS: usize = 64;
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

/// The proxies between the members.
#[derive(Debug)]
pub(super) struct Links {
    hosts: Vec<Ipv4Addr>,
    links: watch::Sender<Vec<Link>>,
    _proxies: JoinSet<()>,
}

impl Links {
    /// Finds a loopback address for each member, and listens at each.
    pub(super) async fn open(count: u8) -> io::Result<Links> {
        let links = watch::Sender::new(vec![Link::default(); usize::from(count)]);
        let mut tries = 0;
        let (hosts, listeners) = loop {
            tries += 1;
            match listen(count).await {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < MAX_BIND_ATTEMPTS => {}
                found => break found?,
            }
        };
        let mut proxies = JoinSet::new();
        for (listener, host) in listeners.into_iter().zip(&hosts) {
            proxies.spawn(proxy(listener, *host, hosts.clone(), links.subscribe()));
        }
        Ok(Links { hosts, links, _proxies: proxies })
    }

    /// The members' addresses.
    pub(super) fn hosts(&self) -> &[Ipv4Addr] {
        &self.hosts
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

/// Binds an unused loopback address for each member.
async fn listen(count: u8) -> io::Result<(Vec<Ipv4Addr>, Vec<TcpListener>)> {
    let [second, third, ..] = uuid::Uuid::new_v4().into_bytes();
    let (mut hosts, mut listeners) = (Vec::new(), Vec::new());
    for number in 0..count {
        let host = Ipv4Addr::new(127, second.max(1), third, FIRST + number);
        // Check that the port is free; nothing else binds this random address.
        drop(TcpListener::bind((host, MEMBER_PORT)).await?);
        listeners.push(TcpListener::bind((host, PROXY_PORT)).await?);
        hosts.push(host);
    }
    Ok((hosts, listeners))
}

/// Accepts the connections to one member.
async fn proxy(
    listener: TcpListener,
    host: Ipv4Addr,
    hosts: Vec<Ipv4Addr>,
    links: watch::Receiver<Vec<Link>>,
) {
    let number = |address: IpAddr| hosts.iter().position(|host| IpAddr::V4(*host) == address);
    let Some(to) = number(host.into()) else { return };
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, remote)) => match number(remote.ip()) {
                    Some(from) => {
                        let member = SocketAddr::from((host, MEMBER_PORT));
                        drop(connections.spawn(connect(stream, member, Ends { from, to }, links.clone())));
                    }
                    None => tracing::debug!(%remote, "a connection from an unknown member"),
                },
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
async fn connect(stream: TcpStream, member: SocketAddr, ends: Ends, links: watch::Receiver<Vec<Link>>) {
    let mut cut = links.clone();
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
