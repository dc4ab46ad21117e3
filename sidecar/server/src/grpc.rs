//! The gRPC server of the TCP ports.

use std::time::Duration;
use synod_net::connections::{Accept, Incoming};
use tonic::transport::Server;
use tonic::transport::server::Router;

const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Timeout of a ping to an administrator. It is long because the response may queue behind data on a slow link.
const PING_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn serve<L: Accept>(
    router: Router,
    incoming: Incoming<L>,
    end: impl Future<Output = ()> + Send + 'static,
) {
    if let Err(error) = router.serve_with_incoming_shutdown(incoming.stream(), end).await {
        tracing::error!(%error, "a listener ended");
    }
}

pub(crate) fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .initial_stream_window_size(2 << 20)
        .initial_connection_window_size(4 << 20)
        .max_concurrent_streams(4_096)
}
