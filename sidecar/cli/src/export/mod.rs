//! `export`: a stopped member's entries as JSON lines, those of a running log or an archive as Parquet (docs:
//! guides/analytics.md), or a whole log for an import (docs: operate/move.md).

mod archive;
mod columns;
mod dataset;
mod volume;
mod whole_log;

use crate::backup::StoreOptions;
use crate::connect::{Member, print_json};
use crate::failure::print_done;
use crate::{Format, offline, units};
use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use dataset::{Dataset, Extent, Report};
use futures::TryStreamExt;
use std::path::PathBuf;
use synod_archive::{Archive, BranchId, Error, Location, Repository};
use synod_client::{Client, Consistency, ReadOptions, Start};

const EXAMPLES: &str = "Examples:
  synod admin export --format parquet --to s3://lake/shop
  synod admin export --format parquet --to lake --archive s3://backups/prod/shop
  synod admin export /data > entries.jsonl
  synod admin export --format log data-0 data-1 > log.jsonl
  synod admin export --format log --archive s3://backups/prod/shop > log.jsonl";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum FileFormat {
    /// A line of JSON for each entry of DIR, on standard output.
    Jsonl,
    /// All of the log in DIR or --archive, for `synod admin import`: its entries, queues, checkpoints and other state. It is written
    /// to standard output.
    Log,
    /// Files in --to, from the running log or from --archive. A later run adds only what is new.
    Parquet,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Options {
    /// For jsonl and log: the data directory of a stopped member; nothing is written to it. For log, name those of a majority of
    /// the voters, because only together do they know the newest entries.
    #[arg(value_name = "DIR", required_unless_present_any = ["to", "format"], conflicts_with_all = ["to", "output", "file_bytes"])]
    dirs: Vec<PathBuf>,
    /// The format of the entries.
    #[arg(long, value_enum, default_value_t = FileFormat::Jsonl)]
    format: FileFormat,
    /// Make a copy of each DIR in this empty directory and read that: needed after a member was killed.
    #[arg(long, value_name = "DIR", conflicts_with = "to")]
    copy_to: Option<PathBuf>,
    /// The first index of DIR to print.
    #[arg(long, default_value_t = 1, value_name = "INDEX", conflicts_with = "to")]
    from: u64,
    /// Read the backup at this URL instead of the running log: its newest log, or that of --log-id. With --format log and
    /// DIR, only the history that a tiered log has evicted is read from there.
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// The branch, if the archive has forked; `backup list` shows them.
    #[arg(long, value_name = "ID", requires = "archive")]
    branch: Option<BranchId>,
    /// Export the entries that remain, also if tombstones were purged since the last run, or a history file is lost.
    #[arg(long, requires = "to")]
    retained_only: bool,
    /// The summary: text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(flatten)]
    destination: Destination,
    #[command(flatten)]
    member: Member,
    #[command(flatten)]
    store: StoreOptions,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Destination of Parquet files")]
struct Destination {
    /// s3://BUCKET/PATH, gs://, az:// or a directory. The files are not encrypted.
    #[arg(long, value_name = "URL", required_if_eq("format", "parquet"))]
    to: Option<String>,
    /// The URL of an S3-compatible server, instead of AWS.
    #[arg(long, value_name = "URL")]
    to_endpoint: Option<String>,
    /// The bucket's region.
    #[arg(long, value_name = "REGION")]
    to_region: Option<String>,
    /// A PEM file with CAs to trust for the server, in addition to the public ones.
    #[arg(long, value_name = "FILE")]
    to_ca_file: Option<PathBuf>,
    /// A directory with a file for each credential. Default: the provider's environment variables, or the machine's identity.
    #[arg(long, value_name = "DIR")]
    to_credentials_dir: Option<PathBuf>,
    /// Begin a new file after this size. A file is built in memory.
    #[arg(long, default_value = "64MiB", value_name = "SIZE", value_parser = units::parse_bytes)]
    file_bytes: u64,
}

impl Destination {
    fn open(&self) -> anyhow::Result<Repository> {
        let location = Location {
            url: self.to.clone().unwrap_or_default(),
            endpoint: self.to_endpoint.clone(),
            region: self.to_region.clone(),
            ca_file: self.to_ca_file.clone(),
            credentials_dir: self.to_credentials_dir.clone(),
            ..Location::default()
        };
        location.open_with(synod_archive::RetryPolicy::Command).context("--to cannot be used")
    }
}

pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    match options.format {
        FileFormat::Jsonl => export_entries(options),
        FileFormat::Log => export_whole_log(options).await,
        FileFormat::Parquet => export_parquet(options).await,
    }
}

