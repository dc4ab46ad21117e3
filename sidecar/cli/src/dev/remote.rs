//! The client and loopback ports of a dev cluster, and optionally their certificates and a token.

use anyhow::{Context, ensure};
use clap::Args;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use serde_json::json;
use std::fs::{self, DirBuilder};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use synod_net::access::Signer;

/// The directory of the credentials, within the cluster's.
const CREDENTIALS_DIR: &str = "access";
/// Lifetime of the token, in seconds. Its key ends with the cluster anyway.
const TOKEN_SECONDS: u64 = 365 * 24 * 3_600;

#[derive(Clone, Debug, Args)]
pub(super) struct RemoteOptions {
    /// Also serve clients over TCP: member N on this address, at its port + N. For example 127.0.0.1:7403.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Use TLS and require a token there, as on Kubernetes. The CA, a token with all permissions and the grants are written
    /// to DIR/access at each start.
    #[arg(long, requires = "listen")]
    auth: bool,
    /// Allow --listen without --auth on an address other than loopback, as in docker compose: anyone who reaches it can read
    /// and change the log.
    #[arg(long, requires = "listen", conflicts_with = "auth")]
    insecure: bool,
    /// Also serve the socket of member N on this port + N of 127.0.0.1, with a token, as socket.loopback does in a pod.
    #[arg(long, value_name = "PORT")]
    loopback_port: Option<u16>,
}

impl RemoteOptions {
    /// Checks that each of so many members can have a port.
    pub(super) fn check_ports(&self, replicas: u8) -> anyhow::Result<()> {
        for (option, first) in
            [("--listen", self.listen.map(|address| address.port())), ("--loopback-port", self.loopback_port)]
        {
            let fits =
                first.is_none_or(|port| port > 0 && port.checked_add(u16::from(replicas) - 1).is_some());
            ensure!(fits, "{option} needs {replicas} consecutive ports between 1 and 65535");
        }
        Ok(())
    }

    /// Validates the options, and writes the credentials of up to `replicas` members if they are needed.
    pub(super) fn prepare(&self, dir: &Path, replicas: u8) -> anyhow::Result<()> {
        let Some(address) = self.listen else { return Ok(()) };
        ensure!(
            address.ip().is_loopback() || self.auth || self.insecure,
            "anyone who reaches {address} could use the log: listen on 127.0.0.1, add --auth, or pass --insecure"
        );
        if !self.auth {
            return Ok(());
        }
        let dir = dir.join(CREDENTIALS_DIR);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(anyhow::Error::from);
        let written = created.and_then(|()| write_credentials(&dir, address.ip(), replicas));
        written.with_context(|| format!("cannot write the credentials to {}", dir.display()))
    }

    fn address(&self, number: usize) -> Option<SocketAddr> {
        let first = self.listen?;
        Some(SocketAddr::new(first.ip(), first.port().checked_add(u16::try_from(number).ok()?)?))
    }

    /// The environment that opens a member's ports.
    pub(super) fn member_environment(&self, dir: &Path, number: usize) -> Vec<(&'static str, PathBuf)> {
        let mut variables =
            Vec::from_iter(self.address(number).map(|at| ("SYNOD_CLIENT_LISTEN", at.to_string().into())));
        let loopback_port = self.loopback_port.map(|first| usize::from(first) + number);
        variables.extend(loopback_port.map(|port| ("SYNOD_LOOPBACK_PORT", port.to_string().into())));
        variables.extend(self.insecure.then(|| ("SYNOD_INSECURE", "true".into())));
        if self.auth {
            let dir = dir.join(CREDENTIALS_DIR);
            variables.extend([("SYNOD_ACCESS_FILE", dir.join("access.json")), ("SYNOD_TLS_DIR", dir)]);
        }
        variables
    }

    /// Shell commands that point a client at the first member's ports; empty if there are none.
    pub(super) fn usage(&self, dir: &Path) -> String {
        self.client_port_usage(dir) + &self.loopback_usage(dir)
    }

    fn loopback_usage(&self, dir: &Path) -> String {
        let Some(port) = self.loopback_port else { return String::new() };
        let token = synod_api::loopback::token_path(&dir.join("dev-0.sock"));
        format!(
            "For clients without Unix sockets:\n  export SYNOD_LOOPBACK_ADDRESS=127.0.0.1:{port} SYNOD_LOOPBACK_TOKEN_FILE={}\n\n",
            token.display()
        )
    }

    fn client_port_usage(&self, dir: &Path) -> String {
        let Some(address) = self.listen else { return String::new() };
        let host = if address.ip().is_unspecified() {
            format!("localhost:{}", address.port())
        } else {
            address.to_string()
        };
        let dir = dir.join(CREDENTIALS_DIR);
        let dir = dir.display();
        let variables = match self.auth {
            true => format!("https://{host} SYNOD_TOKEN_FILE={dir}/token SYNOD_CA_FILE={dir}/ca.crt"),
            false => format!("http://{host}"),
        };
        format!("Or over TCP, instead of SYNOD_SOCKET:\n  export SYNOD_ENDPOINT={variables}\n\n")
    }
}

/// Writes `ca.crt`, a certificate for `address` and a key for each of the members `dev-0` and so on, their `access.json`, and a
/// `token` with all permissions.
///
/// # Errors
/// If a file cannot be written, or the system has no randomness.
pub fn write_credentials(dir: &Path, address: IpAddr, replicas: u8) -> anyhow::Result<()> {
    write_certificates(dir, address, replicas)?;
    write_token(dir)
}

fn write_certificates(dir: &Path, address: IpAddr, replicas: u8) -> anyhow::Result<()> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "synod dev CA");
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    fs::write(dir.join("ca.crt"), ca.pem())?;
    for name in (0..replicas).map(|number| format!("dev-{number}")) {
        let mut params = CertificateParams::new(["localhost".to_owned(), address.to_string()])?;
        let uri = format!("spiffe://synod.dev/ns/dev/cluster/dev/member/{name}");
        params.subject_alt_names.push(SanType::URI(uri.try_into()?));
        let key = KeyPair::generate()?;
        fs::write(dir.join(format!("{name}.crt")), params.signed_by(&key, &ca)?.pem())?;
        fs::write(dir.join(format!("{name}.key")), key.serialize_pem())?;
    }
    Ok(())
}

fn write_token(dir: &Path) -> anyhow::Result<()> {
    let (signer, audience) = (Signer::generate()?, "synod.dev/dev/dev");
    let expires = std::time::UNIX_EPOCH.elapsed()?.as_secs() + TOKEN_SECONDS;
    fs::write(
        dir.join("token"),
        signer.sign(&json!({"iss": "synod-dev", "sub": "dev", "aud": audience, "exp": expires}))?,
    )?;
    fs::write(dir.join("jwks.json"), json!({"keys": [signer.jwk()]}).to_string())?;
    let access = json!({
        "version": "dev",
        "audience": audience,
        "issuers": [{"name": "dev", "issuer": "synod-dev", "jwksFile": dir.join("jwks.json").to_string_lossy()}],
        "grants": [{
            "name": "dev",
            "subjects": [{"issuer": "dev", "subject": "dev"}],
            "allow": ["read", "append", "consume", "checkpoint", "delete", "raw", "lock", "schedule"],
            "allConsumers": true,
        }],
    });
    Ok(fs::write(dir.join("access.json"), format!("{access:#}\n"))?)
}
