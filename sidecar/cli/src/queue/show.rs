//! `queue list` and `queue get`.

use crate::Format;
use crate::connect::rpc;
use crate::failure::print_line;
use crate::filter::{describe_query, to_wire};
use crate::output::print_response;
use crate::status::{print, table};
use comfy_table::presets;
use humantime::format_duration;
use std::time::Duration;
use synod_client::{Client, QueueStatus};
use synod_proto::v1::queues_client::QueuesClient;
use synod_proto::v1::{GetQueueRequest, ListQueuesRequest};

/// The age of the oldest unfinished job by this machine's clock, in whole seconds.
fn oldest_age(queue: &QueueStatus) -> String {
    let Some(time) = queue.oldest_time else { return "-".to_owned() };
    format_duration(Duration::from_secs(time.elapsed().unwrap_or_default().as_secs())).to_string()
}

/// A backlog or a number of scheduled jobs, with a tilde if it is an estimate.
fn format_count(queue: &QueueStatus, count: u64) -> String {
    if queue.estimated && count > 0 { format!("~{count}") } else { count.to_string() }
}

pub(super) async fn list(client: &Client, output: Format) -> anyhow::Result<()> {
    let response = rpc!(client, QueuesClient::list_queues, ListQueuesRequest::default()).await?;
    if output == Format::Json {
        return print_response(&response);
    }
    let queues = &Vec::from_iter(response.queues.into_iter().map(QueueStatus::from));
    if queues.is_empty() {
        return print_line("There is no queue: `synod queue create` makes one.");
    }
    let mut table = table(presets::NOTHING);
    table.set_header(["NAME", "BACKLOG", "LEASED", "RETRYING", "DEAD", "DONE", "OLDEST", "SCHEDULED"]);
    for queue in queues {
        let QueueStatus { name, leased, retrying, dead_letters, acknowledged, .. } = queue;
        let cells: [&dyn ToString; 8] = [
            name,
            &format_count(queue, queue.backlog),
            leased,
            retrying,
            dead_letters,
            acknowledged,
            &oldest_age(queue),
            &format_count(queue, queue.scheduled),
        ];
        table.add_row(cells.map(ToString::to_string));
    }
    print(&table)?;
    for queue in queues {
        if queue.paused {
            print_line(format_args!("{} is paused", queue.name))?;
        }
        if let Some(why) = &queue.stalled {
            print_line(format_args!("{} is stalled: {why}", queue.name))?;
        }
    }
    Ok(())
}

pub(super) async fn one(client: &Client, name: String, output: Format) -> anyhow::Result<()> {
    let response = rpc!(client, QueuesClient::get_queue, GetQueueRequest { name, consistency: None }).await?;
    if output == Format::Json {
        return print_response(&response);
    }
    let queue = &QueueStatus::from(response.queue.unwrap_or_default());
    let [lease, backoff, max_backoff] = [queue.lease, queue.backoff, queue.max_backoff].map(format_duration);
    let rows = [
        ("name", Some(queue.name.clone())),
        ("jobs", Some(describe_query(&to_wire(&queue.query)))),
        ("order by", queue.order_by.clone()),
        ("max per group", queue.order_by.as_ref().map(|_| queue.max_per_group.to_string())),
        ("dead letter type", queue.dead_letter_type.clone()),
        ("dead letter ttl", queue.dead_letter_ttl.map(|ttl| format_duration(ttl).to_string())),
        ("lease", Some(lease.to_string())),
        ("attempts", Some(format!("{}, with a backoff from {backoff} to {max_backoff}", queue.max_attempts))),
        ("job timeout", Some(format_duration(queue.timeout).to_string())),
        ("max leased", (queue.max_leased > 0).then(|| queue.max_leased.to_string())),
        ("rate", (queue.rate > 0.0).then(|| format!("{} a second", queue.rate))),
        ("on dead letter", queue.order_by.as_ref().map(|_| queue.on_dead_letter.as_str().to_owned())),
        ("run redacted", queue.run_redacted.then(|| "yes".to_owned())),
        ("paused", queue.paused.then(|| "yes".to_owned())),
        ("scheduled", Some(format_count(queue, queue.scheduled))),
        ("backlog", Some(format_count(queue, queue.backlog))),
        ("leased", Some(queue.leased.to_string())),
        ("retrying", Some(queue.retrying.to_string())),
        ("max in flight", Some(queue.max_in_flight.to_string())),
        ("oldest job", queue.oldest_index.map(|index| format!("entry {index}, {} old", oldest_age(queue)))),
        ("done", Some(queue.acknowledged.to_string())),
        ("cancelled", Some(queue.cancelled.to_string())),
        ("dead letters", Some(format!("{} of at most {}", queue.dead_letters, queue.max_dead_letters))),
        ("expired", (queue.expired_dead_letters > 0).then(|| queue.expired_dead_letters.to_string())),
        ("records", Some(format!("{} of at most {}", queue.records, queue.record_limit))),
        ("outcomes from", Some(format!("entry {}", queue.outcomes_from))),
        ("stalled", queue.stalled.clone()),
    ];
    print_fields(rows)
}

/// Prints a line for each field that has a value.
pub(super) fn print_fields<'a>(
    rows: impl IntoIterator<Item = (&'a str, Option<String>)>,
) -> anyhow::Result<()> {
    let mut table = table(presets::NOTHING);
    table.add_rows(rows.into_iter().filter_map(|(name, value)| Some([name.to_owned(), value?])));
    print(&table)
}
