//! Why a member does not start, or ends.

use std::net::SocketAddr;
use synod_api::listen::ListenError;
use synod_member::replica::driver::Fatal;
use synod_member::storage::StorageError;
use synod_net::tls::TlsError;

/// Reasons why a member fails to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The disk cannot be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The core failed.
    #[error(transparent)]
    Fatal(#[from] Fatal),
    /// An address or socket cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The member joined a cluster while a log was restored for it.
    #[error("this member joined a cluster during a restore: the restored log is discarded")]
    Joined,
    /// The member voted while it was recovered from the loss of its quorum.
    #[error(
        "this member voted while its log was being recovered, so there is a quorum: the log stays as it was"
    )]
    Voted,
    /// The client port would accept anyone.
    #[error(
        "anyone who reaches {0} could use the log: give --access-file, listen on 127.0.0.1, or pass --insecure"
    )]
    AnonymousClients(SocketAddr),
    /// A port would be open to everyone.
    #[error(
        "the {port} port would be open to everybody on {address}: give --tls-dir, listen on 127.0.0.1, \
         or pass --insecure if the network is protected by other means"
    )]
    OpenPort {
        /// `admin`, `peer` or `client`.
        port: &'static str,
        /// Address of the port.
        address: SocketAddr,
    },
}
