//! `purge`: starts the purge of deleted streams, and waits for it.

use crate::Format;
use crate::admin_request::Options;
use crate::failure::{UnknownOutcome, print_done, print_stderr};
use crate::status::describe_other_copies;
use anyhow::Context;
use std::time::Duration;
use synod_proto::admin::v1::PurgeRequest;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Shortest time between two lines of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let (mut admin, began) = (options.member.admin()?, Instant::now());
    let through =
        options.send(PurgeRequest::default(), async |request| admin.purge(request).await).await?.through;
    let (mut reported, mut reported_at) = (String::new(), began);
    loop {
        let status = options.status().await.context("the purge has started, but its progress is unknown")?;
        let purge = status.history.and_then(|history| history.purge).unwrap_or_default();
        if purge.purged_through >= through {
            if let Some(note) = describe_other_copies(&purge) {
                print_stderr(format_args!("synod: {note}"));
            }
            break;
        }
        let waits_for = purge.waits_for.join("; ");
        if began.elapsed() >= options.timeout {
            return Err(UnknownOutcome(format!("the purge continues, and waits for {waits_for}")).into());
        }
        if waits_for != reported && reported_at.elapsed() >= REPORT_INTERVAL {
            print_stderr(format_args!("synod: waiting for {waits_for}"));
            (reported, reported_at) = (waits_for, Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    match options.output {
        Format::Json => print_done(serde_json::json!({"purged_through": through})),
        Format::Text if through == 0 => print_done("no stream was deleted, so there is nothing to purge"),
        Format::Text => {
            print_done(format_args!("purged: no member's volume has what was deleted up to index {through}"))
        }
    }
}
