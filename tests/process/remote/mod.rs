//! Remote access with real members and proxies (docs: reference/remote-access.md).

mod audit;
mod browsers;
mod checkpoints;
mod direct;
mod hostile;
mod issuers;
mod loopback;
mod permissions;
mod proxy;
mod queues;
mod read_stream;
mod subscriptions;
mod tenants;
mod tokens;

use crate::common::ca::Ca;
use crate::common::{Cluster, TIMEOUT, binary, free_address, until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::UNIX_EPOCH;
use synod_client::Client;
use synod_net::access::Signer;
use synod_proto::ErrorKind;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{AppendRequest, Failure, Reason, Resource};
use tokio::process::{Child, Command};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Request, Status};

const AUDIENCE: &str = "synod.dev/test/log";
const ISSUER: &str = "https://issuer.test";
const ALL: [&str; 4] = ["read", "append", "consume", "checkpoint"];
/// The permissions that allow some request on their own.
const SEPARATE: [&str; 6] = ["read", "append", "consume", "checkpoint", "lock", "schedule"];

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// The claims of a token that is valid for an hour.
fn claims(subject: &str) -> Value {
    json!({"iss": ISSUER, "sub": subject, "aud": [AUDIENCE], "exp": now() + 3_600})
}

/// A grant for the subject of the same name.
pub(crate) fn grant(name: &str, allow: &[&str]) -> Value {
    json!({"name": name, "subjects": [{"issuer": "test", "subject": name}], "allow": allow})
}

pub(crate) fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}

fn failure<T: std::fmt::Debug>(result: Result<T, Status>) -> Failure {
    let status = result.unwrap_err();
    Failure::from_status(&status).unwrap_or_else(|| panic!("no reason: {status:?}"))
}

/// The failure with which a stream ends next.
async fn stream_failure<T: std::fmt::Debug>(stream: &mut tonic::Streaming<T>) -> Failure {
    failure(tokio::time::timeout(TIMEOUT, stream.message()).await.expect("the stream does not end"))
}

pub(crate) fn entry(payload: &'static str) -> AppendRequest {
    AppendRequest { entries: vec![payload.into()], ..AppendRequest::default() }
}

/// A cluster whose members have client ports with TLS and tokens.
pub(crate) struct SecuredCluster {
    pub(crate) cluster: Cluster,
    ports: Vec<SocketAddr>,
    ca: Ca,
    signer: Signer,
    issuer: Value,
}

impl SecuredCluster {
    pub(crate) async fn start(count: usize, grants: &[Value]) -> SecuredCluster {
        SecuredCluster::start_with_spares(count, 0, grants).await
    }

    /// Also starts `spares` members that are not in the cluster.
    async fn start_with_spares(count: usize, spares: usize, grants: &[Value]) -> SecuredCluster {
        SecuredCluster::start_prepared(count, spares, grants, |_| {}).await
    }

    async fn start_prepared(
        count: usize,
        spares: usize,
        grants: &[Value],
        prepare: impl Fn(&mut crate::common::Member),
    ) -> SecuredCluster {
        let (mut ca, mut ports, signer) = (Ca::new("remote"), Vec::new(), Signer::generate().unwrap());
        let mut cluster = Cluster::start_with(count + spares, |member| {
            let (dir, port) = (member.data_dir.parent().unwrap(), free_address());
            ca.address = Some(port.ip());
            ca.write(dir, &member.name);
            let dir = dir.display();
            member.extra = vec![
                format!("--tls-dir={dir}"),
                format!("--client-listen={port}"),
                format!("--access-file={dir}/access.json"),
            ];
            member.log_file = Some(member.data_dir.with_extension("log"));
            ports.push(port);
            prepare(member);
        })
        .await;
        let spares = cluster.members.split_off(count);
        cluster.form().await;
        cluster.members.extend(spares);
        let issuer =
            json!({"name": "test", "issuer": ISSUER, "jwksFile": cluster.dir.path().join("jwks.json")});
        let secured = SecuredCluster { cluster, ports, ca, signer, issuer };
        secured.write("jwks.json", &json!({"keys": [secured.signer.jwk()]}).to_string());
        secured.set_grants(grants).await;
        secured
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir.path().join(name)
    }

