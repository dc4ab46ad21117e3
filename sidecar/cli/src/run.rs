//! `synod run`.

use super::backup::BackupOptions;
use super::connect::{parse_cluster, parse_name};
use super::{stop_signal, units};
use crate::logging::{LogFormat, start_logging};
use crate::loopback::LoopbackOptions;
use anyhow::Context;
use clap::Args;
use rustix::process::{Signal, getppid};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use synod_api::{dev_clock, listen};
use synod_log::Settings;
use synod_member::maintenance::backup::ConfigSource;
use synod_member::maintenance::scrub;
use synod_member::space;
use synod_member::transport::PeerSource;
use synod_net::spans;
use synod_net::tls::TlsError;
use synod_server::{ClientPort, Config, Member, MemoryBudget, StartError};

/// How long a new pod waits for its certificate: the kubelet's view of a Secret may lag behind.
const CERTIFICATE_TIMEOUT: u32 = 120;

#[derive(Clone, Debug, Args)]
pub(super) struct Options {
    /// The data directory. An empty directory becomes a new member.
    #[arg(long, env = "SYNOD_DATA_DIR", default_value = "/data", value_name = "DIR")]
    data_dir: PathBuf,
    /// Path of the socket for applications; at most 107 bytes.
    #[arg(long, env = "SYNOD_SOCKET", default_value = "/run/synod/synod.sock", value_name = "PATH", value_parser = super::connect::parse_socket)]
    socket: PathBuf,
    /// The socket file's mode, in octal.
    #[arg(long, env = "SYNOD_SOCKET_MODE", default_value = "0660", value_parser = parse_mode, value_name = "MODE")]
    socket_mode: u32,
    #[command(flatten)]
    loopback: LoopbackOptions,
    /// User ids that may use the socket, `self` for this process's own; by default, all that can open it. A TCP connection has no
    /// user, so this excludes --loopback-port.
    #[arg(
        long,
        env = "SYNOD_ALLOWED_UIDS",
        value_delimiter = ',',
        value_parser = parse_uid,
        conflicts_with = "loopback_port",
        value_name = "UID"
    )]
    allowed_uids: Vec<u32>,
    /// Listen address for peers.
    #[arg(long, env = "SYNOD_PEER_LISTEN", default_value = "127.0.0.1:7400", value_name = "ADDRESS")]
    peer_listen: SocketAddr,
    /// Listen address of the admin service, for the operator. Without it, that service is only on the socket in the data directory.
    #[arg(long, env = "SYNOD_ADMIN_LISTEN", value_name = "ADDRESS")]
    admin_listen: Option<SocketAddr>,
    /// Listen address for remote clients: the proxy, and SDKs with SYNOD_ENDPOINT (docs/reference/remote-access.md).
    #[arg(long, env = "SYNOD_CLIENT_LISTEN", value_name = "ADDRESS")]
    client_listen: Option<SocketAddr>,
    /// A JSON file with the token issuers and grants of remote clients; reloaded when it changes. Without it, they need no
    /// token, which is allowed only on loopback or with --insecure.
    #[arg(long, env = "SYNOD_ACCESS_FILE", requires = "client_listen", value_name = "FILE")]
    access_file: Option<PathBuf>,
    /// This member's zone. Proxies prefer the members in their own.
    #[arg(long, env = "SYNOD_ZONE", value_parser = parse_zone, value_name = "NAME")]
    zone: Option<String>,
    /// Listen address for /startupz, /readyz, /livez and /metrics.
    #[arg(long, env = "SYNOD_HEALTH_LISTEN", value_name = "ADDRESS")]
    health_listen: Option<SocketAddr>,
    /// This member's name, for people and for its certificate: the pod's name.
    #[arg(long, env = "SYNOD_NAME", default_value = "synod", value_parser = parse_name, value_name = "NAME")]
    name: String,
    /// The pod's Kubernetes namespace. Peers in other namespaces are rejected, and a volume that was restored from another
    /// one serves nothing until it is recovered as a new log.
    #[arg(long, env = "SYNOD_NAMESPACE", value_parser = parse_name, value_name = "NAME")]
    namespace: Option<String>,
    /// The address advertised to peers; by default the listen address.
    #[arg(
        long,
        env = "SYNOD_ADVERTISE",
        default_value = "",
        hide_default_value = true,
        value_name = "HOST:PORT"
    )]
    advertise: String,
    /// Dial peers from this address of the host, if it has several.
    #[arg(long, env = "SYNOD_DIAL_FROM", value_name = "ADDRESS")]
    dial_from: Option<IpAddr>,
    /// For `synod dev`: the number with which connections to peers begin.
    #[arg(long, hide = true)]
    dev_number: Option<u8>,
    /// A file with the peers' addresses, one a line; read again when it changes.
    #[arg(long, env = "SYNOD_PEERS_FILE", value_name = "FILE")]
    peers_file: Option<PathBuf>,
    /// A peer's address; may be given several times. Listing this member's own address is harmless.
    #[arg(long = "peer", env = "SYNOD_PEERS", value_delimiter = ',', value_name = "HOST:PORT")]
    peers: Vec<String>,
    /// Certificates: ca.crt, and NAME.crt and NAME.key or tls.crt and tls.key. Without it traffic between members is not encrypted.
    #[arg(long, env = "SYNOD_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// Without certificates, let the admin, peer and client ports listen elsewhere than on loopback: anyone who reaches them
    /// can read the log and change the cluster.
    #[arg(long, env = "SYNOD_INSECURE")]
    insecure: bool,
    /// Do not start on a disk of another cluster.
    #[arg(long, env = "SYNOD_CLUSTER_ID", value_parser = parse_cluster, value_name = "UUID")]
    cluster_id: Option<synod_log::ClusterId>,
    /// Reject appends while less than this many bytes are free on the disk. By default a quarter of the disk, from 16 to
    /// 64 MiB.
    #[arg(long, env = "SYNOD_DISK_RESERVE", value_name = "SIZE", value_parser = units::parse_bytes)]
    disk_reserve: Option<u64>,
    #[command(flatten)]
    limits: ClientLimits,
    /// Interval between scrubs of the whole log, which find and repair corruption, such as 6h.
    #[arg(long, env = "SYNOD_SCRUB_EVERY", default_value = "6h", value_name = "DURATION", value_parser = units::parse_positive)]
    scrub_every: Duration,
    /// Rate limit of the scrubber, in MiB per second.
    #[arg(long, env = "SYNOD_SCRUB_RATE", default_value_t = 16, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    scrub_rate: u64,
    /// Stop when this process ends; it must be the one that started this member.
    #[arg(long, value_name = "PID")]
    end_with: Option<i32>,
    /// Let `synod dev`, which has this directory, advance the clocks.
    #[arg(long, hide = true, requires = "end_with", value_name = "DIR")]
    dev_clock: Option<PathBuf>,
    /// Send spans of traced requests to this collector, by OTLP over gRPC without TLS. The caller decides whether a request is
    /// traced (docs/operate/monitor.md).
    #[arg(long, env = "SYNOD_OTLP_ENDPOINT", value_name = "http://HOST:4317")]
    otlp_endpoint: Option<String>,
    /// Also read the format level that exists only in tests, as the next version would. A release rejects this.
    #[arg(long, env = "SYNOD_TEST_FORMAT_LEVEL", hide = true)]
    test_format_level: bool,
    /// The format of log lines.
    #[arg(long, env = "SYNOD_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    /// What is logged: error, warn, info, debug, or a list of targets and levels.
    #[arg(long, env = "SYNOD_LOG", default_value = "info", value_name = "FILTER")]
    log: String,
    /// A JSON file with the settings of the backup, instead of --backup; reloaded when it changes (docs/reference/backup.md).
    #[arg(
        long,
        env = "SYNOD_BACKUP_FILE",
        conflicts_with = "backup",
        value_name = "FILE",
        help_heading = "Backup"
    )]
    backup_file: Option<PathBuf>,
    #[command(flatten)]
    archive: BackupOptions,
}

