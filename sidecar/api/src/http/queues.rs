//! Work queues over HTTP.

use super::filter::{self, JsonQuery};
use super::parameters::{JOB_STATES, MAX_JOBS, MAX_WAIT_MS};
use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, input, json_response};
use crate::entry_json::{JsonEntry, format_time};
use prost_types::Duration as WireDuration;
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;
use synod_paxos::Time;
use synod_proto::v1::settle_request::{self, Action};
use synod_proto::v1::{
    self, CancelJobsRequest, ClaimRequest, CreateQueueRequest, DeleteQueueRequest, GetJobRequest,
    GetQueueRequest, ListJobsRequest, ListQueuesRequest, OnDeadLetter, QueueConfig, RetryJobsRequest,
    SettleRequest, UpdateQueueRequest,
};

/// Jobs or dead letters in a page, by default.
const DEFAULT_PAGE: u64 = 100;

/// A queue: its configuration and its state.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Queue {
    /// Its name.
    name: String,
    /// The entries that are jobs.
    query: JsonQuery,
    /// How long a worker has for a job, in milliseconds.
    lease_ms: u64,
    /// Attempts before a job becomes a dead letter.
    max_attempts: u32,
    /// The delay after the first failed attempt, in milliseconds.
    backoff_ms: u64,
    /// The longest delay after a failed attempt, in milliseconds.
    max_backoff_ms: u64,
    /// The tag prefix of its groups; absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    order_by: Option<String>,
    /// How many jobs of a group run at once.
    max_per_group: u32,
    /// The type of the entry that is appended when a job becomes dead; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letter_type: Option<String>,
    /// How many jobs are leased or prefetched at once.
    max_in_flight: u32,
    /// With this many dead letters it takes no new jobs.
    max_dead_letters: u32,
    /// The longest run of one attempt, in milliseconds.
    job_timeout_ms: u64,
    /// How many jobs may be leased at once; 0 for any number.
    max_leased: u32,
    /// Leases per second; 0 for any number.
    rate: f64,
    /// `continue`, or `block` if a group waits for its dead letter.
    on_dead_letter: &'static str,
    /// Whether a job runs, without its payload, after an erasure has redacted its entry. By default it is cancelled.
    run_redacted: bool,
    /// Whether claims get no jobs.
    paused: bool,
    /// Number of jobs that are not due yet, counted up to about 1,000,000.
    scheduled: u64,
    /// Number of jobs that were cancelled since it was created.
    cancelled: u64,
    /// Number of unfinished jobs, leased and retrying ones included, dead letters not; counted up to about 1,000,000.
    backlog: u64,
    /// Number of jobs that workers have.
    leased: u32,
    /// Whether `backlog` and `scheduled` are estimates.
    estimated: bool,
    /// It knows how the jobs from this index on have ended.
    outcomes_from: u64,
    /// Number of rows of replicated state that it uses.
    rows: u32,
    /// At this number of rows it takes no new jobs.
    row_limit: u32,
    /// Number of jobs that wait for a retry, or are snoozed.
    retrying: u32,
    /// The former name of `retrying`.
    delayed: u32,
    /// Number of dead letters.
    dead_letters: u32,
    /// Number of jobs that were acknowledged since it was created.
    acknowledged: u64,
    /// Every matching entry up to this index is tracked, scheduled, blocked or finished.
    scanned: u64,
    /// The index of the oldest unfinished job; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest_index: Option<u64>,
    /// The time of that job's entry (RFC 3339, UTC).
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest_time: Option<String>,
    /// Why it takes no new jobs, and what to do; absent if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    stalled: Option<String>,
}

/// All queues.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Queues {
    /// The queues, ordered by name.
    queues: Vec<Queue>,
}

/// The queue exists.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Created {
    /// Whether this request created it.
    created: bool,
}

/// The queue is deleted.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Deleted {}

/// Leased jobs.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Claimed {
    /// The queue of the jobs; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<String>,
    /// The jobs; empty if there was none in time.
    jobs: Vec<Job>,
    /// How long each lease lasts, in milliseconds.
    lease_ms: u64,
    /// The longest run of each attempt, in milliseconds.
    job_timeout_ms: u64,
}

