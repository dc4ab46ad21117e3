//! `synod proxy`.

use super::stop_signal;
use crate::logging::{LogFormat, start_logging};
use crate::loopback::LoopbackOptions;
use anyhow::Context;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;
use synod_api::proxy::{self, Endpoint, EndpointSource, Upstream};

/// How long `--wait` waits for the socket.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Example:\n  synod proxy --socket ./synod.sock --endpoint https://shop.example.com:7403 \\\n    --token-file token --ca-file ca.crt"
)]
pub(super) struct Options {
    /// Path of the socket for applications.
    #[arg(long, env = "SYNOD_SOCKET", default_value = "/run/synod/synod.sock", value_name = "PATH", value_parser = super::connect::parse_socket)]
    socket: PathBuf,
    /// The socket file's mode, in octal. Whoever can open the socket has the token's permissions.
    #[arg(long, env = "SYNOD_SOCKET_MODE", default_value = "0660", value_parser = super::run::parse_mode, value_name = "MODE")]
    socket_mode: u32,
    #[command(flatten)]
    loopback: LoopbackOptions,
    /// The log's client port. The name may resolve to several members; or list them, separated by commas.
    #[arg(long, env = "SYNOD_ENDPOINT", value_name = "https://HOST:PORT")]
    endpoint: Option<Endpoint>,
    /// A file that contains the endpoint. It takes precedence over --endpoint, and need not exist yet.
    #[arg(long, env = "SYNOD_ENDPOINT_FILE", value_name = "FILE")]
    endpoint_file: Option<PathBuf>,
    /// A file that contains the bearer token; read for each connection.
    #[arg(long, env = "SYNOD_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// A file that contains the log's CA bundle; read for each connection. Required for https.
    #[arg(long, env = "SYNOD_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The PaxosCluster, for error messages; set in pods with an injected proxy.
    #[arg(long, env = "SYNOD_PAXOS_CLUSTER", value_name = "NAMESPACE/NAME")]
    paxos_cluster: Option<String>,
    /// The proxy's zone. It prefers the members that run with the same --zone.
    #[arg(long, env = "SYNOD_ZONE", value_parser = super::run::parse_zone, value_name = "NAME")]
    zone: Option<String>,
    /// Do not serve, but wait until a proxy listens on the socket, for at most 30 s: for a postStart hook.
    #[arg(long)]
    wait: bool,
    /// The format of log lines.
    #[arg(long, env = "SYNOD_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    /// What is logged: error, warn, info, debug, or a list of targets and levels.
    #[arg(long, env = "SYNOD_LOG", default_value = "info", value_name = "FILTER")]
    log: String,
}

pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    let Options { socket, token_file, ca_file, paxos_cluster, .. } = options;
    if options.wait {
        let listening = async {
            while tokio::net::UnixStream::connect(&socket).await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let listening = tokio::time::timeout(WAIT_TIMEOUT, listening).await;
        return listening.with_context(|| format!("no proxy listens on {}", socket.display()));
    }
    let endpoint =
        options.endpoint_file.map(EndpointSource::File).or(options.endpoint.map(EndpointSource::Fixed));
    let endpoint =
        endpoint.context("name the log with --endpoint https://HOST:PORT, or with --endpoint-file")?;
    start_logging(options.log_format, &options.log)?;
    options.loopback.start(&socket, options.socket_mode).await?;
    let mut signal = Ok(());
    let stop = async { signal = stop_signal().await };
    let zone = options.zone.filter(|zone| !zone.is_empty());
    let upstream =
        Upstream { endpoint, token_file, ca_file, paxos_cluster, zone, last_addresses: Default::default() };
    proxy::serve(&socket, options.socket_mode, upstream, stop).await?;
    signal
}
