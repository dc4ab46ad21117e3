//! `wait`, `probe` and `prestop`: for scripts and hooks.

use super::connect::{DataDir, Socket};
use super::failure::{complain, whole};
use super::units;
use anyhow::{anyhow, bail};
use clap::{Args, ValueEnum};
use std::time::Duration;
use synod_proto::admin::v1::PrepareStopRequest;
use tokio::time::{Instant, sleep, timeout};

const PAUSE: Duration = Duration::from_millis(100);
/// Shortest time that a member gets for an answer.
const MOMENT: Duration = Duration::from_secs(1);
/// docs: operator-rules.md, "Pod".
const PRESTOP: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum What {
    /// The member is ready: recovered, configured, not fenced, caught up once since it started.
    Ready,
    /// The member knows a leader.
    Leader,
    /// The member answers.
    Socket,
}

#[derive(Clone, Debug, Args)]
pub(super) struct WaitOptions {
    #[command(flatten)]
    socket: Socket,
    /// What to wait for.
    #[arg(long = "for", value_enum, default_value_t = What::Ready)]
    what: What,
    /// How long to wait, such as 30s or 5m; 0: look once.
    #[arg(long, default_value_t = 60, value_name = "TIME", value_parser = units::wait)]
    timeout: u64,
}

pub(super) async fn wait(options: WaitOptions) -> anyhow::Result<()> {
    let client = options.socket.client(Duration::from_secs(options.timeout))?;
    let deadline = Instant::now() + Duration::from_secs(options.timeout);
    loop {
        // With `--timeout 0` the member is asked once, too.
        let left = deadline.saturating_duration_since(Instant::now()).max(MOMENT);
        let why_not = match synod_client::wire::status(&client.clone().timeout(left)).await {
            Ok(status) => match options.what {
                What::Ready if !status.ready => anyhow!("the member is not ready: {}", status.reason),
                What::Leader if status.leader.is_none() => anyhow!("no leader is known"),
                What::Ready | What::Leader | What::Socket => return Ok(()),
            },
            Err(error) => options.socket.explain(error),
        };
        if Instant::now() + PAUSE >= deadline {
            return Err(why_not.context(format!("gave up after {} s", options.timeout)));
        }
        sleep(PAUSE).await;
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct ProbeOptions {
    #[command(flatten)]
    socket: Socket,
    /// Succeed only if the member is also ready.
    #[arg(long)]
    ready: bool,
    /// How long an answer may take, such as 3s.
    #[arg(long, default_value_t = 3, value_name = "TIME", value_parser = units::timeout)]
    timeout: u64,
}

pub(super) async fn probe(options: ProbeOptions) -> anyhow::Result<()> {
    let client = options.socket.client(Duration::from_secs(options.timeout))?;
    let status = synod_client::wire::status(&client).await;
    let status = status.map_err(|error| options.socket.explain(error))?;
    if options.ready && !status.ready {
        bail!("not ready: {}", status.reason);
    }
    Ok(())
}

#[derive(Clone, Debug, Args)]
pub(super) struct PrestopOptions {
    #[command(flatten)]
    data_dir: DataDir,
}

/// Never fails: a pod that goes is not held up by a hook, and a leader that nobody relieved is replaced by
/// election.
pub(super) async fn prestop(options: PrestopOptions) -> anyhow::Result<()> {
    let mut local = options.data_dir.local()?;
    match timeout(PRESTOP, local.prepare_stop(PrepareStopRequest {})).await {
        Ok(Ok(_)) => complain("this member does not lead, and leaves that to others for two minutes"),
        Ok(Err(status)) => {
            let why = whole(&options.data_dir.explain(status));
            complain(format_args!("leadership was not handed over: {why}"));
        }
        Err(_) => complain(format_args!("leadership was not handed over within {} s", PRESTOP.as_secs())),
    }
    Ok(())
}
