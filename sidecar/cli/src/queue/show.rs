//! Prints queues and dead letters. The JSON has the fields that it has over HTTP.

use crate::Format;
use crate::connect::print_json;
use crate::entries::{entry_json, log_time};
use crate::escape::escape_bytes;
use crate::failure::{print_line, print_stderr};
use crate::status::{print, table};
use comfy_table::presets;
use futures::TryStreamExt;
use humantime::format_duration;
use serde_json::{Value, json};
use std::time::Duration;
use synod_api::entry_json::format_time;
use synod_client::{JobInfo, Query, QueryItem, Queue, QueueStatus};

fn queue_json(queue: &QueueStatus) -> Value {
    let item = |item: &QueryItem| {
        // As in the responses of the HTTP API.
        let mut tags = item.tags.clone();
        tags.extend(item.categories.iter().map(|category| format!("{category}:*")));
        tags.sort_unstable();
        json!({"types": item.types, "tags": tags})
    };
    without_nulls(json!({
        "name": queue.name,
        "query": Vec::from_iter(queue.query.items().iter().map(item)),
        "lease_ms": queue.lease.as_millis(),
        "max_attempts": queue.max_attempts,
        "backoff_ms": queue.backoff.as_millis(),
        "max_backoff_ms": queue.max_backoff.as_millis(),
        "order_by": queue.order_by,
        "max_in_flight": queue.max_in_flight,
        "max_dead_letters": queue.max_dead_letters,
        "job_timeout_ms": queue.timeout.as_millis(),
        "max_leased": queue.max_leased,
        "rate": queue.rate,
        "on_dead_letter": queue.on_dead_letter.as_str(),
        "run_redacted": queue.run_redacted,
        "paused": queue.paused,
        "scheduled": queue.scheduled,
        "cancelled": queue.cancelled,
        "backlog": queue.backlog,
        "leased": queue.leased,
        "retrying": queue.retrying,
        "estimated": queue.estimated,
        "outcomes_from": queue.outcomes_from,
        "rows": queue.records,
        "row_limit": queue.record_limit,
        "max_per_group": queue.max_per_group,
        "dead_letter_type": queue.dead_letter_type,
        "delayed": queue.retrying,
        "dead_letters": queue.dead_letters,
        "acknowledged": queue.acknowledged,
        "scanned": queue.scanned,
        "oldest_index": queue.oldest_index,
        "oldest_time": queue.oldest_time.and_then(log_time).and_then(format_time),
        "stalled": queue.stalled,
    }))
}

pub(super) fn without_nulls(mut json: Value) -> Value {
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    json
}

fn describe_query(query: &Query) -> String {
    let item = |item: &QueryItem| {
        let types = Some(format!("type {}", item.types.join(" or "))).filter(|_| !item.types.is_empty());
        let tags = item.tags.iter().map(|tag| format!("tag {tag}"));
        let categories = item.categories.iter().map(|category| format!("category {category}"));
        Vec::from_iter(types.into_iter().chain(tags).chain(categories)).join(", ")
    };
    match query.items() {
        [] => "every entry".to_owned(),
        items => Vec::from_iter(items.iter().map(item)).join("; or "),
    }
}

/// The age of the oldest unfinished job by this machine's clock, in whole seconds.
fn oldest_age(queue: &QueueStatus) -> String {
    let Some(time) = queue.oldest_time else { return "-".to_owned() };
    format_duration(Duration::from_secs(time.elapsed().unwrap_or_default().as_secs())).to_string()
}

/// A backlog or a number of scheduled jobs, with a tilde if it is an estimate.
fn format_count(queue: &QueueStatus, count: u64) -> String {
    if queue.estimated && count > 0 { format!("~{count}") } else { count.to_string() }
}

pub(super) fn list(queues: &[QueueStatus], output: Format) -> anyhow::Result<()> {
    if output == Format::Json {
        return print_json(&json!({"queues": Vec::from_iter(queues.iter().map(queue_json))}));
    }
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

pub(super) fn one(queue: &QueueStatus, output: Format) -> anyhow::Result<()> {
    if output == Format::Json {
        return print_json(&queue_json(queue));
    }
    let [lease, backoff, max_backoff] = [queue.lease, queue.backoff, queue.max_backoff].map(format_duration);
    let rows = [
        ("name", Some(queue.name.clone())),
        ("jobs", Some(describe_query(&queue.query))),
        ("order by", queue.order_by.clone()),
        ("max per group", queue.order_by.as_ref().map(|_| queue.max_per_group.to_string())),
        ("dead letter type", queue.dead_letter_type.clone()),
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
        ("rows", Some(format!("{} of at most {}", queue.records, queue.record_limit))),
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

/// Prints a line for each dead letter: index, attempts, error and payload, or an object.
pub(super) async fn dead_letters(queue: &Queue, output: Format) -> anyhow::Result<()> {
    let (mut letters, mut is_empty) = (queue.jobs(Some(synod_client::JobState::Dead)), true);
    while let Some(JobInfo { entry, attempts, error, .. }) = letters.try_next().await? {
        let error = error.unwrap_or_default();
        is_empty = false;
        match output {
            Format::Json => {
                print_line(json!({"entry": entry_json(&entry), "attempts": attempts, "error": error}))?
            }
            Format::Text => {
                let [error, payload] = [error.as_bytes(), &entry.payload].map(escape_bytes);
                print_line(format_args!("{}\t{attempts}\t{error}\t{payload}", entry.index))?;
            }
        }
    }
    if is_empty && output == Format::Text {
        print_stderr("The queue has no dead letters.");
    }
    Ok(())
}
