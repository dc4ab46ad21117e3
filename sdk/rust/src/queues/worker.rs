//! The worker loop: claims jobs, runs a handler for each, extends their leases and settles them.

use super::job::MAX_JOBS;
use super::{Job, Queue, service};
use crate::error::{RequestError, status_to_error};
use crate::retry::{ATTEMPT_TIMEOUT, Backoff};
use futures::FutureExt;
use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use synod_proto::v1::{ClaimRequest, Reason};
use tokio::task::{JoinError, JoinSet};
use tonic::Request;

/// How long a claim waits. A claim is never cancelled, because that would waste an attempt of its jobs, so this bounds the
/// time that an idle worker needs to stop.
const CLAIM_WAIT: Duration = Duration::from_secs(1);

/// Options of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkOptions {
    /// How many handlers run at once; at least 1, which is the default.
    pub concurrency: usize,
}

impl Default for WorkOptions {
    fn default() -> WorkOptions {
        WorkOptions { concurrency: 1 }
    }
}

/// Why a handler failed. Any error or message converts into one, after which the job is retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobError {
    message: String,
    is_permanent: bool,
}

impl JobError {
    /// Returns an error that turns the job into a dead letter at once.
    pub fn permanent(why: impl Display) -> JobError {
        JobError { is_permanent: true, ..why.into() }
    }

    fn from_panic(error: JoinError) -> JobError {
        let Ok(panic) = error.try_into_panic() else { return "the handler was cancelled".into() };
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        format!("the handler panicked: {}", text.unwrap_or("no message")).into()
    }
}

impl<E: Display> From<E> for JobError {
    fn from(error: E) -> JobError {
        JobError { message: format!("{error:#}"), is_permanent: false }
    }
}

impl Queue {
    /// Runs `handler` for one job after the other, until an error ends the worker; see [`Queue::work_with`].
    ///
    /// # Errors
    /// See [`Queue::work_with`].
    pub async fn work<H, F>(&self, handler: H) -> Result<(), RequestError>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        self.work_with(WorkOptions::default(), std::future::pending(), handler).await
    }

    /// Runs `handler` for each job, in a task of its own, and extends the lease meanwhile.
    ///
    /// | the handler | the job |
    /// |---|---|
    /// | returns `Ok` | is acknowledged, unless the handler has done so with an append |
    /// | returns an error, or panics | is retried after the queue's backoff; with its last attempt it becomes a dead letter |
    /// | returns [`JobError::permanent`] | becomes a dead letter |
    ///
    /// When `stop` resolves, the worker claims nothing more, waits for the running handlers, and settles their jobs. Dropping
    /// this future cancels them instead, and their jobs are delivered again when the leases expire. Outages are waited out,
    /// and logged with `tracing`.
    ///
    /// # Errors
    /// Returns an error that a retry cannot resolve, such as `Reason::UnknownQueue`, after the running handlers have finished.
    pub async fn work_with<H, F>(
        &self,
        options: WorkOptions,
        stop: impl Future<Output = ()>,
        handler: H,
    ) -> Result<(), RequestError>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        if options.concurrency == 0 {
            return Err(RequestError::invalid_argument("a worker's concurrency is at least 1"));
        }
        let (handler, mut stop) = (Arc::new(handler), pin!(stop));
        let (mut running, mut backoff) = (JoinSet::new(), Backoff::default());
        let result = loop {
            while running.try_join_next().is_some() {}
            if stop.as_mut().now_or_never().is_some() {
                break Ok(());
            }
            let free = options.concurrency - running.len();
            if free == 0 {
                tokio::select! {
                    () = &mut stop => break Ok(()),
                    _ = running.join_next() => continue,
                }
            }
            match self.claim_once(free).await {
                Ok(jobs) => {
                    backoff.reset();
                    for job in jobs {
                        let (handler, argument) = (handler.clone(), job.clone());
                        running.spawn(self.clone().run_job(job, async move { handler(argument).await }));
                    }
                }
                Err(error) if error.is_resumable() || error.reason == Reason::Subscribers => {
                    tracing::warn!(queue = self.name, %error, "cannot claim jobs; retrying");
                    tokio::select! {
                        () = &mut stop => break Ok(()),
                        () = tokio::time::sleep(backoff.next_delay()) => {}
                    }
                }
                Err(error) => break Err(error),
            }
        };
        while running.join_next().await.is_some() {}
        result
    }

    /// Makes a single attempt, so that the worker can stop during an outage.
    async fn claim_once(&self, max: usize) -> Result<Vec<Job>, RequestError> {
        let max = u32::try_from(max.min(MAX_JOBS)).unwrap_or(1);
        let wait = Some(synod_proto::duration(CLAIM_WAIT));
        let mut request = Request::new(ClaimRequest { name: self.name.clone(), max, wait });
        request.set_timeout(ATTEMPT_TIMEOUT);
        let claimed = service(&self.client).claim(request).await;
        Ok(self.jobs(claimed.map_err(status_to_error)?.into_inner()))
    }

    async fn run_job(self, job: Job, handler: impl Future<Output = Result<(), JobError>> + Send + 'static) {
        // In another task, a handler that panics or blocks does not stop the extensions. The set cancels it when dropped.
        let mut task = JoinSet::new();
        task.spawn(handler);
        let finished = tokio::select! {
            finished = task.join_next() => finished,
            () = self.keep_lease(&job) => task.join_next().await,
        };
        if job.state.lease_lost.is_cancelled() || job.state.is_acknowledged() {
            return;
        }
        let Some(result) = finished else { return };
        let settled = match result.unwrap_or_else(|error| Err(JobError::from_panic(error))) {
            Ok(()) => self.ack(&[&job]).await,
            Err(JobError { message, is_permanent: true }) => self.dead_letter(&[&job], &message).await,
            Err(JobError { message, .. }) => self.retry(&[&job], None, &message).await,
        };
        if let Err(error) = settled {
            let index = job.entry.index;
            tracing::warn!(queue = self.name, index, %error, "cannot settle a job; its lease will expire");
        }
    }

    /// Extends a job's lease until its receipt is no longer valid.
    async fn keep_lease(&self, job: &Job) {
        let index = job.entry.index;
        loop {
            tokio::time::sleep(job.lease / 3).await;
            if job.state.is_acknowledged() {
                return;
            }
            let is_lost = match self.extend(&[job], Some(job.lease)).await {
                Ok(lost) => !lost.is_empty(),
                Err(error) => {
                    tracing::warn!(queue = self.name, index, %error, "cannot extend a lease");
                    matches!(error.reason, Reason::UnknownQueue | Reason::OtherLog)
                }
            };
            if is_lost && !job.state.may_be_acknowledged() {
                tracing::warn!(queue = self.name, index, "the lease of a running job is lost");
                return job.state.lease_lost.cancel();
            }
        }
    }
}
