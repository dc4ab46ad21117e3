//! `append`.

use super::connect::{Socket, wait_until_active};
use super::failure::OutputFailed;
use super::{Format, units};
use anyhow::{Context, bail};
use bytes::Bytes;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use indicatif::{ProgressBar, ProgressStyle};
use std::io::{IsTerminal, Read, Write};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use synod_client::{
    AppendOptions as ClientAppendOptions, Appended, Cancellation, Client, Condition, Deduplication, Due,
    IdempotencyKey, LockToken, NewEntry,
};
use synod_input::text;
use synod_log::limits;
use synod_proto::json::Json;
use synod_proto::v1::AppendResponse;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

/// Maximum number of lines of standard input that are appended together.
const BATCH_LINES: usize = 2_048;
/// Maximum size of those lines, with their types, tags and headers.
const BATCH_BYTES: usize = 512 << 10;
/// Longer lines are not read to their end.
const MAX_LINE_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug, Args)]
pub(super) struct AppendOptions {
    #[command(flatten)]
    socket: Socket,
    /// Append to this stream: each entry gets its tag.
    #[arg(long, value_name = "TAG", value_parser = NonEmptyStringValueParser::new())]
    stream: Option<String>,
    /// Append only if this is the index of the last entry of the stream, or without --stream of the log (0: if there is
    /// none). Lines of standard input are appended until another writer appends to it.
    #[arg(long, value_name = "VERSION")]
    expected: Option<u64>,
    /// Append only if this stream has this version (0: if it has no entry). May be repeated, for up to 16 conditions in all.
    #[arg(long, value_name = "TAG=VERSION", value_parser = parse_version, requires = "what")]
    if_version: Vec<Condition>,
    /// Add a tag to each entry, 1 to 255 bytes. May be given up to 64 times.
    #[arg(long = "tag", value_name = "TAG", value_parser = NonEmptyStringValueParser::new())]
    tags: Vec<String>,
    /// The type of each entry, such as withdrawn; 1 to 255 bytes.
    #[arg(long = "type", value_name = "TYPE", value_parser = NonEmptyStringValueParser::new())]
    event_type: Option<String>,
    /// Queues deliver the entries only after this delay, such as 15m or 30d. Readers see them at once.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    delay: Option<Duration>,
    /// Queues deliver the entries only from this time, such as 2027-01-04T09:00:00+01:00.
    #[arg(long, value_name = "TIME", value_parser = units::parse_absolute_time, conflicts_with = "delay")]
    at: Option<SystemTime>,
    /// Cancel the job at this index of --queue together with the append. May be given up to 1,000 times.
    #[arg(long, value_name = "INDEX", requires_all = ["queue", "what"])]
    cancel: Vec<u64>,
    /// The queue of the jobs that --cancel names.
    #[arg(long, value_name = "NAME", requires = "cancel")]
    queue: Option<String>,
    /// Append only while this lock has this fencing token. Under `synod lock run NAME`, give NAME=$SYNOD_LOCK_TOKEN.
    #[arg(long, value_name = "NAME=TOKEN", value_parser = parse_lock)]
    lock: Option<LockToken>,
    /// An idempotency key, 1 to 64 bytes: a retry with the same key appends nothing, and prints the same index
    /// again.
    #[arg(long, value_name = "KEY", requires = "what")]
    key: Option<String>,
    /// An index that was in the log when the key was made. With it, a key that is so old that the log may have
    /// forgotten it is rejected.
    #[arg(long, value_name = "INDEX", requires = "key")]
    minted_at: Option<u64>,
    /// Add a header to each entry: a name of visible ASCII characters, and a value. May be given up to 32 times.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// Timeout of each append, including retries, such as 30s or 5m.
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = units::parse_timeout)]
    timeout: Duration,
    /// text: the index of each entry. json: an object a line.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    /// Append the bytes of this file as one entry.
    #[arg(long, value_name = "FILE", group = "what")]
    file: Option<PathBuf>,
    /// Append the bytes of standard input as one entry.
    #[arg(long, group = "what")]
    stdin_binary: bool,
    /// The entries, appended together; without any, each line of standard input is one.
    #[arg(value_name = "ENTRY", group = "what")]
    entries: Vec<String>,
}

