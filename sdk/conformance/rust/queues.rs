//! The suite's calls on queues, and its worker.

use crate::arguments::{Arguments, entry_to_json, epoch_millis, millis};
use crate::calls::unknown_call;
use crate::problem::Problem;
use futures::{FutureExt, TryStreamExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use synod_client::{
    AppendOptions, Client, Job, JobError, JobInfo, JobOutcome, JobState, NewEntry, OnDeadLetter, Queue,
    QueueOptions, QueueSet, QueueStatus, RequestError, WorkOptions,
};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The claimed jobs by receipt, and the worker.
#[derive(Default)]
pub(crate) struct Queues {
    jobs: Mutex<HashMap<String, Job>>,
    worker: Mutex<Option<Worker>>,
    counters: Arc<Mutex<Counters>>,
}

struct Worker {
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), RequestError>>,
}

/// Counts the calls of the handler.
#[derive(Default, Serialize)]
struct Counters {
    started: u64,
    finished: u64,
    max_running: u64,
    lost: u64,
}

impl Queues {
    pub(crate) fn jobs(&self, receipts: &[String]) -> Result<Vec<Job>, Problem> {
        let jobs = self.jobs.lock();
        let job = |receipt| jobs.get(receipt).cloned().ok_or_else(|| Problem::usage("no such job"));
        receipts.iter().map(job).collect()
    }

    pub(crate) async fn call(
        &self,
        call: &str,
        client: &Client,
        arguments: &Arguments,
    ) -> Result<Value, Problem> {
        let (queue, consistency) = (client.queue(&arguments.name), arguments.consistency.into());
        match call {
            "queue_create" => Ok(
                json!({"created": queue.create_with(arguments.required_query()?, options(arguments)).await?}),
            ),
            "queue_claim" => {
                let jobs = queue_set(client, arguments)
                    .claim(arguments.max.unwrap_or(1), Duration::from_millis(arguments.wait_ms))
                    .await?;
                self.jobs.lock().extend(jobs.iter().map(|job| (job.receipt.clone(), job.clone())));
                Ok(json!({"jobs": Vec::from_iter(jobs.into_iter().map(job_to_json))}))
            }
            "queue_settle" => settle(&queue, arguments).await,
            "queue_get" => Ok(queue_to_json(queue.get(consistency).await?)),
            "queues" => Ok(
                json!({"queues": Vec::from_iter(client.queues(consistency).await?.into_iter().map(queue_to_json))}),
            ),
            "queue_delete" => {
                queue.delete().await?;
                Ok(json!({}))
            }
            _ => operate(call, &queue, arguments).await,
        }
    }

    pub(crate) async fn worker_call(
        &self,
        call: &str,
        client: &Client,
        arguments: &Arguments,
    ) -> Result<Value, Problem> {
        let ended = |error: tokio::task::JoinError| Problem::Other(error.to_string());
        match call {
            "worker_start" => {
                *self.worker.lock() = Some(self.start(client, arguments));
                Ok(json!({}))
            }
            "worker_run" => {
                let Worker { stop: _stop, task } = self.start(client, arguments);
                task.await.map_err(ended)??;
                Ok(json!({}))
            }
            "worker_state" => Ok(json!(*self.counters.lock())),
            "worker_stop" => {
                let Worker { stop, task } =
                    self.worker.lock().take().ok_or_else(|| Problem::usage("no worker runs"))?;
                drop(stop);
                task.await.map_err(ended)??;
                Ok(json!(*self.counters.lock()))
            }
            _ => unknown_call(call),
        }
    }

    /// Starts a worker, which stops when its `stop` is dropped.
    fn start(&self, client: &Client, arguments: &Arguments) -> Worker {
        *self.counters.lock() = Counters::default();
        let (queue, client, counters) = (queue_set(client, arguments), client.clone(), self.counters.clone());
        let options = WorkOptions { concurrency: arguments.concurrency.unwrap_or(1) };
        let (stop, stopped) = oneshot::channel::<()>();
        let handler = move |job| handle(client.clone(), counters.clone(), job);
        let task = tokio::spawn(async move {
            queue.work_with(options, async { stopped.await.unwrap_or_default() }, handler).await
        });
        Worker { stop, task }
    }
}

