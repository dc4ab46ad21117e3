//! `read`, and how entries are printed.

use super::connect::Member;
use super::escape::{escape_bytes, escape_output};
use super::failure::BeyondTail;
use super::filter::Filter;
use super::{Format, units};
use anyhow::ensure;
use clap::{Args, ValueEnum};
use futures::future::ready;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use std::io::Write;
use std::pin::Pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_client::{
    Client, Consistency, Entry, Query, ReadOptions as ClientReadOptions, Reason, RequestError, Start,
    SubscribeOptions, Tombstone, Until,
};
use synod_paxos::Time;
use synod_proto::json::Json;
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

/// The API's `ReadMode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// What has happened: entries and tombstones.
    Events,
    /// What the streams are now, as a load returns them: without tombstones and expired entries.
    State,
    /// The entries as appended, also those of deleted streams. A remote client needs the permission raw.
    Raw,
}

// How deleted and removed entries are treated.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct View {
    /// What to return.
    #[arg(long, value_enum, default_value_t = Mode::Events)]
    mode: Mode,
    /// Accept an incomplete result, instead of failing where entries were removed or lost.
    #[arg(long)]
    retained_only: bool,
}

impl View {
    /// The options of a read of what this member has applied.
    fn read_options(self, query: Option<Query>) -> ClientReadOptions {
        let View { mode, retained_only } = self;
        ClientReadOptions {
            consistency: Consistency::Sequential,
            query,
            retained_only,
            raw: mode == Mode::Raw,
            state: mode == Mode::State,
            ..ClientReadOptions::default()
        }
    }

    pub(super) fn subscribe_options(self, query: Option<Query>) -> anyhow::Result<SubscribeOptions> {
        let View { mode, retained_only } = self;
        ensure!(
            mode != Mode::State,
            "--mode state cannot follow the log or begin at a time: use --mode events"
        );
        Ok(SubscribeOptions { query, retained_only, raw: mode == Mode::Raw, ..SubscribeOptions::default() })
    }
}

#[derive(Clone, Debug, Args)]
struct PrintOptions {
    /// text: index, type, streams and payload, separated by tabs, with invisible characters escaped. json: an object a line.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    /// Print the bytes of each entry as they are and a newline, and nothing else.
    #[arg(long, conflicts_with = "output")]
    payload_only: bool,
    /// Print the grant that appended each entry after its index; (local) for a member's own socket. JSON always has it.
    #[arg(long, conflicts_with = "payload_only")]
    show_grant: bool,
}

impl PrintOptions {
    fn format(&self) -> EntryFormat {
        match self.output {
            _ if self.payload_only => EntryFormat::Payload,
            Format::Text if self.show_grant => EntryFormat::TextWithGrant,
            output => EntryFormat::As(output),
        }
    }
}

#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  synod read --stream order:17\n  synod read --last 10 --follow")]
pub(super) struct ReadOptions {
    #[command(flatten)]
    member: Member,
    #[command(flatten)]
    filter: Filter,
    /// Begin at this index. Default: 1, the first.
    #[arg(long, value_name = "INDEX", group = "start", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// Begin with the last N entries.
    #[arg(short = 'n', long, value_name = "N", group = "start")]
    last: Option<u64>,
    /// Begin at the first entry of this time or later: an age such as 1h, a date in UTC, or 2026-12-01T09:30:00Z.
    #[arg(long, value_name = "TIME", group = "start", value_parser = units::parse_time)]
    since: Option<SystemTime>,
    /// End at this index. Default: the last one that is acknowledged now.
    #[arg(long, value_name = "INDEX", conflicts_with = "follow", value_parser = clap::value_parser!(u64).range(1..))]
    to: Option<u64>,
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
    view: View,
    #[command(flatten)]
    print: PrintOptions,
}

type Entries = BoxStream<'static, Result<Entry, RequestError>>;

pub(super) async fn read(options: ReadOptions) -> anyhow::Result<()> {
    let client = options.member.client()?;
    let tail = client.tail(options.consistency()).await.map_err(|error| options.member.explain(error))?;
    let end = options.end(tail)?;
    let entries = match (options.since, options.last) {
        (Some(since), _) => options.subscribe(&client, Start::Time(since), end)?,
        (None, Some(count)) => options.last_entries(&client, count, end).await?,
        (None, None) => {
            // Part of a stream must not pass for its whole history, but the log begins wherever retention has left it.
            let is_whole_log = options.filter.query().is_none() && options.view.mode == Mode::Events;
            options.entries_from(&client, options.from.or((!is_whole_log).then_some(1)), end)?
        }
    };
    print(entries, options.print.format()).await
}

impl ReadOptions {
    fn consistency(&self) -> Consistency {
        match self.consistency {
            Freshness::Linearizable => Consistency::Linearizable,
            Freshness::Sequential => Consistency::Sequential,
            Freshness::StaleBounded => Consistency::StaleBounded(self.max_staleness),
        }
    }

