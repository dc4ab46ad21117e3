//! `checkpoint`: the application's state at an index, for people and scripts.

use super::Format;
use super::connect::{Member, Socket, rpc, wait_until_active};
use super::failure::{print_line, print_stderr};
use super::output::{print_change, print_response};
use super::status::{byte_progress_bar, print, table};
use super::{stop_signal, units};
use anyhow::{Context, bail};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use comfy_table::presets;
use indicatif::{ProgressBar, ProgressStyle};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_client::{Checkpoints, Progress};
use synod_proto::v1;
use synod_proto::v1::checkpoints_client::CheckpointsClient;
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

/// How long to wait for the member to become active.
const ACTIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between frames of the spinner.
const SPINNER_INTERVAL: Duration = Duration::from_millis(100);

/// The application's state at an index, kept by every member beside the log. The log is never trimmed past the newest
/// one of any name: a replica without a state fetches that one and reads on after its
/// index.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// Save a file as the state at an index. Returns when a quorum of members has it on disk. After an
    /// interruption, saving the same file again continues.
    Save(Save),
    /// Write the newest state, or the one at an index, to a file.
    Fetch(Fetch),
    /// List the checkpoints by name, oldest first.
    List(List),
    /// Delete all checkpoints of a name. Retention may then trim entries that its application needs.
    Delete(Delete),
}

