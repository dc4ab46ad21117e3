//! `consumer subscribe`: delivers a consumer's entries to standard output or to a command.

use super::connect::Member;
use super::entries::{EntryFormat, View, write_entry};
use super::failure::print_stderr;
use super::filter::Filter;
use super::{Format, child, stop_signal};
use anyhow::{Context, bail};
use clap::Args;
use futures::StreamExt;
use std::ffi::OsString;
use std::io::Write;
use std::time::Duration;
use synod_client::{Consistency, Entry, RegisterOptions, Start, SubscribeOptions};

/// Pause before a consumer is advanced again during an outage.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Largest number of entries that are printed before `--auto-advance` moves the consumer.
const PRINT_BATCH: usize = 256;
/// How often a consumer with a filter is advanced over entries that do not match, so that it does not hold back trimming.
const SKIP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  synod consumer subscribe mailer -- ./send-mail")]
pub(super) struct Options {
    #[command(flatten)]
    member: Member,
    /// The consumer; it is registered if there is none of that name.
    #[arg(value_name = "NAME")]
    consumer: String,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    view: View,
    /// Fail if the member is unreachable or cut off from the leader for --timeout, instead of waiting in silence.
    #[arg(long)]
    require_leader: bool,
    /// Advance the consumer as soon as entries are printed. Entries that a pipe has buffered are lost if its reader fails.
    #[arg(long, conflicts_with = "command")]
    auto_advance: bool,
    /// Pass up to N entries to each run of the command, one a line, formatted by -o.
    #[arg(long, value_name = "N", requires = "command", conflicts_with = "payload_only", value_parser = clap::value_parser!(u16).range(1..=4_096))]
    batch: Option<u16>,
    /// text: index, type, streams and payload, with invisible characters escaped. json: an object a line.
    #[arg(short, long, value_enum)]
    output: Option<Format>,
    /// Print the bytes of each entry as they are and a newline, and nothing else.
    #[arg(long, conflicts_with = "output")]
    payload_only: bool,
    /// Run this command for each entry, with the payload as its standard input, and SYNOD_ENTRY_INDEX, SYNOD_ENTRY_TYPE,
    /// SYNOD_ENTRY_TAGS (one a line), SYNOD_ENTRY_TOMBSTONE, SYNOD_ENTRY_REDACTED and SYNOD_ENTRY_LOG_ID set. The
    /// consumer advances when it exits with 0; otherwise this program stops, and the entry is delivered again next time.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Options {
    fn subscribe_options(&self) -> anyhow::Result<SubscribeOptions> {
        Ok(SubscribeOptions {
            require_leader: self.require_leader,
            give_up_after: self.require_leader.then(|| self.member.timeout()),
            ..self.view.subscribe_options(self.filter.query())?
        })
    }

    /// Prints entries, or runs the command on them.
    async fn deliver(&self, entries: &[Entry], log_id: &str) -> anyhow::Result<()> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };
        let Some(program) = self.command.first() else {
            let mut out = std::io::stdout().lock();
            out.write_all(&self.format_lines(entries)?)?;
            return Ok(out.flush()?);
        };
        let run = async {
            let command = child::command(&self.command, last, log_id)?;
            let status = child::run(command, &self.command_input(entries)?).await?;
            if !status.success() {
                bail!("it ended with {status}");
            }
            Ok(())
        };
        run.await.with_context(|| {
            format!(
                "{} failed on entry {}; consumer {} stays before it",
                program.display(),
                first.index,
                self.consumer
            )
        })
    }

    /// Formats entries as they are printed.
    fn format_lines(&self, entries: &[Entry]) -> std::io::Result<Vec<u8>> {
        let form = if self.payload_only {
            EntryFormat::Payload
        } else {
            EntryFormat::As(self.output.unwrap_or(Format::Text))
        };
        let mut lines = Vec::new();
        entries.iter().try_for_each(|entry| write_entry(&mut lines, entry, form))?;
        Ok(lines)
    }

    /// The standard input of the command: the bare payload, unless the options ask for lines.
    fn command_input(&self, entries: &[Entry]) -> std::io::Result<Vec<u8>> {
        match entries {
            [entry] if self.batch.is_none() && self.output.is_none() && !self.payload_only => {
                Ok(entry.payload.to_vec())
            }
            _ => self.format_lines(entries),
        }
    }
}

/// Delivers the entries after the consumer's position, then new ones. With a command, delivery is at least once.
pub(super) async fn run(options: Options) -> anyhow::Result<()> {
    let subscribe_options = options.subscribe_options()?;
    let client = options.member.client()?;
    let (consumers, name) = (client.consumers(), options.consumer.as_str());
    let explain = |error| options.member.explain(error);
    let registered = consumers.register_with(name, RegisterOptions::default()).await.map_err(explain)?;
    let mut position = registered.index;
    if registered.created {
        print_stderr(format_args!("synod: consumer {name} is new, and starts at entry {}", position + 1));
    }
    let expiry = consumers.get(name, Consistency::Linearizable).await.map_err(explain)?.expiry;
    let refresh = expiry.map_or(Duration::MAX, |expiry| expiry / 3);
    let log_id = client.log_id().await.map_err(explain)?;
    let prints = options.command.is_empty();
    if prints && !options.auto_advance {
        print_stderr(format_args!(
            "synod: consumer {name} stays at {position} and holds back trimming; to advance it, add `-- COMMAND` or --auto-advance"
        ));
    }
    let size = if prints { PRINT_BATCH } else { options.batch.map_or(1, usize::from) };
    let (advances, query) = (!prints || options.auto_advance, options.filter.query());
    let wake_after = if advances && query.is_some() { refresh.min(SKIP_INTERVAL) } else { refresh };
    // A new consumer starts with the entries that remain, and holds them from then on.
    let start = Start::Consumer(name.to_owned());
    let subscription = client.subscribe_with(start, subscribe_options);
    let mut batches = subscription.await.map_err(explain)?.ready_chunks(size);
    // A signal is handled between two runs of the command, so that none is left behind. Printing can block, and just ends.
    let mut stop =
        std::pin::pin!(async { if prints { std::future::pending().await } else { stop_signal().await } });
    loop {
        let batch = tokio::select! {
            biased;
            stopped = &mut stop => return stopped,
            batch = batches.next() => batch.context("the subscription ended")?,
            // Without new entries, an empty advance keeps the consumer from expiring.
            () = tokio::time::sleep(wake_after) => Vec::new(),
        };
        let entries = batch.into_iter().collect::<Result<Vec<Entry>, _>>().map_err(explain)?;
        options.deliver(&entries, &log_id).await?;
        let through = batches.get_ref().through();
        if advances && through > position {
            position = through;
        } else if expiry.is_none() {
            continue;
        }
        // Like the subscription, this waits out an outage.
        while let Err(error) = consumers.advance(name, position).await {
            if error.is_final() {
                return Err(explain(error));
            }
            print_stderr(format_args!("synod: consumer {name} waits to advance to {position}: {error}"));
            tokio::select! {
                _ = &mut stop => return Err(explain(error)),
                () = tokio::time::sleep(RETRY_DELAY) => {}
            }
        }
    }
}
