//! `backup` and `restore` (docs: guides/backup.md).

mod options;
mod restore;
mod save;
mod status;

pub(crate) use options::BackupOptions;
pub(crate) use restore::{RestoreOptions, restore};

use crate::connect::{parse_cluster, print_json};
use crate::failure::print_line;
use crate::status::byte_progress_bar;
use crate::{AlreadyReported, Format, offline};
use clap::{Args, Subcommand};
use options::StoreOptions;
use serde::Serialize;
use std::time::Duration;
use synod_archive::{Archive, Summary, format_time};
use synod_paxos::{ClusterId, Slot, Time};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Copy a running log to a directory or a bucket, once. A later run adds only what is new.
    Save(save::SaveOptions),
    /// List the archives at a URL, and what each can restore.
    List(ListOptions),
    /// Read every object of an archive, and replay its log without writing it.
    Verify(ArchiveOptions),
    /// Delete the objects that only restores to old points need.
    Prune(PruneOptions),
    /// Show the state of a member's continuous backup.
    Status(status::StatusOptions),
    /// Make a member upload everything that was acknowledged so far, and wait for it.
    Flush(status::StatusOptions),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ListOptions {
    /// s3://BUCKET/PATH, gs://, az:// or a directory. For a PaxosCluster, add /NAMESPACE/NAME to the URL of its backup.
    url: String,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(flatten)]
    store: StoreOptions,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ArchiveOptions {
    /// The archive, if there are several at the URL; `backup list` shows them.
    #[arg(long, value_name = "UUID", value_parser = parse_cluster)]
    cluster_id: Option<ClusterId>,
    #[command(flatten)]
    list: ListOptions,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct PruneOptions {
    /// How far back from its end the archive stays restorable, such as 30d.
    #[arg(long, value_name = "DURATION", value_parser = crate::units::parse_duration)]
    keep: Duration,
    /// Only report what would be deleted.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    archive: ArchiveOptions,
}

impl ArchiveOptions {
    async fn open(&self) -> synod_archive::Result<Archive> {
        self.list.store.open(&self.list.url)?.select(self.cluster_id).await
    }
}

/// An archive, as the commands print it.
#[derive(Debug, Serialize)]
struct ArchiveReport {
    cluster_id: String,
    recoveries: u32,
    restorable: Vec<RangeReport>,
    last_index: u64,
    last_seen: Option<String>,
    stopped: bool,
    objects: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct RangeReport {
    first_index: u64,
    last_index: u64,
    first_time: Option<String>,
    last_time: Option<String>,
}

/// Formats a time; `None` if it is unknown.
fn known_time(time: Time) -> Option<String> {
    (time > Time(0)).then(|| format_time(time))
}

impl From<&Summary> for ArchiveReport {
    fn from(summary: &Summary) -> ArchiveReport {
        let ranges = summary.ranges.iter().map(|range| {
            let has_times = range.first_time <= range.last_time;
            RangeReport {
                first_index: range.first_index.0,
                last_index: range.last_index.0,
                first_time: known_time(range.first_time).filter(|_| has_times),
                last_time: known_time(range.last_time).filter(|_| has_times),
            }
        });
        ArchiveReport {
            cluster_id: summary.cluster.to_string(),
            recoveries: summary.recoveries,
            restorable: ranges.collect(),
            last_index: summary.last_index.0,
            last_seen: known_time(summary.heartbeat),
            stopped: summary.is_stopped,
            objects: summary.objects,
            bytes: summary.bytes,
        }
    }
}

impl ArchiveReport {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = vec![("Cluster", self.cluster_id.clone())];
        for range in &self.restorable {
            rows.push(("Restorable", format!("indexes {} to {}", range.first_index, range.last_index)));
            let times = range.first_time.as_ref().zip(range.last_time.as_ref());
            rows.extend(times.map(|(first, last)| ("", format!("{first} to {last}"))));
        }
        rows.extend(self.restorable.is_empty().then(|| ("Restorable", "nothing".to_owned())));
        let seen = self.last_seen.as_deref().unwrap_or("never");
        rows.push((if self.stopped { "Stopped" } else { "Last seen" }, seen.to_owned()));
        rows.push(("Size", format!("{} in {} objects", indicatif::HumanBytes(self.bytes), self.objects)));
        rows
    }

    fn print(&self, output: Format) -> anyhow::Result<()> {
        if output == Format::Json { print_json(self) } else { offline::print(&self.rows()) }
    }
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Save(options) => save::save(options).await,
        Command::List(options) => list(options).await,
        Command::Verify(options) => verify(options).await,
        Command::Prune(options) => prune(options).await,
        Command::Status(options) => status::status(options).await,
        Command::Flush(options) => status::flush(options).await,
    }
}

async fn list(options: ListOptions) -> anyhow::Result<()> {
    let summaries = options.store.open(&options.url)?.summaries().await?;
    let reports: Vec<ArchiveReport> = summaries.iter().map(ArchiveReport::from).collect();
    match options.output {
        Format::Json => print_json(&reports),
        Format::Text if reports.is_empty() => {
            print_line(format_args!("There is no archive in {}.", options.url))
        }
        Format::Text => offline::print(
            &reports.iter().map(ArchiveReport::rows).collect::<Vec<_>>().join(&("", String::new())),
        ),
    }
}

async fn verify(options: ArchiveOptions) -> anyhow::Result<()> {
    let archive = options.open().await?;
    let bar = byte_progress_bar(archive.list().await?.objects.values().map(|object| object.bytes).sum())?;
    bar.set_message("verifying");
    let report = synod_archive::verify(&archive, Slot(0), &mut |bytes| bar.inc(bytes)).await?;
    bar.finish_and_clear();
    let gaps = report.summary.ranges.windows(2).map(|pair| {
        format!("there is a gap between indexes {} and {}", pair[0].last_index, pair[1].first_index)
    });
    let errors: Vec<String> = report.errors().map(ToString::to_string).chain(gaps).collect();
    let archive = ArchiveReport::from(&report.summary);
    if options.list.output == Format::Json {
        print_json(
            &serde_json::json!({"archive": archive, "replayed_index": report.index.0, "errors": errors}),
        )?;
    } else {
        let mut rows = archive.rows();
        rows.push(("Replayed", format!("through index {}", report.index)));
        rows.push(("Errors", errors.len().to_string()));
        offline::print(&rows)?;
        errors.iter().try_for_each(print_line)?;
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(AlreadyReported("the archive is incomplete or damaged".to_owned()).into())
    }
}

async fn prune(options: PruneOptions) -> anyhow::Result<()> {
    let archive = options.archive.open().await?;
    let expired = synod_archive::expired_objects(&archive, options.keep).await?;
    if !options.dry_run {
        let bar = indicatif::ProgressBar::new(expired.len() as u64);
        archive.delete(bar.wrap_iter(expired.iter().copied())).await?;
        bar.finish_and_clear();
    }
    if options.archive.list.output == Format::Json {
        let objects: Vec<String> = expired.iter().map(ToString::to_string).collect();
        return print_json(&serde_json::json!({"deleted": !options.dry_run, "objects": objects}));
    }
    print_line(format_args!(
        "{} {} objects.",
        if options.dry_run { "Would delete" } else { "Deleted" },
        expired.len()
    ))
}
