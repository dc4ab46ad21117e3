//! How the commands find a member.

use super::escape::escape_output;
use super::failure::{FailureKind, SocketDiagnosis};
use super::help::CONNECTION;
use super::units;
use anyhow::Context;
use clap::Args;
use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_client::wire::channel;
use synod_client::{Client, Consistency, Endpoint, Reason};
use synod_log::types::{ClusterId, Digest, MemberId, ParseError};
use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::admin::v1::backup_client::BackupClient;
use synod_proto::admin::v1::local_client::LocalClient;
use synod_server::ADMIN_SOCKET;
use tonic::Status;
use tonic::transport::Channel;

/// The socket in a pod.
pub(super) const DEFAULT_SOCKET: &str = "/run/synod/synod.sock";

/// A member's socket, or the client port of a log.
#[derive(Clone, Debug, Args)]
pub(super) struct Socket {
    /// The member's socket: a path, or unix://PATH. Default: $SYNOD_SOCKET, or /run/synod/synod.sock.
    #[arg(long, value_name = "PATH", value_parser = parse_socket, help_heading = CONNECTION)]
    socket: Option<PathBuf>,
    /// Connect directly to the log's client port instead of a socket. Default: $SYNOD_ENDPOINT.
    #[arg(long, value_name = "https://HOST:PORT", conflicts_with = "socket", help_heading = CONNECTION)]
    endpoint: Option<String>,
    /// A file that contains the bearer token for the endpoint. Default: $SYNOD_TOKEN_FILE.
    #[arg(long, value_name = "FILE", conflicts_with = "socket", help_heading = CONNECTION)]
    token_file: Option<PathBuf>,
    /// A file that contains the log's CA bundle; required for https. Default: $SYNOD_CA_FILE.
    #[arg(long, value_name = "FILE", conflicts_with = "socket", help_heading = CONNECTION)]
    ca_file: Option<PathBuf>,
    /// Fail reads and writes with OTHER_LOG unless the log has this id, which `status` shows as the cluster. Store it with any index that a
    /// script keeps: after a restore, the same index is another entry.
    #[arg(long, env = "SYNOD_LOG_ID", value_name = "UUID", value_parser = parse_cluster, help_heading = CONNECTION)]
    log_id: Option<ClusterId>,
}

/// Returns an environment variable; an empty one counts as not set.
pub(super) fn path_from_env(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// What a command connects to.
pub(super) enum Target {
    Socket(PathBuf),
    Endpoint(String),
}

impl Socket {
    /// Applies the precedence of the SDKs (docs: reference/sdk-contract.md, "Connecting"), which clap's `env` cannot express.
    pub(super) fn target(&self) -> Target {
        let is_socket = |url: &PathBuf| synod_client::socket_path(url) != url;
        let given = self.endpoint.clone().map(PathBuf::from);
        let socket = match (&self.socket, given.clone().or_else(|| path_from_env("SYNOD_ENDPOINT"))) {
            (Some(socket), _) => socket.clone(),
            (None, Some(url)) if !is_socket(&url) => return Target::Endpoint(url.display().to_string()),
            (None, url) => {
                given.or_else(|| path_from_env("SYNOD_SOCKET")).or(url).unwrap_or(DEFAULT_SOCKET.into())
            }
        };
        Target::Socket(synod_client::socket_path(&socket).to_owned())
    }

    fn connect(&self) -> anyhow::Result<Client> {
        let url = match self.target() {
            Target::Endpoint(url) => url,
            Target::Socket(path) if self.token_file.is_none() && self.ca_file.is_none() => {
                return Ok(Client::connect(path)?);
            }
            Target::Socket(_) => {
                anyhow::bail!("--token-file and --ca-file need --endpoint or SYNOD_ENDPOINT")
            }
        };
        let (token_file, ca_file) = self.credential_files();
        let endpoint = token_file.into_iter().fold(Endpoint::new(url), Endpoint::token_file);
        Ok(Client::connect_to(ca_file.into_iter().fold(endpoint, Endpoint::ca_file))?)
    }

    /// Returns the files of the token and of the CA bundle for an endpoint.
    pub(super) fn credential_files(&self) -> (Option<PathBuf>, Option<PathBuf>) {
        let token_file = self.token_file.clone().or_else(|| path_from_env("SYNOD_TOKEN_FILE"));
        (token_file, self.ca_file.clone().or_else(|| path_from_env("SYNOD_CA_FILE")))
    }

    pub(super) fn log_id(&self) -> Option<ClusterId> {
        self.log_id
    }

    /// Returns a client with this request timeout.
    pub(super) fn client(&self, timeout: Duration) -> anyhow::Result<Client> {
        let client = self.connect()?.timeout(timeout);
        Ok(match &self.log_id {
            Some(id) => client.with_log_id(&id.to_string())?,
            None => client,
        })
    }

    /// Adds advice to a request's error if no member responds.
    pub(super) fn explain(&self, error: impl Into<anyhow::Error>) -> anyhow::Error {
        let error = error.into();
        match self.target() {
            Target::Socket(path) => explain(error, &path, "Name it with --socket or SYNOD_SOCKET"),
            Target::Endpoint(url) if FailureKind::from_error(&error) == FailureKind::Unreachable => {
                error.context(format!("cannot connect to a member at {url}"))
            }
            Target::Endpoint(_) => error,
        }
    }
}

/// A member, and how long it may take to respond.
#[derive(Clone, Debug, Args)]
pub(super) struct Member {
    #[command(flatten)]
    pub(super) socket: Socket,
    /// Timeout, including retries, such as 30s or 5m.
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = units::parse_timeout, help_heading = CONNECTION)]
    timeout: Duration,
}

