//! `consumer`: durable named positions, for people and scripts.

use super::connect::rpc;
use super::failure::{OutputFailed, print_line};
use super::output::{print_change, print_item, print_response};
use super::status::{Options, print, table};
use super::{Format, subscribe, units};
use anyhow::Context;
use clap::{Args, Subcommand};
use comfy_table::presets;
use std::time::Duration;
use synod_client::Client;
use synod_proto::v1;
use synod_proto::v1::consumers_client::ConsumersClient;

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
    List(Options),
    /// Show the position and the lag of one consumer.
    Get(Target),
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
pub(super) struct Register {
    #[command(flatten)]
    common: Options,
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
    common: Options,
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
    common: Options,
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
    common: Options,
    /// The consumer's name.
    #[arg(value_name = "NAME")]
    name: String,
}

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Subscribe(options) => subscribe::run(*options).await,
        Command::List(common) => common.with_client(list).await,
        Command::Get(Target { common, name }) => {
            common.with_client(async |client, output| get(client, name, output).await).await
        }
        Command::Register(Register { common, name, index, expiry }) => {
            let request = v1::RegisterConsumerRequest {
                name: name.clone(),
                index,
                expiry: expiry.map(synod_proto::duration),
            };
            let response = rpc!(&common.member.client()?, ConsumersClient::register_consumer, request)
                .await
                .map_err(|error| common.member.explain(error))?;
            print_position(&name, response.index, &response, common.output)
        }
        Command::Advance(Advance { common, name, index }) => {
            let request = v1::AdvanceConsumerRequest { name: name.clone(), index };
            let response = rpc!(&common.member.client()?, ConsumersClient::advance_consumer, request)
                .await
                .map_err(|error| common.member.explain(error))?;
            print_position(&name, response.index, &response, common.output)
        }
        Command::Seek(Seek { common, name, index }) => {
            let request = v1::SeekConsumerRequest { name: name.clone(), index: Some(index) };
            let response = rpc!(&common.member.client()?, ConsumersClient::seek_consumer, request)
                .await
                .map_err(|error| common.member.explain(error))?;
            print_position(&name, response.index, &response, common.output)
        }
        Command::Delete(Target { common: Options { member, output }, name }) => {
            member.client()?.consumers().delete(&name).await.map_err(|error| member.explain(error))?;
            print_change(output, format!("consumer {name} is deleted"), &v1::DeleteConsumerResponse {})
        }
    }
}

fn print_position(name: &str, index: u64, response: &impl prost::Name, output: Format) -> anyhow::Result<()> {
    let printed = if output == Format::Json { print_item(response) } else { print_line(index) };
    printed.with_context(|| OutputFailed(format!("the position of {name} is {index}")))
}

async fn get(client: &Client, name: String, output: Format) -> anyhow::Result<()> {
    let request = v1::GetConsumerRequest { name, consistency: None };
    let response = rpc!(client, ConsumersClient::get_consumer, request).await?;
    if output == Format::Json { print_response(&response) } else { print_table(response.consumer.as_slice()) }
}

async fn list(client: &Client, output: Format) -> anyhow::Result<()> {
    let response = rpc!(client, ConsumersClient::list_consumers, v1::ListConsumersRequest::default()).await?;
    match output {
        Format::Json => print_response(&response),
        Format::Text if response.consumers.is_empty() => {
            print_line("No consumer is registered: none holds back trimming.")
        }
        Format::Text => print_table(&response.consumers),
    }
}

fn print_table(consumers: &[v1::Consumer]) -> anyhow::Result<()> {
    let mut table = table(presets::NOTHING);
    table.set_header(["NAME", "POSITION", "LAG"]);
    for v1::Consumer { name, index, lag, .. } in consumers {
        table.add_row([name.clone(), index.to_string(), lag.to_string()]);
    }
    print(&table)
}