fn queue_set(client: &Client, arguments: &Arguments) -> QueueSet {
    match (&arguments.queues, &arguments.weights) {
        (Some(names), _) => client.queue_set(names),
        (None, Some(weights)) => client.weighted_queue_set(weights.clone()),
        (None, None) => client.queue_set([&arguments.name]),
    }
}

async fn handle(client: Client, counters: Arc<Mutex<Counters>>, job: Job) -> Result<(), JobError> {
    {
        let mut counters = counters.lock();
        counters.started += 1;
        counters.max_running = counters.max_running.max(counters.started - counters.finished);
    }
    let result = tokio::select! {
        result = follow_headers(&client, &job) => result,
        () = job.lease_lost() => {
            counters.lock().lost += 1;
            Err("the lease is lost".into())
        }
    };
    counters.lock().finished += 1;
    result
}

async fn follow_headers(client: &Client, job: &Job) -> Result<(), JobError> {
    let headers = &job.entry.headers;
    let number = |name: &str| headers.get(name).map_or(Ok(0), |value| value.parse::<u32>());
    tokio::time::sleep(Duration::from_millis(number("sleep-ms")?.into())).await;
    if job.attempt < number("fail-until")? {
        return Err(format!("attempt {} failed", job.attempt).into());
    }
    if headers.contains_key("snooze-ms") {
        return Err(JobError::snooze(Duration::from_millis(number("snooze-ms")?.into())));
    }
    if let Some(tag) = headers.get("progress") {
        client
            .append_entries(vec![NewEntry::new("").tag(tag)], AppendOptions::default().with_lease(job))
            .await?;
    }
    if let Some(why) = headers.get("permanent") {
        return Err(JobError::permanent(why));
    }
    if let Some(tag) = headers.get("unawaited") {
        let (stream, options) = (client.stream(tag), AppendOptions::default().with_ack(job));
        let mut append =
            Box::pin(async move { stream.append_with(vec![NewEntry::new("")], 0, options).await });
        // The first poll starts the append.
        match (&mut append).now_or_never() {
            Some(result) => return Ok(result.map(drop)?),
            None => drop(tokio::spawn(append)),
        }
    }
    if let Some(tag) = headers.get("result") {
        let result = NewEntry::new(job.entry.payload.clone()).tag(tag);
        client.append_entries(vec![result], AppendOptions::default().with_ack(job)).await?;
    }
    Ok(())
}

fn options(arguments: &Arguments) -> QueueOptions {
    QueueOptions {
        lease: arguments.lease_ms.map(Duration::from_millis),
        max_attempts: arguments.max_attempts,
        backoff: arguments.backoff_ms.map(Duration::from_millis),
        max_backoff: arguments.max_backoff_ms.map(Duration::from_millis),
        order_by: arguments.order_by.clone(),
        max_in_flight: arguments.max_in_flight,
        max_dead_letters: arguments.max_dead_letters,
        dead_letter_ttl: arguments.dead_letter_ttl_ms.map(Duration::from_millis),
        after: arguments.after,
        max_per_group: arguments.max_per_group,
        dead_letter_type: arguments.dead_letter_type.clone(),
        timeout: arguments.job_timeout_ms.map(Duration::from_millis),
        max_leased: arguments.max_leased,
        rate: arguments.rate,
        on_dead_letter: [OnDeadLetter::Continue, OnDeadLetter::Block]
            .into_iter()
            .find(|policy| policy.as_str() == arguments.on_dead_letter),
        run_redacted: arguments.run_redacted,
    }
}

