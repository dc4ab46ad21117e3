//! `restore`: a new cluster of one member from an archive.

use super::options::StoreOptions;
use super::report::known_time;
use crate::connect::{parse_cluster, parse_name, print_json};
use crate::failure::OutputFailed;
use crate::status::byte_progress_bar;
use crate::{Format, offline, units};
use anyhow::Context;
use clap::Args;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_archive::{
    BranchId, Deletion, ErasurePolicy, HistoryOptions, Mode, Order, Repository, Takeover, Target,
};
use synod_files::history::{Cache, Direction, FileReader};
use synod_log::Digest;
use synod_log::history::Manifest;
use synod_log::value::SystemEntryKind;
use synod_member::maintenance::backup::DraftSink;
use synod_member::storage;
use synod_paxos::{ClusterId, Index, Time};

#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreOptions {
    /// The URL of the backup: s3://BUCKET/PATH, gs://, az:// or a directory.
    #[arg(long, value_name = "URL")]
    from: String,
    /// The log, as `backup list` shows it. Default: the newest one.
    #[arg(long, value_name = "UUID", value_parser = parse_cluster)]
    cluster_id: Option<ClusterId>,
    /// The branch, if the archive has forked; `backup list` shows them.
    #[arg(long, value_name = "ID")]
    branch: Option<BranchId>,
    /// Replace the log --cluster-id instead of making a copy beside it: the new log, which must back up to the same URL,
    /// becomes the newest. If the archive is encrypted and the old log still runs, it stops accepting writes.
    #[arg(long, requires = "cluster_id")]
    take_over: bool,
    /// Copy the evicted history of a tiered log within the store, instead of downloading it. The new log must back up to the
    /// same URL. Without this, all history must fit the disk, and tiering is off in the new log.
    #[arg(long)]
    tiered: bool,
    /// Restore without this history file if the archive has lost it, as `synod admin abandon-file` would. Its SHA-256 is in the
    /// name of the object that a failed restore reports. May be repeated.
    #[arg(long, value_name = "SHA256", value_parser = |text: &str| text.parse::<Digest>().map_err(|_| "it has 64 hexadecimal digits"))]
    abandon_file: Vec<Digest>,
    /// Bring back the streams that were erased after the target. By default, the restore erases them again.
    #[arg(long)]
    undo_erasures: bool,
    /// Restore even if a part of the erasure ledger cannot be read or applied, so that erased streams may come back.
    #[arg(long, conflicts_with = "undo_erasures")]
    skip_unreadable_erasures: bool,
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
    /// The indexes of each history file that was given up.
    lost_history: Vec<String>,
    new_cluster_id: String,
    new_member: String,
    warnings: Vec<String>,
    undone_deletions: Vec<UndoneDeletion>,
    /// The number of tombstones that the restore has appended after `last_index`.
    repeated_erasures: usize,
}

/// A stream that the source deleted after the target.
#[derive(Debug, Serialize)]
struct UndoneDeletion {
    index: u64,
    stream: String,
    erase: bool,
}

fn to_time(time: SystemTime) -> Time {
    Time(u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros()).unwrap_or(u64::MAX))
}

/// The first entry in a restored directory. Retention may have removed the beginning of a file's range.
fn first_index(dir: &Path, manifest: &Manifest) -> anyhow::Result<Index> {
    for file in &manifest.files {
        let reader = FileReader::open(dir, &file.digest, &Cache::default())?;
        if reader.is_evicted() {
            // Its tables do not say which entry is the first, and a later index would look like a loss.
            return Ok(file.after.next());
        }
        for read in reader.entries(file.after.next()..=file.through, Direction::Forward) {
            let (index, logged) = read?;
            if logged.entry.system_kind() != Some(SystemEntryKind::KeyOnly) {
                return Ok(index);
            }
        }
    }
    Ok(manifest.sealed_through.next())
}

impl RestoreOptions {
    fn erasure_policy(&self) -> ErasurePolicy {
        match (self.undo_erasures, self.skip_unreadable_erasures) {
            (true, _) => ErasurePolicy::Undo,
            (false, true) => ErasurePolicy::SkipUnreadable,
            (false, false) => ErasurePolicy::Apply,
        }
    }

    fn target(&self) -> Target {
        match (self.until_index, self.until_time) {
            (Some(index), _) => Target::Index(Index(index)),
            (None, Some(time)) => Target::Time(to_time(time)),
            (None, None) => Target::End,
        }
    }
}

