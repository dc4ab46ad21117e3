//! One outgoing connection to a peer: TCP, TLS and HTTP/2.

use super::timeouts::{KeepAlive, Packets};
use super::{Context, WINDOW_BYTES};
use hyper_util::rt::TokioIo;
use rustix::net::sockopt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};

/// Timeout of the TCP handshake. It is constant, because it covers a retransmitted SYN and a round trip of a second,
/// and a new attempt finds a repaired path sooner than TCP's own backoff.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes in a TCP segment of [`Packets::Small`]. With all headers it fits the smallest MTU of IPv6, also inside a tunnel.
const SMALL_SEGMENT_BYTES: u32 = 1_024;

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// Makes the kernel close a connection whose sent bytes stay unacknowledged for `stall`. The connections of a listener
/// inherit this.
pub fn set_stall_timeout(socket: impl AsFd, stall: Duration) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(socket, u32::try_from(stall.as_millis()).unwrap_or(u32::MAX))?)
}

/// Opens a TCP connection from the local address `from`.
pub(super) async fn connect_tcp(
    remote: SocketAddr,
    from: Option<IpAddr>,
    packets: Packets,
) -> io::Result<TcpStream> {
    let socket = if remote.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(from) = from.filter(|from| from.is_ipv4() == remote.is_ipv4()) {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    if packets == Packets::Small {
        socket2::SockRef::from(&socket).set_tcp_mss(SMALL_SEGMENT_BYTES)?;
    }
    tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(remote)).await?
}

/// Opens a TCP connection to a peer.
pub(super) async fn connect_peer(
    context: &Context,
    remote: SocketAddr,
    packets: Packets,
) -> io::Result<TcpStream> {
    let mut stream = connect_tcp(remote, context.dial_from, packets).await?;
    if let Some(number) = context.dev_number {
        tokio::io::AsyncWriteExt::write_u8(&mut stream, number).await?;
    }
    Ok(stream)
}

/// Secures a connection to `address` with the current certificates, and starts HTTP/2 on it.
pub(super) async fn open_channel(
    context: &Context,
    address: &str,
    stream: TcpStream,
    keep_alive: KeepAlive,
) -> io::Result<Channel> {
    stream.set_nodelay(true)?;
    set_stall_timeout(&stream, keep_alive.stall)?;
    // The connection is secured here, so tonic must not do it as well.
    let mut endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(io::Error::other)?
        .keep_alive_while_idle(true)
        .http2_keep_alive_interval(keep_alive.interval)
        .keep_alive_timeout(keep_alive.timeout)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    let stream: Box<dyn Duplex> = match &context.tls {
        Some(tls) => {
            endpoint =
                endpoint.origin(Uri::try_from(format!("https://{address}")).map_err(io::Error::other)?);
            Box::new(tls.connect(stream).await?)
        }
        None => Box::new(stream),
    };
    // The channel connects only once: when its connection ends, it is not used again.
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_: Uri| {
        std::future::ready(stream.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)))
    });
    endpoint.connect_with_connector(connector).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn accepted_connections_inherit_the_stall_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        set_stall_timeout(&listener, Duration::from_secs(7)).unwrap();
        let _dialled = connect_tcp(listener.local_addr().unwrap(), None, Packets::Full).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert_eq!(sockopt::tcp_user_timeout(&accepted).unwrap(), 7_000);
    }
}
