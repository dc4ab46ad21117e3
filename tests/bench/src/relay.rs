//! A TCP relay that adds latency. It uses threads, because the runtime's timers are only precise to a millisecond.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 256 << 10;
/// Enough that the delay does not limit the bandwidth.
const CHUNKS_IN_FLIGHT: usize = 1_024;

static DELAYED_MESSAGES: AtomicU64 = AtomicU64::new(0);

/// The messages that all relays have delayed so far. Those that arrive together count as one.
pub(crate) fn delayed_messages() -> u64 {
    DELAYED_MESSAGES.load(Relaxed)
}

/// The delay of each direction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delays {
    pub(crate) request: Duration,
    pub(crate) response: Duration,
}

/// A relay to one server. It listens until the process ends.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
}

impl Relay {
    pub(crate) fn start(server: SocketAddr, delays: Delays) -> io::Result<Relay> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let relay = Relay { address: listener.local_addr()? };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // The client sees an error as a closed connection.
                thread::spawn(move || connect(&client, server, delays));
            }
        });
        Ok(relay)
    }
}

fn connect(client: &TcpStream, server: SocketAddr, delays: Delays) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| forward(client, &server, delays.request));
        forward(&server, client, delays.response);
    });
    Ok(())
}

/// Copies one direction until either end fails, and then closes `to`, which ends the other direction.
fn forward(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) {
    thread::scope(|scope| {
        let (queue, chunks) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_IN_FLIGHT);
        let mut delayed = to;
        scope.spawn(move || {
            chunks.iter().try_for_each(|(due, chunk)| {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                DELAYED_MESSAGES.fetch_add(1, Relaxed);
                delayed.write_all(&chunk)
            })
        });
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let chunk = &buffer[..length];
            let is_open = match delay.is_zero() {
                true => to.write_all(chunk).is_ok(),
                false => queue.send((Instant::now() + delay, chunk.to_vec())).is_ok(),
            };
            if !is_open {
                break;
            }
        }
    });
    // It may be closed already.
    drop(to.shutdown(Shutdown::Both));
}
