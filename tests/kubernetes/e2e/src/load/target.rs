//! Where the program `journal` runs to reach the member of a pod.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use synod_cluster::images::{self, Profile};
use synod_cluster::{Exec, Result};

use crate::TestCluster;

/// The pod that a writer appends to, and where the writer runs.
#[derive(Debug, Clone)]
pub struct Target {
    /// The Kubernetes cluster.
    pub cluster: TestCluster,
    /// The pod's namespace.
    pub namespace: String,
    /// The pod, which may be replaced by another one with the same name.
    pub pod: String,
    /// The application's container, which contains the program `journal`. Without one, the program runs on this machine and
    /// connects to the socket in the sidecar's container.
    pub container: Option<String>,
}

/// A command that runs `journal`.
pub(super) struct Journal {
    pub(super) command: Command,
    /// Sends it SIGTERM, if it runs in a container.
    pub(super) terminate: Option<Command>,
    /// The root directory of the sidecar's container, if it runs on this machine. It is gone when that container has ended.
    pub(super) sidecar: Option<PathBuf>,
}

impl Target {
    /// Prepares to run `journal` with these arguments. Fails if the container does not run.
    pub(super) fn journal(&self, args: &[&str]) -> Result<Journal> {
        let Target { cluster, namespace, pod, container } = self;
        let mut journal = match container {
            Some(container) => {
                let args = [&["journal"], args].concat();
                let Exec { command, terminate } = cluster.exec(namespace, pod, container, &args)?;
                Journal { command, terminate: Some(terminate), sidecar: None }
            }
            None => {
                let sidecar = cluster.local().container(namespace, pod, "synod")?;
                let mut command = Command::new(images::program_path(&crate::root(), "journal", Profile::Dev));
                command.args(args).env("SYNOD_SOCKET", sidecar.socket());
                Journal { command, terminate: None, sidecar: Some(sidecar.root()) }
            }
        };
        journal.command.stdin(Stdio::null());
        Ok(journal)
    }
}
