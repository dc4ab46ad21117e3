//! `subscribe`: delivers a consumer's entries to standard output or to a command.

use super::Format;
use super::connect::Member;
use super::entries::{Form, write_entry};
use super::failure::complain;
use anyhow::{Context, bail};
use clap::Args;
use futures::StreamExt;
use std::ffi::OsString;
use std::io::{ErrorKind, Write};
use std::process::Stdio;
use synod_client::Entry;
use tokio::io::AsyncWriteExt;

/// Largest number of entries that are printed before `--auto-advance` moves the consumer.
const PRINT_BATCH: usize = 256;

#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  synod subscribe --consumer mailer -- ./send-mail")]
pub(super) struct Options {
    #[command(flatten)]
    member: Member,
    /// The consumer; it is registered if there is none of that name.
    #[arg(long, value_name = "NAME")]
    consumer: String,
    /// Advance the consumer as soon as entries are printed. Entries that a pipe has buffered are lost if its reader fails.
    #[arg(long, conflicts_with = "command")]
    auto_advance: bool,
    /// Pass up to N entries to each run of the command, one a line, formatted by -o or --raw.
    #[arg(long, value_name = "N", requires = "command", value_parser = clap::value_parser!(u16).range(1..=4_096))]
    batch: Option<u16>,
    /// text: index and entry, with invisible characters escaped. json: an object a line.
    #[arg(short, long, value_enum)]
    output: Option<Format>,
    /// Print the bytes of each entry as they are and a newline, and nothing else.
    #[arg(long, conflicts_with = "output")]
    raw: bool,
    /// Run this command for each entry, with the payload as its standard input, and SYNOD_INDEX and SYNOD_LOG_ID set. The
    /// consumer advances when it exits with 0; otherwise this program stops, and the entry is delivered again next time.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Options {
    /// Formats entries as they are printed.
    fn lines(&self, entries: &[Entry]) -> std::io::Result<Vec<u8>> {
        let form = if self.raw { Form::Raw } else { Form::As(self.output.unwrap_or(Format::Text)) };
        let mut lines = Vec::new();
        entries.iter().try_for_each(|entry| write_entry(&mut lines, entry, form))?;
        Ok(lines)
    }

    /// The standard input of the command: the bare payload, unless the options ask for lines.
    fn input(&self, entries: &[Entry]) -> std::io::Result<Vec<u8>> {
        match entries {
            [entry] if self.batch.is_none() && self.output.is_none() && !self.raw => {
                Ok(entry.payload.to_vec())
            }
            _ => self.lines(entries),
        }
    }
}

/// Delivers the entries after the consumer's position, then new ones. With a command, delivery is at least once.
pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    let client = options.member.client()?;
    let (consumers, name) = (client.consumers(), options.consumer.as_str());
    let explain = |error| options.member.explain(error);
    let position = consumers.register(name).await.map_err(explain)?;
    let log_id = client.log_id().await.map_err(explain)?;
    let prints = options.command.is_empty();
    if prints && !options.auto_advance {
        complain(format_args!(
            "synod: consumer {name} stays at {position} and holds back trimming; to advance it, add `-- COMMAND` or --auto-advance"
        ));
    }
    let size = if prints { PRINT_BATCH } else { options.batch.map_or(1, usize::from) };
    let mut batches = client.subscribe(position + 1).await.map_err(explain)?.ready_chunks(size);
    while let Some(batch) = batches.next().await {
        let entries = batch.into_iter().collect::<Result<Vec<Entry>, _>>().map_err(explain)?;
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { continue };
        if let Some((program, arguments)) = options.command.split_first() {
            let mut command = tokio::process::Command::new(program);
            command.args(arguments).env("SYNOD_INDEX", last.index.to_string()).env("SYNOD_LOG_ID", &log_id);
            execute(command, &options.input(&entries)?).await.with_context(|| {
                format!(
                    "{} failed on entry {}; consumer {name} stays before it",
                    program.display(),
                    first.index
                )
            })?;
        } else {
            let mut out = std::io::stdout().lock();
            out.write_all(&options.lines(&entries)?)?;
            out.flush()?;
        }
        if !prints || options.auto_advance {
            consumers.advance(name, last.index).await.map_err(explain)?;
        }
    }
    Ok(())
}

/// Runs a command on `input`; fails unless it exits with 0.
async fn execute(mut command: tokio::process::Command, input: &[u8]) -> anyhow::Result<()> {
    let mut child =
        command.stdin(Stdio::piped()).kill_on_drop(true).spawn().context("it cannot be started")?;
    let mut stdin = child.stdin.take().context("it has no standard input")?;
    match stdin.write_all(input).await {
        // A command need not read its input: its exit status decides.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => return Err(error.into()),
        _ => drop(stdin),
    }
    let status = child.wait().await?;
    if !status.success() {
        bail!("it ended with {status}");
    }
    Ok(())
}
