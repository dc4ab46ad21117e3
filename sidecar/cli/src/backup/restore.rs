//! `restore`: a new cluster of one member from an archive.

use super::known_time;
use super::options::StoreOptions;
use crate::connect::{parse_cluster, parse_name, print_json};
use crate::failure::OutputFailed;
use crate::status::byte_progress_bar;
use crate::{Format, offline, units};
use anyhow::Context;
use clap::Args;
use serde::Serialize;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};
use synod_archive::{Archive, Restore, Target};
use synod_member::maintenance::backup::DraftSink;
use synod_member::storage;
use synod_paxos::{ClusterId, Index, Time};

#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreOptions {
    /// The URL of the backup: s3://BUCKET/PATH, gs://, az:// or a directory.
    #[arg(long, value_name = "URL")]
    from: String,
    /// The archive, if there are several at the URL; `backup list` shows them.
    #[arg(long, value_name = "UUID", value_parser = parse_cluster)]
    cluster_id: Option<ClusterId>,
    /// An empty directory for the first member of the new cluster.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// The last index to restore. Default: the end of the archive.
    #[arg(long, value_name = "INDEX", conflicts_with = "until_time")]
    until_index: Option<u64>,
    /// Restore the entries up to this time, such as 2026-12-24T14:00:00Z, or up to an age, such as 1h.
    #[arg(long, value_name = "TIME", value_parser = units::parse_time)]
    until_time: Option<SystemTime>,
    /// The new member's name, as `run --name` gives it.
    #[arg(long, default_value = "synod", value_parser = parse_name)]
    name: String,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(flatten)]
    store: StoreOptions,
}

#[derive(Debug, Serialize)]
struct RestoreReport {
    source_cluster_id: String,
    first_index: u64,
    last_index: u64,
    last_time: Option<String>,
    /// Checkpoints that the source listed and the archive lacks.
    lost_checkpoints: Vec<u64>,
    new_cluster_id: String,
    new_member: String,
}

impl RestoreOptions {
    fn target(&self) -> Target {
        let micros = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        match (self.until_index, self.until_time) {
            (Some(index), _) => Target::Index(Index(index)),
            (None, Some(time)) => Target::Time(Time(u64::try_from(micros(time)).unwrap_or(u64::MAX))),
            (None, None) => Target::End,
        }
    }
}

pub(crate) async fn restore(options: RestoreOptions) -> anyhow::Result<()> {
    storage::check_empty(&options.to)?;
    // An interrupted attempt may have left these.
    let is_ours = |name: &std::ffi::OsStr| {
        ["lost+found", "successor", "checkpoints", "log"].iter().any(|ours| name == *ours)
    };
    let mut files = std::fs::read_dir(&options.to).into_iter().flatten().flatten();
    anyhow::ensure!(
        files.all(|file| is_ours(&file.file_name())),
        "{} is not empty: name an empty directory",
        options.to.display()
    );
    let archive = options.store.open(&options.from)?.select(options.cluster_id).await?;
    let existed = options.to.exists();
    let report = restore_archive(archive, &options).await.inspect_err(|_| {
        // What stays is no log, and the next attempt or start removes it.
        drop(storage::discard_draft(&options.to));
        drop((!existed).then(|| std::fs::remove_dir(&options.to)));
    })?;
    print_report(&report, options.output).with_context(|| {
        OutputFailed(format!("the log of member {} is in {}", report.new_member, options.to.display()))
    })
}

async fn restore_archive(archive: Archive, options: &RestoreOptions) -> anyhow::Result<RestoreReport> {
    let (source, cluster) = (archive.cluster(), ClusterId(uuid::Uuid::new_v4().into_bytes()));
    let recoveries = archive.repository().highest_recovery_count().await?;
    let mut restore = Restore::new(archive, DraftSink::new(&options.to, cluster)?);
    let bar =
        byte_progress_bar(0)?.with_message("restoring").with_finish(indicatif::ProgressFinish::AndClear);
    let mut report = |progress: synod_archive::Progress| {
        bar.set_length(progress.bytes_total);
        bar.set_position(progress.bytes_done);
    };
    restore.advance(options.target(), &mut report).await?;
    let (completion, sink) = restore.complete(recoveries)?;
    let member = sink.finish(&completion.state, &options.name)?;
    storage::install_draft(&options.to)?;
    Ok(RestoreReport {
        source_cluster_id: source.to_string(),
        first_index: completion.source.trimming.base.index.next().0,
        last_index: completion.source.last_index.0,
        last_time: known_time(completion.source.entry_time),
        lost_checkpoints: completion.lost_checkpoints.iter().map(|index| index.0).collect(),
        new_cluster_id: cluster.to_string(),
        new_member: member.to_string(),
    })
}

fn print_report(report: &RestoreReport, output: Format) -> anyhow::Result<()> {
    if output == Format::Json {
        return print_json(report);
    }
    let entries = match report.first_index <= report.last_index {
        true => format!("entries {} to {}", report.first_index, report.last_index),
        false => format!("no entries; the next index is {}", report.first_index),
    };
    let lost: Vec<String> = report.lost_checkpoints.iter().map(u64::to_string).collect();
    let mut rows = vec![
        ("Source", report.source_cluster_id.clone()),
        ("Restored", entries),
        ("Last entry", report.last_time.clone().unwrap_or_default()),
        ("Lost checkpoints", lost.join(", ")),
        ("New cluster", report.new_cluster_id.clone()),
        ("New member", report.new_member.clone()),
    ];
    rows.retain(|(_, what)| !what.is_empty());
    offline::print(&rows)
}
