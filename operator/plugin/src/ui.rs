//! `kubectl synod ui`: serves the web UI on this machine. Each connection to a member is a `kubectl exec` of the sidecar's
//! relay, so the user needs no other permission than for `kubectl synod status`.

use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use clap::Args;
use parking_lot::Mutex;
use synod_ui::{Backend, Member, Port, Server, Stream};
use tokio::io::AsyncReadExt;

use super::{Cluster, PluginError, kubectl};
use synod_operator::model::names::{CONTAINER, PORT_HEALTH};

/// Age at which the list of pods is requested again.
const PODS_MAX_AGE: Duration = Duration::from_secs(5);
/// Delay after a failed `kubectl exec`, so that a pod that is down does not cost the API server a request each second.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Size of the buffer between kubectl and the server.
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug, Args)]
pub(super) struct Ui {
    #[command(flatten)]
    cluster: Cluster,

    /// The port of 127.0.0.1 to serve the page on [default: a free one]
    #[arg(long)]
    port: Option<u16>,

    /// Let the page retry and cancel jobs, and pause queues
    ///
    /// Each action is a new `kubectl exec` with your credentials. The member's audit log records it with your user name.
    #[arg(long)]
    allow_actions: bool,
}

impl Ui {
    /// The caller's name, as the API server has authenticated it.
    fn user_name(&self) -> Result<String, PluginError> {
        let name =
            self.cluster.kubectl.run(&["auth", "whoami", "-o", "jsonpath={.status.userInfo.username}"])?;
        if name.trim().is_empty() {
            return Err(PluginError::Rejected("--allow-actions needs your user name for the audit log, but `kubectl auth whoami` shows none".to_owned()));
        }
        Ok(name.trim().to_owned())
    }

    /// Serves until the process is ended.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let object = self.cluster.object()?;
        let namespace = object.namespace();
        let pods = PodList { names: self.cluster.pods()?, refresh_time: Some(Instant::now()) };
        let backend = Arc::new(PodBackend {
            title: format!("{namespace}/{}", self.cluster.name),
            cluster: self.cluster.clone(),
            kubectl_command: self
                .cluster
                .kubectl
                .portable_command(namespace)
                .map_err(|error| PluginError::Rejected(error.to_string()))?,
            actor: self.allow_actions.then(|| self.user_name()).transpose()?,
            pods: Arc::new(Mutex::new(pods)),
        });
        let serve = async {
            let server = Server::bind(self.port.unwrap_or(0)).await?;
            server.print_url(backend.actor())?;
            server.serve(backend, None).await
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let served = runtime.and_then(|runtime| runtime.block_on(serve));
        served.map(|()| String::new()).map_err(|error| PluginError::Rejected(error.to_string()))
    }
}

struct PodList {
    names: Vec<String>,
    /// `None` while a refresh is in flight.
    refresh_time: Option<Instant>,
}

struct PodBackend {
    title: String,
    actor: Option<String>,
    cluster: Cluster,
    /// The beginning of the commands that the page offers to copy.
    kubectl_command: Vec<String>,
    pods: Arc<Mutex<PodList>>,
}

#[async_trait]
impl Backend for PodBackend {
    fn title(&self) -> String {
        self.title.clone()
    }

    fn actor(&self) -> Option<&str> {
        self.actor.as_deref()
    }

    async fn members(&self) -> Vec<Member> {
        let mut pods = self.pods.lock();
        if pods.refresh_time.take_if(|time| time.elapsed() > PODS_MAX_AGE).is_some() {
            let (cluster, pods) = (self.cluster.clone(), self.pods.clone());
            tokio::task::spawn_blocking(move || {
                let names = cluster.pods();
                let mut pods = pods.lock();
                pods.refresh_time = Some(Instant::now());
                // If the API server is down, the old list stays, and each pod shows its own error.
                if let Ok(names) = names {
                    pods.names = names;
                }
            });
        }
        let member = |name: &String| {
            let mut command = self.kubectl_command.clone();
            command.extend(["exec", name.as_str(), "-c", CONTAINER, "--", "synod"].map(str::to_owned));
            Member { name: name.clone(), has_metrics: true, command, faults: None }
        };
        pods.names.iter().map(member).collect()
    }

    async fn connect(&self, pod: &str, port: Port) -> io::Result<Box<dyn Stream>> {
        let mut command = tokio::process::Command::new("kubectl");
        command.args(self.cluster.kubectl.flags());
        command.args(["exec", "--stdin", pod, "-c", CONTAINER, "--", "synod", "relay"]);
        if port == Port::Metrics {
            command.arg(format!("--metrics=127.0.0.1:{PORT_HEALTH}"));
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| io::Error::other(PluginError::NoKubectl(error)))?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (mut to_pod, mut from_pod) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        // The relay prints an empty line when it is ready.
        if from_pod.read_u8().await.is_err() {
            drop(to_pod);
            let output = child.wait_with_output().await?;
            tokio::time::sleep(RETRY_DELAY).await;
            return Err(io::Error::other(kubectl::failure(&output.stderr)));
        }
        let (stream, other_end) = tokio::io::duplex(BUFFER_BYTES);
        tokio::spawn(async move {
            let (mut requests, mut responses) = tokio::io::split(other_end);
            // When either side closes, kubectl is killed; the server sees the end of the stream.
            tokio::select! {
                _ = tokio::io::copy(&mut requests, &mut to_pod) => {}
                _ = tokio::io::copy(&mut from_pod, &mut responses) => {}
            }
            drop(child);
        });
        Ok(Box::new(stream))
    }
}
