//! `table`.

use crate::Format;
use crate::escape::escape_bytes;
use crate::failure::{print_done, print_line, print_staleness};
use crate::output::{print_header, print_item, print_value};
use crate::status::Options;
use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use futures::TryStreamExt;
use serde_json::json;
use std::collections::BTreeSet;
use synod_client::{Client, Consistency, Row, RowChange, TableEvent};
use synod_proto::v1;

const COLUMNS: [&str; 3] = ["KEY", "VERSION", "VALUE"];

#[derive(Clone, Debug, Args)]
pub(super) struct Target {
    /// The table's name: a category, which should have a retention rule with keepLast: 1.
    table: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Rows {
    /// Only the keys that begin with this.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Change {
    /// Only if this is the row's version; 0 if it must not exist.
    #[arg(long, value_name = "VERSION")]
    expected: Option<u64>,
    #[command(flatten)]
    target: Target,
    /// The row's key.
    key: String,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// Print a row's value; as JSON, also its version. Fails if there is no such row.
    ///
    /// A pipe or a file gets the value's bytes and a line end. On a terminal, invisible characters are escaped.
    Get {
        #[command(flatten)]
        target: Target,
        /// The row's key.
        key: String,
    },
    /// Set a row's value, and print its new version.
    Put {
        #[command(flatten)]
        change: Change,
        /// The value.
        value: String,
    },
    /// Delete a row, and print the index of its tombstone.
    Delete(Change),
    /// Print a line for each row: its key, version and value.
    List(Rows),
    /// Print the rows, then each change. A deleted row has version 0.
    Watch {
        /// Print only the changes after this version. Fails if the log no longer has them all.
        #[arg(long, value_name = "VERSION")]
        after: Option<u64>,
        #[command(flatten)]
        rows: Rows,
    },
}

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    let target = match &command {
        Command::Get { target, .. } => target,
        Command::Put { change, .. } | Command::Delete(change) => &change.target,
        Command::List(rows) | Command::Watch { rows, .. } => &rows.target,
    };
    let client = target.options.member.client()?;
    let result = execute(&client, target, &command).await;
    client.close().await;
    result.map_err(|error| target.options.member.explain(error))
}

async fn execute(client: &Client, target: &Target, command: &Command) -> anyhow::Result<()> {
    let (table, output) = (client.table(&target.table), target.options.output);
    let print_version = |version: u64| match output {
        Format::Text => print_done(version),
        Format::Json => print_done(json!({"version": version})),
    };
    match command {
        Command::Get { key, .. } => {
            let row = table
                .get(key)
                .await?
                .with_context(|| format!("the table {} has no row {key:?}", target.table))?;
            if output == Format::Text { print_value(&row.value) } else { print_row(&row, output) }
        }
        Command::Put { change, value } => {
            print_version(table.put(&change.key, value.clone(), change.expected).await?)
        }
        Command::Delete(change) => print_version(table.delete(&change.key, change.expected).await?),
        Command::List(Rows { prefix, .. }) => {
            let rows = table.list(prefix.as_deref().unwrap_or_default()).await?;
            print_header(output, &COLUMNS)?;
            rows.iter().try_for_each(|row| print_row(row, output))
        }
        Command::Watch { after, rows: Rows { prefix, .. } } => {
            // A watch waits out any outage, so a wrong socket must fail here.
            client.tail(Consistency::Linearizable).await?;
            print_header(output, &COLUMNS)?;
            let (mut events, mut keys) =
                (table.watch_after(prefix.as_deref().unwrap_or_default(), *after), BTreeSet::new());
            while let Some(update) = events.try_next().await? {
                print_event(update.event, &mut keys, after.is_some(), output)?;
            }
            Ok(())
        }
    }
}

/// `keys` are those of the rows printed so far, of which a new snapshot may lack some.
fn print_event(
    event: TableEvent,
    keys: &mut BTreeSet<String>,
    is_resumed: bool,
    output: Format,
) -> anyhow::Result<()> {
    let print_deleted = |key: &String| match output {
        Format::Text => print_line(format_args!("{key}\t0\t")),
        Format::Json => print_item(&v1::Row { key: key.clone(), deleted: true, ..v1::Row::default() }),
    };
    match event {
        // This process does not know the earlier rows, so it could not print which of them were deleted.
        TableEvent::Snapshot(_) if is_resumed => {
            bail!("the log no longer has all changes after --after: discard the copy, and watch without it")
        }
        TableEvent::Snapshot(rows) => {
            let former = std::mem::replace(keys, rows.iter().map(|row| row.key.clone()).collect());
            former.difference(keys).try_for_each(print_deleted)?;
            rows.iter().try_for_each(|row| print_row(row, output))
        }
        TableEvent::Changes(changes) => changes.into_iter().try_for_each(|change| match change {
            RowChange::Put(row) => {
                keys.insert(row.key.clone());
                print_row(&row, output)
            }
            RowChange::Delete { key, .. } => {
                if keys.remove(&key) || is_resumed {
                    print_deleted(&key)
                } else {
                    Ok(())
                }
            }
        }),
        TableEvent::Stale | TableEvent::Resumed => {
            print_staleness(event == TableEvent::Stale);
            Ok(())
        }
    }
}

fn print_row(Row { key, value, version, time, .. }: &Row, output: Format) -> anyhow::Result<()> {
    match output {
        Format::Text => print_line(format_args!("{key}\t{version}\t{}", escape_bytes(value))),
        Format::Json => print_item(&v1::Row {
            key: key.clone(),
            value: value.clone(),
            version: *version,
            time: time.map(Into::into),
            deleted: false,
        }),
    }
}