/// A leased job.
#[derive(Debug, Serialize, JsonSchema)]
struct Job {
    /// The entry.
    entry: JsonEntry,
    /// 1 for the first delivery, then one more each.
    attempt: u32,
    /// An opaque token that settles this attempt.
    receipt: String,
    /// Whether one of the entry's streams was deleted or has expired since the append. A stream of that name is now a new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stream_ended: bool,
}

/// The jobs with valid receipts are settled.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Settled {
    /// The receipts that had no effect, because their jobs were claimed again or were already settled.
    lost: Vec<String>,
}

/// A page of dead letters.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct DeadLetters {
    /// The dead letters, oldest first; empty after the last one.
    dead_letters: Vec<DeadLetter>,
}

/// A job that failed permanently.
#[derive(Debug, Serialize, JsonSchema)]
struct DeadLetter {
    /// The entry.
    entry: JsonEntry,
    /// Number of times it was delivered.
    attempts: u32,
    /// The last error.
    error: String,
}

/// The queue is changed.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Updated {}

/// A page of jobs.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct JobList {
    /// The jobs, by index. A page may be short or empty before the end.
    jobs: Vec<JobInfo>,
    /// `after` of the next page; absent if this is the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// One job.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct JobLookup {
    /// The job; absent if it has finished or was cancelled, or if the entry is no job of this queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<JobInfo>,
    /// `done`, `dead`, `cancelled` or `unknown`; absent if the job is unfinished, or the entry is no job of this queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
}

/// An unfinished job or a dead letter.
#[derive(Debug, Serialize, JsonSchema)]
struct JobInfo {
    /// The entry.
    entry: JsonEntry,
    /// `available`, `scheduled`, `leased`, `retrying`, `blocked` or `dead`.
    state: String,
    /// Number of attempts so far.
    attempts: u32,
    /// The error of its last failed attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The worker of its last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    worker: Option<String>,
    /// About when the running attempt began (RFC 3339, UTC).
    #[serde(skip_serializing_if = "Option::is_none")]
    start_time: Option<String>,
    /// About when it is due, or its lease or backoff ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_time: Option<String>,
}

impl From<v1::JobInfo> for JobInfo {
    fn from(wire: v1::JobInfo) -> JobInfo {
        let time = |time: synod_proto::Timestamp| format_time(Time(synod_proto::micros(&time)?));
        JobInfo {
            state: wire.state().as_str_name().trim_start_matches("JOB_STATE_").to_lowercase(),
            entry: wire.entry.unwrap_or_default().into(),
            attempts: wire.attempts,
            error: Some(wire.error).filter(|error| !error.is_empty()),
            worker: Some(wire.worker).filter(|name| !name.is_empty()),
            start_time: wire.start_time.and_then(time),
            next_time: wire.next_time.and_then(time),
        }
    }
}

/// The jobs or dead letters are changed.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Count {
    /// Their number.
    count: u32,
}