impl AppendOptions {
    /// An entry without a payload that has the type, tags and headers of each entry.
    fn template(&self) -> anyhow::Result<NewEntry> {
        let due = self.delay.map(Due::After).or(self.at.map(Due::At));
        let entry = NewEntry { event_type: self.event_type.clone(), due, ..NewEntry::default() };
        let mut entry = self.tags.iter().chain(&self.stream).fold(entry, NewEntry::tag);
        for (name, value) in &self.headers {
            if entry.headers.insert(name.clone(), value.clone()).is_some() {
                bail!("the header {name} is given twice");
            }
        }
        Ok(entry)
    }

    fn condition(&self) -> Option<Condition> {
        self.expected.map(|version| match &self.stream {
            Some(tag) => Condition::version_is(tag, version),
            None => Condition::last_index_is(version),
        })
    }

    /// The entries of a single batch; empty if the lines of standard input are to be appended.
    fn single_batch(&self) -> anyhow::Result<Vec<Bytes>> {
        if let Some(path) = &self.file {
            let file =
                std::fs::File::open(path).with_context(|| format!("{} cannot be read", path.display()))?;
            return Ok(vec![
                read_bounded(file).with_context(|| format!("{} cannot be read", path.display()))?,
            ]);
        }
        if self.stdin_binary {
            return Ok(vec![read_bounded(std::io::stdin().lock()).context("cannot read standard input")?]);
        }
        Ok(self.entries.iter().map(|entry| Bytes::from(entry.clone())).collect())
    }
}

/// Parses NAME=VALUE, split at the first '='.
fn parse_header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("a header is given as NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Parses TAG=VERSION, split at the last '='.
fn parse_version(text: &str) -> Result<Condition, &'static str> {
    text.rsplit_once('=')
        .and_then(|(tag, version)| Some(Condition::version_is(tag, version.parse().ok()?)))
        .ok_or("a version is given as TAG=VERSION, such as account:alice=5")
}

/// Parses NAME=TOKEN, split at the last '='.
fn parse_lock(text: &str) -> Result<LockToken, &'static str> {
    text.rsplit_once('=')
        .and_then(|(name, token)| Some(LockToken { name: name.to_owned(), token: token.parse().ok()? }))
        .ok_or("a lock is given as NAME=TOKEN, such as migration=17")
}

/// Entries that differ from `template` only in their payloads.
fn from_template(payloads: Vec<Bytes>, template: &NewEntry) -> Vec<NewEntry> {
    payloads.into_iter().map(|payload| NewEntry { payload, ..template.clone() }).collect()
}

/// Reads to the end; fails if the input is larger than any entry can be.
fn read_bounded(from: impl Read) -> std::io::Result<Bytes> {
    let mut bytes = Vec::new();
    from.take(MAX_LINE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_LINE_BYTES {
        let message = format!("it has more than {} MiB: no entry can be as large", MAX_LINE_BYTES >> 20);
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message));
    }
    Ok(bytes.into())
}

pub(super) async fn append(options: AppendOptions) -> anyhow::Result<()> {
    let timeout = options.timeout;
    let client = options.socket.client(timeout)?;
    let (entries, template) = (options.single_batch()?, options.template()?);
    let how = ClientAppendOptions {
        condition: options.condition(),
        conditions: options.if_version.clone(),
        lock: options.lock.clone(),
        ..ClientAppendOptions::default()
    };
    // An append waits for a member that was removed, since it may be replaced. The command fails instead.
    wait_until_active(&client, &options.socket).await?;
    if !entries.is_empty() {
        let deduplication = match &options.key {
            Some(key) => {
                let key = IdempotencyKey::new(key.clone());
                Deduplication::Key(options.minted_at.into_iter().fold(key, IdempotencyKey::minted_at))
            }
            // A session for one append would be two entries more in the log.
            None => Deduplication::Minted,
        };
        let cancel =
            options.queue.clone().map(|queue| Cancellation { queue, indexes: options.cancel.clone() });
        let how = ClientAppendOptions { deduplication, cancel, ..how };
        let appended = client.append_entries(from_template(entries, &template), how).await;
        let appended = appended.map_err(|error| options.socket.explain(error))?;
        // A client without the permission `read` has used a session.
        client.close().await;
        let printed = print_indexes(&mut std::io::stdout().lock(), &appended, options.output, true);
        return printed.with_context(|| {
            let Appended { first_index, last_index, .. } = appended;
            OutputFailed(format!("the entries are in the log at {first_index} to {last_index}"))
        });
    }
    append_lines(&client, how, &template, options.output).await
}

