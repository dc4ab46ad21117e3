//! The worker loop: claims jobs, runs a handler for each, extends their leases and settles them.

use super::job::MAX_JOBS;
use super::set::Claim;
use super::{Job, Queue, QueueSet, service, shorten};
use crate::error::{AppendError, RequestError, status_to_error};
use crate::retry::{ATTEMPT_TIMEOUT, Backoff, next_timeout};
use std::any::Any;
use std::fmt::Display;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use synod_proto::v1::settle_request::{Ack, Action, DeadLetter, Fail, Release};
use synod_proto::v1::{Reason, Resource};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Request;

/// How long a claim waits. A worker that stops waits for the response, so this bounds the time that an idle one needs.
const CLAIM_WAIT: Duration = Duration::from_secs(1);
/// The part of a lease that a handler may use. The rest is its time to stop, and covers the drift of the clocks.
const USABLE_LEASE: f64 = 0.9;
/// Pause before a job is released after an outage, so that it does not run in a tight loop.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);
/// After its timeout, a handler has the length of a lease to stop, and at least this long.
const STOP_TIME: Duration = Duration::from_secs(5);
const RELEASE: Action = Action::Release(Release { delay: None });
const MAX_SNOOZE: Duration = Duration::from_hours(24);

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
    kind: ErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErrorKind {
    Failure,
    Permanent,
    Outage,
    Release,
    Snooze(Duration),
}

impl JobError {
    /// Returns an error that turns the job into a dead letter at once.
    pub fn permanent(why: impl Display) -> JobError {
        JobError { message: format!("{why:#}"), kind: ErrorKind::Permanent }
    }

    /// Returns an error that returns the job to the queue at once, without using an attempt.
    pub fn release() -> JobError {
        JobError { message: String::new(), kind: ErrorKind::Release }
    }

    /// Like [`JobError::release`], but the job runs again only after `delay`, as for a `Retry-After`. A delay of more than 24 h is
    /// shortened to that.
    pub fn snooze(delay: Duration) -> JobError {
        JobError { message: String::new(), kind: ErrorKind::Snooze(delay.min(MAX_SNOOZE)) }
    }

    fn from_panic(error: JoinError) -> JobError {
        let Ok(panic) = error.try_into_panic() else { return "the handler was cancelled".into() };
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        format!("the handler panicked: {}", text.unwrap_or("no message")).into()
    }
}

impl<E: Display + 'static> From<E> for JobError {
    fn from(error: E) -> JobError {
        let is_outage = (&error as &dyn Any).downcast_ref().is_some_and(AppendError::is_outage);
        // A text or a boxed error has no type that would tell the reader anything.
        let name = std::any::type_name::<E>();
        let is_plain = ["&", "alloc::", "anyhow::", "eyre::"].iter().any(|prefix| name.starts_with(prefix));
        JobError {
            message: if is_plain { format!("{error:#}") } else { format!("{name}: {error:#}") },
            kind: if is_outage { ErrorKind::Outage } else { ErrorKind::Failure },
        }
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
    /// | returns [`JobError::release`] or [`JobError::snooze`] | runs again, and has not used an attempt |
    /// | runs until the queue's `timeout` | is retried as after an error; [`Job::lease_lost`] notifies the handler |
    /// | still runs one lease later, and at least 5 s | is retried likewise; the handler's future is dropped |
    /// | returns an [`AppendError`] that is not [final](RequestError::is_final), as on a full disk | runs again, and has not used an attempt |
    ///
    /// When `stop` resolves, the worker starts no more jobs, waits for the running handlers, and settles their jobs. Dropping
    /// this future cancels them instead, and their jobs are delivered again when the leases expire. Outages are waited out,
    /// and logged with `tracing`.
    ///
    /// # Errors
    /// Returns an error that a retry cannot resolve, such as `Reason::NotFound`, after the running handlers have finished. It is
    /// `Reason::LeaseLost` if a handler that has timed out blocks its thread, so that only the end of the process can stop it.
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
        self.as_set().work_with(options, stop, handler).await
    }
}

impl QueueSet {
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

    /// Like [`Queue::work_with`]. The queues share the worker's `concurrency`.
    ///
    /// # Errors
    /// See [`Queue::work_with`].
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
        self.validate()?;
        if options.concurrency == 0 {
            return Err(RequestError::invalid_argument("a worker's concurrency is at least 1"));
        }
        let worker = Worker {
            queues: Arc::new(self.clone()),
            stopping: CancellationToken::new(),
            hang: Arc::default(),
        };
        let mut running = pin!(worker.run(options.concurrency, Arc::new(handler)));
        tokio::select! {
            biased;
            () = stop => worker.stopping.cancel(),
            result = &mut running => return result,
        }
        running.await
    }
}