/// An empty name is valid, and means no zone: Kubernetes sets that for a pod without the label.
pub(super) fn parse_zone(text: &str) -> Result<String, &'static str> {
    let is_valid = text.len() <= 63 && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid
        .then(|| text.to_owned())
        .ok_or("write at most 63 ASCII characters without spaces, such as eu-west-1a")
}

pub(super) fn parse_mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| "a mode has up to four octal digits, for instance 0660".to_owned())
}

fn parse_uid(text: &str) -> Result<u32, String> {
    match text {
        "self" => Ok(rustix::process::geteuid().as_raw()),
        _ => text.parse().map_err(|_| "write a number, or `self` for this process's user".to_owned()),
    }
}

/// The default of `--max-subscriptions`.
const MAX_SUBSCRIPTIONS: u32 = 1_024;

// The options that `dev` passes on to its members.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct ClientLimits {
    /// How many subscriptions and role watches a member serves on its socket, and again on its client port.
    #[arg(long, env = "SYNOD_MAX_SUBSCRIPTIONS", value_name = "N", default_value_t = MAX_SUBSCRIPTIONS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) max_subscriptions: u32,
    /// The memory of a member's caches, at least 8MiB. Most of it holds recently loaded streams. A busy member needs about
    /// 100 MiB beside it.
    #[arg(long, env = "SYNOD_MEMORY_BUDGET", value_name = "SIZE", default_value = "64MiB", value_parser = parse_memory_budget)]
    pub(super) memory_budget: MemoryBudget,
}

