//! `demotion`: stops and resumes the writes to a log, through the socket in a member's data directory.

use crate::admin_request::Options;
use crate::connect::{parse_cluster, print_json};
use crate::{Format, offline};
use bytes::Bytes;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_paxos::ClusterId;
use synod_proto::admin::v1::{self as wire, DemotionAction, DemotionPhase};
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::{StatusRequest, TailRequest};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Begin a switchover: reject writes until it is aborted.
    Prepare(Change),
    /// Let the standby of a prepared switchover take over. This cannot be aborted.
    Commit(Change),
    /// End a prepared switchover, and accept writes again.
    Abort(Change),
    /// Reject writes, because another log was promoted by force.
    Force {
        #[command(flatten)]
        change: Change,
        /// The last index that the successor has of this log.
        #[arg(long, value_name = "INDEX")]
        index: u64,
    },
    /// Accept writes again in any phase, and ignore the successor's marker in the archive.
    ///
    /// Stop the successor first: otherwise both logs accept appends.
    Resume {
        /// The id of the log that took over. Default: the demotion's successor, or else each one with a marker.
        #[arg(long, value_name = "UUID", value_parser = parse_cluster)]
        successor: Option<ClusterId>,
        #[command(flatten)]
        options: Options,
    },
    /// Show whether the log accepts writes. Needs a quorum.
    Status(Options),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Change {
    /// The id of the log that takes over.
    #[arg(long, value_name = "UUID", value_parser = parse_cluster)]
    successor: ClusterId,
    #[command(flatten)]
    options: Options,
}

impl Options {
    /// A linearizable read of the last index. The member has then applied every change that was acknowledged before.
    async fn last_index(&self) -> anyhow::Result<u64> {
        let mut log = LogClient::new(self.member.channel()?);
        Ok(self.send(TailRequest::default(), async |request| log.tail(request).await).await?.last_index)
    }

    /// The current state of the backup and the demotion, and a last index that is no older.
    async fn read(&self) -> anyhow::Result<(wire::BackupStatusResponse, u64)> {
        self.last_index().await?;
        let mut backup = self.member.backup()?;
        let status = self
            .send(wire::BackupStatusRequest {}, async |request| backup.backup_status(request).await)
            .await?;
        Ok((status, self.last_index().await?))
    }

    async fn change(
        &self,
        action: DemotionAction,
        successor: &[u8],
        index: u64,
    ) -> anyhow::Result<wire::ChangeDemotionResponse> {
        let (mut admin, mut backup) = (self.member.admin()?, self.member.backup()?);
        let cluster_id =
            self.send(StatusRequest {}, async |request| admin.status(request).await).await?.cluster_id;
        anyhow::ensure!(!cluster_id.is_empty(), "this member has no log: run this at a member of the source");
        let successor = Bytes::copy_from_slice(successor);
        let request = wire::ChangeDemotionRequest { cluster_id, action: action.into(), successor, index };
        self.send(request, async |request| backup.change_demotion(request).await).await
    }

    fn print(&self, report: &Value) -> anyhow::Result<()> {
        if self.output == Format::Json {
            return print_json(report);
        }
        let writes = report["phase"].as_str().map(|phase| format!("rejected: the demotion is {phase}"));
        let mut rows = vec![("Writes", writes.unwrap_or_else(|| "accepted".to_owned()))];
        if let Some(successor) = report["successor"].as_str() {
            rows.push(("Successor", format!("{successor}, which continues after index {}", report["index"])));
        }
        rows.push(("Last index", report["last_index"].to_string()));
        if let Some(range) = report.get("only_here").filter(|range| !range.is_null()) {
            rows.push(("Only in this log", format!("entries {} to {}", range["first"], range["last"])));
        }
        offline::print(&rows)
    }
}

/// The fields `phase`, `successor` and `index`.
pub(crate) fn to_json(demotion: &wire::Demotion) -> Value {
    let phase = match demotion.phase() {
        DemotionPhase::Prepared => "prepared",
        DemotionPhase::Committed => "committed",
        DemotionPhase::Forced => "forced",
        DemotionPhase::Unspecified => "unknown",
    };
    let successor = uuid::Uuid::from_slice(&demotion.successor).ok().map(|id| id.to_string());
    json!({"phase": phase, "successor": successor, "index": demotion.index})
}

fn report(demotion: Option<&wire::Demotion>, last_index: u64) -> Value {
    let mut report =
        demotion.map_or_else(|| json!({"phase": null, "successor": null, "index": null}), to_json);
    report["last_index"] = last_index.into();
    report
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    let (action, Change { successor, options }, index) = match command {
        Command::Prepare(change) => (DemotionAction::Prepare, change, 0),
        Command::Commit(change) => (DemotionAction::Commit, change, 0),
        Command::Abort(change) => (DemotionAction::Abort, change, 0),
        Command::Force { change, index } => (DemotionAction::Force, change, index),
        Command::Resume { successor, options } => return resume(successor, &options).await,
        Command::Status(options) => {
            let (status, last_index) = options.read().await?;
            return options.print(&report(status.demotion.as_ref(), last_index));
        }
    };
    let changed = options.change(action, &successor.0, index).await?;
    anyhow::ensure!(
        action != DemotionAction::Force || changed.demotion.is_some(),
        "the log still accepts writes, because it was resumed after {successor} took over: to stop it, run \
         `synod admin demotion prepare --successor {successor}` first"
    );
    options.print(&report(changed.demotion.as_ref(), changed.last_index))
}

async fn resume(named: Option<ClusterId>, options: &Options) -> anyhow::Result<()> {
    let (status, last_index) = options.read().await?;
    let markers = status.backup.and_then(|backup| backup.archive).map(|archive| archive.successors);
    let mut markers = markers.unwrap_or_default();
    // The log remembers only the newest dismissals, and forged markers must not displace that of a real one.
    markers.sort_by_key(|marker| marker.kind != "Unreadable");
    let markers = markers.into_iter().map(|marker| wire::Demotion {
        successor: marker.cluster_id,
        index: marker.index,
        ..wire::Demotion::default()
    });
    let known: Vec<wire::Demotion> =
        status.demotion.map_or_else(|| markers.collect(), |current| vec![current]);
    let successors: Vec<&[u8]> = match &named {
        Some(named) => vec![&named.0],
        None => known.iter().map(|known| &*known.successor).collect(),
    };
    let mut changed = wire::ChangeDemotionResponse { demotion: None, last_index };
    for successor in &successors {
        changed = options.change(DemotionAction::Resume, successor, 0).await?;
    }
    if let Some(other) = &changed.demotion {
        anyhow::bail!(
            "the log is still demoted, for the successor {}: run `synod admin demotion resume` without --successor",
            to_json(other)["successor"]
        );
    }
    // Of several successors, the one with the most entries decides which ones only this log has.
    let ended =
        known.iter().filter(|known| successors.contains(&&*known.successor)).max_by_key(|known| known.index);
    let mut report = report(ended, changed.last_index);
    report["phase"] = Value::Null;
    report["only_here"] = ended
        .filter(|ended| ended.index < changed.last_index)
        .map_or(Value::Null, |ended| json!({"first": ended.index + 1, "last": changed.last_index}));
    options.print(&report)
}
