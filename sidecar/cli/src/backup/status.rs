//! `backup status` and `backup flush`: the continuous backup of a running member.

use super::{ArchiveReport, known_time};
use crate::connect::{DataDir, print_json};
use crate::{Format, offline, units};
use anyhow::Context;
use clap::Args;
use std::time::Duration;
use synod_archive::{Range, Summary};
use synod_paxos::{ClusterId, Index, Slot, Time};
use synod_proto::admin::v1::{
    ArchiveSummary, BackupState, BackupStatusRequest, FlushBackupRequest, TrimHold,
};

#[derive(Clone, Debug, Args)]
pub(crate) struct StatusOptions {
    #[command(flatten)]
    member: DataDir,
    /// Timeout, such as 30s or 5m.
    #[arg(long, default_value = "25s", value_name = "DURATION", value_parser = units::parse_timeout)]
    timeout: Duration,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

impl StatusOptions {
    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(self.timeout);
        request
    }
}

pub(super) async fn status(options: StatusOptions) -> anyhow::Result<()> {
    let response = options.member.backup()?.backup_status(options.request(BackupStatusRequest {})).await;
    print(response.map_err(|status| options.member.explain(status))?.into_inner().backup, options.output)
}

pub(super) async fn flush(options: StatusOptions) -> anyhow::Result<()> {
    let response = options.member.backup()?.flush_backup(options.request(FlushBackupRequest {})).await;
    print(response.map_err(|status| options.member.explain(status))?.into_inner().backup, options.output)
}

fn summary_from_wire(wire: ArchiveSummary) -> Option<Summary> {
    let ranges = wire.ranges.iter().map(|range| Range {
        first_index: Index(range.first_index),
        last_index: Index(range.last_index),
        first_time: Time(range.first_time),
        last_time: Time(range.last_time),
    });
    Some(Summary {
        cluster: ClusterId(wire.cluster_id.as_ref().try_into().ok()?),
        recoveries: wire.recoveries,
        ranges: ranges.collect(),
        last_index: Index(wire.last_index),
        last_slot: Slot(wire.last_slot),
        heartbeat: Time(wire.heartbeat_time),
        is_stopped: wire.stopped,
        objects: wire.objects,
        bytes: wire.bytes,
    })
}

fn print(state: Option<BackupState>, output: Format) -> anyhow::Result<()> {
    let state = state.context("this member has no backup: start it with --backup URL")?;
    let (hold, trimming) = match state.hold() {
        TrimHold::Current => ("current", "only what the archive has"),
        TrimHold::Behind => ("behind", "waits for the archive"),
        TrimHold::None | TrimHold::Unspecified => ("none", "ignores the archive"),
    };
    let archive = state.archive.and_then(summary_from_wire).map(|summary| ArchiveReport::from(&summary));
    let error = state.problem.map(|problem| problem.message);
    let verification = state.verification.unwrap_or_default();
    let (verified, damage) =
        (known_time(Time(verification.time)), Some(verification.error).filter(|e| !e.is_empty()));
    if output == Format::Json {
        return print_json(&serde_json::json!({
            "last_index": archive.as_ref().map(|archive| archive.last_index), "archive": archive,
            "lag_ms": state.lag_ms, "hold": hold, "error": error, "verified": verified,
            "verification_error": damage,
        }));
    }
    let mut rows = archive.map(|archive| archive.rows()).unwrap_or_default();
    rows.push(("Lag", format!("{:.1} s", Duration::from_millis(state.lag_ms).as_secs_f64())));
    rows.push(("Trimming", trimming.to_owned()));
    rows.push(("Verified", verified.unwrap_or_else(|| "not yet".to_owned())));
    rows.extend(damage.into_iter().chain(error).map(|error| ("Error", error)));
    offline::print(&rows)
}