/// Appends the lines of standard input in their order: those that are there already together, so that a file goes fast and
/// a line that is typed goes at once.
async fn append_lines(
    client: &Client,
    mut how: ClientAppendOptions,
    template: &NewEntry,
    output: Format,
) -> anyhow::Result<()> {
    let mut lines = BufReader::with_capacity(BATCH_BYTES, tokio::io::stdin());
    let progress = progress_bar()?;
    let (mut count, mut last, mut stdout_open) = (0, 0, true);
    let NewEntry { headers, event_type, tags, .. } = template;
    let max_lines = BATCH_LINES.min(limits::REQUEST_HEADERS / headers.len().max(1));
    let max_lines = max_lines.min(limits::REQUEST_TAGS / tags.len().max(1)).max(1);
    let extra_bytes =
        headers.keys().chain(headers.values()).chain(event_type).chain(tags).map(String::len).sum();
    loop {
        let batch = next_lines(&mut lines, count == 0, max_lines, extra_bytes).await.with_context(|| {
            match count {
                0 => "no line is appended: cannot read standard input".to_owned(),
                _ => {
                    format!(
                        "{count} lines are in the log, the last at index {last}: cannot read standard input"
                    )
                }
            }
        })?;
        if batch.is_empty() {
            client.close().await;
            return Ok(());
        }
        let more = batch.len();
        let batch = from_template(batch, template);
        let appended = client.append_entries(batch, how.clone()).await.with_context(|| match count {
            0 => format!("no line is known to be appended; tried the first {more}"),
            _ => format!("{count} lines are in the log, the last at index {last}; tried the next {more}"),
        })?;
        count += more;
        progress.inc(more as u64);
        last = appended.last_index;
        if let Some(condition) = &mut how.condition {
            condition.after = last;
        }
        if !stdout_open {
            continue;
        }
        match print_indexes(&mut std::io::stdout().lock(), &appended, output, false) {
            // Standard output was closed (`append | head`): keep appending the lines.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => stdout_open = false,
            printed => printed.with_context(|| {
                OutputFailed(format!("{count} lines are in the log, the last at index {last}"))
            })?,
        }
    }
}

/// Returns a progress bar, hidden if standard input or output is a terminal.
fn progress_bar() -> anyhow::Result<ProgressBar> {
    if std::io::stdin().is_terminal() || std::io::stdout().is_terminal() {
        return Ok(ProgressBar::hidden());
    }
    let style = ProgressStyle::with_template("{human_pos} lines appended, {per_sec}")?;
    Ok(ProgressBar::no_length().with_style(style))
}

/// Reads the available lines, from one to `max_lines`; none at the end of the input. An empty line is an entry. Each
/// counts for `extra_bytes` bytes more than it has.
async fn next_lines(
    lines: &mut BufReader<tokio::io::Stdin>,
    is_first_batch: bool,
    max_lines: usize,
    extra_bytes: usize,
) -> std::io::Result<Vec<Bytes>> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    loop {
        let mut line = Vec::new();
        if (&mut *lines).take(MAX_LINE_BYTES + 1).read_until(b'\n', &mut line).await? == 0 {
            return Ok(batch);
        }
        if line.len() as u64 > MAX_LINE_BYTES {
            let message =
                format!("a line has more than {} MiB: no entry can be as long", MAX_LINE_BYTES >> 20);
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message));
        }
        if is_first_batch && batch.is_empty() {
            text::reject_utf16(&line)?;
        }
        let line = Bytes::from(line);
        let content = line.slice_ref(text::line_content(&line));
        // An editor may save an empty file as a byte order mark alone.
        if content.is_empty() && !line.ends_with(b"\n") {
            return Ok(batch);
        }
        bytes += content.len() + extra_bytes;
        batch.push(content);
        let next = lines.buffer().iter().position(|byte| *byte == b'\n');
        if batch.len() == max_lines || next.is_none_or(|next| bytes + next + extra_bytes > BATCH_BYTES) {
            return Ok(batch);
        }
    }
}

/// Prints the indexes of appended entries.
fn print_indexes(
    out: &mut impl Write,
    appended: &Appended,
    output: Format,
    together: bool,
) -> std::io::Result<()> {
    let Appended { first_index, last_index, duplicate, .. } = *appended;
    let json = |first_index, last_index| {
        serde_json::to_string(&Json(&AppendResponse { first_index, last_index, duplicate }))
    };
    match output {
        Format::Text => (first_index..=last_index).try_for_each(|index| writeln!(out, "{index}"))?,
        Format::Json if together => writeln!(out, "{}", json(first_index, last_index)?)?,
        Format::Json => {
            for index in first_index..=last_index {
                writeln!(out, "{}", json(index, index)?)?;
            }
        }
    }
    out.flush()
}
