//! The proxy: a member's socket in any pod (docs: reference/remote-access.md, "The proxy").
//!
//! For each connection to its socket it opens one tunnel to a member, and then only copies bytes. It never retries, merges or
//! caches, so it cannot duplicate or lose anything: to a client, its failure looks like a member's restart.

mod dial;
mod fallback;

pub use dial::{Endpoint, EndpointSource, LastAddresses, Upstream};

use crate::listen::{self, ListenError};
use fallback::FailedAttempt;
use parking_lot::Mutex;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use synod_proto::v1::{Failure, Reason, Resource};
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// Largest number of tunnels. Further connections get an error.
const MAX_TUNNELS: usize = 256;
/// Largest number of connections, including those that get that error; further ones wait in the socket's backlog.
const MAX_CONNECTIONS: usize = 2 * MAX_TUNNELS;
/// Time for the member's last response after it has stopped reading.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after a failed accept, which is most likely for lack of descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(50);

struct Proxy {
    upstream: Upstream,
    tunnels: Semaphore,
    /// The last logged reason why no tunnel can be opened; empty while tunnels open.
    logged_error: Mutex<String>,
}

/// Serves the socket at `path`, with the file mode `mode`, until `end` resolves.
///
/// # Errors
/// If it cannot listen there. An unreachable log is no error: requests then fail with the cause.
pub async fn serve(
    path: &Path,
    mode: u32,
    upstream: Upstream,
    end: impl Future<Output = ()>,
) -> Result<(), ListenError> {
    let (listener, file) = listen::listen_unix(path, mode).await?;
    tracing::info!(socket = %path.display(), "serving");
    let proxy =
        Arc::new(Proxy { upstream, tunnels: Semaphore::new(MAX_TUNNELS), logged_error: Mutex::default() });
    let (permits, mut connections) = (Arc::new(Semaphore::new(MAX_CONNECTIONS)), JoinSet::new());
    let accept = async {
        while let Ok(permit) = permits.clone().acquire_owned().await {
            while connections.try_join_next().is_some() {}
            match listener.accept().await {
                Ok((client, _)) => {
                    let proxy = proxy.clone();
                    connections.spawn(async move {
                        proxy.forward(client).await;
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_DELAY).await;
                }
            }
        }
    };
    tokio::select! {
        () = accept => {}
        () = end => {}
    }
    file.remove();
    Ok(())
}

/// Resolves when the client has closed its connection, without reading what it has sent.
async fn wait_for_hangup(client: &UnixStream) -> io::Result<()> {
    // A duplicate has its own readiness, so clearing it does not hide the unread bytes from the tunnel.
    let duplicate = UnixStream::from_std(client.as_fd().try_clone_to_owned()?.into())?;
    while !duplicate.ready(Interest::READABLE).await?.is_read_closed() {
        drop(duplicate.try_io(Interest::READABLE, || Err::<(), _>(io::ErrorKind::WouldBlock.into())));
    }
    Ok(())
}

impl Proxy {
    async fn forward(&self, mut client: UnixStream) {
        let permit = self.tunnels.try_acquire();
        let full = || format!("{MAX_TUNNELS} connections to the proxy are open already: close some");
        // Read before the attempt, so that a replacement during the attempt is noticed too.
        let token = self.upstream.token().await.ok().flatten();
        let tunnel = match &permit {
            Ok(_) => tokio::select! {
                tunnel = self.upstream.open_tunnel() => tunnel,
                Ok(()) = wait_for_hangup(&client) => return,
            },
            Err(_) => Err(Failure::new(Reason::NoCapacity.of(Resource::Connection), full()).into()),
        };
        let error = tunnel.as_ref().err().map(|failure| failure.message.clone()).unwrap_or_default();
        if std::mem::replace(&mut *self.logged_error.lock(), error.clone()) != error {
            match tunnel.is_ok() {
                true => tracing::info!("the log is reachable again"),
                false => tracing::warn!(error, "cannot open a tunnel to the log"),
            }
        }
        let (mut from_member, mut to_member) = match tunnel {
            Ok(tunnel) => tokio::io::split(tunnel),
            Err(failure) => {
                drop(permit);
                let attempt = FailedAttempt { failure: *failure, upstream: self.upstream.clone(), token };
                return fallback::serve(client, attempt).await;
            }
        };
        let (mut from_client, mut to_client) = client.split();
        // If one side closes, so does the other. Only the client knows what it may send again.
        let upstream = async {
            let ended = tokio::io::copy(&mut from_client, &mut to_member).await;
            if ended.is_err() {
                tokio::time::sleep(LAST_RESPONSE_TIMEOUT).await;
            }
            ended
        };
        let ended = tokio::select! {
            ended = upstream => ended,
            ended = tokio::io::copy(&mut from_member, &mut to_client) => ended,
        };
        tracing::debug!(?ended, "a tunnel closed");
    }
}
