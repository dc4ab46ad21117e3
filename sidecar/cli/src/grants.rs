//! `grants`: what remote clients hold in the log, through the socket in a member's data directory.

use crate::Format;
use crate::admin_request::Options;
use crate::failure::print_line;
use crate::output::print_response;
use crate::status::{print, table};
use clap::Subcommand;
use comfy_table::presets;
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
            let response =
                options.send(ListGrantsRequest {}, async |request| admin.list_grants(request).await).await?;
            match options.output {
                Format::Json => print_response(&response),
                Format::Text if response.grants.is_empty() => print_line("There are no grants."),
                Format::Text => print_table(&response.grants),
            }
        }
        Command::Release { name, force, options } => {
            let (mut admin, request) = (options.member.admin()?, ReleaseGrantRequest { name, force });
            let response = options.send(request, async |request| admin.release_grant(request).await).await?;
            match (options.output, response.released.clone()) {
                (Format::Json, _) => print_response(&response),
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