impl Member {
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(super) fn client(&self) -> anyhow::Result<Client> {
        self.socket.client(self.timeout())
    }

    pub(super) fn explain(&self, error: impl Into<anyhow::Error>) -> anyhow::Error {
        self.socket.explain(error)
    }
}

/// Waits until the member is active, so that a long-running command fails early if it is not.
pub(super) async fn wait_until_active(client: &Client, socket: &Socket) -> anyhow::Result<()> {
    match client.tail(Consistency::Sequential).await {
        // A grant without `read` may still allow the command.
        Err(error) if error.kind() != Reason::PermissionDenied.into() => Err(socket.explain(error)),
        _ => Ok(()),
    }
}

fn explain(error: anyhow::Error, socket: &Path, advice: &str) -> anyhow::Error {
    match FailureKind::from_error(&error) {
        FailureKind::Unreachable => error.context(SocketDiagnosis(unreachable_message(socket, advice))),
        _ => error,
    }
}

/// Why no member responds on a socket, and what to do. `advice` says how to name another one.
fn unreachable_message(path: &Path, advice: &str) -> String {
    let display_path = path.display();
    match UnixStream::connect(path).map_err(|error| error.kind()) {
        Err(ErrorKind::NotFound) => {
            format!("there is no socket at {display_path}: does a member run here? {advice}")
        }
        Err(ErrorKind::PermissionDenied) => {
            format!("this user may not open {display_path}: join the group that the file belongs to")
        }
        Err(ErrorKind::ConnectionRefused) => {
            format!("no member listens on {display_path}: start it")
        }
        Err(_) | Ok(_) => format!("no member responds on {display_path}"),
    }
}

/// A member's data directory, which holds its admin socket.
#[derive(Clone, Debug, Args)]
pub(super) struct DataDir {
    /// The member's data directory: its admin socket is there. Under `synod dev`, $SYNOD_SOCKET or $SYNOD_DEV_DIR is enough.
    #[arg(long, env = "SYNOD_DATA_DIR", default_value_os_t = default_data_dir(), value_name = "DIR", help_heading = CONNECTION)]
    pub(super) data_dir: PathBuf,
}

/// The directory of the dev cluster's member that the other commands would use, or else the one in a pod.
fn default_data_dir() -> PathBuf {
    let of_dev_member = match (path_from_env("SYNOD_ENDPOINT"), path_from_env("SYNOD_SOCKET")) {
        // The other commands may be using another log.
        (Some(_), _) => None,
        // `synod dev` puts dev-0.sock beside the directory dev-0.
        (None, Some(socket)) => Some(synod_client::socket_path(&socket).with_extension("")),
        (None, None) => path_from_env("SYNOD_DEV_DIR").map(|dir| dir.join("dev-0")),
    };
    of_dev_member.filter(|dir| dir.join(ADMIN_SOCKET).exists()).unwrap_or_else(|| "/data".into())
}

