//! A link with a limited rate to a member: peers reach it only through this link, and all their connections
//! share the rate in each direction.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

/// Bytes that are read at a time: at one megabyte per second, about 16 ms of the link.
const READ_BYTES: usize = 16 << 10;
/// Buffer size of a link in bytes. If a socket buffered more, the sender would consider the data sent.
const BUFFER_BYTES: u32 = 64 << 10;

/// One direction of the link: the time until which it is busy.
type Direction = Arc<Mutex<Instant>>;

/// The rate, and the number of bytes so far.
#[derive(Debug, Default)]
struct Gauge {
    /// Bytes per second in each direction; 0: unlimited.
    rate: AtomicU64,
    bytes_transferred: AtomicU64,
}

/// A link to one member, which closes when it is dropped.
#[derive(Debug)]
pub struct ThrottledLink {
    /// The address at which peers reach the member.
    pub address: SocketAddr,
    gauge: Arc<Gauge>,
    listening: JoinHandle<()>,
}

impl ThrottledLink {
    /// A link to a member that listens at `member`, now or later, with `rate` bytes per
    /// second in each direction.
    pub async fn to(member: SocketAddr, rate: u64) -> ThrottledLink {
        let socket = socket();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(super::free_address()).unwrap();
        let listener = socket.listen(1_024).unwrap();
        let address = listener.local_addr().unwrap();
        let gauge = Arc::new(Gauge { rate: AtomicU64::new(rate), bytes_transferred: AtomicU64::new(0) });
        let listening = tokio::spawn(listen(listener, member, gauge.clone()));
        ThrottledLink { address, gauge, listening }
    }

    /// Sets the rate in bytes per second for each direction; 0: unlimited.
    pub fn set_rate(&self, rate: u64) {
        self.gauge.rate.store(rate, Ordering::Relaxed);
    }

    /// Number of bytes so far, in both directions.
    pub fn bytes_transferred(&self) -> u64 {
        self.gauge.bytes_transferred.load(Ordering::Relaxed)
    }
}

impl Drop for ThrottledLink {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

/// A socket with the buffer of a link; accepted sockets inherit it from the listener.
fn socket() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(BUFFER_BYTES).unwrap();
    socket.set_send_buffer_size(BUFFER_BYTES).unwrap();
    socket
}

async fn listen(listener: TcpListener, member: SocketAddr, gauge: Arc<Gauge>) {
    let ways: [Direction; 2] = std::array::from_fn(|_| Arc::new(Mutex::new(Instant::now())));
    // The connections end with this task.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Ok((stream, _)) = listener.accept() => {
                connections.spawn(connect(stream, member, ways.clone(), gauge.clone()));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn connect(stream: TcpStream, member: SocketAddr, [there, back]: [Direction; 2], gauge: Arc<Gauge>) {
    // A member that is down refuses the connection.
    let Ok(other) = socket().connect(member).await else { return };
    for end in [&stream, &other] {
        end.set_nodelay(true).unwrap();
    }
    let ((from_peer, to_peer), (from_member, to_member)) = (stream.into_split(), other.into_split());
    // When one end closes, both directions end.
    tokio::select! {
        _ = copy_throttled(from_peer, to_member, there, &gauge) => {}
        _ = copy_throttled(from_member, to_peer, back, &gauge) => {}
    }
}

/// Copies bytes in one direction, each piece after the link has carried the previous ones.
async fn copy_throttled(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    way: Direction,
    gauge: &Gauge,
) -> std::io::Result<()> {
    let mut piece = vec![0; READ_BYTES];
    loop {
        let bytes = from.read(&mut piece).await?;
        if bytes == 0 {
            return Ok(());
        }
        let rate = gauge.rate.load(Ordering::Relaxed);
        if rate > 0 {
            let took = Duration::from_secs_f64(bytes as f64 / rate as f64);
            let passes = {
                let mut busy = way.lock().await;
                *busy = (*busy).max(Instant::now()) + took;
                *busy
            };
            tokio::time::sleep_until(passes).await;
        }
        to.write_all(&piece[..bytes]).await?;
        gauge.bytes_transferred.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}
