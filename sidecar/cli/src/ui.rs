//! `synod ui`, and `synod relay`, which connects `kubectl synod ui` to a member.

use super::connect::{Socket, Target};
use super::stop_signal;
use async_trait::async_trait;
use clap::Args;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use synod_api::proxy::{self, EndpointSource, Upstream};
use synod_client::Consistency;
use synod_ui::{Backend, Member, Port, Server, Stream};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Stdin, Stdout};
use tokio::net::{TcpStream, UnixStream};

/// Timeout of the request that checks the connection at the start.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Args)]
pub(super) struct Options {
    #[command(flatten)]
    socket: Socket,
    /// The port of 127.0.0.1 to serve the page on. Default: a free one.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// The member's health port, from its --health-listen. The page needs it to show latencies, the size of the data and the
    /// backup.
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<String>,
}

/// The addresses of one member.
pub(super) struct Addresses {
    pub(super) socket: PathBuf,
    /// `HOST:PORT` of its health port.
    pub(super) metrics: Option<String>,
}

impl Addresses {
    pub(super) async fn connect(&self, port: Port) -> io::Result<Box<dyn Stream>> {
        let explain = |address: &dyn std::fmt::Display, error: io::Error| {
            io::Error::new(error.kind(), format!("cannot connect to {address}: {error}"))
        };
        if port == Port::Api {
            let stream = UnixStream::connect(&self.socket).await;
            return Ok(Box::new(stream.map_err(|error| explain(&self.socket.display(), error))?));
        }
        let address = self.metrics.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        Ok(Box::new(TcpStream::connect(address).await.map_err(|error| explain(address, error))?))
    }
}

/// A cluster, as one socket shows it.
struct SocketBackend {
    title: String,
    log_id: Option<String>,
    command: Vec<String>,
    addresses: Addresses,
}

#[async_trait]
impl Backend for SocketBackend {
    fn title(&self) -> String {
        self.title.clone()
    }

    fn log_id(&self) -> Option<&str> {
        self.log_id.as_deref()
    }

    async fn members(&self) -> Vec<Member> {
        vec![Member {
            name: "member".to_owned(),
            has_metrics: self.addresses.metrics.is_some(),
            command: self.command.clone(),
            faults: None,
        }]
    }

    async fn connect(&self, _: &str, port: Port) -> io::Result<Box<dyn Stream>> {
        self.addresses.connect(port).await
    }
}

/// An argument of `env`. The path is absolute, because the user may paste the command in any directory.
fn assign_path(variable: &str, path: &Path) -> io::Result<String> {
    Ok(format!("{variable}={}", std::path::absolute(path)?.display()))
}

pub(super) async fn run(Options { socket, port, metrics }: Options) -> anyhow::Result<()> {
    let client = socket.client(CHECK_TIMEOUT)?;
    // The status, because the page is also for a member that is not active. Only a read checks --log-id.
    synod_client::wire::status(&client).await.map_err(|error| socket.explain(error))?;
    let log_id = socket.log_id().map(|id| id.to_string());
    if log_id.is_some() {
        client.tail(Consistency::Sequential).await?;
    }
    client.close().await;
    let server = Server::bind(port.unwrap_or(0)).await?;
    let (token_file, ca_file) = socket.credential_files();
    let mut command = vec!["env".to_owned()];
    match socket.target() {
        Target::Socket(path) => command.push(assign_path("SYNOD_SOCKET", &path)?),
        Target::Endpoint(endpoint) => {
            command.push(format!("SYNOD_ENDPOINT={endpoint}"));
            command
                .extend(token_file.as_ref().map(|path| assign_path("SYNOD_TOKEN_FILE", path)).transpose()?);
            command.extend(ca_file.as_ref().map(|path| assign_path("SYNOD_CA_FILE", path)).transpose()?);
        }
    }
    command.push("synod".to_owned());
    let serve = async move |title: String, socket: PathBuf| -> anyhow::Result<()> {
        let backend =
            Arc::new(SocketBackend { title, log_id, command, addresses: Addresses { socket, metrics } });
        server.print_url(None)?;
        tokio::select! {
            served = server.serve(backend, None) => Ok(served?),
            signal = stop_signal() => signal,
        }
    };
    let title = match socket.target() {
        Target::Socket(path) => return serve(path.display().to_string(), path).await,
        Target::Endpoint(endpoint) => endpoint,
    };
    // A proxy on a private socket adds TLS and the token, as it does for an application.
    let endpoint = EndpointSource::Fixed(title.parse().map_err(anyhow::Error::msg)?);
    let upstream = Upstream {
        endpoint,
        token_file,
        ca_file,
        paxos_cluster: None,
        zone: None,
        last_addresses: Default::default(),
    };
    let directory = tempfile::Builder::new().prefix("synod-ui-").tempdir()?;
    let path = directory.path().join("synod.sock");
    let mut result = Ok(());
    proxy::serve(&path, 0o600, upstream, async { result = serve(title, path.clone()).await }).await?;
    result
}

#[derive(Clone, Debug, Args)]
pub(super) struct RelayOptions {
    /// The member's socket.
    #[arg(long, env = "SYNOD_SOCKET", default_value = super::connect::DEFAULT_SOCKET, value_name = "PATH", value_parser = super::connect::parse_socket)]
    socket: PathBuf,
    /// Relay the metrics of this health port instead of the socket.
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<String>,
}

/// Prints an empty line when it is ready, and then serves one HTTP connection on standard input and output.
pub(super) async fn relay(RelayOptions { socket, metrics }: RelayOptions) -> anyhow::Result<()> {
    let (mut input, mut output) = (tokio::io::stdin(), tokio::io::stdout());
    let addresses = Addresses { socket, metrics };
    if addresses.metrics.is_some() {
        write_and_flush(&mut output, "\n").await?;
        return relay_metrics(&addresses, input, output).await;
    }
    let (mut from_member, mut to_member) = tokio::io::split(addresses.connect(Port::Api).await?);
    write_and_flush(&mut output, "\n").await?;
    tokio::select! {
        copied = tokio::io::copy(&mut input, &mut to_member) => copied?,
        copied = tokio::io::copy(&mut from_member, &mut output) => copied?,
    };
    Ok(())
}

/// Responds to each request with the metrics. The health port closes its connection after one response; copying bytes would
/// cost a `kubectl exec` for each sample.
async fn relay_metrics(addresses: &Addresses, input: Stdin, mut output: Stdout) -> anyhow::Result<()> {
    let mut lines = BufReader::new(input).lines();
    while let Some(line) = lines.next_line().await? {
        // An empty line ends a GET request.
        if !line.is_empty() {
            continue;
        }
        let (mut stream, mut response) = (addresses.connect(Port::Metrics).await?, String::new());
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: synod\r\nConnection: close\r\n\r\n").await?;
        stream.read_to_string(&mut response).await?;
        write_and_flush(&mut output, &response.replacen("connection: close\r\n", "", 1)).await?;
    }
    Ok(())
}

async fn write_and_flush(output: &mut Stdout, text: &str) -> io::Result<()> {
    output.write_all(text.as_bytes()).await?;
    output.flush().await
}
