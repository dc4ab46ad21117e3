//! `stream`.

use crate::Format;
use crate::failure::print_line;
use crate::output::{print_change, print_header, print_item};
use crate::status::Options;
use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use synod_client::{Appended, Consistency, ListOptions, StreamInfo};
use synod_proto::v1;

/// The number of streams that are in memory at a time.
const PAGE_STREAMS: usize = 1_000;

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Print a line for each stream, in the order of their names: the name, the version, and the time of the last entry.
    List {
        /// Only the streams of this category: order for order:17.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        category: Option<String>,
        /// Begin after this name.
        #[arg(long, value_name = "NAME")]
        after: Option<String>,
        /// Print at most this many.
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
        #[command(flatten)]
        options: Options,
    },
    /// List the types of the stored entries.
    Types(Options),
    /// Delete a stream, and print the index of its tombstone. This cannot be undone.
    ///
    /// Entries that are also in other streams stay there.
    Delete {
        /// The stream's name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        tag: String,
        /// Also remove the payload and the headers of the entries that are in other streams.
        #[arg(long)]
        erase: bool,
        /// Only if this is the stream's version.
        #[arg(long, value_name = "VERSION")]
        expected: Option<u64>,
        #[command(flatten)]
        options: Options,
    },
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::List { category, after, limit, options } => {
            let after = after.unwrap_or_default();
            list(ListOptions { category, after, limit, ..ListOptions::default() }, &options).await
        }
        Command::Types(options) => types(options).await,
        Command::Delete { tag, erase, expected, options } => {
            let client = options.member.client()?;
            let stream = client.stream(tag);
            let deleted = if erase { stream.erase(expected).await } else { stream.delete(expected).await };
            client.close().await;
            let Appended { first_index, last_index, duplicate, .. } =
                deleted.map_err(|error| options.member.explain(error))?;
            print_change(
                options.output,
                last_index,
                &v1::AppendResponse { first_index, last_index, duplicate },
            )
        }
    }
}

async fn list(mut request: ListOptions, options: &Options) -> anyhow::Result<()> {
    let (client, mut left) = (options.member.client()?, request.limit.unwrap_or(usize::MAX));
    let mut is_first_page = true;
    loop {
        request.limit = Some(left.min(PAGE_STREAMS));
        let page = client.streams(request.clone()).await.map_err(|error| options.member.explain(error))?;
        if std::mem::take(&mut is_first_page) {
            print_header(options.output, &["NAME", "VERSION", "TIME"])?;
        }
        for StreamInfo { name, version, time, .. } in &page {
            let message =
                v1::StreamInfo { name: name.clone(), version: *version, time: time.map(Into::into) };
            let time = time.map(|time| humantime::format_rfc3339_micros(time).to_string());
            match options.output {
                Format::Text => print_line(format_args!("{name}\t{version}\t{}", time.unwrap_or_default()))?,
                Format::Json => print_item(&message)?,
            }
        }
        let Some(last) = page.get(PAGE_STREAMS - 1) else { return Ok(()) };
        (request.after, left) = (last.name.clone(), left - PAGE_STREAMS);
    }
}

async fn types(options: Options) -> anyhow::Result<()> {
    let types = options.member.client()?.types(Consistency::Linearizable).await;
    let types = types.map_err(|error| options.member.explain(error))?;
    match options.output {
        Format::Text => types.iter().try_for_each(print_line),
        Format::Json => print_item(&v1::ListTypesResponse { types, next: String::new() }),
    }
}