async fn operate(call: &str, queue: &Queue, arguments: &Arguments) -> Result<Value, Problem> {
    let indexes = || arguments.indexes.as_ref().ok_or_else(|| Problem::usage("indexes are required"));
    let state = JobState::ALL.into_iter().find(|state| state.as_str() == arguments.job_state);
    Ok(match call {
        "queue_update" => queue.update(arguments.query()?, options(arguments)).await.map(|()| json!({}))?,
        "queue_pause" => queue.pause().await.map(|()| json!({}))?,
        "queue_resume" => queue.resume().await.map(|()| json!({}))?,
        "queue_cancel" => match state {
            Some(state) => json!({"count": queue.cancel_if(state, indexes()?).await?}),
            None => json!({"count": queue.cancel(indexes()?).await?}),
        },
        "queue_cancel_all_dead" => match arguments.if_at_most {
            Some(count) => json!({"count": queue.cancel_all_dead_if_at_most(count).await?}),
            None => json!({"count": queue.cancel_all_dead().await?}),
        },
        "queue_retry" => match state {
            Some(state) => json!({"count": queue.retry_if(state, indexes()?).await?}),
            None => json!({"count": queue.retry(indexes()?).await?}),
        },
        "queue_retry_all_dead" => match arguments.if_at_most {
            Some(count) => json!({"count": queue.retry_all_dead_if_at_most(count).await?}),
            None => json!({"count": queue.retry_all_dead().await?}),
        },
        "queue_job" => json!({"job": queue.job(arguments.index.unwrap_or(0)).await?.map(job_info_to_json)}),
        "queue_skip_expired" => queue.skip_expired().await.map(|()| json!({}))?,
        "queue_outcome" => {
            json!({"outcome": queue.outcome(arguments.index.unwrap_or(0)).await?.map(JobOutcome::as_str)})
        }
        "queue_jobs" => {
            let jobs =
                arguments.tag().map_or_else(|| queue.jobs(state), |tag| queue.jobs_in_stream(tag, state));
            let jobs: Vec<JobInfo> = jobs.try_collect().await?;
            let jobs = jobs.into_iter().filter(|job| Some(job.entry.index) > arguments.after);
            json!({"jobs": Vec::from_iter(jobs.take(arguments.limit()).map(job_info_to_json))})
        }
        _ => unknown_call(call)?,
    })
}

async fn settle(queue: &Queue, arguments: &Arguments) -> Result<Value, Problem> {
    let Arguments { receipts, error, delay_ms, lease_ms, .. } = arguments;
    let lost = match arguments.action.as_str() {
        "ack" => queue.ack(receipts).await?,
        "release" => queue.release(receipts).await?,
        "snooze" => queue.snooze(receipts, Duration::from_millis(delay_ms.unwrap_or(0))).await?,
        "fail" => queue.fail(receipts, delay_ms.map(Duration::from_millis), error).await?,
        "extend" => queue.extend(receipts, lease_ms.map(Duration::from_millis)).await?,
        "dead_letter" => queue.dead_letter(receipts, error).await?,
        action => return unknown_call(action),
    };
    Ok(json!({"lost": lost}))
}

fn job_to_json(job: Job) -> Value {
    json!({
        "entry": entry_to_json(job.entry),
        "queue": job.queue,
        "attempt": job.attempt,
        "receipt": job.receipt,
        "lease_ms": millis(job.lease),
        "stream_ended": job.stream_ended,
    })
}

fn job_info_to_json(job: JobInfo) -> Value {
    json!({
        "entry": entry_to_json(job.entry),
        "state": job.state.as_str(),
        "attempts": job.attempts,
        "error": job.error.unwrap_or_default(),
        "worker": job.worker.unwrap_or_default(),
        "start_ms": job.start_time.map(epoch_millis),
        "next_ms": job.next_time.map(epoch_millis),
    })
}

fn queue_to_json(queue: QueueStatus) -> Value {
    json!({
        "name": queue.name,
        "backlog": queue.backlog,
        "leased": queue.leased,
        "retrying": queue.retrying,
        "estimated": queue.estimated,
        "outcomes_from": queue.outcomes_from,
        "records": queue.records,
        "record_limit": queue.record_limit,
        "max_in_flight": queue.max_in_flight,
        "max_per_group": queue.max_per_group,
        "dead_letter_type": queue.dead_letter_type.unwrap_or_default(),
        "dead_letter_ttl_ms": millis(queue.dead_letter_ttl.unwrap_or_default()),
        "dead_letters": queue.dead_letters,
        "expired_dead_letters": queue.expired_dead_letters,
        "acknowledged": queue.acknowledged,
        "oldest_index": queue.oldest_index.unwrap_or_default(),
        "stalled": queue.stalled.unwrap_or_default(),
        "lease_ms": millis(queue.lease),
        "max_attempts": queue.max_attempts,
        "order_by": queue.order_by.unwrap_or_default(),
        "paused": queue.paused,
        "scheduled": queue.scheduled,
        "cancelled": queue.cancelled,
        "max_leased": queue.max_leased,
        "rate": queue.rate,
        "job_timeout_ms": millis(queue.timeout),
        "on_dead_letter": queue.on_dead_letter.as_str(),
        "run_redacted": queue.run_redacted,
    })
}
