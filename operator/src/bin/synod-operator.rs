//! The operator's executable: leader election, the controllers, and the health endpoints.
#![forbid(unsafe_code)]

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};
use kube::{Client, Config};
use synod_operator::context::metrics::Metrics;
use synod_operator::context::{Context, Settings};
use synod_operator::process::election::{Elector, LeaseRole, PERIOD};
use synod_operator::process::{check, http};
use synod_operator::{controller, manifests};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, info};
use tracing_subscriber::EnvFilter;

#[cfg(panic = "abort")]
compile_error!(
    "build the operator with `--profile operator`: a panic must end one reconcile, not those of all clusters"
);

/// Runs PaxosClusters: replicated logs whose members live in the pods of a StatefulSet.
///
/// In a cluster it is started by its Deployment and finds the API server by itself; outside it uses
/// your kubeconfig.
#[derive(Parser)]
#[command(name = "synod-operator", version)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,

    /// Image of the sidecar for clusters whose spec names none
    #[arg(long, env = "SYNOD_SIDECAR_IMAGE", default_value = manifests::SIDECAR_IMAGE)]
    sidecar_image: String,

    /// Pull secrets for members whose template names none; each namespace needs its own copy
    #[arg(long, env = "SYNOD_PULL_SECRETS", value_delimiter = ',')]
    pull_secrets: Vec<String>,

    /// DNS domain of the Kubernetes cluster
    #[arg(long, env = "SYNOD_CLUSTER_DOMAIN", default_value = "cluster.local")]
    cluster_domain: String,

    /// Namespaces to watch, separated by commas; none: all namespaces
    #[arg(long, env = "SYNOD_WATCH_NAMESPACES", value_delimiter = ',')]
    watch_namespaces: Vec<String>,

    /// Maximum number of clusters that are rolled at once after an operator upgrade
    #[arg(long, env = "SYNOD_MAX_ROLLOUTS", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    max_rollouts: u16,

    /// Address of /healthz, /readyz and /metrics
    #[arg(long, env = "SYNOD_HTTP_LISTEN", default_value = "[::]:8080")]
    http_listen: SocketAddr,

    /// Namespace of the Lease for leader election
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    lease_namespace: String,

    /// Name of the lease
    #[arg(long, env = "SYNOD_LEASE_NAME", default_value = "synod-operator")]
    lease_name: String,

    /// Name of this process in the lease; default: the pod's name and a random part
    #[arg(long, env = "SYNOD_IDENTITY")]
    identity: Option<String>,

    /// Log format
    #[arg(long, env = "SYNOD_LOG_FORMAT", value_enum, default_value_t = LogFormat::Json)]
    log_format: LogFormat,
}

impl Arguments {
    fn settings(&self) -> Settings {
        Settings {
            sidecar_image: self.sidecar_image.clone(),
            pull_secrets: self.pull_secrets.clone(),
            cluster_domain: self.cluster_domain.clone(),
            namespaces: self.watch_namespaces.iter().filter(|name| !name.is_empty()).cloned().collect(),
            max_rollouts: usize::from(self.max_rollouts),
            lease: format!("{}/{}", self.lease_namespace, self.lease_name),
        }
    }
}

#[derive(Subcommand)]
enum Command {
    /// Print the CustomResourceDefinitions as YAML
    Crd,
    /// Print the installation manifests as YAML
    Install,
    /// Check that an operator holds the lease and that PaxosClusters are served
    Check,
}

