//! A TCP load balancer in front of the members' client ports, like a Kubernetes Service, with an adjustable delay.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// Where new connections go.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Route {
    /// `None`: a random one of the three, whatever its state.
    pub(super) member: Option<u16>,
    pub(super) round_trip: Duration,
}

pub(super) struct Balancer {
    pub(super) address: SocketAddr,
    /// A notification closes all connections.
    route: watch::Sender<Route>,
}

impl Balancer {
    /// `first` is the address of member 0; the others have the next ports.
    pub(super) async fn start(first: SocketAddr) -> io::Result<Balancer> {
        let listener = TcpListener::bind((first.ip(), 0)).await?;
        let balancer = Balancer { address: listener.local_addr()?, route: watch::Sender::default() };
        let route = balancer.route.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, first, route.subscribe()));
            }
        });
        Ok(balancer)
    }

    /// Closes all connections, so that every client takes this route.
    pub(super) fn reconnect(&self, route: Route) {
        self.route.send_replace(route);
    }

    /// Sends new connections to any member. Open ones stay where they are.
    pub(super) fn spread(&self) {
        self.route.send_if_modified(|route| {
            route.member = None;
            false
        });
    }
}

async fn forward(client: TcpStream, first: SocketAddr, mut route: watch::Receiver<Route>) -> io::Result<()> {
    let Route { member, round_trip } = *route.borrow_and_update();
    let [random, ..] = RandomState::new().hash_one(()).to_le_bytes();
    // TCP's own handshake.
    sleep(round_trip).await;
    let member =
        TcpStream::connect((first.ip(), first.port() + member.unwrap_or(u16::from(random % 3)))).await?;
    client.set_nodelay(true).and(member.set_nodelay(true))?;
    let ((from_client, to_client), (from_member, to_member)) = (client.into_split(), member.into_split());
    let both = futures::future::join(
        copy(from_client, to_member, round_trip / 2),
        copy(from_member, to_client, round_trip / 2),
    );
    tokio::select! {
        (up, down) = both => up.and(down),
        _ = route.changed() => Ok(()),
    }
}

async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> io::Result<()> {
    let (sender, mut chunks) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            sender.send((Instant::now() + delay, buffer[..length].to_vec())).map_err(io::Error::other)?;
        }
        Ok::<_, io::Error>(())
    };
    let write = async {
        while let Some((due, chunk)) = chunks.recv().await {
            sleep_until(due).await;
            to.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
