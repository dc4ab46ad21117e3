//! `wait` and `admin prestop`: for scripts and hooks.

use super::connect::{DataDir, Socket};
use super::failure::{error_chain, print_stderr};
use super::units;
use anyhow::anyhow;
use clap::{Args, ValueEnum};
use std::time::Duration;
use synod_proto::admin::v1::{HoldStopPermitRequest, PrepareStopRequest};
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Shortest timeout of a status request.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// docs: design/operator-rules.md, "Pod".
const PRESTOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two requests for the permit to stop.
const PERMIT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Condition {
    /// The member is ready: recovered, configured, not quarantined, caught up once since it started.
    Ready,
    /// The member knows a leader.
    Leader,
    /// The member responds.
    Socket,
}

#[derive(Clone, Debug, Args)]
pub(super) struct WaitOptions {
    #[command(flatten)]
    socket: Socket,
    /// What to wait for.
    #[arg(long = "for", value_enum, default_value_t = Condition::Ready)]
    what: Condition,
    /// How long to wait, such as 30s or 5m; 0: check once, as a probe does.
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = units::parse_wait)]
    timeout: Duration,
}

pub(super) async fn wait(options: WaitOptions) -> anyhow::Result<()> {
    let client = options.socket.client(options.timeout)?;
    let deadline = Instant::now() + options.timeout;
    loop {
        // With `--timeout 0` the member is asked once, too.
        let left = deadline.saturating_duration_since(Instant::now()).max(MIN_REQUEST_TIMEOUT);
        let why_not = match synod_client::wire::status(&client.clone().timeout(left)).await {
            Ok(status) => match options.what {
                Condition::Ready if !status.ready => anyhow!("the member is not ready: {}", status.reason),
                Condition::Leader if status.leader.is_none() => anyhow!("no leader is known"),
                Condition::Ready | Condition::Leader | Condition::Socket => return Ok(()),
            },
            Err(error) => options.socket.explain(error),
        };
        if Instant::now() + POLL_INTERVAL >= deadline {
            return Err(why_not.context(format!("gave up after {:?}", options.timeout)));
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct PrestopOptions {
    #[command(flatten)]
    data_dir: DataDir,
    /// First wait at most this long, such as 5m, until the other voters can do without this member.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_wait)]
    await_permit: Option<Duration>,
}

/// Waits until the member has the permit to stop, or until waiting has no purpose. The error is the reason for giving up.
async fn await_permit(data_dir: &DataDir, limit: Duration) -> anyhow::Result<()> {
    let mut local = data_dir.local()?;
    let (start, mut reported) = (Instant::now(), String::new());
    let mut had_leader = start;
    loop {
        let response = timeout(PRESTOP_TIMEOUT, local.hold_stop_permit(HoldStopPermitRequest {})).await?;
        let response = response.map_err(|status| data_dir.explain(status))?.into_inner();
        if response.objection.is_empty() {
            return Ok(());
        }
        let leaderless_limit = response.leaderless_limit.as_ref().and_then(synod_proto::span);
        if leaderless_limit.is_none() {
            had_leader = Instant::now();
        }
        if start.elapsed() >= limit || leaderless_limit.is_some_and(|limit| had_leader.elapsed() >= limit) {
            return Err(anyhow!(response.objection));
        }
        if response.objection != reported {
            print_stderr(format_args!("waiting for the permit to stop: {}", response.objection));
            reported = response.objection;
        }
        sleep(PERMIT_INTERVAL).await;
    }
}

/// Never fails: the pod stops whatever the hook says, and if the transfer fails, the leader is replaced by election.
pub(super) async fn prestop(options: PrestopOptions) -> anyhow::Result<()> {
    if let Some(limit) = options.await_permit
        && let Err(why) = await_permit(&options.data_dir, limit).await
    {
        print_stderr(format_args!("stopping without the permit: {}", error_chain(&why)));
    }
    let mut local = options.data_dir.local()?;
    match timeout(PRESTOP_TIMEOUT, local.prepare_stop(PrepareStopRequest {})).await {
        Ok(Ok(_)) => print_stderr("this member does not lead, and will not campaign for two minutes"),
        Ok(Err(status)) => {
            let why = error_chain(&options.data_dir.explain(status));
            print_stderr(format_args!("leadership was not transferred: {why}"));
        }
        Err(_) => print_stderr(format_args!(
            "leadership was not transferred within {} s",
            PRESTOP_TIMEOUT.as_secs()
        )),
    }
    Ok(())
}
