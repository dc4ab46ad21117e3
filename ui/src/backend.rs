//! What the server needs from the program that runs it: the members, and connections to them.

use async_trait::async_trait;
use serde::Serialize;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection to a member.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// An HTTP server of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The socket of the client API.
    Api,
    /// The health port, which serves `/metrics`.
    Metrics,
}

/// A member that the backend can connect to.
#[derive(Clone, Debug, Serialize)]
pub struct Member {
    /// Its name in the backend, such as that of its pod: letters, digits, `-` and `.`.
    pub name: String,
    /// Whether [`Port::Metrics`] can be reached.
    pub has_metrics: bool,
    /// The words that run `synod` against it, for the commands that a read-only page offers to copy.
    pub command: Vec<String>,
    /// Its injected faults; `None` outside a dev cluster.
    pub faults: Option<FaultState>,
}

/// The faults that were injected into a member.
#[derive(Clone, Debug, Serialize)]
pub struct FaultState {
    /// The state of its process: `running`, `paused` or `stopped`.
    pub process: &'static str,
    /// Whether its links to the other members are cut.
    pub is_cut: bool,
    /// The delay of its links each way, in milliseconds.
    pub slow_ms: u128,
}

/// The way to a cluster's members.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Returns the name of the cluster, for the page's header.
    fn title(&self) -> String;

    /// Returns the id of the only log that may be shown. A member of another log then rejects each request.
    fn log_id(&self) -> Option<&str> {
        None
    }

    /// Returns the person for whom the page may change jobs and queues, as the members' audit logs will name them; `None`
    /// unless they have asked for that.
    fn actor(&self) -> Option<&str> {
        None
    }

    /// Returns the current members. It is called for each request of the page, so it must not wait for the network.
    async fn members(&self) -> Vec<Member>;

    /// Opens a connection to one of [`Backend::members`]. The page shows the text of the error.
    async fn connect(&self, member: &str, port: Port) -> io::Result<Box<dyn Stream>>;
}

/// A fault of a member, or its end. The names are those of the subcommands of `synod dev`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Fault {
    /// Kills its process.
    Kill,
    /// Starts its process.
    Start,
    /// Suspends its process.
    Pause,
    /// Resumes its process.
    Resume,
    /// Cuts its links to the other members.
    Cut,
    /// Restores its links.
    Heal,
}

/// The fault controls of a dev cluster.
#[async_trait]
pub trait FaultInjector: Send + Sync {
    /// Injects a fault. The page shows the text of the error.
    async fn inject(&self, member: &str, fault: Fault) -> Result<(), String>;
}