#[derive(Clone, Copy, ValueEnum)]
enum LogFormat {
    /// One JSON object per line
    Json,
    /// For users
    Text,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match &arguments.command {
        Some(Command::Crd) => return print(&manifests::crd()),
        Some(Command::Install) => return print(&manifests::install()),
        Some(Command::Check) | None => {}
    }
    logging(arguments.log_format);
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            error!(%error, "the runtime cannot be started");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(run(arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            error!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn print(text: &str) -> ExitCode {
    use std::io::Write;
    // A closed pipe is normal: `head`, for one, stops reading when it has enough.
    let _ = std::io::stdout().write_all(text.as_bytes());
    ExitCode::SUCCESS
}

fn logging(format: LogFormat) {
    let filter =
        EnvFilter::try_from_env("SYNOD_LOG").unwrap_or_else(|_| EnvFilter::new("info,kube_client=warn"));
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // Reporting a failed write of a log line to the same stream would panic.
    let builder = builder.log_internal_errors(false);
    match format {
        LogFormat::Json => {
            builder.json().flatten_event(true).with_current_span(true).with_span_list(false).init()
        }
        LogFormat::Text => builder.init(),
    }
}

/// Runs until SIGTERM, SIGINT or the loss of the lease.
async fn run(arguments: Arguments) -> Result<(), String> {
    let client = connect().await?;
    let settings = arguments.settings();
    if arguments.command.is_some() {
        info!(
            "{}",
            check::run(client, &settings.namespaces, &arguments.lease_namespace, &arguments.lease_name)
                .await?
        );
        return Ok(());
    }
    let metrics = Arc::new(Metrics::new());
    let (stop, stopping) = watch::channel(false);
    let (ready, is_ready) = watch::channel(false);
    let server =
        tokio::spawn(http::serve(arguments.http_listen, Arc::clone(&metrics), is_ready, stopping.clone()));

    info!(version = env!("CARGO_PKG_VERSION"), image = settings.sidecar_image, namespaces = ?settings.namespaces, "starts");
    let identity = arguments.identity.unwrap_or_else(identity);
    let mut elector =
        Elector::new(client.clone(), &arguments.lease_namespace, &arguments.lease_name, identity);
    let mut shutdown =
        std::pin::pin!(shutdown_signal().map_err(|e| format!("cannot install a signal handler: {e}"))?);
    let mut controllers = None;
    let mut interval = tokio::time::interval(PERIOD);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let result = loop {
        tokio::select! {
            () = &mut shutdown => break Ok(()),
            _ = interval.tick() => {}
        }
        let current = elector.attempt().await;
        if elector.has_connected() {
            ready.send_replace(true);
        }
        metrics.set_leader(current == LeaseRole::Leader);
        match (current, &controllers) {
            (LeaseRole::Leader, None) => {
                info!("acquired the lease; starting the controllers");
                let ctx = Arc::new(Context::new(client.clone(), settings.clone(), Arc::clone(&metrics)));
                controllers = Some(tokio::spawn(controller::run(ctx, stopping.clone())));
            }
            (LeaseRole::Follower, Some(_)) => {
                // Steps may be in flight, and only exiting the process guarantees that none continues.
                break Err("lost the lease; exiting to restart as a follower".to_owned());
            }
            _ => {}
        }
        // The controllers end only when they are stopped, or by a panic outside a reconcile.
        if controllers.as_ref().is_some_and(JoinHandle::is_finished) {
            break Err("the controllers stopped because of a bug; exiting to restart".to_owned());
        }
        if server.is_finished() {
            break Err(format!("cannot listen on {}: choose another --http-listen", arguments.http_listen));
        }
    };
    stop.send_replace(true);
    if result.is_ok() {
        info!("stops");
        if let Some(controllers) = controllers {
            // Let running reconciles finish; the next operator does whatever is left.
            let _ = tokio::time::timeout(Duration::from_secs(10), controllers).await;
        }
        elector.release().await;
    }
    result
}

/// Completes at the first SIGTERM or SIGINT.
fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

async fn connect() -> Result<Client, String> {
    let mut config = Config::infer().await.map_err(|e| {
        format!("cannot find the API server ({e}): run in a pod with a service account, or set KUBECONFIG")
    })?;
    // A blocked eviction (429) must reach the controller, not be retried by the client. The controller retries failures
    // itself, after fresh reads.
    config.default_retry = false;
    config.connect_timeout = Some(Duration::from_secs(5));
    // A control-plane node that loses power closes no connection. A live server ends each watch within this time.
    config.read_timeout = Some(Duration::from_secs(300));
    config.reset_reader_on_write = true;
    Client::try_from(config).map_err(|e| format!("the API server cannot be used: {e}"))
}

/// The pod's name and a random part, since a restarted container must not pass for its predecessor.
fn identity() -> String {
    let host = std::env::var("POD_NAME").unwrap_or_else(|_| "synod-operator".into());
    let random = uuid::Uuid::new_v4().simple().to_string();
    format!("{host}_{}", &random[..8])
}