#[derive(Clone, Debug, Args)]
struct CommonOptions {
    #[command(flatten)]
    socket: Socket,
    /// The name of the checkpoints. Default: `default`, and for a remote client `GRANT/default`.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Give up a transfer that makes no progress for so long, such as 2m.
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = units::parse_timeout)]
    timeout: Duration,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Save {
    #[command(flatten)]
    common: CommonOptions,
    /// Every entry up to this one is in the state.
    #[arg(value_name = "INDEX")]
    index: u64,
    /// The file that holds the state; `-`: standard input. The end of a pipe counts as complete even if its writer failed.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Fetch {
    #[command(flatten)]
    common: CommonOptions,
    /// The checkpoint at this index; by default the newest.
    #[arg(long, value_name = "INDEX")]
    index: Option<u64>,
    /// The file to write; it appears when it is complete and has the right digest. `-`: standard output.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Clone, Debug, Args)]
pub(super) struct List {
    #[command(flatten)]
    member: Member,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Delete {
    #[command(flatten)]
    member: Member,
    /// The name, as `list` shows it.
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

impl CommonOptions {
    /// Returns the checkpoint client once the member is active. That wait has a shorter timeout than a transfer
    /// has.
    async fn checkpoints(&self) -> anyhow::Result<Checkpoints> {
        let timeout = self.timeout;
        let client = self.socket.client(timeout.min(ACTIVE_TIMEOUT))?;
        wait_until_active(&client, &self.socket).await?;
        Ok(client.checkpoints().named(self.name.clone().unwrap_or_default()).timeout(timeout))
    }

    /// Prints the result; to standard error if standard output carries the state.
    fn print_result(
        &self,
        checkpoint: &synod_client::Checkpoint,
        what: &str,
        to_stderr: bool,
    ) -> anyhow::Result<()> {
        let synod_client::Checkpoint { index, length, digest } = *checkpoint;
        let message = format!("{what}: index {index}, {length} bytes, SHA-256 {}", hex::encode(digest));
        if to_stderr {
            print_stderr(message);
            return Ok(());
        }
        print_change(self.output, message, &v1::Checkpoint { index, length, digest: digest.to_vec().into() })
    }
}

fn show_spinner(bar: &ProgressBar, message: &'static str) {
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(SPINNER_INTERVAL);
    bar.set_message(message);
}

fn show_progress(bar: &ProgressBar, progress: Progress) {
    let (message, bytes) = match progress {
        Progress::Read(bytes) => ("reading", bytes),
        Progress::Sent(bytes) => ("sending", bytes),
        Progress::Fetched(bytes) => ("fetching", bytes),
        Progress::Replicating => {
            return show_spinner(bar, "sent; waiting until a quorum of members has it on disk");
        }
        // Variants that a later SDK version adds.
        _ => return,
    };
    bar.set_message(message);
    bar.set_position(bytes);
}

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Save(options) => save(options).await,
        Command::Fetch(options) => fetch(options).await,
        Command::List(options) => list(options).await,
        Command::Delete(options) => delete(options).await,
    }
}

fn is_stdio(file: &Path) -> bool {
    file.as_os_str() == "-"
}

async fn save(Save { common, index, file }: Save) -> anyhow::Result<()> {
    let saved = if is_stdio(&file) {
        save_pipe(&common, index, tokio::io::stdin(), "standard input").await?
    } else {
        let state = File::open(&file).await.with_context(|| format!("cannot read {}", file.display()))?;
        let metadata = state.metadata().await?;
        if metadata.file_type().is_fifo() {
            save_pipe(&common, index, state, &file.display().to_string()).await?
        } else {
            save_file(&common, index, state, metadata.len()).await?
        }
    };
    common.print_result(&saved, "saved", false)
}

async fn save_pipe(
    common: &CommonOptions,
    index: u64,
    pipe: impl AsyncRead + Unpin,
    name: &str,
) -> anyhow::Result<synod_client::Checkpoint> {
    let spinner = ProgressBar::new_spinner();
    show_spinner(&spinner, "sending the state");
    let checkpoints = common.checkpoints().await?;
    let mut state = BufReader::new(pipe);
    // A checkpoint releases the log for trimming, which cannot be undone.
    if index > 0 && state.fill_buf().await?.is_empty() {
        bail!("{name} is empty: did the program that writes it fail? To save an empty state, name /dev/null");
    }
    let saved = checkpoints.save_stream(index, state).await;
    spinner.finish_and_clear();
    saved.map_err(|error| common.socket.explain(error))
}

async fn save_file(
    common: &CommonOptions,
    index: u64,
    state: File,
    length: u64,
) -> anyhow::Result<synod_client::Checkpoint> {
    let bar = byte_progress_bar(length)?;
    let observed_bar = bar.clone();
    let checkpoints =
        common.checkpoints().await?.observe(move |progress| show_progress(&observed_bar, progress));
    let saved = checkpoints.save(index, state).await;
    bar.finish_and_clear();
    saved.map_err(|error| common.socket.explain(error))
}

async fn fetch(Fetch { common, index, file }: Fetch) -> anyhow::Result<()> {
    let bar = byte_progress_bar(0)?;
    let observed_bar = bar.clone();
    let checkpoints =
        common.checkpoints().await?.observe(move |progress| show_progress(&observed_bar, progress));
    let fetched = checkpoints.fetch(index).await.map_err(|error| common.socket.explain(error))?;
    bar.set_length(fetched.checkpoint().length);
    if is_stdio(&file) {
        let copied = fetched.copy_to(&mut tokio::io::stdout()).await;
        bar.finish_and_clear();
        return common.print_result(&copied.map_err(|error| common.socket.explain(error))?, "fetched", true);
    }
    // Follow symbolic links.
    let file = std::fs::canonicalize(&file).unwrap_or(file);
    if std::fs::metadata(&file).is_ok_and(|there| !there.is_file()) {
        // Write to a device or a named pipe in place; do not replace it.
        let target = File::options().write(true).open(&file).await;
        let mut target = target.with_context(|| format!("cannot write to {}", file.display()))?;
        let copied = fetched.copy_to(&mut target).await;
        bar.finish_and_clear();
        return common.print_result(&copied.map_err(|error| common.socket.explain(error))?, "fetched", false);
    }
    // A temporary file in the same directory, so that the rename is atomic; it is deleted on failure.
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let part = tempfile::NamedTempFile::new_in(folder)
        .with_context(|| format!("cannot write in {}", folder.display()))?;
    let mut target = File::from_std(part.reopen()?);
    let copied = tokio::select! {
        copied = fetched.copy_to(&mut target) => copied,
        stopped = stop_signal() => {
            stopped?;
            bail!("interrupted: {} is unchanged", file.display());
        }
    };
    bar.finish_and_clear();
    let copied = copied.map_err(|error| common.socket.explain(error))?;
    target.sync_all().await?;
    part.persist(&file).with_context(|| format!("cannot write {}", file.display()))?;
    common.print_result(&copied, "fetched", false)
}

async fn delete(Delete { member, name, output }: Delete) -> anyhow::Result<()> {
    member.client()?.checkpoints().named(&name).delete().await.map_err(|error| member.explain(error))?;
    print_change(output, format!("{name:?} has no checkpoints now."), &v1::DeleteCheckpointsResponse {})
}

async fn list(List { member, output }: List) -> anyhow::Result<()> {
    let request = v1::ListCheckpointsRequest { all: true, ..Default::default() };
    let response = rpc!(&member.client()?, CheckpointsClient::list_checkpoints, request).await;
    let response = response.map_err(|error| member.explain(error))?;
    if output == Format::Json {
        return print_response(&response);
    }
    if response.checkpoints.is_empty() {
        return print_line("No checkpoint was saved yet: none holds back trimming.");
    }
    let mut table = table(presets::NOTHING);
    table.set_header(vec!["NAME", "INDEX", "BYTES", "HERE", "SHA-256"]);
    for v1::ListedCheckpoint { name, checkpoint, here, .. } in response.checkpoints {
        let v1::Checkpoint { index, length, digest } = checkpoint.unwrap_or_default();
        let here = if here { "yes" } else { "no" };
        let digest = format!("{}...", hex::encode(digest).get(..16).unwrap_or_default());
        table.add_row(vec![name, index.to_string(), length.to_string(), here.to_owned(), digest]);
    }
    print(&table)
}
