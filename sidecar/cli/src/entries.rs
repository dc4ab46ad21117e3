//! `tail` and `read`, and how entries are printed.

use super::connect::Member;
use super::escape::{escape_bytes, escape_output};
use super::failure::BeyondTail;
use super::filter::Filter;
use super::{Format, units};
use anyhow::bail;
use clap::{Args, ValueEnum};
use futures::future::ready;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use std::io::Write;
use std::pin::Pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_api::entry_json::JsonEntry;
use synod_client::{
    Client, Consistency, Entry, Query, ReadOptions as ClientReadOptions, Reason, RequestError, Start,
    SubscribeOptions, Tombstone, Until,
};
use synod_paxos::Time;
use synod_proto::v1;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Freshness {
    /// Everything that was acknowledged before, anywhere; needs a leader.
    Linearizable,
    /// What this member has applied; needs no other member.
    Sequential,
    /// Everything that was acknowledged up to --max-staleness ago.
    StaleBounded,
}

/// How removed entries are treated.
#[derive(Clone, Copy, Debug, Args)]
struct Mode {
    /// Print the entries that remain, instead of failing where some were removed or lost.
    #[arg(long)]
    retained_only: bool,
    /// Print the entries as they were appended, also those of deleted streams; fail if any was removed from the disk. A remote
    /// client needs the permission raw.
    #[arg(long, conflicts_with = "retained_only")]
    show_deleted: bool,
}

impl Mode {
    /// The options of a read of what this member has applied.
    fn read_options(self, query: Option<Query>) -> ClientReadOptions {
        let Mode { retained_only, show_deleted: raw } = self;
        let consistency = Consistency::Sequential;
        ClientReadOptions {
            limit: None,
            reverse: false,
            consistency,
            query,
            retained_only,
            raw,
            state: false,
        }
    }
}

#[derive(Clone, Debug, Args)]
struct PrintOptions {
    /// text: index and entry, with invisible characters escaped; with --stream and no --type, an entry's type
    /// is between them. json: an object a line.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    /// Print the bytes of each entry as they are and a newline, and nothing else.
    #[arg(long, conflicts_with = "output")]
    raw: bool,
    /// Print the grant that appended each entry after its index; (local) for a member's own socket. JSON always has it.
    #[arg(long, conflicts_with = "raw")]
    show_grant: bool,
}