pub(crate) async fn restore(options: RestoreOptions) -> anyhow::Result<()> {
    storage::check_empty(&options.to)?;
    // An interrupted attempt may have left these.
    let is_ours = |name: &std::ffi::OsStr| {
        ["lost+found", "successor", "checkpoints", "erasures", "history", "log"]
            .iter()
            .any(|ours| name == *ours)
    };
    let mut files = std::fs::read_dir(&options.to).into_iter().flatten().flatten();
    anyhow::ensure!(
        files.all(|file| is_ours(&file.file_name())),
        "{} is not empty: name an empty directory",
        options.to.display()
    );
    let repository = options.store.open(&options.from)?;
    let existed = options.to.exists();
    let report = restore_archive(repository, &options).await.inspect_err(|_| {
        // What stays is no log, and the next attempt or start removes it.
        drop(storage::discard_draft(&options.to));
        drop((!existed).then(|| std::fs::remove_dir(&options.to)));
    })?;
    print_report(&report, options.output).with_context(|| {
        OutputFailed(format!("the log of member {} is in {}", report.new_member, options.to.display()))
    })
}

async fn restore_archive(repository: Repository, options: &RestoreOptions) -> anyhow::Result<RestoreReport> {
    let cluster = ClusterId(uuid::Uuid::new_v4().into_bytes());
    let order = Order {
        mode: if options.take_over { Mode::Force } else { Mode::Copy },
        source: options.cluster_id,
        branch: options.branch,
        target: options.target(),
        is_confirmed: true,
        new_cluster: cluster,
    };
    let mut takeover = Takeover::new(repository.clone(), DraftSink::new(&options.to, cluster)?);
    *takeover.history() =
        HistoryOptions { keeps_tiering: options.tiered, expendable: options.abandon_file.clone() };
    takeover.erasures = options.erasure_policy();
    let bar =
        byte_progress_bar(0)?.with_message("restoring").with_finish(indicatif::ProgressFinish::AndClear);
    let mut report = |progress: synod_archive::Progress| {
        bar.set_length(progress.bytes_total);
        bar.set_position(progress.bytes_done);
    };
    // Neither mode waits, so it needs no clock.
    takeover.poll(&order, &|| Ok(Some(repository.clone())), &|| Duration::ZERO, &mut report).await?;
    let status = takeover.status();
    takeover.wall_time = to_time(SystemTime::now());
    let install = || {
        let (completion, sink) = takeover.complete()?;
        let member = sink.finish(&completion, &options.name)?;
        let first = first_index(&options.to, &completion.state.history().manifest)?;
        storage::install_draft(&options.to)?;
        anyhow::Ok((completion, member, first))
    };
    let marked = "no log was created, but the marker may stop the old one: retry, or run `synod admin demotion resume` there";
    let (completion, member, first) =
        install().map_err(|error| if options.take_over { error.context(marked) } else { error })?;
    let undone =
        |Deletion { index, stream, is_erasure }| UndoneDeletion { index: index.0, stream, erase: is_erasure };
    Ok(RestoreReport {
        source_cluster_id: status.source.map(|source| source.cluster.to_string()).unwrap_or_default(),
        first_index: first.0,
        last_index: completion.source.last_index().0,
        last_time: known_time(completion.source.entry_time()),
        lost_checkpoints: completion.lost_checkpoints.iter().map(|index| index.0).collect(),
        lost_history: completion.lost_history.iter().map(ToString::to_string).collect(),
        new_cluster_id: cluster.to_string(),
        new_member: member.to_string(),
        warnings: status.warnings,
        repeated_erasures: completion.repeated_erasures,
        undone_deletions: completion.undone_deletions.into_iter().map(undone).collect(),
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
        ("LOST entries", report.lost_history.join(", ")),
        ("Lost checkpoints", lost.join(", ")),
        ("New cluster", report.new_cluster_id.clone()),
        ("New member", report.new_member.clone()),
    ];
    if report.repeated_erasures > 0 {
        rows.push(("Erased again", format!("{} streams", report.repeated_erasures)));
    }
    rows.extend(report.warnings.iter().map(|warning| ("Warning", warning.clone())));
    let undone = report.undone_deletions.iter().take(20);
    rows.extend(
        undone
            .map(|undone| (if undone.erase { "NOT erased" } else { "Delete again" }, undone.stream.clone())),
    );
    rows.retain(|(_, what)| !what.is_empty());
    offline::print(&rows)
}
