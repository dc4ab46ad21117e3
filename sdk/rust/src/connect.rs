//! gRPC channels over a Unix socket.

use crate::error::ConnectError;
use crate::events::EventSender;
use crate::transport::{Binding, Transport};
use hyper_util::rt::TokioIo;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};

/// The environment variable with the socket's path. The operator sets it in every container.
pub const SOCKET_VARIABLE: &str = "SYNOD_SOCKET";

/// Maximum length of a socket path in the kernel, in bytes (`sun_path` without its terminating zero).
const PATH_BYTES: usize = 107;
/// Maximum number of unread bytes on one stream.
const STREAM_WINDOW: u32 = 1 << 20;
/// The largest window of HTTP/2. Streams that are not read cannot use it up, so they never block other
/// streams.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// How long a connection with requests in progress may be silent before a keep-alive is sent.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// How long the member may take to respond a keep-alive.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The connections of one client. Appends and checkpoints have separate ones, so that readers cannot block
/// them.
#[derive(Clone, Debug)]
pub(crate) struct Channels {
    pub(crate) appends: Transport,
    pub(crate) requests: Transport,
    // Without the feature that needs it, it is never used, and so never connected.
    #[cfg_attr(not(feature = "checkpoints"), allow(dead_code))]
    pub(crate) checkpoints: Transport,
}

/// Returns the path of a socket that is given as a path, or as a gRPC target such as `unix:///run/synod/synod.sock`.
pub fn socket_path(address: &Path) -> &Path {
    let path =
        address.to_str().and_then(|text| text.strip_prefix("unix://").or_else(|| text.strip_prefix("unix:")));
    path.map_or(address, Path::new)
}

/// Returns the connections to the socket at `path`. Each is opened with its first request.
///
/// # Errors
/// Returns an error if the path is invalid for a socket.
pub(crate) fn channels(
    path: &Path,
    events: &EventSender,
    binding: &Arc<Binding>,
) -> Result<Channels, ConnectError> {
    let channel =
        || Ok(Transport { channel: channel(path, events, &binding.closed)?, binding: binding.clone() });
    Ok(Channels { appends: channel()?, requests: channel()?, checkpoints: channel()? })
}

/// Returns a channel to the socket at `path`, which connects with the first request and again after it broke.
/// Its connection ends when `closed` is cancelled.
///
/// # Errors
/// Returns an error if the path is invalid for a socket.
pub(crate) fn channel(
    path: &Path,
    events: &EventSender,
    closed: &CancellationToken,
) -> Result<Channel, ConnectError> {
    let path = socket_path(path);
    let length = path.as_os_str().len();
    if length == 0 || length > PATH_BYTES {
        return Err(ConnectError::Path { path: path.to_owned(), length });
    }
    // The address is not used: HTTP/2 needs an authority, but the connector opens the path.
    let endpoint = Endpoint::from_static("http://synod.socket")
        .connect_timeout(Duration::from_secs(5))
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let (path, events, closed) = (path.to_owned(), events.clone(), closed.clone());
    Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
        let (path, events, closed) = (path.clone(), events.clone(), closed.clone());
        async move { events.connect(&path, closed).await.map(TokioIo::new) }
    })))
}
