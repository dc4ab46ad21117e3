//! `schedule`.

use crate::Format;
use crate::connect::rpc;
use crate::output::{print_change, print_response};
use crate::status::{Options, print, table};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use comfy_table::presets;
use synod_client::Client;
use synod_proto::Timestamp;
use synod_proto::v1::schedules_client::SchedulesClient;
use synod_proto::v1::{self, MissedTicks};

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// Create a schedule, or replace the one with this name.
    Put(Put),
    /// List the schedules, with their last and next ticks.
    List(Options),
    /// Show a schedule; as JSON, also its entry.
    Get(Target),
    /// Delete a schedule; its entries stay in the log.
    Delete(Target),
}

#[derive(Clone, Debug, Args)]
pub(super) struct Target {
    /// The schedule's name.
    name: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Put {
    /// Minute, hour, day of month, month and day of week, such as '30 2 * * MON-FRI'. With six fields, the first is the second.
    #[arg(long, value_name = "EXPRESSION")]
    cron: String,
    /// An IANA time zone, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE", default_value = "UTC")]
    time_zone: String,
    /// Which ticks are appended that are over a minute late.
    #[arg(long, value_enum, default_value_t = Missed::Once)]
    missed: Missed,
    /// Skip ticks while the previous tick is an unfinished job of this queue.
    #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    skip_if_unfinished_in: Option<String>,
    /// The type of the entry.
    #[arg(long = "type", value_name = "TYPE", value_parser = NonEmptyStringValueParser::new())]
    event_type: Option<String>,
    /// Add a tag to the entry. May be given up to 64 times.
    #[arg(long = "tag", value_name = "TAG", value_parser = NonEmptyStringValueParser::new())]
    tags: Vec<String>,
    #[command(flatten)]
    target: Target,
    /// The payload of the entry; empty by default.
    payload: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Missed {
    /// None.
    Skip,
    /// The first, in place of all.
    Once,
    /// All, oldest first.
    All,
}

pub(super) async fn run(command: Command) -> anyhow::Result<()> {
    let options = match &command {
        Command::List(options) => options.clone(),
        Command::Put(Put { target, .. }) | Command::Get(target) | Command::Delete(target) => {
            target.options.clone()
        }
    };
    options.with_client(async |client, output| execute(client, command, output).await).await
}

async fn execute(client: &Client, command: Command, output: Format) -> anyhow::Result<()> {
    match command {
        Command::Put(options) => put(client, options, output).await,
        Command::List(_) => {
            let request = v1::ListSchedulesRequest::default();
            let response = rpc!(client, SchedulesClient::list_schedules, request).await?;
            if output == Format::Json { print_response(&response) } else { print_table(response.schedules) }
        }
        Command::Get(Target { name, .. }) => {
            let request = v1::GetScheduleRequest { name, consistency: None };
            let response = rpc!(client, SchedulesClient::get_schedule, request).await?;
            if output == Format::Json { print_response(&response) } else { print_table(response.schedule) }
        }
        Command::Delete(Target { name, .. }) => {
            client.delete_schedule(&name).await?;
            print_change(output, format!("schedule {name} is deleted"), &v1::DeleteScheduleResponse {})
        }
    }
}

async fn put(client: &Client, options: Put, output: Format) -> anyhow::Result<()> {
    let entry = v1::NewEntry {
        payload: options.payload.unwrap_or_default().into(),
        r#type: options.event_type.unwrap_or_default(),
        tags: options.tags,
        ..v1::NewEntry::default()
    };
    let missed = match options.missed {
        Missed::Skip => MissedTicks::Skip,
        Missed::Once => MissedTicks::Once,
        Missed::All => MissedTicks::All,
    };
    let config = v1::ScheduleConfig {
        cron: options.cron,
        time_zone: options.time_zone,
        entry: Some(entry),
        missed: missed.into(),
        skip_if_unfinished_in: options.skip_if_unfinished_in.unwrap_or_default(),
    };
    let name = options.target.name;
    let request = v1::PutScheduleRequest { name: name.clone(), config: Some(config) };
    let response = rpc!(client, SchedulesClient::put_schedule, request).await?;
    let state = if response.created { "created" } else { "updated" };
    print_change(output, format!("schedule {name} is {state}"), &response)
}

fn print_table(schedules: impl IntoIterator<Item = v1::Schedule>) -> anyhow::Result<()> {
    let format = |time: Option<Timestamp>| {
        time.map_or_else(|| "-".to_owned(), |time| Timestamp { nanos: 0, ..time }.to_string())
    };
    let mut table = table(presets::NOTHING);
    table.set_header(["NAME", "CRON", "TIME ZONE", "LAST TICK", "NEXT TICK"]);
    for v1::Schedule { name, config, last_time, next_time, .. } in schedules {
        let config = config.unwrap_or_default();
        table.add_row([name, config.cron, config.time_zone, format(last_time), format(next_time)]);
    }
    print(&table)
}