fn export_entries(options: Options) -> anyhow::Result<()> {
    let Options { dirs, archive, copy_to, from, .. } = options;
    let (Ok([dir]), None) = (<[PathBuf; 1]>::try_from(dirs), archive) else {
        bail!(
            "JSON lines need one data directory, and no --archive: name one, or use --format log or parquet"
        );
    };
    offline::export(&offline::ExportOptions { directory: offline::Directory { dir, copy_to }, from })
}

async fn export_whole_log(options: Options) -> anyhow::Result<()> {
    ensure!(
        options.destination.to.is_none() && options.from == 1,
        "--format log writes all of a log to standard output: remove --to and --from"
    );
    let repository = options.archive.as_ref().map(|url| options.store.open(url)).transpose()?;
    let source = match (options.dirs.as_slice(), repository) {
        (dirs @ [_, ..], repository) => {
            whole_log::Source::of_volumes(dirs, options.copy_to.as_deref(), repository).await?
        }
        ([], Some(repository)) => whole_log::Source::of_archive(select(&repository, &options).await?).await?,
        ([], None) => bail!("--format log needs the data directories of stopped members, or --archive"),
    };
    if let Some(wanted) = options.member.socket.log_id() {
        let found = source.cluster();
        ensure!(found == wanted, "these volumes belong to the log {found}, but --log-id names {wanted}");
    }
    source.export().await
}

async fn select(repository: &Repository, options: &Options) -> anyhow::Result<Archive> {
    let selected = repository.select_source(options.member.socket.log_id()).await;
    let (archive, warnings) = selected.map_err(|error| match error {
        Error::SeveralArchives(_) => anyhow::Error::new(error).context("the export needs --log-id"),
        _ => error.into(),
    })?;
    for warning in warnings {
        eprintln!("warning: {warning} with --log-id");
    }
    Ok(archive.with_branch(options.branch))
}

async fn export_parquet(options: Options) -> anyhow::Result<()> {
    let (to, file_bytes) = (options.destination.open()?, options.destination.file_bytes);
    let report = match &options.archive {
        Some(url) => {
            let source = select(&options.store.open(url)?, &options).await?;
            archive::export(&source, to, file_bytes, options.retained_only).await?
        }
        None => export_running_log(&options.member, to, file_bytes, options.retained_only).await?,
    };
    let Report { entries, files, last_index, .. } = report;
    match options.output {
        Format::Json => print_json(&report),
        Format::Text => print_done(format_args!(
            "exported up to index {last_index}; new entries: {entries}, new files: {files}"
        )),
    }
}

async fn export_running_log(
    member: &Member,
    to: Repository,
    file_bytes: u64,
    retained_only: bool,
) -> anyhow::Result<Report> {
    let client = member.client()?;
    // This binds the client, so a restore during the export fails it.
    let log = client.log_id().await.map_err(|error| member.explain(error))?.parse()?;
    let bounds = client.bounds(Consistency::Linearizable).await?;
    let extent = Extent { log, first: bounds.first_index, last: bounds.last_index };
    let mut dataset = Dataset::open(to, extent, file_bytes).await?;
    dataset.check_purge(client.last_purged_tombstone().await?, retained_only).await?;
    if dataset.exported() < extent.last {
        // An export accepts the gaps of retention, but not those of a lost file.
        let has_gaps = dataset.exported() + 1 < extent.first;
        if has_gaps && !retained_only {
            check_no_loss(&client).await?;
        }
        let options = ReadOptions { retained_only: retained_only || has_gaps, ..ReadOptions::default() };
        let mut entries = std::pin::pin!(client.read(dataset.exported() + 1, options));
        while let Some(entry) = entries.try_next().await?.filter(|entry| entry.index <= extent.last) {
            if dataset.push(&entry)? {
                store_file(&client, &mut dataset, retained_only).await?;
            }
        }
        store_file(&client, &mut dataset, retained_only).await?;
    }
    dataset.finish().await
}

/// A purge may have overtaken the read. The next run could not tell, once a file has passed the missing tombstone.
async fn store_file(client: &Client, dataset: &mut Dataset, retained_only: bool) -> anyhow::Result<()> {
    dataset.check_purge(client.last_purged_tombstone().await?, retained_only).await?;
    dataset.store_file().await
}

/// A subscription from the first retained entry accepts every gap except a loss.
async fn check_no_loss(client: &Client) -> anyhow::Result<()> {
    client.subscribe(Start::First).await.context("the export would be incomplete without --retained-only")?;
    Ok(())
}
