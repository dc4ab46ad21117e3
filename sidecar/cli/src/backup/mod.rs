//! `backup` and `restore` (docs: operate/backup.md).

mod options;
mod report;
mod restore;
mod save;
mod status;

pub(crate) use options::{BackupOptions, StoreOptions};
pub(crate) use restore::{RestoreOptions, restore};

use crate::connect::{parse_cluster, print_json};
use crate::failure::print_line;
use crate::status::byte_progress_bar;
use crate::{AlreadyReported, Format, offline};
use clap::{Args, Subcommand};
use report::ArchiveReport;
use std::time::Duration;
use synod_archive::{Archive, BranchId};
use synod_paxos::{ClusterId, Slot};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Copy a running log to a directory or a bucket, once. A later run adds only what is new.
    Save(save::SaveOptions),
    /// List the archives at a URL, and what each can restore.
    List(ListOptions),
    /// Read every object of an archive, and replay its log without writing it.
    Verify(ArchiveOptions),
    /// Delete the objects that only restores to old points need, or one branch of a forked archive.
    Prune(PruneOptions),
    /// Show the state of a member's continuous backup, or of a standby.
    Status(status::StatusOptions),
    /// Make a member upload everything that was acknowledged so far, and wait for it.
    Flush(status::StatusOptions),
    /// Let the archive expire again after the volumes were cloned or moved.
    ///
    /// Run it at a member of the log that stays. That log may then delete tiered history which the other copy needs.
    Claim(status::StatusOptions),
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
    /// The log, as `backup list` shows it. Default: the newest one.
    #[arg(long, value_name = "UUID", value_parser = parse_cluster)]
    cluster_id: Option<ClusterId>,
    /// The branch of a forked archive to verify or to delete, as `backup list` shows it.
    #[arg(long, value_name = "ID")]
    branch: Option<BranchId>,
    #[command(flatten)]
    list: ListOptions,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct PruneOptions {
    /// How far back from its end the archive stays restorable, such as 30d. Former logs that ended before that are deleted.
    #[arg(long, value_name = "DURATION", value_parser = crate::units::parse_duration)]
    #[arg(required_unless_present = "branch", conflicts_with = "branch")]
    keep: Option<Duration>,
    /// Only report what would be deleted.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    archive: ArchiveOptions,
}

impl ArchiveOptions {
    async fn open(&self) -> synod_archive::Result<Archive> {
        Ok(self.list.store.open(&self.list.url)?.select(self.cluster_id).await?.with_branch(self.branch))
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
        Command::Claim(options) => status::claim(options).await,
    }
}

async fn list(options: ListOptions) -> anyhow::Result<()> {
    let summaries = options.store.open(&options.url)?.summaries().await?;
    let url = &options.url;
    anyhow::ensure!(
        !summaries.is_empty(),
        "there is no archive in {url}: check the URL; for a PaxosCluster it ends with /NAMESPACE/NAME"
    );
    let reports: Vec<ArchiveReport> = summaries.iter().map(ArchiveReport::from).collect();
    match options.output {
        Format::Json => print_json(&reports),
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
        let advice =
            offline::advice_for_newer_data(&errors).unwrap_or("the archive is incomplete or damaged");
        Err(AlreadyReported(advice.to_owned()).into())
    }
}

async fn prune(options: PruneOptions) -> anyhow::Result<()> {
    let archive = options.archive.open().await?;
    let deletions = match options.keep {
        Some(keep) => {
            let own = (archive.clone(), synod_archive::expired_objects(&archive, keep).await?);
            [vec![own], synod_archive::expired_predecessors(&archive, keep).await?].concat()
        }
        None => vec![(archive.clone(), synod_archive::branch_objects(&archive).await?)],
    };
    let objects: Vec<String> = deletions
        .iter()
        .flat_map(|(of, names)| names.iter().map(|name| format!("{}/{name}", of.cluster())))
        .collect();
    if !options.dry_run {
        let bar = indicatif::ProgressBar::new(objects.len() as u64);
        for (archive, names) in deletions {
            archive.delete_abandoned_uploads().await?;
            archive.delete(names.into_iter().inspect(|_| bar.inc(1))).await?;
        }
        bar.finish_and_clear();
    }
    if options.archive.list.output == Format::Json {
        return print_json(&serde_json::json!({"deleted": !options.dry_run, "objects": objects}));
    }
    print_line(format_args!(
        "{} {} objects.",
        if options.dry_run { "Would delete" } else { "Deleted" },
        objects.len()
    ))
}
