//! gRPC channels over a Unix socket or to a client port.

use crate::endpoint::{Dialer, Endpoint};
use crate::error::ConnectError;
use crate::events::{EventSender, Io};
use crate::transport::{Binding, Transport};
use hyper_util::rt::TokioIo;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

/// The environment variable with the socket's path. The operator sets it in every container.
pub const SOCKET_VARIABLE: &str = "SYNOD_SOCKET";

/// Maximum length of a socket path in the kernel, in bytes (`sun_path` without its terminating zero).
const MAX_SOCKET_PATH_BYTES: usize = 107;
/// Maximum number of unread bytes on one stream.
const STREAM_WINDOW: u32 = 1 << 20;
/// The largest window of HTTP/2. Streams that are not read cannot use it up, so they never block other
/// streams.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// Timeout of name resolution, TCP and TLS together. It is constant, so that it ends within a request's first attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(9);
/// How long a connection with requests in progress may be silent before a keep-alive is sent.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// How long the member may take to respond to a keep-alive. It is constant, because that needs no disk and no quorum.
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

/// What a client connects to.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    Socket(PathBuf),
    Remote(Dialer),
}

impl Target {
    pub(crate) fn socket(path: &Path) -> Result<Target, ConnectError> {
        let path = socket_path(path).to_owned();
        match path.as_os_str().len() {
            1..=MAX_SOCKET_PATH_BYTES => Ok(Target::Socket(path)),
            length => Err(ConnectError::Path { path, length }),
        }
    }

    async fn dial(&self) -> io::Result<Box<dyn Io>> {
        match self {
            Target::Socket(path) => match UnixStream::connect(path).await {
                Ok(stream) => Ok(Box::new(stream)),
                Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
            },
            Target::Remote(dialer) => dialer.dial().await,
        }
    }
}

/// Returns an environment variable; an empty one counts as not set.
fn path_from_env(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// Returns the endpoint in the environment, unless that names a socket.
pub(crate) fn endpoint_from_env() -> Option<Endpoint> {
    let url = path_from_env("SYNOD_ENDPOINT").filter(|url| socket_path(url) == url)?;
    let endpoint = Endpoint::new(url.to_string_lossy());
    let endpoint = path_from_env("SYNOD_TOKEN_FILE").into_iter().fold(endpoint, Endpoint::token_file);
    Some(path_from_env("SYNOD_CA_FILE").into_iter().fold(endpoint, Endpoint::ca_file))
}

/// Returns the socket in the environment, if that has no endpoint.
pub(crate) fn socket_from_env() -> Option<PathBuf> {
    path_from_env(SOCKET_VARIABLE).or_else(|| path_from_env("SYNOD_ENDPOINT"))
}

/// Returns the connections of a client. Each is opened with its first request.
pub(crate) fn channels(target: &Target, events: &EventSender, binding: &Arc<Binding>) -> Channels {
    let channel =
        || Transport { channel: channel(target, events, &binding.closed), binding: binding.clone() };
    Channels { appends: channel(), requests: channel(), checkpoints: channel() }
}

/// Returns a channel that connects with the first request and again after it broke. Its connection ends when `closed` is
/// cancelled.
pub(crate) fn channel(target: &Target, events: &EventSender, closed: &CancellationToken) -> Channel {
    // The address is not used: HTTP/2 needs an authority, but the connector opens the target.
    let endpoint = Channel::from_static("http://synod.socket")
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let (target, events, closed) = (target.clone(), events.clone(), closed.clone());
    endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
        let (target, events, closed) = (target.clone(), events.clone(), closed.clone());
        async move { events.monitor(target.dial().await, closed).map(TokioIo::new) }
    }))
}