    /// The last index to print, unless the command follows the log. Rejects a range that is not in the log yet.
    fn end(&self, tail: u64) -> anyhow::Result<u64> {
        if let (Some(from), Some(to)) = (self.from, self.to) {
            ensure!(from <= to, "--to {to} is before --from {from}");
        }
        match (self.from, self.to) {
            (_, Some(index)) if index > tail => Err(BeyondTail { index, tail }.into()),
            // A script that has read everything asks for the index after the tail, and gets nothing.
            (Some(index), _) if index > tail + 1 && !self.follow => Err(BeyondTail { index, tail }.into()),
            _ => Ok(self.to.unwrap_or(tail)),
        }
    }

    fn subscribe(&self, client: &Client, start: Start, end: u64) -> anyhow::Result<Entries> {
        let options = SubscribeOptions {
            until: if self.follow { Until::Never } else { Until::Index(end) },
            require_leader: self.require_leader,
            give_up_after: self.require_leader.then(|| self.member.timeout()),
            ..self.view.subscribe_options(self.filter.query())?
        };
        let client = client.clone();
        Ok(futures::stream::once(async move { client.subscribe_with(start, options).await })
            .try_flatten()
            .boxed())
    }

    fn entries_from(&self, client: &Client, start: Option<u64>, end: u64) -> anyhow::Result<Entries> {
        if self.follow {
            return self.subscribe(client, start.map_or(Start::First, Start::Index), end);
        }
        let from = start.unwrap_or(1);
        if from > end {
            return Ok(futures::stream::empty().boxed());
        }
        let options =
            ClientReadOptions { limit: Some(end + 1 - from), ..self.view.read_options(self.filter.query()) };
        Ok(client.read(start, options).try_take_while(move |entry| ready(Ok(entry.index <= end))).boxed())
    }

    async fn last_entries(&self, client: &Client, count: u64, end: u64) -> anyhow::Result<Entries> {
        if self.follow && count > 0 && self.consistency() == Consistency::Linearizable {
            // Unlike a start at an index, this accepts the gaps that rules have left between the last entries.
            return self.subscribe(client, Start::Last(count), end);
        }
        let options = self.view.read_options(self.filter.query());
        let mut from = start_of_last_matches(client, &options, count, end).await?;
        loop {
            let mut entries = self.entries_from(client, Some(from), end)?.peekable();
            match Pin::new(&mut entries).peek().await {
                // The log was trimmed since the start was found.
                Some(Err(RequestError { reason: Reason::Compacted, first_index: Some(first), .. }))
                    if *first > from =>
                {
                    from = *first
                }
                _ => return Ok(entries.boxed()),
            }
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

/// How entries are printed.
#[derive(Clone, Copy, Debug)]
pub(super) enum EntryFormat {
    Payload,
    As(Format),
    TextWithGrant,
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
        EntryFormat::Payload => {
            out.write_all(&entry.payload)?;
            out.write_all(b"\n")
        }
        EntryFormat::As(Format::Text) => writeln!(out, "{}\t{}", entry.index, entry_text(entry)),
        EntryFormat::As(Format::Json) => {
            writeln!(out, "{}", escape_output(serde_json::to_string(&Json(&entry_message(entry.clone())))?))
        }
        EntryFormat::TextWithGrant => {
            let grant = entry.grant.as_deref().unwrap_or("(local)");
            writeln!(out, "{}\t{grant}\t{}", entry.index, entry_text(entry))
        }
    }
}

/// The columns after the index. There are always three, so that `cut` finds the payload.
fn entry_text(entry: &Entry) -> String {
    let column = |text: &str| if text.is_empty() { "-".to_owned() } else { escape_bytes(text.as_bytes()) };
    let event_type = column(entry.event_type.as_deref().unwrap_or_default());
    let streams = column(&entry.tags.join(","));
    format!("{event_type}\t{streams}\t{}", payload_text(entry))
}

/// The payload, or why there is none. A tab sets the latter apart, since one in a payload is escaped.
fn payload_text(entry: &Entry) -> String {
    match entry.tombstone {
        Some(kind) => format!("\t(tombstone: {})", kind.as_str()),
        None if entry.redaction_marker => "\t(redaction marker)".to_owned(),
        None if entry.redacted => "\t(redacted)".to_owned(),
        None => escape_bytes(&entry.payload),
    }
}

pub(super) fn log_time(time: SystemTime) -> Option<Time> {
    u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_micros()).ok().map(Time)
}

fn entry_message(entry: Entry) -> v1::Entry {
    let tombstone = match entry.tombstone {
        None => v1::Tombstone::Unspecified,
        Some(Tombstone::Delete) => v1::Tombstone::Delete,
        Some(Tombstone::Erase) => v1::Tombstone::Erase,
        Some(Tombstone::Idle) => v1::Tombstone::Idle,
    };
    v1::Entry {
        index: entry.index,
        payload: entry.payload,
        time: entry.time.map(Into::into),
        headers: entry.headers,
        r#type: entry.event_type.unwrap_or_default(),
        tags: entry.tags,
        grant: entry.grant.unwrap_or_default(),
        tombstone: tombstone.into(),
        redacted: entry.redacted,
        due_time: entry.due_time.map(Into::into),
        system: entry.system,
        redaction_marker: entry.redaction_marker,
    }
}