fn millis(wire: Option<WireDuration>) -> u64 {
    let span = wire.as_ref().and_then(synod_proto::span).unwrap_or_default();
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl From<v1::Queue> for Queue {
    fn from(wire: v1::Queue) -> Queue {
        let config = wire.config.unwrap_or_default();
        let oldest_time = wire.oldest_time.as_ref().and_then(synod_proto::micros).map(Time);
        Queue {
            name: wire.name,
            job_timeout_ms: millis(config.timeout),
            max_leased: config.max_leased(),
            rate: config.rate(),
            run_redacted: config.run_redacted(),
            on_dead_letter: if config.on_dead_letter() == OnDeadLetter::Block { "block" } else { "continue" },
            paused: wire.paused,
            scheduled: wire.scheduled,
            cancelled: wire.cancelled,
            query: config.query.unwrap_or_default().into(),
            lease_ms: millis(config.lease),
            max_attempts: config.max_attempts,
            backoff_ms: millis(config.backoff),
            max_backoff_ms: millis(config.max_backoff),
            order_by: Some(config.order_by).filter(|prefix| !prefix.is_empty()),
            max_in_flight: config.max_in_flight,
            max_dead_letters: config.max_dead_letters,
            backlog: wire.backlog,
            leased: wire.leased,
            delayed: wire.retrying,
            retrying: wire.retrying,
            estimated: wire.estimated,
            outcomes_from: wire.outcomes_from,
            rows: wire.records,
            row_limit: wire.record_limit,
            max_per_group: config.max_per_group,
            dead_letter_type: config.dead_letter_type.filter(|name| !name.is_empty()),
            dead_letters: wire.dead_letters,
            acknowledged: wire.acknowledged,
            scanned: wire.scanned,
            oldest_index: Some(wire.oldest_index).filter(|index| *index > 0),
            oldest_time: oldest_time.and_then(format_time),
            stalled: Some(wire.stalled).filter(|why| !why.is_empty()),
        }
    }
}

/// A positive number, or 0 if it is absent, which selects the default. The service checks the exact bounds.
fn count(query: &input::Query, name: &str) -> Result<u32, Problem> {
    Ok(u32::try_from(query.bounded_number(name, 0, u32::MAX.into())?).unwrap_or(u32::MAX))
}

/// A positive number of milliseconds, if present.
fn duration(query: &input::Query, name: &str) -> Result<Option<WireDuration>, Problem> {
    let millis = Some(count(query, name)?).filter(|millis| *millis > 0);
    Ok(millis.map(|millis| synod_proto::duration(Duration::from_millis(millis.into()))))
}

pub(super) async fn list(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request = ListQueuesRequest { consistency: Some(incoming.query.consistency()?) };
    let queues = service.list_queues(&incoming.context, request).await?.queues;
    json_response(&Queues { queues: queues.into_iter().map(Queue::from).collect() })
}

pub(super) async fn get(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request = GetQueueRequest { consistency: Some(incoming.query.consistency()?), name: incoming.name };
    json_response(&Queue::from(
        service.get_queue(&incoming.context, request).await?.queue.unwrap_or_default(),
    ))
}

/// The options that the parameters give.
fn config(query: &input::Query) -> Result<QueueConfig, Problem> {
    let rate = query.text("rate").map(str::parse).transpose();
    let policy = match query.text("on_dead_letter") {
        None => OnDeadLetter::Unspecified,
        Some("continue") => OnDeadLetter::Continue,
        Some("block") => OnDeadLetter::Block,
        Some(_) => return Err(Problem::invalid("on_dead_letter must be continue or block")),
    };
    Ok(QueueConfig {
        all_entries: false,
        query: filter::from_parameters(query)?,
        lease: duration(query, "lease_ms")?,
        max_attempts: count(query, "max_attempts")?,
        backoff: duration(query, "backoff_ms")?,
        max_backoff: duration(query, "max_backoff_ms")?,
        order_by: query.nonempty_text("order_by")?.unwrap_or_default().to_owned(),
        max_in_flight: count(query, "max_in_flight")?,
        max_dead_letters: count(query, "max_dead_letters")?,
        timeout: duration(query, "job_timeout_ms")?,
        max_leased: query.number("max_leased")?.map(|max| u32::try_from(max).unwrap_or(u32::MAX)),
        rate: rate.map_err(|_| Problem::invalid("rate must be a decimal number of jobs per second"))?,
        on_dead_letter: policy.into(),
        max_per_group: count(query, "max_per_group")?,
        dead_letter_type: query.text("dead_letter_type").map(str::to_owned),
        run_redacted: query.has("run_redacted").then_some(query.flag("run_redacted")?),
    })
}

pub(super) async fn update(service: &Service, incoming: ApiRequest) -> ApiResult {
    let ApiRequest { name, query, context, .. } = incoming;
    let paused = query.has("paused").then_some(query.flag("paused")?);
    let (after, skip_expired) = (query.number("after")?, query.flag("skip_expired")?);
    service
        .update_queue(
            &context,
            UpdateQueueRequest { name, config: Some(config(&query)?), paused, after, skip_expired },
        )
        .await?;
    json_response(&Updated {})
}

pub(super) async fn create(service: &Service, incoming: ApiRequest) -> ApiResult {
    let ApiRequest { name, query, context, .. } = incoming;
    let mut config = config(&query)?;
    config.query.get_or_insert_default();
    let request = CreateQueueRequest { name, config: Some(config), after: query.number("after")? };
    json_response(&Created { created: service.create_queue(&context, request).await?.created })
}

pub(super) async fn delete(service: &Service, incoming: ApiRequest) -> ApiResult {
    service.delete_queue(&incoming.context, DeleteQueueRequest { name: incoming.name }).await?;
    json_response(&Deleted {})
}

/// The queue of the path and the further ones, with their weights.
fn claim_sources(first: String, query: &input::Query) -> Result<(Vec<String>, Vec<u32>), Problem> {
    let (further, weights) = (query.texts("queue"), query.numbers("weight")?);
    let is_valid = |weight: &u64| (1..=u64::from(u32::MAX)).contains(weight);
    if !weights.is_empty() && (weights.len() != further.len() + 1 || !weights.iter().all(is_valid)) {
        return Err(Problem::invalid("give one weight from 1 to 4294967295 for each queue, or none"));
    }
    let weights = weights.into_iter().filter_map(|weight| u32::try_from(weight).ok());
    let names = [first].into_iter().chain(further.iter().cloned());
    Ok((names.collect(), weights.collect()))
}

pub(super) async fn claim(service: &Service, incoming: ApiRequest) -> ApiResult {
    let ApiRequest { name, query, mut context, .. } = incoming;
    let max = u32::try_from(query.bounded_number("max", 1, MAX_JOBS as u64)?).unwrap_or(u32::MAX);
    let wait = match query.number("wait_ms")?.unwrap_or_default() {
        millis @ ..=MAX_WAIT_MS => Duration::from_millis(millis),
        _ => return Err(Problem::invalid(format!("wait_ms must be at most {MAX_WAIT_MS}"))),
    };
    context.deadline += wait;
    let worker = query.nonempty_text("worker")?.unwrap_or_default().to_owned();
    let (queues, weights) = claim_sources(name, &query)?;
    let request = ClaimRequest { queues, weights, max, worker, wait: Some(synod_proto::duration(wait)) };
    let claimed = service.claim(&context, request).await?;
    let job = |v1::Job { entry, attempt, receipt, stream_ended }| Job {
        entry: entry.unwrap_or_default().into(),
        attempt,
        receipt,
        stream_ended,
    };
    json_response(&Claimed {
        queue: Some(claimed.queue).filter(|name| !name.is_empty()),
        jobs: claimed.jobs.into_iter().map(job).collect(),
        lease_ms: millis(claimed.lease),
        job_timeout_ms: millis(claimed.timeout),
    })
}

async fn settle(service: &Service, incoming: ApiRequest, action: Action) -> ApiResult {
    let receipts = incoming.query.texts("receipt").to_vec();
    let request = SettleRequest { queue: incoming.name, receipts, action: Some(action) };
    json_response(&Settled { lost: service.settle(&incoming.context, request).await?.lost })
}

pub(super) async fn ack(service: &Service, incoming: ApiRequest) -> ApiResult {
    settle(service, incoming, Action::Ack(settle_request::Ack {})).await
}

pub(super) async fn retry(service: &Service, incoming: ApiRequest) -> ApiResult {
    let delay = incoming.query.number("delay_ms")?.map(|ms| synod_proto::duration(Duration::from_millis(ms)));
    let error = incoming.query.text("error").unwrap_or_default().to_owned();
    settle(service, incoming, Action::Fail(settle_request::Fail { delay, error })).await
}

pub(super) async fn extend(service: &Service, incoming: ApiRequest) -> ApiResult {
    let lease = duration(&incoming.query, "lease_ms")?;
    settle(service, incoming, Action::Extend(settle_request::Extend { lease })).await
}

pub(super) async fn dead_letter(service: &Service, incoming: ApiRequest) -> ApiResult {
    let error = incoming.query.text("error").unwrap_or_default().to_owned();
    settle(service, incoming, Action::DeadLetter(settle_request::DeadLetter { error })).await
}

pub(super) async fn list_dead_letters(service: &Service, incoming: ApiRequest) -> ApiResult {
    let ApiRequest { name, query, context, .. } = incoming;
    let request = ListJobsRequest {
        queue: name,
        state: v1::JobState::Dead.into(),
        stream: String::new(),
        after: query.number("after")?.unwrap_or_default(),
        limit: u32::try_from(query.bounded_number("limit", DEFAULT_PAGE, MAX_JOBS as u64)?)
            .unwrap_or(u32::MAX),
        consistency: Some(query.consistency()?),
    };
    let page = service.list_jobs(&context, request).await?.jobs;
    let to_json = |v1::JobInfo { entry, attempts, error, .. }| DeadLetter {
        entry: entry.unwrap_or_default().into(),
        attempts,
        error,
    };
    json_response(&DeadLetters { dead_letters: page.into_iter().map(to_json).collect() })
}

fn selection(incoming: &ApiRequest) -> Result<RetryJobsRequest, Problem> {
    let (indexes, all) = (incoming.query.numbers("index")?, incoming.query.flag("all")?);
    if indexes.is_empty() != all {
        return Err(Problem::invalid("give either index or all=true"));
    }
    Ok(RetryJobsRequest { queue: incoming.name.clone(), indexes, all_dead: all })
}

pub(super) async fn requeue(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request = selection(&incoming)?;
    json_response(&Count { count: service.retry_jobs(&incoming.context, request).await?.count })
}

pub(super) async fn discard(service: &Service, incoming: ApiRequest) -> ApiResult {
    let RetryJobsRequest { queue, indexes, all_dead } = selection(&incoming)?;
    let request = CancelJobsRequest { queue, indexes, all_dead };
    json_response(&Count { count: service.cancel_jobs(&incoming.context, request).await?.count })
}

pub(super) async fn release(service: &Service, incoming: ApiRequest) -> ApiResult {
    let delay = incoming.query.number("delay_ms")?.map(|ms| synod_proto::duration(Duration::from_millis(ms)));
    settle(service, incoming, Action::Release(settle_request::Release { delay })).await
}

pub(super) async fn list_jobs(service: &Service, incoming: ApiRequest) -> ApiResult {
    let ApiRequest { name, query, context, .. } = incoming;
    let number = |word| (1..).zip(JOB_STATES).find(|(_, state)| **state == word).map(|(number, _)| number);
    let state = query.text("state").map_or(Some(0), number);
    let request = ListJobsRequest {
        queue: name,
        stream: query.nonempty_text("stream")?.unwrap_or_default().to_owned(),
        state: state
            .ok_or_else(|| Problem::invalid(format!("state must be one of {}", JOB_STATES.join(", "))))?,
        after: query.number("after")?.unwrap_or_default(),
        limit: u32::try_from(query.bounded_number("limit", DEFAULT_PAGE, MAX_JOBS as u64)?)
            .unwrap_or(u32::MAX),
        consistency: Some(query.consistency()?),
    };
    let page = service.list_jobs(&context, request).await?;
    json_response(&JobList {
        jobs: page.jobs.into_iter().map(JobInfo::from).collect(),
        next: Some(page.next).filter(|next| *next > 0),
    })
}

pub(super) async fn get_job(service: &Service, incoming: ApiRequest) -> ApiResult {
    let ApiRequest { name, query, context, .. } = incoming;
    let request = GetJobRequest {
        queue: name,
        index: query.number("index")?.unwrap_or_default(),
        consistency: Some(query.consistency()?),
    };
    let found = service.get_job(&context, request).await?;
    let outcome = Some(found.outcome()).filter(|outcome| *outcome != v1::JobOutcome::Unspecified);
    let outcome =
        outcome.map(|outcome| outcome.as_str_name().trim_start_matches("JOB_OUTCOME_").to_lowercase());
    json_response(&JobLookup { job: found.job.map(JobInfo::from), outcome })
}

pub(super) async fn cancel(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request = CancelJobsRequest {
        indexes: incoming.query.numbers("index")?,
        all_dead: false,
        queue: incoming.name,
    };
    json_response(&Count { count: service.cancel_jobs(&incoming.context, request).await?.count })
}

pub(super) async fn retry_now(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request =
        RetryJobsRequest { indexes: incoming.query.numbers("index")?, all_dead: false, queue: incoming.name };
    json_response(&Count { count: service.retry_jobs(&incoming.context, request).await?.count })
}
