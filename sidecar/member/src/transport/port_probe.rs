//! Finds out whether anything still listens where a connection to a peer broke: a killed process resets its
//! connections and refuses new ones at once, while a lost node or a cut link does not respond at all.

use super::connection::connect_tcp;
use super::timeouts::Packets;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Pauses before the attempts. A dying process may close its connections a moment before its listener.
const ATTEMPT_DELAYS: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(5), Duration::from_millis(20), Duration::from_millis(60)];
/// Timeout of one attempt: longer than a round trip around the world.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether `remote` refuses connections from this member, which dials from the address `from`.
pub(super) async fn is_refused(remote: SocketAddr, from: Option<IpAddr>) -> bool {
    for pause in ATTEMPT_DELAYS {
        tokio::time::sleep(pause).await;
        match tokio::time::timeout(PROBE_TIMEOUT, connect_tcp(remote, from, Packets::Full)).await {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return true,
            // A listener that is about to close still accepts, or resets what it had accepted.
            Ok(Ok(_)) => {}
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionReset => {}
            Ok(Err(_)) | Err(_) => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn only_a_closed_port_refuses() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert!(!is_refused(address, None).await);
        drop(listener);
        assert!(is_refused(address, None).await);
        assert!(is_refused(address, Some("127.0.0.1".parse().unwrap())).await);
        // A local address of the other family does not prevent the check.
        assert!(is_refused(address, Some("::1".parse().unwrap())).await);
    }

    /// A dying process may close its listener after its connections.
    #[tokio::test]
    async fn listener_may_close_after_its_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let first = async {
            let accepted = listener.accept().await.unwrap();
            drop(listener);
            drop(accepted);
        };
        let (refused, ()) = tokio::join!(is_refused(address, None), first);
        assert!(refused);
    }
}
