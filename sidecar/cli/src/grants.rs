//! `grants`: what remote clients hold in the log, through the socket in a member's data directory.

use crate::admin_request::Options;
use crate::connect::print_json;
use crate::failure::print_line;
use crate::status::{print, table};
use crate::{Format, units};
use clap::Subcommand;
use comfy_table::presets;
use serde_json::{Value, json};
use std::time::Duration;
use synod_proto::admin::v1::{GrantUsage, ListGrantsRequest, ReleaseGrantRequest};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Show each grant's rows in the shared tables, and whether it holds back retention. `-o json` has the names.
    List(Options),
    /// Delete the sessions, consumers, queues and checkpoints that a revoked grant has created.
    ///
    /// Its entries stay, but retention may then delete those that it had not processed. This cannot be undone.
    Release {
        /// The grant's name.
        name: String,
        /// Release it although it is not revoked.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: Options,
    },
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::List(options) => {
            let mut admin = options.member.admin()?;
            let grants = options
                .send(ListGrantsRequest {}, async |request| admin.list_grants(request).await)
                .await?
                .grants;
            match options.output {
                Format::Json => print_json(&json!({"grants": Vec::from_iter(grants.iter().map(to_json))})),
                Format::Text if grants.is_empty() => print_line("There are no grants."),
                Format::Text => print_table(&grants),
            }
        }
        Command::Release { name, force, options } => {
            let (mut admin, request) = (options.member.admin()?, ReleaseGrantRequest { name, force });
            let released =
                options.send(request, async |request| admin.release_grant(request).await).await?.released;
            match (options.output, released) {
                (Format::Json, released) => print_json(&json!({"released": released.as_ref().map(to_json)})),
                (Format::Text, None) => print_line(
                    "No grant with this name holds anything: `synod admin grants list` shows them.",
                ),
                (Format::Text, Some(grant)) => print_line("Released:").and_then(|()| print_table(&[grant])),
            }
        }
    }
}

/// For how long a grant has held back retention, and its limit.
fn hold(grant: &GrantUsage) -> [Option<Duration>; 2] {
    [grant.retention_hold, grant.retention_hold_limit].map(|span| synod_proto::span(&span?))
}

fn to_json(grant: &GrantUsage) -> Value {
    let [held, limit] = hold(grant).map(|span| span.map(units::millis));
    json!({
        "name": grant.name,
        "revoked": grant.revoked,
        "session_rows": grant.session_rows,
        "consumers": grant.consumers,
        "queues": grant.queues,
        "queue_rows": grant.queue_rows,
        "checkpoints": grant.checkpoints,
        "lock_rows": grant.lock_rows,
        "schedules": grant.schedules,
        "pending_deletions": grant.pending_deletions,
        "retention_hold_ms": held,
        "retention_hold_limit_ms": limit,
    })
}

fn print_table(grants: &[GrantUsage]) -> anyhow::Result<()> {
    let mut table = table(presets::NOTHING);
    table.set_header([
        "NAME",
        "STATE",
        "SESSION ROWS",
        "CONSUMERS",
        "QUEUES",
        "CHECKPOINTS",
        "HOLDS RETENTION",
    ]);
    for grant in grants {
        let format = |span: Duration| humantime::format_duration(Duration::from_secs(span.as_secs()));
        table.add_row([
            grant.name.clone(),
            if grant.revoked { "revoked" } else { "active" }.to_owned(),
            grant.session_rows.to_string(),
            grant.consumers.len().to_string(),
            grant.queues.len().to_string(),
            grant.checkpoints.len().to_string(),
            match hold(grant).map(|span| span.map(format)) {
                [None, _] => "no".to_owned(),
                [Some(held), None] => format!("for {held}"),
                [Some(held), Some(limit)] => format!("for {held} of {limit}"),
            },
        ]);
    }
    print(&table)
}
