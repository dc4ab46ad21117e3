//! `backup status`, `flush` and `claim`: the continuous backup of a running member.

use super::report::{ArchiveReport, format_cluster_id, known_time};
use crate::connect::{DataDir, print_json};
use crate::{Format, demotion, offline, units};
use anyhow::Context;
use clap::Args;
use std::time::Duration;
use synod_paxos::Time;
use synod_proto::admin::v1::{
    BackupState, BackupStatusRequest, ClaimArchiveRequest, FlushBackupRequest, RestorePhase, RestoreState,
    TrimHold,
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
    let response = response.map_err(|status| options.member.explain(status))?.into_inner();
    match response
        .restore
        .filter(|restore| restore.phase() != RestorePhase::Done || response.backup.is_none())
    {
        Some(restore) => print_restore(restore, options.output),
        None => print(response.backup, options.output),
    }
}

pub(super) async fn flush(options: StatusOptions) -> anyhow::Result<()> {
    let response = options.member.backup()?.flush_backup(options.request(FlushBackupRequest {})).await;
    print(response.map_err(|status| options.member.explain(status))?.into_inner().backup, options.output)
}

pub(super) async fn claim(options: StatusOptions) -> anyhow::Result<()> {
    let response = options.member.backup()?.claim_archive(options.request(ClaimArchiveRequest {})).await;
    response.map_err(|status| options.member.explain(status))?;
    match options.output {
        Format::Json => print_json(&serde_json::json!({"claimed": true})),
        Format::Text => crate::failure::print_line(
            "This log owns the archive. Objects expire again from its next maintenance on.",
        ),
    }
}

fn format_seconds(millis: u64) -> String {
    format!("{:.1} s", Duration::from_millis(millis).as_secs_f64())
}

fn print_restore(state: RestoreState, output: Format) -> anyhow::Result<()> {
    let phase = state.phase().as_str_name().trim_start_matches("RESTORE_PHASE_").to_lowercase();
    let source = state.source.map(|source| format_cluster_id(&source.cluster_id));
    let error = state.problem.map(|problem| problem.message);
    if output == Format::Json {
        return print_json(&serde_json::json!({"restore": {
            "phase": phase, "source_cluster_id": source, "index": state.index, "lag_ms": state.lag_ms,
            "source_silence_ms": state.source_silence_ms, "error": error, "warnings": state.warnings,
            "source_demotion": state.source_demotion.as_ref().map(demotion::to_json),
        }}));
    }
    let mut rows = vec![("Restore", phase.replace('_', " ")), ("Index", state.index.to_string())];
    rows.extend(
        source.map(|id| ("Source", format!("{id}, silent for {}", format_seconds(state.source_silence_ms)))),
    );
    rows.push(("Lag", format_seconds(state.lag_ms)));
    rows.extend(
        state
            .warnings
            .into_iter()
            .map(|warning| ("Warning", warning))
            .chain(error.map(|error| ("Error", error))),
    );
    offline::print(&rows)
}

fn print(state: Option<BackupState>, output: Format) -> anyhow::Result<()> {
    let state = state.context("this member has no backup: start it with --backup URL")?;
    let (hold, trimming) = match state.hold() {
        TrimHold::Current => ("current", "only what the archive has"),
        TrimHold::Behind => ("behind", "waits for the archive"),
        TrimHold::None | TrimHold::Unspecified => ("none", "ignores the archive"),
    };
    let archive = state.archive.map(ArchiveReport::from);
    let conflict = state.conflict.map(|problem| problem.message);
    let error = state.problem.map(|problem| problem.message);
    let verification = state.verification.unwrap_or_default();
    let (verified, damage) =
        (known_time(Time(verification.time)), Some(verification.error).filter(|e| !e.is_empty()));
    if output == Format::Json {
        return print_json(&serde_json::json!({
            "last_index": archive.as_ref().map(|archive| archive.last_index), "archive": archive,
            "lag_ms": state.lag_ms, "hold": hold, "error": error, "verified": verified,
            "verification_error": damage, "conflict": conflict,
        }));
    }
    let mut rows = archive.map(|archive| archive.rows()).unwrap_or_default();
    rows.push(("Lag", format_seconds(state.lag_ms)));
    rows.push(("Trimming", trimming.to_owned()));
    rows.push(("Verified", verified.unwrap_or_else(|| "not yet".to_owned())));
    rows.extend(conflict.map(|conflict| ("Conflict", conflict)));
    rows.extend(damage.into_iter().chain(error).map(|error| ("Error", error)));
    offline::print(&rows)
}
