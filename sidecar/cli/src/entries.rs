//! `append`, `tail` and `read`.

use super::connect::{Member, Socket, wait_until_active};
use super::failure::{BeyondTail, OutputFailed};
use super::{Format, units};
use anyhow::{Context, bail};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use futures::{Stream, StreamExt, TryStreamExt};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Read, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_client::{
    AppendOptions as ClientAppendOptions, Appended, Client, Consistency, Deduplication, Entry,
    IdempotencyKey, NewEntry, ReadOptions as ClientReadOptions, Reason, RequestError, Start, Until,
};
use synod_member::entry_json::JsonEntry;
use synod_paxos::{Time, limits};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

/// Lines and bytes of standard input that are appended together, with their headers.
const BATCH_LIMITS: (usize, usize) = (2_048, 512 << 10);
/// Longer lines are not read to their end.
const MAX_LINE_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug, Args)]
pub(super) struct AppendOptions {
    #[command(flatten)]
    socket: Socket,
    /// Append only if this is the log's last index now (0: if the log is empty). For lines of standard input it
    /// applies to the first.
    #[arg(long, value_name = "INDEX")]
    expected_index: Option<u64>,
    /// An idempotency key, 1 to 64 bytes: a retry with the same key appends nothing, and prints the same index
    /// again.
    #[arg(long, value_name = "KEY", requires = "what")]
    key: Option<String>,
    /// An index that was in the log when the key was made. With it, a key that is so old that the log may have
    /// forgotten it is rejected.
    #[arg(long, value_name = "INDEX", requires = "key")]
    minted_at: Option<u64>,
    /// Add a header to each entry: a name of a-z, 0-9 and '-', and a value. May be given up to 32 times.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// Timeout of each append, including retries, such as 30s or 5m.
    #[arg(long, default_value_t = 10, value_name = "TIME", value_parser = units::parse_timeout)]
    timeout: u64,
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
    /// The headers of each entry.
    fn headers(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let mut headers = BTreeMap::new();
        for (name, value) in &self.headers {
            if headers.insert(name.clone(), value.clone()).is_some() {
                bail!("the header {name} is given twice");
            }
        }
        Ok(headers)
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

/// Entries with the same headers.
fn with_headers(payloads: Vec<Bytes>, headers: &BTreeMap<String, String>) -> Vec<NewEntry> {
    let entry = |payload| NewEntry { headers: headers.clone(), ..NewEntry::new(payload) };
    payloads.into_iter().map(entry).collect()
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

#[derive(Serialize)]
struct Acknowledged {
    first_index: u64,
    last_index: u64,
    /// It had been appended before, under the same key.
    repeated: bool,
}

pub(super) async fn append(options: AppendOptions) -> anyhow::Result<()> {
    let expected_index = options.expected_index;
    let timeout = Duration::from_secs(options.timeout);
    let client = options.socket.client(timeout)?;
    let (entries, headers) = (options.single_batch()?, options.headers()?);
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
        let how = ClientAppendOptions {
            expected_index,
            timeout: Some(timeout),
            deduplication,
            ..ClientAppendOptions::default()
        };
        let appended = append_once(&client, with_headers(entries, &headers), how).await;
        let appended = appended.map_err(|error| options.socket.explain(error))?;
        // A client without the permission `read` has used a session.
        client.close().await;
        let printed = print_indexes(&mut std::io::stdout().lock(), &appended, options.output, true);
        return printed.with_context(|| {
            let Appended { first_index, last_index, .. } = appended;
            OutputFailed(format!("the entries are in the log at {first_index} to {last_index}"))
        });
    }
    let how = ClientAppendOptions {
        expected_index,
        timeout: Some(timeout),
        deduplication: Deduplication::Session,
        ..ClientAppendOptions::default()
    };
    append_lines(&client, how, &headers, options.output).await
}

/// Appends one batch. If the table of keys is full, a batch without a key of the user's own goes through a session.
async fn append_once(
    client: &Client,
    entries: Vec<synod_client::NewEntry>,
    how: ClientAppendOptions,
) -> Result<Appended, synod_client::AppendError> {
    match client.append_entries(entries.clone(), how.clone()).await {
        Err(synod_client::AppendError::NotAppended(error))
            if error.reason == synod_client::Reason::TooManyKeys
                && matches!(how.deduplication, Deduplication::Minted) =>
        {
            let appended = client
                .append_entries(entries, ClientAppendOptions { deduplication: Deduplication::Session, ..how })
                .await;
            client.close().await;
            appended
        }
        outcome => outcome,
    }
}

/// Appends the lines of standard input in their order: those that are there already together, so that a file goes fast and
/// a line that is typed goes at once.
async fn append_lines(
    client: &Client,
    mut how: ClientAppendOptions,
    headers: &BTreeMap<String, String>,
    output: Format,
) -> anyhow::Result<()> {
    let mut lines = BufReader::with_capacity(BATCH_LIMITS.1, tokio::io::stdin());
    let progress = progress_bar()?;
    let (mut count, mut last, mut stdout_open) = (0, 0, true);
    let max_lines = BATCH_LIMITS.0.min(limits::CALL_HEADERS / headers.len().max(1));
    let header_bytes = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    loop {
        let batch = next_lines(&mut lines, max_lines, header_bytes).await.with_context(|| match count {
            0 => "no line is appended: cannot read standard input".to_owned(),
            _ => {
                format!("{count} lines are in the log, the last at index {last}: cannot read standard input")
            }
        })?;
        if batch.is_empty() {
            client.close().await;
            return Ok(());
        }
        let more = batch.len();
        let batch = with_headers(batch, headers);
        let appended = client.append_entries(batch, how.clone()).await.with_context(|| match count {
            0 => format!("no line is known to be appended; tried the first {more}"),
            _ => format!("{count} lines are in the log, the last at index {last}; tried the next {more}"),
        })?;
        count += more;
        progress.inc(more as u64);
        last = appended.last_index;
        how.expected_index = None;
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
/// counts for `header_bytes` bytes more than it has.
async fn next_lines(
    lines: &mut BufReader<tokio::io::Stdin>,
    max_lines: usize,
    header_bytes: usize,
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
        if line.last() == Some(&b'\n') {
            line.pop();
        }
        bytes += line.len() + header_bytes;
        batch.push(line.into());
        let next = lines.buffer().iter().position(|byte| *byte == b'\n');
        if batch.len() == max_lines || next.is_none_or(|next| bytes + next + header_bytes > BATCH_LIMITS.1) {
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
    let Appended { first_index, last_index, repeated, .. } = *appended;
    let json =
        |first_index, last_index| serde_json::to_string(&Acknowledged { first_index, last_index, repeated });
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

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Freshness {
    /// Everything that was acknowledged before, anywhere; needs a leader.
    Linearizable,
    /// What this member has applied; needs no other member.
    Sequential,
    /// Everything that was acknowledged up to --max-staleness ago.
    StaleBounded,
}

#[derive(Clone, Debug, Args)]
pub(super) struct TailOptions {
    #[command(flatten)]
    member: Member,
    /// The number of last entries to print.
    #[arg(short = 'n', default_value_t = 10, value_name = "N", conflicts_with = "from")]
    count: u64,
    /// Begin at this index; the first is 1.
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// Begin at the first entry of this time or later: an age such as 1h, a date in UTC, or 2026-12-01T09:30:00Z.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["from", "count"], value_parser = units::parse_time)]
    since: Option<SystemTime>,
    /// Continue with new entries.
    #[arg(short, long)]
    follow: bool,
    /// How fresh the entries must be.
    #[arg(long, value_enum, default_value_t = Freshness::Linearizable)]
    consistency: Freshness,
    /// How old the view may be, in milliseconds; stale-bounded only.
    #[arg(long, default_value_t = 1_000, value_name = "MS", value_parser = units::parse_millis::<u32>)]
    max_staleness: u32,
    /// text: index and entry, with invisible characters escaped. json: an object a line.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    /// Print the bytes of each entry as they are and a newline, and nothing else.
    #[arg(long, conflicts_with = "output")]
    raw: bool,
}

pub(super) async fn tail(options: TailOptions) -> anyhow::Result<()> {
    let client = options.member.client()?;
    let consistency = match options.consistency {
        Freshness::Linearizable => Consistency::Linearizable,
        Freshness::Sequential => Consistency::Sequential,
        Freshness::StaleBounded => {
            Consistency::StaleBounded(Duration::from_millis(u64::from(options.max_staleness)))
        }
    };
    let bounds = client.bounds(consistency).await.map_err(|error| options.member.explain(error))?;
    let last = bounds.last_index;
    let form = if options.raw { EntryFormat::Raw } else { EntryFormat::As(options.output) };
    if let Some(since) = options.since {
        let end = if options.follow { Until::Never } else { Until::Index(last) };
        return print(client.subscribe_until(Start::Time(since), end).await?, form).await;
    }
    let mut from = options.from.unwrap_or_else(|| {
        // There may be fewer entries than requested, because the log was trimmed.
        bounds.first_index.max(last.saturating_sub(options.count) + 1)
    });
    loop {
        let limit = (last + 1).saturating_sub(from);
        let entries = match options.follow {
            true => futures::stream::once(client.subscribe(from)).try_flatten().boxed(),
            false if limit == 0 => return Ok(()),
            false => {
                // This member has applied what was requested just now.
                let consistency = Consistency::Sequential;
                client
                    .read(
                        from,
                        ClientReadOptions { limit: Some(limit), consistency, ..ClientReadOptions::default() },
                    )
                    .boxed()
            }
        };
        let mut entries = entries.peekable();
        match Pin::new(&mut entries).peek().await {
            // The log was trimmed since its bounds were requested.
            Some(Err(RequestError { reason: Reason::Compacted, first_index: Some(first), .. }))
                if options.from.is_none() && *first > from =>
            {
                from = *first;
            }
            _ => return print(entries, form).await,
        }
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct ReadOptions {
    #[command(flatten)]
    member: Member,
    /// The first index to print; the log's first is 1.
    #[arg(value_name = "FROM", value_parser = clap::value_parser!(u64).range(1..))]
    from: u64,
    /// The last index to print. Without it: the last one that is acknowledged now.
    #[arg(value_name = "TO")]
    to: Option<u64>,
    /// text: index and entry, with invisible characters escaped. json: an object a line.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    /// Print the bytes of each entry as they are and a newline, and nothing else.
    #[arg(long, conflicts_with = "output")]
    raw: bool,
}

/// Prints entries by their indexes, and rejects those that are not in the log yet.
pub(super) async fn read(options: ReadOptions) -> anyhow::Result<()> {
    let client = options.member.client()?;
    let last = client.tail(Consistency::Linearizable).await.map_err(|error| options.member.explain(error))?;
    let to = options.to.unwrap_or(last.max(options.from));
    if to > last {
        return Err(BeyondTail { index: to, tail: last }.into());
    }
    if to < options.from {
        bail!("TO ({to}) is before FROM ({})", options.from);
    }
    let limit = to - options.from + 1;
    let form = if options.raw { EntryFormat::Raw } else { EntryFormat::As(options.output) };
    let how = ClientReadOptions {
        limit: Some(limit),
        consistency: Consistency::Sequential,
        ..ClientReadOptions::default()
    };
    print(client.read(options.from, how), form).await
}

/// How entries are printed.
#[derive(Clone, Copy, Debug)]
pub(super) enum EntryFormat {
    Raw,
    As(Format),
}

/// Escapes any bytes into one line, so that an entry cannot look like two or send control codes to the terminal.
fn escape_bytes(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                character if character.is_control() => text.extend(character.escape_default()),
                character => text.push(character),
            }
        }
        for byte in chunk.invalid() {
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text
}

async fn print(
    mut entries: impl Stream<Item = Result<Entry, RequestError>> + Unpin,
    form: EntryFormat,
) -> anyhow::Result<()> {
    while let Some(entry) = entries.try_next().await? {
        let mut out = std::io::stdout().lock();
        write_entry(&mut out, &entry, form)?;
        out.flush()?;
    }
    Ok(())
}

pub(super) fn write_entry(out: &mut impl Write, entry: &Entry, form: EntryFormat) -> std::io::Result<()> {
    match form {
        EntryFormat::Raw => {
            out.write_all(&entry.payload)?;
            out.write_all(b"\n")
        }
        EntryFormat::As(Format::Text) => writeln!(out, "{}\t{}", entry.index, escape_bytes(&entry.payload)),
        EntryFormat::As(Format::Json) => {
            let time = entry.time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            let time = time.and_then(|since| u64::try_from(since.as_micros()).ok()).map(Time);
            let formatted = JsonEntry::new(entry.index, &entry.payload, time, entry.headers.clone());
            writeln!(out, "{}", serde_json::to_string(&formatted)?)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::escape_bytes;

    #[test]
    fn an_entry_is_one_line() {
        assert_eq!(
            escape_bytes(b"a\tb\nc\\n\x1b[31m\xff\xc3\xa9\r"),
            "a\\tb\\nc\\\\n\\u{1b}[31m\\xff\u{e9}\\r"
        );
        assert_eq!(escape_bytes(b""), "");
    }
}
