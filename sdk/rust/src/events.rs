//! Events of the connections to the member.

use futures::stream::{BoxStream, Stream};
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Maximum number of unread events of a listener; older ones are dropped.
const EVENT_CAPACITY: usize = 64;

/// An event of a connection to the member. A client has up to three connections: for appends, for checkpoints
/// and for all other requests. Each is opened with its first request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionEvent {
    /// A connection was opened.
    Connected,
    /// An open connection broke. The next request that needs it reopens it.
    Lost,
    /// A connection could not be opened. Requests that need it are retried until their deadlines.
    Unreachable {
        /// The system's error message.
        message: String,
    },
}

/// A stream of the future events of a client's connections. It ends when the client and its clones are
/// dropped. A slow listener misses the oldest events.
pub struct ConnectionEvents(BoxStream<'static, ConnectionEvent>);

impl fmt::Debug for ConnectionEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionEvents").finish_non_exhaustive()
    }
}

impl Stream for ConnectionEvents {
    type Item = ConnectionEvent;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<ConnectionEvent>> {
        self.0.as_mut().poll_next(context)
    }
}

/// Sends events to all listeners.
#[derive(Clone, Debug)]
pub(crate) struct EventSender(broadcast::Sender<ConnectionEvent>);

impl EventSender {
    pub(crate) fn new() -> EventSender {
        EventSender(broadcast::Sender::new(EVENT_CAPACITY))
    }

    fn send(&self, event: ConnectionEvent) {
        // There may be no listeners.
        drop(self.0.send(event));
    }

    /// Reports the result of an attempt to connect, and later the end of the connection.
    pub(crate) fn monitor(
        &self,
        dialed: io::Result<Box<dyn Io>>,
        closed: CancellationToken,
    ) -> io::Result<MonitoredConnection> {
        match dialed {
            Ok(stream) => {
                self.send(ConnectionEvent::Connected);
                Ok(MonitoredConnection {
                    stream,
                    events: self.clone(),
                    closed: Box::pin(closed.cancelled_owned()),
                })
            }
            Err(error) => {
                self.send(ConnectionEvent::Unreachable { message: error.to_string() });
                Err(error)
            }
        }
    }

    pub(crate) fn listen(&self) -> ConnectionEvents {
        ConnectionEvents(Box::pin(futures::stream::unfold(self.0.subscribe(), |mut events| async move {
            loop {
                match events.recv().await {
                    Ok(event) => return Some((event, events)),
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                }
            }
        })))
    }
}

/// A Unix, TCP or TLS stream.
pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Io for S {}

/// A connection that reports its end.
pub(crate) struct MonitoredConnection {
    stream: Box<dyn Io>,
    events: EventSender,
    /// Ends the connection of a closed client, even if the application still holds a subscription on it.
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Drop for MonitoredConnection {
    fn drop(&mut self) {
        self.events.send(ConnectionEvent::Lost);
    }
}

impl AsyncRead for MonitoredConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.closed.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for MonitoredConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
