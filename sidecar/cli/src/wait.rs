//! `wait` and `admin prestop`: for scripts and hooks.

use super::connect::{DataDir, Socket};
use super::failure::{error_chain, print_stderr};
use super::units;
use anyhow::anyhow;
use clap::{Args, ValueEnum};
use std::time::Duration;
use synod_proto::admin::v1::PrepareStopRequest;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Shortest timeout of a status request.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// docs: design/operator-rules.md, "Pod".
const PRESTOP_TIMEOUT: Duration = Duration::from_secs(10);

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
}

/// Never fails: the hook must not delay a terminating pod, and if the transfer fails, the leader is replaced by
/// election.
pub(super) async fn prestop(options: PrestopOptions) -> anyhow::Result<()> {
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