/// One run of [`Queue::work_with`].
#[derive(Clone)]
struct Worker {
    queues: Arc<QueueSet>,
    stopping: CancellationToken,
    /// The error for the first handler that could not be stopped.
    hang: Arc<OnceLock<RequestError>>,
}

impl Worker {
    async fn run<H, F>(&self, concurrency: usize, handler: Arc<H>) -> Result<(), RequestError>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let (mut running, mut backoff, mut result) = (JoinSet::new(), Backoff::default(), Ok(()));
        // It is not reset, because a log that was slow for one claim is likely to be slow for the next.
        let mut timeout = ATTEMPT_TIMEOUT;
        let mut claim = Claim::new(&self.queues);
        while !self.stopping.is_cancelled() {
            while running.try_join_next().is_some() {}
            if running.len() == concurrency {
                running.join_next().await;
                continue;
            }
            match self.claim(&mut claim, concurrency - running.len(), timeout).await {
                Ok((jobs, leased_at)) => {
                    backoff.reset();
                    for job in jobs {
                        let (handler, argument) = (handler.clone(), job.clone());
                        running.spawn(
                            self.clone().process(job, leased_at, async move { handler(argument).await }),
                        );
                    }
                }
                Err(error) if error.is_final() => {
                    self.stopping.cancel();
                    result = Err(error);
                }
                Err(error) => {
                    tracing::warn!(queue = self.queues.names(), %error, "cannot claim jobs; retrying");
                    timeout = next_timeout(timeout, error.reason);
                    let delay = backoff.next_delay().max(error.retry_after.unwrap_or_default());
                    self.stopping.run_until_cancelled(sleep(delay)).await;
                }
            }
        }
        drop(claim);
        while running.join_next().await.is_some() {}
        self.queues.client.await_withdrawals().await;
        self.hang.get().cloned().map_or(result, Err)
    }

    /// Makes a single attempt, so that the worker can stop during an outage. Also returns the earliest start of the leases.
    async fn claim(
        &self,
        claim: &mut Claim<'_>,
        max: usize,
        timeout: Duration,
    ) -> Result<(Vec<Job>, Instant), RequestError> {
        let max = u32::try_from(max.min(MAX_JOBS)).unwrap_or(1);
        let (mut request, sent_at) = (Request::new(claim.request(max, CLAIM_WAIT)), Instant::now());
        request.set_timeout(timeout);
        let claimed =
            service(&self.queues.client).claim(request).await.map_err(status_to_error)?.into_inner();
        claim.note_response(&claimed);
        let waited = claimed.waited.as_ref().and_then(synod_proto::span).unwrap_or_default();
        Ok((QueueSet::leased_jobs(claimed), sent_at + waited))
    }

    async fn process(
        self,
        job: Job,
        leased_at: Instant,
        handler: impl Future<Output = Result<(), JobError>> + Send + 'static,
    ) {
        let is_late = leased_at.elapsed() >= job.lease.mul_f64(USABLE_LEASE);
        if is_late {
            tracing::warn!(
                queue = job.queue,
                index = job.entry.index,
                "a job arrived too late for its lease"
            );
        }
        if is_late || self.stopping.is_cancelled() {
            return self.settle(&job, RELEASE).await;
        }
        let ended = CancellationToken::new();
        let end_of_handler = ended.clone().drop_guard();
        let handler = async move {
            let _end_of_handler = end_of_handler;
            handler.await
        };
        let action = self.run_leased(&job, leased_at, handler).await;
        if let Some(action) = action.filter(|_| !job.state.is_acknowledged()) {
            self.settle(&job, action).await;
        }
        // The handler has returned, or its task was cancelled. A cancellation does not reach code that blocks its thread.
        if timeout_at(Instant::now() + STOP_TIME, ended.cancelled()).await.is_err() {
            let message = format!(
                "the handler of job {} in the queue {} has not stopped after its timeout: restart the process",
                job.entry.index, job.queue
            );
            self.hang.get_or_init(|| RequestError::local(Reason::LeaseLost.of(Resource::Job), message));
            self.stopping.cancel();
        }
    }

    /// Runs the handler while it extends the lease, and returns how to settle the job, if at all.
    async fn run_leased(
        &self,
        job: &Job,
        leased_at: Instant,
        handler: impl Future<Output = Result<(), JobError>> + Send + 'static,
    ) -> Option<Action> {
        let mut handling = pin!(handle(job, handler));
        tokio::select! {
            biased;
            action = &mut handling => Some(action),
            action = self.keep_lease(job, leased_at) => {
                if !job.state.is_acknowledged() {
                    tracing::warn!(queue = job.queue, index = job.entry.index, "the lease of a running job is lost");
                    job.state.lease_lost.cancel();
                }
                // A handler that was told to stop may return `Ok` without having done the job.
                if timeout_at(leased_at + job.timeout + job.lease.max(STOP_TIME), handling).await.is_err() {
                    tracing::warn!(queue = job.queue, index = job.entry.index, "a handler is cancelled after its timeout");
                }
                action
            }
        }
    }

    /// Keeps a job's lease until the attempt is about to time out. Returns how to settle the job then.
    async fn keep_lease(&self, job: &Job, leased_at: Instant) -> Option<Action> {
        let margin = job.lease.min(job.timeout).mul_f64(1.0 - USABLE_LEASE);
        let extensions = timeout_at(leased_at + job.timeout - margin, self.extend_until_lost(job, leased_at));
        extensions.await.unwrap_or_else(|_| {
            Some(Action::Fail(Fail { delay: None, error: "the attempt timed out".to_owned() }))
        })
    }

    /// Extends a job's lease until it is lost or about to expire. Returns how to settle the job then.
    async fn extend_until_lost(&self, job: &Job, mut leased_at: Instant) -> Option<Action> {
        loop {
            sleep_until(leased_at + job.lease / 3).await;
            let deadline = leased_at + job.lease.mul_f64(USABLE_LEASE);
            // If this process has stalled, the job may be the cause, so its attempt counts.
            if Instant::now() >= deadline {
                return None;
            }
            match timeout_at(deadline, self.extend(job)).await {
                Ok(Some(extended_at)) => leased_at = extended_at,
                // If the job was cancelled, this tells the queue that the next one of its group can run.
                Ok(None) | Err(_) => return Some(RELEASE),
            }
        }
    }

    /// Returns the earliest start of the new lease; `None` if the receipt can no longer be used.
    async fn extend(&self, job: &Job) -> Option<Instant> {
        let mut backoff = Backoff::default();
        while !job.state.is_acknowledged() {
            let sent_at = Instant::now();
            match self.queues.queue_of(job).extend(&[job], Some(job.lease)).await {
                Ok(lost) if lost.is_empty() => return Some(sent_at),
                // An append that acknowledges the job also invalidates its receipt.
                Ok(_) if !job.state.may_be_acknowledged() => break,
                Err(error) if error.is_final() => break,
                _ => sleep(backoff.next_delay()).await,
            }
        }
        None
    }

    /// Retries until the worker stops: a receipt outlives its lease.
    async fn settle(&self, job: &Job, action: Action) {
        let mut backoff = Backoff::default();
        while let Err(error) =
            self.queues.queue_of(job).settle(vec![job.receipt.clone()], action.clone()).await
        {
            if error.is_final() || self.stopping.is_cancelled() {
                let index = job.entry.index;
                return tracing::warn!(queue = job.queue, index, %error, "cannot settle a job; its lease will expire");
            }
            sleep(backoff.next_delay()).await;
        }
    }
}