impl DataDir {
    pub(super) fn channel(&self) -> anyhow::Result<Channel> {
        Ok(channel(&self.data_dir.join(ADMIN_SOCKET))?)
    }

    pub(super) fn admin(&self) -> anyhow::Result<AdminClient<Channel>> {
        Ok(AdminClient::new(self.channel()?))
    }

    pub(super) fn backup(&self) -> anyhow::Result<BackupClient<Channel>> {
        Ok(BackupClient::new(self.channel()?))
    }

    pub(super) fn local(&self) -> anyhow::Result<LocalClient<Channel>> {
        Ok(LocalClient::new(self.channel()?))
    }

    pub(super) fn explain(&self, status: Status) -> anyhow::Error {
        let advice =
            "Name its data directory with --data-dir or SYNOD_DATA_DIR; under `synod dev` that is DIR/dev-0";
        explain(synod_client::wire::error(&status).into(), &self.data_dir.join(ADMIN_SOCKET), advice)
    }
}

/// The options of an administrator's command that any client could run. Besides a socket or an endpoint, it takes the data
/// directory, as the other commands under `admin` do.
#[derive(Clone, Debug, Args)]
pub(super) struct OrDataDir<T: Args> {
    #[command(flatten)]
    options: T,
    /// Use the admin socket in this data directory. Default: $SYNOD_DATA_DIR, if no socket or endpoint is given.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["socket", "endpoint"], help_heading = CONNECTION)]
    data_dir: Option<PathBuf>,
}

impl<T: Args + AsMut<Member>> OrDataDir<T> {
    /// Returns the options, with the socket of the data directory if that selects the member.
    pub(super) fn resolve(mut self) -> T {
        let target = &mut self.options.as_mut().socket;
        let has_variable =
            ["SYNOD_SOCKET", "SYNOD_ENDPOINT"].into_iter().any(|name| path_from_env(name).is_some());
        let is_selected = target.socket.is_some() || target.endpoint.is_some() || has_variable;
        let default = path_from_env("SYNOD_DATA_DIR").filter(|_| !is_selected);
        if let Some(dir) = self.data_dir.or(default) {
            target.socket = Some(dir.join(ADMIN_SOCKET));
        }
        self.options
    }
}

/// The path of a socket, also in the form of `SYNOD_ENDPOINT`.
pub(super) fn parse_socket(text: &str) -> Result<PathBuf, std::convert::Infallible> {
    Ok(synod_client::socket_path(Path::new(text)).to_owned())
}

/// A member id: 16 hexadecimal digits.
pub(super) fn parse_member(text: &str) -> Result<u64, String> {
    match text.parse::<MemberId>() {
        Ok(id) if id != MemberId::NONE => Ok(id.0),
        _ => Err(format!("{}; `status` shows it", ParseError::MemberId)),
    }
}

/// A name for people.
pub(super) fn parse_name(text: &str) -> Result<String, synod_log::names::NameError> {
    synod_log::names::check(text).map(|()| text.to_owned())
}

/// A cluster id: a UUID.
pub(super) fn parse_cluster(text: &str) -> Result<ClusterId, String> {
    text.parse().map_err(|error: ParseError| format!("{error}; `status` shows it"))
}

/// 32 bytes in hexadecimal.
pub(super) fn parse_digest(text: &str) -> Result<[u8; 32], String> {
    let digest = text.parse().map(|digest: Digest| digest.0);
    digest.map_err(|_| "a genesis digest has 64 hexadecimal digits; `status -o json` shows it".to_owned())
}

/// Prints a value as indented JSON.
pub(super) fn print_json(value: &impl serde::Serialize) -> anyhow::Result<()> {
    use std::io::Write;
    let text = serde_json::to_string_pretty(value).context("cannot print the response")?;
    Ok(writeln!(std::io::stdout().lock(), "{}", escape_output(text))?)
}

/// The largest response that [`rpc`] accepts, as in the SDKs.
pub(super) const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// Calls a method of a generated client with retries, for a command that prints the whole response. It is a macro because the
/// generated clients share no trait.
macro_rules! rpc {
    ($client:expr, $service:ident::$method:ident, $request:expr) => {
        synod_client::wire::call($client, $request, |transport, request| async {
            let service = $service::new(transport);
            service.max_decoding_message_size($crate::connect::MAX_RESPONSE_BYTES).$method(request).await
        })
    };
}
pub(super) use rpc;
