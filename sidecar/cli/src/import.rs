//! `import`: builds a backup archive from lines of JSON, without a running log (docs: operate/move.md).

use crate::backup::StoreOptions;
use crate::connect::print_json;
use crate::entries::log_time;
use crate::failure::OutputFailed;
use crate::status::byte_progress_bar;
use crate::{Format, offline};
use anyhow::{Context, bail};
use clap::Args;
use indicatif::{ProgressFinish, ProgressStyle};
use serde::Serialize;
use std::fs::{File, Permissions};
use std::io::{BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;
use synod_archive::export::{ImportOptions, StagedLog, check_unused, stage};
use synod_archive::{Error, Repository};
use synod_log::ClusterId;
use synod_log::query::{TermHasher, TermKey};
use synod_log::types::settings::SEAL_BYTES;
use synod_member::storage::random_member_id;
use tokio::signal::unix::{SignalKind, signal};
use uuid::Uuid;

const EXAMPLES: &str = "Examples:
  synod admin import log.jsonl --to imported
  synod admin restore --from imported --to /data

  zstdcat entries.jsonl.zst | synod admin import - --to s3://backups/imported/shop";

const BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Options {
    /// The output of `synod admin export`, or entries such as {"text": "kettle", "tags": ["order:17"]}, one a line
    /// (docs/reference/export-format.md). - is standard input.
    file: PathBuf,
    /// Where to write the archive: s3://BUCKET/PATH, gs://, az:// or a directory. It must have no other archive. The archive is
    /// first built in TMPDIR.
    #[arg(long, value_name = "URL")]
    to: String,
    /// Number the entries from 1 without gaps, instead of keeping their indexes. Not for the export of a whole log.
    #[arg(long)]
    renumber: bool,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(flatten)]
    store: StoreOptions,
}

#[derive(Debug, Serialize)]
struct Report {
    cluster_id: String,
    /// False if the file had only entries.
    has_state: bool,
    entries: u64,
    last_index: u64,
    /// The last index whose entry is missing or changed, after which a state machine can replay the log.
    removed_through: u64,
    queues: usize,
    schedules: usize,
    checkpoints: usize,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let repository = options.store.open(&options.to)?;
    check_unused(&repository).await?;
    // Only for this user, because the files are not encrypted.
    let scratch =
        tempfile::Builder::new().prefix("synod-import-").permissions(Permissions::from_mode(0o700)).tempdir();
    let scratch = scratch.context("set TMPDIR to a writable directory")?;
    let staged = until_interrupted(read_file(&options, scratch.path())).await??;
    if let Err(error) = upload(&staged, &repository).await {
        let archive = staged.archive_in(&repository);
        let discard = async { archive.delete(archive.list().await?.objects.into_keys()).await };
        return Err(match discard.await {
            Ok(()) => error.context("nothing was imported"),
            Err(_) => {
                error.context(format!("nothing was imported; delete {}/{}", options.to, archive.cluster()))
            }
        });
    }
    let report = Report::new(&staged, &repository);
    report.print(&options).with_context(|| OutputFailed(format!("the archive is in {}", options.to)))
}

/// Turns SIGINT and SIGTERM into errors, so that the caller removes what it has written.
async fn until_interrupted<T>(work: impl Future<Output = T>) -> anyhow::Result<T> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        result = work => return Ok(result),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    bail!("the import was interrupted")
}

/// The input, and its length; 0 for a pipe.
fn open(path: &Path) -> std::io::Result<(Box<dyn Read + Send>, u64)> {
    if path == Path::new("-") {
        return Ok((Box::new(std::io::stdin()), 0));
    }
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    Ok((Box::new(file), length))
}

async fn read_file(options: &Options, scratch: &Path) -> anyhow::Result<StagedLog> {
    let failed = || format!("{} was not imported", options.file.display());
    let (input, length) = open(&options.file).with_context(failed)?;
    let import = ImportOptions {
        cluster: ClusterId(Uuid::new_v4().into_bytes()),
        member: random_member_id()?,
        hasher: TermHasher(TermKey(Uuid::new_v4().into_bytes())),
        now: log_time(SystemTime::now()).context("the clock is before 1970")?,
        renumbers: options.renumber,
        file_bytes: SEAL_BYTES,
    };
    let bar = byte_progress_bar(length)?.with_message("reading").with_finish(ProgressFinish::AndClear);
    if length == 0 {
        bar.unset_length();
        bar.set_style(ProgressStyle::with_template("{msg:9} {bytes}")?);
    }
    let input = BufReader::with_capacity(BUFFER_BYTES, bar.wrap_read(input));
    let ((sender, receiver), scratch) = (tokio::sync::oneshot::channel(), scratch.to_owned());
    // The runtime would wait for a thread of its own pool, which may be blocked on a pipe, before an interrupted import could exit.
    std::thread::spawn(move || sender.send(stage(input, &scratch, &import)).is_ok());
    receiver.await?.with_context(failed)
}

async fn upload(staged: &StagedLog, repository: &Repository) -> anyhow::Result<()> {
    let bar =
        byte_progress_bar(staged.bytes())?.with_message("storing").with_finish(ProgressFinish::AndClear);
    let is_interrupted = AtomicBool::new(false);
    let mut upload = pin!(staged.upload(repository, |bytes| {
        bar.inc(bytes);
        if is_interrupted.load(Ordering::Relaxed) {
            Err(Error::Local("interrupted".to_owned()))
        } else {
            Ok(())
        }
    }));
    match until_interrupted(&mut upload).await {
        Ok(result) => Ok(result?),
        Err(interruption) => {
            // A write that is dropped may still arrive after the clean-up, so only a second signal abandons it.
            is_interrupted.store(true, Ordering::Relaxed);
            let abandoned = || {
                format!(
                    "a write was abandoned, so delete the folder {}",
                    staged.archive_in(repository).cluster()
                )
            };
            drop(until_interrupted(upload).await.with_context(abandoned)?);
            Err(interruption)
        }
    }
}

impl Report {
    fn new(staged: &StagedLog, repository: &Repository) -> Report {
        let (state, manifest) = (&staged.state, &staged.state.history().manifest);
        Report {
            cluster_id: staged.archive_in(repository).cluster().to_string(),
            has_state: staged.is_whole,
            entries: manifest.files.iter().map(|file| file.entries).sum(),
            last_index: state.last_index().0,
            removed_through: manifest.last_changed.0,
            queues: state.queues().all().len(),
            schedules: state.schedules().all().len(),
            checkpoints: state.checkpoints().states().len(),
        }
    }

    fn print(&self, options: &Options) -> anyhow::Result<()> {
        if options.output == Format::Json {
            return print_json(self);
        }
        let Report { entries, last_index, removed_through, queues, schedules, checkpoints, .. } = self;
        let state = if self.has_state {
            format!("all of it; queues: {queues}, schedules: {schedules}, checkpoints: {checkpoints}")
        } else {
            format!(
                "none in the file: create queues with --after {last_index}, or they run the imported jobs"
            )
        };
        let mut rows = vec![
            ("Archive", format!("{}/{}", options.to, self.cluster_id)),
            ("Entries", format!("{entries}, up to index {last_index}")),
            ("State", state),
        ];
        if !self.has_state && *removed_through > 0 {
            let warning = "are missing or redacted, so a state machine cannot replay the log";
            rows.push(("Warning", format!("some entries up to index {removed_through} {warning}")));
        }
        rows.push(("Next", format!("synod admin restore --from {} --to DIR", options.to)));
        offline::print(&rows)
    }
}