impl PrintOptions {
    fn format(&self, filter: &Filter) -> EntryFormat {
        match self.output {
            _ if self.raw => EntryFormat::Raw,
            Format::Text if self.show_grant => EntryFormat::TextWithGrant,
            Format::Text if filter.has_whole_streams() => EntryFormat::TextWithType,
            output => EntryFormat::As(output),
        }
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct TailOptions {
    #[command(flatten)]
    member: Member,
    #[command(flatten)]
    filter: Filter,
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
    /// Fail if the member is unreachable or cut off from the leader for --timeout, instead of waiting in silence.
    #[arg(long, requires = "follow")]
    require_leader: bool,
    /// How fresh the entries must be.
    #[arg(long, value_enum, default_value_t = Freshness::Linearizable)]
    consistency: Freshness,
    /// How old the view may be; stale-bounded only.
    #[arg(long, default_value = "1s", value_name = "DURATION", value_parser = units::parse_duration)]
    max_staleness: Duration,
    #[command(flatten)]
    mode: Mode,
    #[command(flatten)]
    print: PrintOptions,
}

pub(super) async fn tail(options: TailOptions) -> anyhow::Result<()> {
    let client = options.member.client()?;
    let consistency = match options.consistency {
        Freshness::Linearizable => Consistency::Linearizable,
        Freshness::Sequential => Consistency::Sequential,
        Freshness::StaleBounded => Consistency::StaleBounded(options.max_staleness),
    };
    let bounds = client.bounds(consistency).await.map_err(|error| options.member.explain(error))?;
    let last = bounds.last_index;
    let form = options.print.format(&options.filter);
    let read = options.mode.read_options(options.filter.query());
    let until = if options.follow { Until::Never } else { Until::Index(last) };
    let require_leader = options.require_leader;
    let give_up_after = require_leader.then(|| options.member.timeout());
    let subscribe = |start| {
        let ClientReadOptions { query, retained_only, raw, .. } = read.clone();
        client.subscribe_with(
            start,
            SubscribeOptions {
                until,
                query,
                retained_only,
                raw,
                require_leader,
                give_up_after,
                ..SubscribeOptions::default()
            },
        )
    };
    if let Some(since) = options.since {
        return print(subscribe(Start::Time(since)).await?, form).await;
    }
    if options.follow
        && options.from.is_none()
        && options.count > 0
        && consistency == Consistency::Linearizable
    {
        // Unlike a start at an index, this accepts the gaps that rules have left between the last entries.
        return print(subscribe(Start::Last(options.count)).await?, form).await;
    }
    let mut from = match options.from {
        Some(from) => from,
        None => start_of_last_matches(&client, &read, options.count, last).await?,
    };
    loop {
        let entries = match options.follow {
            true => futures::stream::once(subscribe(Start::Index(from))).try_flatten().boxed(),
            false if from > last => return Ok(()),
            false => read_range(&client, from, last, read.clone()),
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

/// Returns the index of the oldest of the last `count` matches up to `last`; `last + 1` if there is none.
async fn start_of_last_matches(
    client: &Client,
    options: &ClientReadOptions,
    count: u64,
    last: u64,
) -> Result<u64, RequestError> {
    // With a filter, tombstones and expired entries do not count.
    let state = options.query.is_some() && !options.raw;
    let options = ClientReadOptions { limit: Some(count), reverse: true, state, ..options.clone() };
    let (mut newest, mut start) = (client.read(last, options), last + 1);
    loop {
        match newest.try_next().await {
            Ok(Some(entry)) => start = start.min(entry.index),
            // With an index, the error says only that the log begins there.
            Ok(None) | Err(RequestError { reason: Reason::Compacted, first_index: Some(_), .. }) => {
                return Ok(start);
            }
            Err(error) => return Err(error),
        }
    }
}

/// Reads the matches from `from` to `to`, which this member has applied.
fn read_range(
    client: &Client,
    from: u64,
    to: u64,
    options: ClientReadOptions,
) -> BoxStream<'static, Result<Entry, RequestError>> {
    let options = ClientReadOptions { limit: Some(to + 1 - from), ..options };
    client.read(from, options).try_take_while(move |entry| ready(Ok(entry.index <= to))).boxed()
}

#[derive(Clone, Debug, Args)]
pub(super) struct ReadOptions {
    #[command(flatten)]
    member: Member,
    #[command(flatten)]
    filter: Filter,
    /// The first index to print; the log's first is 1, which is the default with a filter.
    #[arg(
        value_name = "FROM",
        required_unless_present_any = ["streams", "categories", "tags", "types"],
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    from: Option<u64>,
    /// The last index to print. Without it: the last one that is acknowledged now.
    #[arg(value_name = "TO")]
    to: Option<u64>,
    /// With a filter: print the present state of its streams, as a load returns it, without tombstones and expired entries.
    #[arg(long, conflicts_with = "show_deleted")]
    state: bool,
    #[command(flatten)]
    mode: Mode,
    #[command(flatten)]
    print: PrintOptions,
}

/// Prints entries by their indexes, and rejects those that are not in the log yet.
pub(super) async fn read(options: ReadOptions) -> anyhow::Result<()> {
    let client = options.member.client()?;
    let last = client.tail(Consistency::Linearizable).await.map_err(|error| options.member.explain(error))?;
    // Not the first retained entry: part of a stream must not pass for its whole history.
    let from = options.from.unwrap_or(1);
    let to = options.to.unwrap_or(last.max(options.from.unwrap_or(0)));
    if to > last {
        return Err(BeyondTail { index: to, tail: last }.into());
    }
    if options.to.is_some() && to < from {
        bail!("TO ({to}) is before FROM ({from})");
    }
    let form = options.print.format(&options.filter);
    let read =
        ClientReadOptions { state: options.state, ..options.mode.read_options(options.filter.query()) };
    print(read_range(&client, from, to, read), form).await
}

/// How entries are printed.
#[derive(Clone, Copy, Debug)]
pub(super) enum EntryFormat {
    Raw,
    As(Format),
    TextWithGrant,
    TextWithType,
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
        EntryFormat::As(Format::Text) => writeln!(out, "{}\t{}", entry.index, entry_text(entry)),
        EntryFormat::As(Format::Json) => {
            writeln!(out, "{}", escape_output(serde_json::to_string(&entry_json(entry))?))
        }
        EntryFormat::TextWithType => match &entry.event_type {
            Some(name) => {
                writeln!(out, "{}\t{}\t{}", entry.index, escape_bytes(name.as_bytes()), entry_text(entry))
            }
            None => write_entry(out, entry, EntryFormat::As(Format::Text)),
        },
        EntryFormat::TextWithGrant => {
            let grant = entry.grant.as_deref().unwrap_or("(local)");
            writeln!(out, "{}\t{grant}\t{}", entry.index, entry_text(entry))
        }
    }
}

/// The payload, or why there is none. A tab sets the latter apart, since one in a payload is escaped.
fn entry_text(entry: &Entry) -> String {
    match entry.tombstone {
        Some(kind) => {
            format!("\t(tombstone: {} {})", kind.as_str(), escape_bytes(entry.tags.concat().as_bytes()))
        }
        None if entry.redaction_marker => {
            format!("\t(redaction marker: {})", escape_bytes(entry.tags.concat().as_bytes()))
        }
        None if entry.redacted => "\t(redacted)".to_owned(),
        None => escape_bytes(&entry.payload),
    }
}

pub(super) fn log_time(time: SystemTime) -> Option<Time> {
    u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_micros()).ok().map(Time)
}

pub(super) fn entry_json(entry: &Entry) -> JsonEntry {
    let tombstone = match entry.tombstone {
        None => v1::Tombstone::Unspecified,
        Some(Tombstone::Delete) => v1::Tombstone::Delete,
        Some(Tombstone::Erase) => v1::Tombstone::Erase,
        Some(Tombstone::Idle) => v1::Tombstone::Idle,
    };
    JsonEntry::new(entry.index, &entry.payload, entry.time.and_then(log_time), entry.headers.clone())
        .with_tags(entry.event_type.clone(), entry.tags.clone())
        .with_grant(entry.grant.clone())
        .with_markers(tombstone, entry.redacted)
        .with_system(entry.system, entry.redaction_marker)
        .with_due_time(entry.due_time.and_then(log_time))
}