fn parse_memory_budget(text: &str) -> Result<MemoryBudget, String> {
    MemoryBudget::new(units::parse_bytes(text)?).map_err(|error| error.to_string())
}

impl Options {
    fn config(self) -> anyhow::Result<Config> {
        let fixed = self.archive.config()?.map(|config| ConfigSource::Fixed(Box::new(config)));
        let backup = fixed.or(self.backup_file.map(ConfigSource::File)).unwrap_or_default();
        let disk_reserve = self.disk_reserve.unwrap_or_else(|| space::default_reserve(&self.data_dir));
        let readable_level =
            if self.test_format_level { Settings::TEST_FORMAT_LEVEL } else { Settings::FORMAT_LEVEL };
        anyhow::ensure!(
            readable_level <= Settings::MAX_FORMAT_LEVEL,
            "only a development build has the test format level: remove --test-format-level"
        );
        Ok(Config {
            data_dir: self.data_dir,
            socket: self.socket,
            socket_mode: self.socket_mode,
            allowed_uids: self.allowed_uids,
            peer_listen: self.peer_listen,
            admin_listen: self.admin_listen,
            health_listen: self.health_listen,
            client_port: self.client_listen.map(|address| ClientPort {
                address,
                access_file: self.access_file,
                zone: self.zone.filter(|zone| !zone.is_empty()),
            }),
            name: self.name,
            namespace: self.namespace.unwrap_or_default(),
            advertise: self.advertise,
            dial_from: self.dial_from,
            dev_number: self.dev_number,
            peers: PeerSource::new(self.peers, self.peers_file),
            tls_dir: self.tls_dir,
            insecure: self.insecure,
            cluster: self.cluster_id,
            disk_reserve,
            max_subscriptions: self.limits.max_subscriptions,
            memory_budget: self.limits.memory_budget,
            readable_level,
            scrub: scrub::Options { every: self.scrub_every, rate: self.scrub_rate << 20 },
            backup,
        })
    }
}

pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    start_logging(options.log_format, &options.log)?;
    let parent = options.end_with;
    if let Some(parent) = parent {
        exit_with_parent(parent)?;
    }
    let exporting = match &options.otlp_endpoint {
        Some(endpoint) => Some(spans::export(endpoint, &options.name).context("cannot send spans")?),
        None => None,
    };
    let mut dev_socket = None;
    if let Some(dir) = &options.dev_clock {
        // The socket comes first, so that no later change of the offset is missed.
        let (listener, _) = listen::listen_unix(&dev_clock::socket_path(dir, &options.name), 0o600).await?;
        dev_clock::load_offset(dir).context("cannot read the offset of the clock")?;
        dev_socket = Some((listener, dir.clone()));
    }
    options.loopback.start(&options.socket, options.socket_mode).await?;
    let config = options.config()?;
    let mut stop = std::pin::pin!(stop_signal());
    let starting = start(&config);
    let mut member = tokio::select! {
        member = starting => member?,
        signal = &mut stop => return signal,
    };
    if let Some((listener, dir)) = dev_socket {
        tokio::spawn(dev_clock::serve(listener, dir, member.shared().clone()));
    }
    tracing::info!(socket = %config.socket.display(), peers = %member.peer_address(), "serving");
    tokio::select! {
        failed = member.failed() => {
            // The disk or the core: what is open must not be used any more.
            failed?;
            anyhow::bail!("the member ended by itself");
        }
        signal = &mut stop => signal?,
    }
    tracing::info!("stopping");
    // The members of a dev cluster stop together: none is left to lead.
    if parent.is_none() {
        member.leader_transfer().await;
    }
    member.stop().await;
    if let Some(exporting) = exporting {
        exporting.end().await;
    }
    Ok(())
}

/// Arranges for SIGTERM when the parent process exits.
fn exit_with_parent(parent: i32) -> anyhow::Result<()> {
    let is_alive = move || getppid().is_some_and(|id| id.as_raw_nonzero().get() == parent);
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::TERM))
        .context("cannot watch the parent process")?;
    // It may have ended before.
    anyhow::ensure!(is_alive(), "process {parent} is not the one that started this member, or has ended");
    #[cfg(not(target_os = "linux"))]
    std::thread::spawn(move || {
        while is_alive() {
            std::thread::sleep(Duration::from_secs(1));
        }
        rustix::process::kill_process(rustix::process::getpid(), Signal::TERM)
    });
    Ok(())
}

async fn start(config: &Config) -> Result<Member, StartError> {
    for attempt in 0..CERTIFICATE_TIMEOUT {
        match Member::start(config.clone()).await {
            Err(StartError::Tls(error @ TlsError::File { .. })) => {
                if attempt == 0 {
                    tracing::warn!(%error, "waiting for the certificate");
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            other => return other,
        }
    }
    Member::start(config.clone()).await
}
