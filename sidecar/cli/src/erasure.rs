//! `erasure`: which copies of the log still have what was deleted or erased (docs: guides/delete.md).

use crate::Format;
use crate::admin_request::Options;
use crate::connect::print_json;
use crate::failure::{print_done, print_line};
use anyhow::Context;
use clap::Subcommand;
use serde_json::json;
use std::time::{Duration, SystemTime};
use synod_api::retention_status::format_wait;
use synod_proto::admin::v1::PurgeRequest;
use synod_proto::v1::CopyStatus;

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Say for each known copy whether it is clean, what delays it, and when it is due. `-o json` serves as a receipt.
    Status {
        /// The index of a tombstone. Default: the newest one.
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        index: Option<u64>,
        #[command(flatten)]
        options: Options,
    },
    /// Confirm that you have destroyed a former member's volume, a standby, or an archive that the log cannot see.
    Forget {
        /// The copy, as the status names it.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
        #[command(flatten)]
        options: Options,
    },
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Status { index, options } => status(index, &options).await,
        Command::Forget { name, options } => forget(name, &options).await,
    }
}

async fn status(index: Option<u64>, options: &Options) -> anyhow::Result<()> {
    let status = options.status().await?;
    let purge = status.history.and_then(|history| history.purge).context("this member has no log")?;
    anyhow::ensure!(!purge.copies.is_empty(), "this member's version does not report copies: upgrade it");
    let (index, newest) = (index.unwrap_or(purge.deleted_through), purge.deleted_through);
    anyhow::ensure!(
        index <= newest,
        "this member knows no deletion at index {index}: its newest is at {newest}"
    );
    let is_complete = purge.copies.iter().all(|copy| copy.clean_through >= index);
    if options.output == Format::Json {
        return print_json(&json!({
            "cluster_id": uuid::Uuid::from_slice(&status.cluster_id)?.to_string(),
            "time": humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
            "index": index,
            "complete": is_complete,
            "copies": Vec::from_iter(purge.copies.iter().map(|copy| copy_receipt(copy, index))),
        }));
    }
    print_line(match is_complete {
        true if index == 0 => "no stream was deleted".to_owned(),
        true => format!("complete: no known copy has what was deleted up to index {index}"),
        false => format!("not complete: some copies may have what was deleted up to index {index}"),
    })?;
    purge.copies.iter().try_for_each(|copy| print_line(describe(copy, index)))
}

/// The state of a copy, for the deletions up to `index`.
fn copy_state(copy: &CopyStatus, index: u64) -> &'static str {
    match (copy.clean_through >= index, copy.unknown) {
        (true, _) => "clean",
        (false, true) => "unknown",
        (false, false) => "pending",
    }
}

fn copy_receipt(copy: &CopyStatus, index: u64) -> serde_json::Value {
    let mut receipt = synod_proto::json::to_value(copy);
    receipt["state"] = copy_state(copy, index).into();
    receipt
}

fn describe(copy: &CopyStatus, index: u64) -> String {
    let line = format!("{:8} {} {}", copy_state(copy, index), copy.kind, copy.name);
    let due = match copy.due_in_ms {
        _ if copy.clean_through >= index => return line,
        None => "no deadline".to_owned(),
        Some(0) => "due now".to_owned(),
        Some(millis) => format!("due in {}", format_wait(Duration::from_millis(millis))),
    };
    format!("{line}: waits for {} ({due})", copy.waits_for)
}

async fn forget(name: String, options: &Options) -> anyhow::Result<()> {
    let (mut admin, request) = (options.member.admin()?, PurgeRequest { destroyed_copy: name.clone() });
    options.send(request, async |request| admin.purge(request).await).await?;
    match options.output {
        Format::Json => print_done(json!({"forgotten": name})),
        Format::Text => print_done(format_args!("{name} no longer counts as a copy")),
    }
}
