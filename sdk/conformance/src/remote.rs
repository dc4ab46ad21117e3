//! The ways to a member, and the credentials of a client that uses its client port.

use anyhow::{Context, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::UNIX_EPOCH;
use synod_net::access::Signer;

const AUDIENCE: &str = "synod.dev/dev/dev";
const ISSUER: &str = "conformance";
const ALL_PERMISSIONS: [&str; 8] =
    ["read", "append", "consume", "checkpoint", "delete", "raw", "lock", "schedule"];

/// How the adapter reaches its member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Transport {
    #[default]
    Socket,
    Proxy,
    Direct,
}

impl Transport {
    pub(crate) fn parse(name: &str) -> anyhow::Result<Transport> {
        match name {
            "socket" => Ok(Transport::Socket),
            "proxy" => Ok(Transport::Proxy),
            "direct" => Ok(Transport::Direct),
            other => bail!("{other:?} is not a transport: socket, proxy or direct"),
        }
    }
}

/// A step that changes the client's grant or files.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AccessChange {
    /// The permissions of the grant; none removes it.
    Allow(Vec<String>),
    /// The quota of the grant, which then has all permissions.
    Quota(Value),
    /// Empties the token file.
    EmptyToken,
    /// Writes a token that is valid for so many seconds.
    TokenSeconds(u64),
    /// Writes a token whose signature is wrong.
    ForgedToken,
    /// Writes the log's CA, or another certificate.
    ValidCa(bool),
}

/// Returns a loopback address with three ports that no other runner or cluster uses.
pub(crate) fn unique_address() -> String {
    static CLUSTERS: AtomicU16 = AtomicU16::new(0);
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    format!("127.{}.{middle}.{low}:{}", 128 | high, 7_402 + 3 * CLUSTERS.fetch_add(1, Ordering::Relaxed))
}

/// The credentials of the adapter, and its proxy if it has one.
#[derive(Debug)]
pub(crate) struct Remote {
    /// The directory with the cluster's certificates and access file.
    dir: PathBuf,
    pub(crate) endpoint: String,
    signer: Signer,
    version: u64,
    proxy: Option<Child>,
}

impl Drop for Remote {
    fn drop(&mut self) {
        if let Some(proxy) = &mut self.proxy {
            // It may have ended already.
            drop(proxy.kill().and_then(|()| proxy.wait()));
        }
    }
}

impl Remote {
    pub(crate) fn new(cluster: &Path, address: &str) -> anyhow::Result<Remote> {
        let (dir, endpoint) = (cluster.join("access"), format!("https://{address}"));
        let remote = Remote { dir, endpoint, signer: Signer::generate()?, version: 0, proxy: None };
        remote.write("client-jwks.json", &json!({"keys": [remote.signer.jwk()]}).to_string())?;
        Ok(remote)
    }

    pub(crate) fn start_proxy(&mut self, program: &Path) -> anyhow::Result<()> {
        let mut command = Command::new(program);
        command.args(["proxy", "--log", "error", "--socket"]).arg(self.socket()).envs(self.environment());
        self.proxy = Some(command.spawn()?);
        ensure!(command.arg("--wait").status()?.success(), "the proxy did not start");
        Ok(())
    }

    fn socket(&self) -> PathBuf {
        self.dir.join("proxy.sock")
    }

    /// The variables with which a client finds the log.
    pub(crate) fn environment(&self) -> Vec<(&'static str, OsString)> {
        if self.proxy.is_some() {
            return vec![("SYNOD_SOCKET", self.socket().into())];
        }
        vec![
            // The endpoint takes precedence.
            ("SYNOD_SOCKET", "/unused.sock".into()),
            ("SYNOD_ENDPOINT", self.endpoint.clone().into()),
            ("SYNOD_TOKEN_FILE", self.dir.join("client-token").into()),
            ("SYNOD_CA_FILE", self.dir.join("client-ca.crt").into()),
        ]
    }

    /// The version of the access file that was written last.
    pub(crate) fn version(&self) -> String {
        self.version.to_string()
    }

    /// Gives the client valid files and all permissions.
    pub(crate) fn reset(&mut self) -> anyhow::Result<()> {
        let all = ALL_PERMISSIONS.map(str::to_owned).to_vec();
        let changes =
            [AccessChange::Allow(all), AccessChange::TokenSeconds(3_600), AccessChange::ValidCa(true)];
        changes.iter().try_for_each(|change| self.change(change))
    }

    pub(crate) fn change(&mut self, change: &AccessChange) -> anyhow::Result<()> {
        match change {
            AccessChange::Allow(permissions) => {
                self.version += 1;
                self.write("access.json", &self.access_file(permissions, &json!({})).to_string())
            }
            AccessChange::Quota(quota) => {
                self.version += 1;
                self.write(
                    "access.json",
                    &self.access_file(&ALL_PERMISSIONS.map(str::to_owned), quota).to_string(),
                )
            }
            AccessChange::EmptyToken => self.write("client-token", ""),
            AccessChange::TokenSeconds(seconds) => self.write("client-token", &self.token(*seconds)?),
            AccessChange::ForgedToken => {
                let (token, other) = (self.token(3_600)?, self.token(1)?);
                let parts = token.rsplit_once('.').zip(other.rsplit_once('.'));
                let ((content, _), (_, signature)) = parts.context("a token has three parts")?;
                self.write("client-token", &format!("{content}.{signature}"))
            }
            AccessChange::ValidCa(is_valid) => {
                let certificate = self.dir.join(if *is_valid { "ca.crt" } else { "dev-1.crt" });
                self.write("client-ca.crt", &fs::read_to_string(certificate)?)
            }
        }
    }

    fn access_file(&self, allow: &[String], quota: &Value) -> Value {
        // The cases fill the tables of the log, of which a grant gets half by default.
        let mut quota = quota.as_object().cloned().unwrap_or_default();
        quota.entry("rowsPercent").or_insert(json!(100));
        let subjects = json!([{"issuer": ISSUER, "subject": "adapter"}]);
        let grant = json!({"name": "adapter", "subjects": subjects, "allow": allow, "allConsumers": true, "quota": quota});
        json!({
            "version": self.version(),
            "audience": AUDIENCE,
            "issuers": [{"name": ISSUER, "issuer": ISSUER, "jwksFile": self.dir.join("client-jwks.json")}],
            "grants": Vec::from_iter((!allow.is_empty()).then_some(grant)),
        })
    }

    fn token(&self, seconds: u64) -> anyhow::Result<String> {
        let expires = UNIX_EPOCH.elapsed()?.as_secs() + seconds;
        Ok(self.signer.sign(&json!({"iss": ISSUER, "sub": "adapter", "aud": AUDIENCE, "exp": expires}))?
            + "\n")
    }

    /// Replaces a file atomically, as the kubelet does. The file has a byte order mark and CRLF, as if it was saved on Windows,
    /// which must make no difference to an SDK, a proxy or a member.
    fn write(&self, name: &str, content: &str) -> anyhow::Result<()> {
        let temporary = self.dir.join("new");
        fs::write(&temporary, format!("\u{feff}{}", content.replace('\n', "\r\n")))?;
        Ok(fs::rename(temporary, self.dir.join(name))?)
    }
}
