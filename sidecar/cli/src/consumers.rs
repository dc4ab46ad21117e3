//! `consumer`: durable named positions, for people and scripts.

use super::connect::{Member, print_json};
use super::failure::{OutputFailed, print_line};
use super::status::{print, table};
use super::{Format, subscribe, units};
use anyhow::Context;
use clap::{Args, Subcommand};
use comfy_table::presets;
use serde::Serialize;
use std::time::Duration;
use synod_client::{Consistency, Consumers, RegisterOptions};

/// Durable named positions in the log. The log is never trimmed past the slowest one, so a reader that goes by
/// its position finds every entry after it, however long it was away. Delete a consumer that is no longer used,
/// or the log grows for ever.
#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// Process a consumer's entries as they arrive.
    ///
    /// Prints the entries that the consumer has not processed, then new ones; or passes them to a command, and advances the
    /// consumer when it succeeds.
    Subscribe(Box<subscribe::Options>),
    /// List the consumers: the position and the lag of each.
    List(List),
    /// Register a consumer where the log begins, or at an index; prints its position.
    Register(Register),
    /// Record that a consumer has processed every entry up to an index; prints its position.
    Advance(Advance),
    /// Move a consumer to any position in the log, also back; prints its position.
    Seek(Seek),
    /// Delete a consumer: the log may be trimmed past it.
    Delete(Target),
}

#[derive(Clone, Debug, Args)]
struct CommonOptions {
    #[command(flatten)]
    member: Member,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Clone, Debug, Args)]
pub(super) struct List {
    #[command(flatten)]
    common: CommonOptions,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Register {
    #[command(flatten)]
    common: CommonOptions,
    /// The consumer's name, 1 to 253 bytes, no control characters.
    #[arg(value_name = "NAME")]
    name: String,
    /// It has processed every entry up to this one; 0: it wants the whole log. By default a new consumer begins
    /// where the log begins, and a registered one stays where it is.
    #[arg(long, value_name = "INDEX")]
    index: Option<u64>,
    /// Delete it automatically when it has been inactive for this long, 10s or more; 0: never.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    expiry: Option<Duration>,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Advance {
    #[command(flatten)]
    common: CommonOptions,
    /// The consumer's name.
    #[arg(value_name = "NAME")]
    name: String,
    /// It has processed every entry up to this one.
    #[arg(value_name = "INDEX")]
    index: u64,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Seek {
    #[command(flatten)]
    common: CommonOptions,
    /// The consumer's name.
    #[arg(value_name = "NAME")]
    name: String,
    /// The next entry that it reads is the one after this; 0: the first.
    #[arg(value_name = "INDEX")]
    index: u64,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Target {
    #[command(flatten)]
    common: CommonOptions,
    /// The consumer's name.
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Serialize)]
struct ConsumerJson {
    name: String,
    /// It is done with every entry up to it.
    index: u64,
    /// Number of entries after its position.
    lag: u64,
    /// Milliseconds that it may be inactive before it is removed; absent if it does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_ms: Option<u64>,
}

#[derive(Serialize)]
struct ConsumerListJson {
    first_index: u64,
    last_index: u64,
    consumers: Vec<ConsumerJson>,
}

#[derive(Serialize)]
struct Position<'a> {
    name: &'a str,
    index: u64,
}

impl CommonOptions {
    fn consumers(&self) -> anyhow::Result<Consumers> {
        Ok(self.member.client()?.consumers())
    }

    fn print_result(&self, name: &str, index: u64) -> anyhow::Result<()> {
        let done = || OutputFailed(format!("the position of {name} is {index}"));
        match self.output {
            Format::Json => print_json(&Position { name, index }).with_context(done),
            Format::Text => print_line(index).with_context(done),
        }
    }
}

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Subscribe(options) => subscribe::run(*options).await,
        Command::List(List { common }) => list(&common).await,
        Command::Register(Register { common, name, index, expiry }) => {
            let options = RegisterOptions { index, expiry };
            let position = common.consumers()?.register_with(&name, options).await;
            common.print_result(&name, position.map_err(|error| common.member.explain(error))?.index)
        }
        Command::Advance(Advance { common, name, index }) => {
            let position = common.consumers()?.advance(&name, index).await;
            common.print_result(&name, position.map_err(|error| common.member.explain(error))?)
        }
        Command::Seek(Seek { common, name, index }) => {
            let position = common.consumers()?.seek(&name, index).await;
            common.print_result(&name, position.map_err(|error| common.member.explain(error))?)
        }
        Command::Delete(Target { common, name }) => {
            common.consumers()?.delete(&name).await.map_err(|error| common.member.explain(error))
        }
    }
}

async fn list(common: &CommonOptions) -> anyhow::Result<()> {
    let list = common.consumers()?.list(Consistency::Linearizable).await;
    let list = list.map_err(|error| common.member.explain(error))?;
    let consumers = list.consumers.into_iter().map(|consumer| ConsumerJson {
        lag: consumer.lag,
        expiry_ms: consumer.expiry.map(units::millis),
        name: consumer.name,
        index: consumer.index,
    });
    let consumers: Vec<ConsumerJson> = consumers.collect();
    let (first_index, last_index) = (list.first_index, list.last_index);
    if common.output == Format::Json {
        return print_json(&ConsumerListJson { first_index, last_index, consumers });
    }
    if consumers.is_empty() {
        return print_line("No consumer is registered: none holds back trimming.");
    }
    let mut table = table(presets::NOTHING);
    table.set_header(vec!["NAME", "POSITION", "LAG"]);
    for ConsumerJson { name, index, lag, .. } in consumers {
        table.add_row(vec![name, index.to_string(), lag.to_string()]);
    }
    print(&table)
}
