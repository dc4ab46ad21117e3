//! `schedule`. The JSON has the fields that it has over HTTP.

use crate::Format;
use crate::connect::{print_json, with_payload};
use crate::failure::print_done;
use crate::status::{Options, print, table};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use comfy_table::presets;
use serde_json::{Value, json};
use std::time::SystemTime;
use synod_client::{Consistency, MissedTicks, NewEntry, Schedule, ScheduleConfig};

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
    let Options { member, output } = match &command {
        Command::List(options) => options.clone(),
        Command::Put(Put { target, .. }) | Command::Get(target) | Command::Delete(target) => {
            target.options.clone()
        }
    };
    let (client, explain) = (member.client()?, |error| member.explain(error));
    let done =
        |text: String, json: Value| if output == Format::Text { print_done(text) } else { print_done(json) };
    match command {
        Command::Put(Put {
            cron,
            time_zone,
            missed,
            skip_if_unfinished_in,
            event_type,
            tags,
            target: Target { name, .. },
            payload,
        }) => {
            let entry = NewEntry { event_type, tags, ..NewEntry::new(payload.unwrap_or_default()) };
            let missed = match missed {
                Missed::Skip => MissedTicks::Skip,
                Missed::Once => MissedTicks::Once,
                Missed::All => MissedTicks::All,
            };
            let created = client
                .put_schedule(&name, ScheduleConfig { cron, time_zone, entry, missed, skip_if_unfinished_in })
                .await
                .map_err(explain)?;
            done(
                format!("schedule {name} is {}", if created { "created" } else { "updated" }),
                json!({"created": created}),
            )
        }
        Command::List(_) => {
            let all = Vec::from_iter(
                client.schedules(Consistency::Linearizable).await.map_err(explain)?.iter().map(to_json),
            );
            if output == Format::Text { print_table(&all) } else { print_json(&json!({"schedules": all})) }
        }
        Command::Get(Target { name, .. }) => {
            let schedule = to_json(&client.schedule(name, Consistency::Linearizable).await.map_err(explain)?);
            if output == Format::Text { print_table(&[schedule]) } else { print_json(&schedule) }
        }
        Command::Delete(Target { name, .. }) => {
            client.delete_schedule(&name).await.map_err(explain)?;
            done(format!("schedule {name} is deleted"), json!({}))
        }
    }
}

fn to_json(Schedule { name, config, next_time, last_time, last_index, .. }: &Schedule) -> Value {
    let format = |time: SystemTime| humantime::format_rfc3339_seconds(time).to_string();
    let json = json!({
        "name": name,
        "cron": config.cron,
        "time_zone": config.time_zone,
        "missed": format!("{:?}", config.missed).to_lowercase(),
        "skip_if_unfinished_in": config.skip_if_unfinished_in,
        "type": config.entry.event_type.as_deref().unwrap_or_default(),
        "tags": config.entry.tags,
        "headers": config.entry.headers,
        "next_time": next_time.map(format),
        "last_time": last_time.map(format),
        "last_index": last_index,
    });
    with_payload(json, &config.entry.payload)
}

fn print_table(schedules: &[Value]) -> anyhow::Result<()> {
    let mut table = table(presets::NOTHING);
    table.set_header(["NAME", "CRON", "TIME ZONE", "LAST TICK", "NEXT TICK"]);
    for schedule in schedules {
        table.add_row(
            ["name", "cron", "time_zone", "last_time", "next_time"]
                .map(|field| schedule[field].as_str().unwrap_or("-")),
        );
    }
    print(&table)
}
