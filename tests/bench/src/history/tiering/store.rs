//! SeaweedFS behind a relay that delays its responses, and the prices of S3.

use crate::cluster::{Setup, poll_until, temp_dir, usage};
use crate::compare::server::Server;
use crate::relay::{Delays, Relay, Traffic};
use anyhow::{Context, ensure};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

pub(super) const DELAY: Duration = Duration::from_millis(30);
const S3_PORT: u16 = 8333;

/// The list price of S3 Standard in us-east-1, in dollars for a month.
pub(super) fn storage_price(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 30) * 0.023
}

/// As [`storage_price`], for requests. Transfers within a region are free.
pub(super) fn request_price(traffic: &Traffic) -> f64 {
    (traffic.writes as f64 * 0.005 + traffic.reads as f64 * 0.0004) / 1e3
}

pub(super) struct Store {
    pub(super) relay: Relay,
    server: Server,
    /// Holds the objects and the credentials.
    dir: tempfile::TempDir,
}

impl Store {
    pub(super) async fn start(setup: &Setup, program: &Path) -> anyhow::Result<Store> {
        // It takes many fixed ports, so it gets an address of its own.
        let [second, third, ..] = uuid::Uuid::new_v4().into_bytes();
        let (dir, host) = (temp_dir(setup.dir())?, Ipv4Addr::new(127, second.max(1), third, 2));
        let mut command = Command::new(program);
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            std::fs::write(dir.path().join(name), "benchmark")?;
            command.env(name, "benchmark");
        }
        command.args([
            "server",
            "-s3",
            "-dir=.",
            &format!("-ip={host}"),
            "-master.telemetry=false",
            "-volume.max=100",
        ]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]).current_dir(&dir);
        // Fewer garbage collections leave more of the CPUs to the member.
        command.env("GOGC", "400");
        let server = Server::start(command, &dir.path().join("log"))?;
        poll_until("SeaweedFS listens", || async {
            tokio::net::TcpStream::connect((host, S3_PORT)).await.ok()
        })
        .await?;
        let mut shell = tokio::process::Command::new(program);
        shell.args(["shell", &format!("-master={host}:9333"), &format!("-filer={host}:8888")]);
        let mut shell = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        shell.stdin.take().context("no pipe")?.write_all(b"s3.bucket.create -name backups\n").await?;
        ensure!(shell.wait().await?.success(), "the bucket cannot be created");
        let relay =
            Relay::start((host, S3_PORT).into(), Delays { request: Duration::ZERO, response: DELAY })?;
        Ok(Store { relay, server, dir })
    }

    pub(super) fn location(&self) -> Value {
        let endpoint = format!("http://{}", self.relay.address);
        json!({"url": "s3://backups", "endpoint": endpoint, "credentialsDir": self.dir.path()})
    }

    pub(super) fn cpu_seconds(&self) -> f64 {
        usage(&self.server.process()).cpu
    }

    /// From now on the server gets only idle CPU time, as a remote one takes none from the member.
    pub(super) fn lower_priority(&self) -> anyhow::Result<()> {
        let status = Command::new("chrt")
            .args(["--all-tasks", "--idle", "--pid", "0", &self.server.process()])
            .status()?;
        ensure!(status.success(), "the server's priority cannot be lowered");
        Ok(())
    }
}