/// Runs the handler, and returns how to settle the job.
async fn handle(job: &Job, handler: impl Future<Output = Result<(), JobError>> + Send + 'static) -> Action {
    // In another task, a handler that panics or blocks does not stop the extensions. The set cancels it when dropped.
    let mut task = JoinSet::new();
    task.spawn(handler);
    let result = task.join_next().await;
    // The handler may have left its result to another task. The job must not be acknowledged without that result.
    let has_lost_result = job.state.pending_acks_fail().await;
    let failure = match result {
        Some(Ok(Err(failure))) => failure,
        Some(Err(panic)) => JobError::from_panic(panic),
        _ if has_lost_result => {
            "the append that acknowledges the job failed after the handler had returned".into()
        }
        _ => return Action::Ack(Ack {}),
    };
    let error = shorten(&failure.message);
    if failure.kind == ErrorKind::Release {
        RELEASE
    } else if let ErrorKind::Snooze(delay) = failure.kind {
        snooze(delay)
    } else if failure.kind == ErrorKind::Permanent {
        Action::DeadLetter(DeadLetter { error })
    } else if failure.kind == ErrorKind::Outage || job.state.had_outage.load(Ordering::SeqCst) {
        tracing::warn!(queue = job.queue, index = job.entry.index, error, "a job waits for the log");
        sleep(OUTAGE_PAUSE).await;
        RELEASE
    } else {
        Action::Fail(Fail { delay: None, error })
    }
}

fn snooze(delay: Duration) -> Action {
    Action::Release(Release { delay: Some(synod_proto::duration(delay)) })
}