    /// Replaces a file atomically, as the kubelet does.
    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.path("partial"), content).unwrap();
        std::fs::rename(self.path("partial"), self.path(name)).unwrap();
    }

    /// Writes the access file, and waits until every member has loaded it.
    async fn set_grants(&self, grants: &[Value]) {
        self.set_grants_at(grants, std::time::SystemTime::now()).await;
    }

    /// As [`Self::set_grants`], with this modification time.
    async fn set_grants_at(&self, grants: &[Value], modified: std::time::SystemTime) {
        let version = uuid::Uuid::new_v4().to_string();
        let file =
            json!({"version": version, "audience": AUDIENCE, "issuers": [self.issuer], "grants": grants});
        self.write("access.next", &file.to_string());
        std::fs::File::open(self.path("access.next")).unwrap().set_modified(modified).unwrap();
        std::fs::rename(self.path("access.next"), self.path("access.json")).unwrap();
        for member in &self.cluster.members {
            until("the grants are loaded", || async {
                let loaded = member.status().await.access_version;
                if loaded == version { Ok(()) } else { Err(member.log_tail()) }
            })
            .await;
        }
    }

    pub(crate) fn token(&self, subject: &str) -> String {
        self.signer.sign(&claims(subject)).unwrap()
    }

    /// A new connection to the first member.
    fn channel(&self) -> Channel {
        self.channel_to(0)
    }

    fn channel_to(&self, member: usize) -> Channel {
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.ca.pem));
        Endpoint::from_shared(format!("https://{}", self.ports[member]))
            .unwrap()
            .tls_config(tls)
            .unwrap()
            .connect_lazy()
    }

    pub(crate) fn log(&self) -> LogClient<Channel> {
        LogClient::new(self.channel())
    }

    /// The reason for which an append with this token fails.
    pub(crate) async fn denial_reason(&self, token: &str) -> ErrorKind {
        failure(self.log().append(with_token(token, entry("denied"))).await).kind()
    }

    /// Points the proxy at these members.
    fn write_endpoint(&self, members: impl IntoIterator<Item = usize>) {
        let endpoints: Vec<_> =
            members.into_iter().map(|member| format!("https://{}", self.ports[member])).collect();
        self.write("endpoint", &endpoints.join(","));
    }

    /// Starts a proxy that reads the files `endpoint`, `token` and `proxy-ca.crt`.
    fn spawn_proxy(&self) -> Child {
        self.proxy_command().spawn().unwrap()
    }

    fn proxy_command(&self) -> Command {
        let mut command = Command::from(binary());
        command.args(["proxy", "--log=error"]).stdin(Stdio::null()).kill_on_drop(true);
        for (option, file) in [
            ("socket", "proxy.sock"),
            ("endpoint-file", "endpoint"),
            ("token-file", "token"),
            ("ca-file", "proxy-ca.crt"),
        ] {
            command.arg(format!("--{option}={}", self.path(file).display()));
        }
        command
    }

    /// Starts a proxy to all members, with a token of `subject`.
    fn proxy(&self, subject: &str) -> Child {
        self.proxy_in_zone(subject, "")
    }

    fn proxy_in_zone(&self, subject: &str, zone: &str) -> Child {
        self.write_proxy_files(subject);
        self.proxy_command().env("SYNOD_ZONE", zone).spawn().unwrap()
    }

    fn write_proxy_files(&self, subject: &str) {
        self.write("token", &self.token(subject));
        self.write("proxy-ca.crt", &self.ca.pem);
        self.write_endpoint(0..self.ports.len());
    }

    fn proxied_client(&self) -> Client {
        Client::connect(self.path("proxy.sock")).unwrap().timeout(TIMEOUT)
    }
}
