//! A proxy that gives a store on loopback the habits of a cloud: slow listings, bursts of 503, and requests without a response.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

const PAGE_DELAY: Duration = Duration::from_millis(200);
/// A burst begins with every so many requests that are served.
const REQUESTS_BETWEEN_BURSTS: u64 = 40;
const BURST: Duration = Duration::from_millis(300);
const SLOW_DOWN: &str =
    "<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>";

#[derive(Default)]
pub(super) struct Habits {
    pub(super) has_bursts: AtomicBool,
    /// The next request whose first line has this text gets no response.
    stall: std::sync::Mutex<Option<&'static str>>,
    burst_ends: std::sync::Mutex<Option<Instant>>,
    pub(super) served: AtomicU64,
    pub(super) pages: AtomicU64,
    pub(super) rejected: AtomicU64,
    pub(super) stalled: AtomicU64,
}

impl Habits {
    pub(super) fn stall_next(&self, text: &'static str) {
        *self.stall.lock().unwrap() = Some(text);
    }

    pub(super) fn reject_for(&self, span: Duration) {
        *self.burst_ends.lock().unwrap() = Some(Instant::now() + span);
    }

    fn serve(&self, client: TcpStream, server: SocketAddr) -> io::Result<()> {
        let mut client = BufReader::new(client);
        let (line, request) = read_request(&mut client)?;
        if self.burst_ends.lock().unwrap().is_some_and(|end| Instant::now() < end) {
            self.rejected.fetch_add(1, SeqCst);
            let head =
                format!("HTTP/1.1 503 Slow Down\r\nconnection: close\r\ncontent-length: {}", SLOW_DOWN.len());
            return client.get_mut().write_all(format!("{head}\r\n\r\n{SLOW_DOWN}").as_bytes());
        }
        if self.stall.lock().unwrap().take_if(|text| line.contains(*text)).is_some() {
            self.stalled.fetch_add(1, SeqCst);
            return client.read_to_end(&mut Vec::new()).map(drop);
        }
        let served = self.served.fetch_add(1, SeqCst) + 1;
        if self.has_bursts.load(SeqCst) && served.is_multiple_of(REQUESTS_BETWEEN_BURSTS) {
            self.reject_for(BURST);
        }
        if line.contains("list-type=2") || line.contains("comp=list") {
            self.pages.fetch_add(1, SeqCst);
            std::thread::sleep(PAGE_DELAY);
        }
        let mut server = TcpStream::connect(server)?;
        server.write_all(&request)?;
        io::copy(&mut server, client.get_mut()).map(drop)
    }
}

/// Returns the first line and the whole request, which now tells the server to close the connection. That header is not signed.
fn read_request(client: &mut impl BufRead) -> io::Result<(String, Vec<u8>)> {
    let lines = client.lines().take_while(|line| !matches!(line.as_deref(), Ok("")));
    let lines: Vec<String> = lines.collect::<io::Result<_>>()?;
    let first = lines.first().ok_or(io::ErrorKind::UnexpectedEof)?.clone();
    let length = lines.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut request = format!("{}\r\nconnection: close\r\n\r\n", lines.join("\r\n")).into_bytes();
    client.take(length.unwrap_or(0)).read_to_end(&mut request)?;
    Ok((first, request))
}

/// Starts a proxy for a server without TLS, and returns its address.
pub(super) fn start_proxy(server: SocketAddr) -> (SocketAddr, Arc<Habits>) {
    let (listener, habits) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<Habits>::default());
    let (address, shared) = (listener.local_addr().unwrap(), habits.clone());
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let habits = shared.clone();
            // The client may have given up.
            std::thread::spawn(move || drop(habits.serve(client, server)));
        }
    });
    (address, habits)
}
