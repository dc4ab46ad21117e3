//! `queue jobs` and `queue job`.

use super::Target;
use super::show::{print_fields, without_nulls};
use crate::Format;
use crate::connect::print_json;
use crate::entries::{entry_json, log_time};
use crate::escape::escape_bytes;
use crate::failure::{print_line, print_stderr};
use crate::status::{print, table};
use anyhow::Context;
use clap::Args;
use clap::builder::PossibleValuesParser;
use comfy_table::presets;
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use std::time::SystemTime;
use synod_api::entry_json::format_time;
use synod_client::{JobInfo, JobState};

#[derive(Clone, Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    target: Target,
    /// Only the jobs in this state.
    #[arg(long, value_parser = PossibleValuesParser::new(JobState::ALL.map(JobState::as_str)))]
    state: Option<String>,
    /// Only the jobs in this stream, such as order:39.
    #[arg(long, value_name = "TAG", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    stream: Option<String>,
    /// At most this many jobs, oldest first.
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    target: Target,
    /// The index of the job's entry.
    #[arg(value_name = "INDEX")]
    index: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Indexes {
    #[command(flatten)]
    pub(super) target: Target,
    /// The indexes of up to 1,000 jobs, as `synod queue jobs` shows them.
    #[arg(value_name = "INDEX", required = true)]
    pub(super) indexes: Vec<u64>,
}

fn time(time: Option<SystemTime>) -> Option<String> {
    time.and_then(log_time).and_then(format_time)
}

fn job_json(job: &JobInfo) -> Value {
    without_nulls(json!({
        "entry": entry_json(&job.entry),
        "state": job.state.as_str(),
        "attempts": job.attempts,
        "error": job.error,
        "worker": job.worker,
        "start_time": time(job.start_time),
        "next_time": time(job.next_time),
    }))
}

const COLUMNS: [&str; 7] = ["index", "type", "state", "until", "attempts", "worker", "error"];

fn cells(job: &JobInfo) -> [Option<String>; 7] {
    let escape = |text: &Option<String>| text.as_ref().map(|text| escape_bytes(text.as_bytes()));
    [
        Some(job.entry.index.to_string()),
        escape(&job.entry.event_type),
        Some(job.state.as_str().to_owned()),
        time(job.next_time),
        Some(job.attempts.to_string()),
        escape(&job.worker),
        escape(&job.error),
    ]
}

pub(super) async fn list(List { target, state, stream, limit }: List) -> anyhow::Result<()> {
    let state = JobState::ALL.into_iter().find(|one| Some(one.as_str()) == state.as_deref());
    let member = &target.common.member;
    let queue = member.client()?.queue(&target.name);
    let jobs = match &stream {
        Some(stream) => queue.jobs_in_stream(stream, state),
        None => queue.jobs(state),
    };
    let mut jobs = jobs.take(limit as usize);
    let (mut table, mut count) = (table(presets::NOTHING), 0);
    table.set_header(COLUMNS.map(str::to_uppercase));
    while let Some(job) = jobs.try_next().await.map_err(|error| member.explain(error))? {
        count += 1;
        if target.common.output == Format::Json {
            print_line(job_json(&job))?;
        } else {
            table.add_row(cells(&job).map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
        }
    }
    match target.common.output {
        Format::Text if count == 0 => print_stderr("There are no such jobs."),
        Format::Text => print(&table)?,
        Format::Json => {}
    }
    if count == limit {
        print_stderr("There may be more jobs: raise --limit.");
    }
    Ok(())
}

async fn print_outcome(target: &Target, index: u64) -> anyhow::Result<()> {
    let outcome = target.call(async |queue| queue.outcome(index).await).await?;
    let state = outcome.with_context(|| format!("entry {index} is no job of this queue"))?.as_str();
    match target.common.output {
        Format::Json => print_json(&json!({"entry": {"index": index}, "state": state})),
        Format::Text => print_fields([("index", Some(index.to_string())), ("state", Some(state.to_owned()))]),
    }
}

pub(super) async fn get(Get { target, index }: Get) -> anyhow::Result<()> {
    let job = target.call(async |queue| queue.job(index).await).await?;
    let Some(job) = job else { return print_outcome(&target, index).await };
    if target.common.output == Format::Json {
        return print_json(&job_json(&job));
    }
    let details = [
        ("streams", (!job.entry.tags.is_empty()).then(|| escape_bytes(job.entry.tags.join(" ").as_bytes()))),
        ("appended", time(job.entry.time)),
        ("started", time(job.start_time)),
        ("payload", Some(escape_bytes(&job.entry.payload))),
    ];
    print_fields(COLUMNS.into_iter().zip(cells(&job)).chain(details))
}
