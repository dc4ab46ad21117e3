//! `queue jobs`, `job`, `retry` and `cancel`.

use super::Target;
use super::show::print_fields;
use crate::Format;
use crate::connect::rpc;
use crate::entries::log_time;
use crate::escape::escape_bytes;
use crate::failure::print_stderr;
use crate::output::{print_change, print_item, print_response};
use crate::status::{Options, enum_word, pluralize, print, table};
use anyhow::ensure;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use comfy_table::presets;
use std::time::SystemTime;
use synod_api::rfc3339::format_time;
use synod_client::{JobInfo, JobState, Queue};
use synod_proto::v1;
use synod_proto::v1::queues_client::QueuesClient;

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
pub(crate) struct Selection {
    #[command(flatten)]
    target: Target,
    /// The indexes of up to 1,000 jobs, as `synod queue jobs` shows them.
    #[arg(value_name = "INDEX", required_unless_present = "all_dead")]
    indexes: Vec<u64>,
    /// All dead letters of the queue.
    #[arg(long, conflicts_with = "indexes")]
    all_dead: bool,
    /// Change only those of the jobs that are still in this state.
    #[arg(long, value_name = "STATE", conflicts_with = "all_dead", value_parser = state_parser())]
    if_state: Option<JobState>,
    /// With --all-dead: fail, and change nothing, if the queue has more dead letters than this.
    #[arg(long, value_name = "N", conflicts_with = "indexes")]
    if_at_most: Option<u32>,
}

fn state_parser() -> impl TypedValueParser<Value = JobState> {
    PossibleValuesParser::new(JobState::ALL.map(JobState::as_str))
        .try_map(|word| JobState::ALL.into_iter().find(|state| state.as_str() == word).ok_or("no such state"))
}

fn time(time: Option<SystemTime>) -> Option<String> {
    time.and_then(log_time).and_then(format_time)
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
    let Target { common: Options { member, output }, name } = target;
    let client = member.client()?;
    let state =
        state.and_then(|state| v1::JobState::from_str_name(&format!("JOB_STATE_{}", state.to_uppercase())));
    let mut request = v1::ListJobsRequest {
        queue: name,
        state: state.unwrap_or_default().into(),
        stream: stream.unwrap_or_default(),
        ..Default::default()
    };
    let (mut table, mut count) = (table(presets::NOTHING), 0);
    table.set_header(COLUMNS.map(str::to_uppercase));
    loop {
        let page = rpc!(&client, QueuesClient::list_jobs, request.clone()).await;
        let page = page.map_err(|error| member.explain(error))?;
        for job in page.jobs.into_iter().take((limit - count) as usize) {
            count += 1;
            if output == Format::Json {
                print_item(&job)?;
            } else {
                table.add_row(cells(&job.into()).map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
            }
        }
        if page.next == 0 || count == limit {
            break;
        }
        request.after = page.next;
    }
    match output {
        Format::Text if count == 0 => print_stderr("There are no such jobs."),
        Format::Text => print(&table)?,
        Format::Json => {}
    }
    if count == limit {
        print_stderr("There may be more jobs: raise --limit.");
    }
    Ok(())
}

pub(super) async fn get(Get { target, index }: Get) -> anyhow::Result<()> {
    let Target { common: Options { member, output }, name } = target;
    let request = v1::GetJobRequest { queue: name, index, consistency: None };
    let response = rpc!(&member.client()?, QueuesClient::get_job, request).await;
    let response = response.map_err(|error| member.explain(error))?;
    let outcome = response.outcome();
    ensure!(
        response.job.is_some() || outcome != v1::JobOutcome::Unspecified,
        "entry {index} is no job of this queue"
    );
    if output == Format::Json {
        return print_response(&response);
    }
    let Some(job) = response.job.map(JobInfo::from) else {
        return print_fields([("index", Some(index.to_string())), ("state", Some(enum_word(outcome)))]);
    };
    let details = [
        ("streams", (!job.entry.tags.is_empty()).then(|| escape_bytes(job.entry.tags.join(" ").as_bytes()))),
        ("appended", time(job.entry.time)),
        (if job.state == JobState::Dead { "died" } else { "started" }, time(job.start_time)),
        ("payload", Some(escape_bytes(&job.entry.payload))),
    ];
    print_fields(COLUMNS.into_iter().zip(cells(&job)).chain(details))
}

pub(super) async fn retry(selection: Selection) -> anyhow::Result<()> {
    let Selection { target, indexes, all_dead, if_state, if_at_most } = selection;
    let request = async |queue: Queue| match (if_state, if_at_most) {
        (Some(state), _) => queue.retry_if(state, &indexes).await,
        (None, Some(count)) => queue.retry_all_dead_if_at_most(count).await,
        (None, None) if all_dead => queue.retry_all_dead().await,
        (None, None) => queue.retry(&indexes).await,
    };
    let count = target.call(request).await?;
    let text = format!("retried {}", pluralize(count as usize, "job"));
    print_change(target.common.output, text, &v1::RetryJobsResponse { count })
}

pub(super) async fn cancel(selection: Selection) -> anyhow::Result<()> {
    let Selection { target, indexes, all_dead, if_state, if_at_most } = selection;
    let request = async |queue: Queue| match (if_state, if_at_most) {
        (Some(state), _) => queue.cancel_if(state, &indexes).await,
        (None, Some(count)) => queue.cancel_all_dead_if_at_most(count).await,
        (None, None) if all_dead => queue.cancel_all_dead().await,
        (None, None) => queue.cancel(&indexes).await,
    };
    let count = target.call(request).await?;
    let text = format!("cancelled {}", pluralize(count as usize, "job"));
    print_change(target.common.output, text, &v1::CancelJobsResponse { count })
}
