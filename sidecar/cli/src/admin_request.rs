//! Idempotent requests to the socket in a member's data directory, with their options.

use crate::connect::DataDir;
use crate::{Format, units};
use clap::Args;
use std::time::Duration;
use synod_client::Reason;
use synod_proto::v1::{StatusRequest, StatusResponse};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Pause before a request is retried after a change of the leader.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    pub(crate) member: DataDir,
    /// Timeout of each request, including retries, such as 30s or 5m.
    #[arg(long, default_value = "25s", value_name = "DURATION", value_parser = units::parse_timeout)]
    pub(crate) timeout: Duration,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
}

/// Adapts `--timeout` to a command whose time grows with the log.
pub(crate) fn long_timeout(option: clap::Arg) -> clap::Arg {
    option.default_value("1h").help("How long to wait for the result, such as 30s or 5m")
}

impl Options {
    pub(crate) async fn status(&self) -> anyhow::Result<StatusResponse> {
        let mut admin = self.member.admin()?;
        self.send(StatusRequest {}, async |request| admin.status(request).await).await
    }

    /// Sends an idempotent request, again if the leader changes.
    pub(crate) async fn send<Q: Clone, A>(
        &self,
        message: Q,
        mut rpc: impl AsyncFnMut(Request<Q>) -> Result<Response<A>, Status>,
    ) -> anyhow::Result<A> {
        let deadline = Instant::now() + self.timeout;
        let is_transient = |status: &Status| {
            let reason = synod_client::wire::error(status).reason;
            matches!(reason, Reason::NoLeader | Reason::OutcomeUnknown | Reason::Backpressure)
        };
        // A later error must not hide that an earlier attempt may have taken effect.
        let mut unknown = None;
        loop {
            let mut request = Request::new(message.clone());
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            let status = match rpc(request).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            if !is_transient(&status) || Instant::now() + 2 * RETRY_DELAY >= deadline {
                return Err(self.member.explain(unknown.unwrap_or(status)));
            }
            if synod_client::wire::error(&status).reason == Reason::OutcomeUnknown {
                unknown = Some(status);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
