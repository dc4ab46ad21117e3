//! Operating a queue: changing and pausing it, and listing, cancelling and retrying its jobs.

use super::job::MAX_JOBS;
use super::{Queue, QueueOptions, call};
use crate::read::system_time;
use crate::{Entry, Query, RequestError};
use futures::TryStreamExt;
use futures::stream::BoxStream;
use std::time::SystemTime;
use synod_proto::v1::{
    self, CancelJobsRequest, GetJobRequest, JobsInState, ListJobsRequest, RetryJobsRequest,
    UpdateQueueRequest,
};

/// What an unfinished job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// A claim.
    Available,
    /// Its due time.
    Scheduled,
    /// Its worker.
    Leased,
    /// The end of its backoff or snooze.
    Retrying,
    /// Other jobs of its group.
    Blocked,
    /// It is a dead letter.
    Dead,
}

impl JobState {
    /// All states.
    pub const ALL: [JobState; 6] =
        [Self::Available, Self::Scheduled, Self::Leased, Self::Retrying, Self::Blocked, Self::Dead];

    /// Returns its name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            JobState::Available => "available",
            JobState::Scheduled => "scheduled",
            JobState::Leased => "leased",
            JobState::Retrying => "retrying",
            JobState::Blocked => "blocked",
            JobState::Dead => "dead",
        }
    }

    fn to_wire(self) -> v1::JobState {
        match self {
            JobState::Available => v1::JobState::Available,
            JobState::Scheduled => v1::JobState::Scheduled,
            JobState::Leased => v1::JobState::Leased,
            JobState::Retrying => v1::JobState::Retrying,
            JobState::Blocked => v1::JobState::Blocked,
            JobState::Dead => v1::JobState::Dead,
        }
    }
}

/// How a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobOutcome {
    /// A worker has acknowledged it.
    Done,
    /// It is a dead letter, or was removed together with all dead letters.
    Dead,
    /// It was cancelled, by a request or by the deletion of its stream.
    Cancelled,
    /// The queue cannot tell: the job is before [`crate::QueueStatus::outcomes_from`], or its entry is gone.
    Unknown,
}

impl JobOutcome {
    /// Returns its name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            JobOutcome::Done => "done",
            JobOutcome::Dead => "dead",
            JobOutcome::Cancelled => "cancelled",
            JobOutcome::Unknown => "unknown",
        }
    }
}

/// An unfinished job or a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobInfo {
    /// The entry.
    pub entry: Entry,
    /// Its state.
    pub state: JobState,
    /// Number of attempts so far, a running one included.
    pub attempts: u32,
    /// The error of its last failed attempt.
    pub error: Option<String>,
    /// The worker of its last attempt, if that gave a name.
    pub worker: Option<String>,
    /// About when the running attempt began, or when the dead letter died.
    pub start_time: Option<SystemTime>,
    /// About when its state ends: the due time, the end of the lease or backoff, or the expiry of a dead letter.
    pub next_time: Option<SystemTime>,
}

impl From<v1::JobInfo> for JobInfo {
    fn from(job: v1::JobInfo) -> JobInfo {
        let state = JobState::ALL.into_iter().find(|state| state.to_wire() == job.state());
        JobInfo {
            entry: job.entry.unwrap_or_default().into(),
            state: state.unwrap_or(JobState::Available),
            attempts: job.attempts,
            error: Some(job.error).filter(|error| !error.is_empty()),
            worker: Some(job.worker).filter(|worker| !worker.is_empty()),
            start_time: job.start_time.and_then(system_time),
            next_time: job.next_time.and_then(system_time),
        }
    }
}

/// Jobs that an append cancels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cancellation {
    /// The name of their queue.
    pub queue: String,
    /// Their indexes: 1 to 1,000.
    pub indexes: Vec<u64>,
}

impl Cancellation {
    pub(crate) fn into_wire(self) -> Result<v1::Cancellation, RequestError> {
        if !(1..=MAX_JOBS).contains(&self.indexes.len()) {
            return Err(RequestError::invalid_argument("an append cancels 1 to 1,000 jobs"));
        }
        Ok(v1::Cancellation { queue: self.queue, indexes: self.indexes })
    }
}

impl Queue {
    /// Sets the given options, and the query for the entries that are appended later. Finished jobs stay finished,
    /// unless [`QueueOptions::after`] seeks.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn update(&self, query: Option<Query>, options: QueueOptions) -> Result<(), RequestError> {
        let (after, update_mask) = (options.after, options.update_mask());
        let config = Some(options.into_wire(query)?);
        self.send_update(UpdateQueueRequest { config, after, update_mask, ..Default::default() }).await
    }

    /// Lets a queue that has exceeded its grant's retention hold continue with the jobs that are left.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn skip_expired(&self) -> Result<(), RequestError> {
        self.send_update(UpdateQueueRequest { skip_expired: true, ..Default::default() }).await
    }

    /// Pauses the queue: claims get no jobs, and running ones can still be settled.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn pause(&self) -> Result<(), RequestError> {
        self.send_update(UpdateQueueRequest { paused: Some(true), ..Default::default() }).await
    }

    /// Resumes a paused queue.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn resume(&self) -> Result<(), RequestError> {
        self.send_update(UpdateQueueRequest { paused: Some(false), ..Default::default() }).await
    }

    async fn send_update(&self, change: UpdateQueueRequest) -> Result<(), RequestError> {
        let request = UpdateQueueRequest { name: self.name.clone(), ..change };
        call(
            &self.client,
            request,
            |mut service, request| async move { service.update_queue(request).await },
        )
        .await?;
        Ok(())
    }

    /// Returns the unfinished jobs and dead letters by index, or those in one state. The stream ends with the first error.
    pub fn jobs(&self, state: Option<JobState>) -> BoxStream<'static, Result<JobInfo, RequestError>> {
        self.list_jobs(String::new(), state)
    }

    /// Like [`Queue::jobs`], for the jobs that have the tag `stream`.
    pub fn jobs_in_stream(
        &self,
        stream: &str,
        state: Option<JobState>,
    ) -> BoxStream<'static, Result<JobInfo, RequestError>> {
        if stream.is_empty() {
            return Box::pin(futures::stream::iter([Err(RequestError::invalid_argument(
                "`stream` must not be empty",
            ))]));
        }
        self.list_jobs(stream.to_owned(), state)
    }

    fn list_jobs(
        &self,
        stream: String,
        state: Option<JobState>,
    ) -> BoxStream<'static, Result<JobInfo, RequestError>> {
        let state = state.map(JobState::to_wire).unwrap_or_default().into();
        let first = ListJobsRequest { queue: self.name.clone(), state, stream, ..Default::default() };
        let pages =
            futures::stream::try_unfold((self.client.clone(), Some(first)), |(client, request)| async move {
                let Some(request) = request else { return Ok(None) };
                let page = call(&client, request.clone(), |mut service, request| async move {
                    service.list_jobs(request).await
                })
                .await?;
                let next = (page.next > 0).then_some(ListJobsRequest { after: page.next, ..request });
                let jobs = futures::stream::iter(page.jobs.into_iter().map(|job| Ok(JobInfo::from(job))));
                Ok::<_, RequestError>(Some((jobs, (client, next))))
            });
        Box::pin(pages.try_flatten())
    }

    /// Returns a job; `None` if it has finished or was cancelled, or if the entry is no job of this queue.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn job(&self, index: u64) -> Result<Option<JobInfo>, RequestError> {
        let request = GetJobRequest { queue: self.name.clone(), index, consistency: None };
        let response =
            call(&self.client, request, |mut service, request| async move { service.get_job(request).await });
        Ok(response.await?.job.map(JobInfo::from))
    }

    /// Returns how a job has ended; `None` if it is unfinished, or if the entry is no job of this queue.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn outcome(&self, index: u64) -> Result<Option<JobOutcome>, RequestError> {
        let request = GetJobRequest { queue: self.name.clone(), index, consistency: None };
        let response =
            call(&self.client, request, |mut service, request| async move { service.get_job(request).await });
        Ok(match v1::JobOutcome::try_from(response.await?.outcome) {
            Ok(v1::JobOutcome::Unspecified) => None,
            Ok(v1::JobOutcome::Done) => Some(JobOutcome::Done),
            Ok(v1::JobOutcome::Dead) => Some(JobOutcome::Dead),
            Ok(v1::JobOutcome::Cancelled) => Some(JobOutcome::Cancelled),
            Ok(v1::JobOutcome::Unknown) | Err(_) => Some(JobOutcome::Unknown),
        })
    }

    /// Cancels up to 1,000 jobs, and returns how many were unfinished. A running handler is notified at its next extension,
    /// and can no longer append a result.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn cancel(&self, indexes: &[u64]) -> Result<u32, RequestError> {
        if indexes.is_empty() {
            return Ok(0);
        }
        self.send_cancel(CancelJobsRequest { indexes: indexes.to_vec(), ..Default::default() }).await
    }

    /// Like [`Queue::cancel`], but cancels only those of the jobs that are in `state`. The log checks that as it changes them.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn cancel_if(&self, state: JobState, indexes: &[u64]) -> Result<u32, RequestError> {
        if indexes.is_empty() {
            return Ok(0);
        }
        let in_state = Some(JobsInState { indexes: indexes.to_vec(), state: state.to_wire().into() });
        self.send_cancel(CancelJobsRequest { in_state, ..Default::default() }).await
    }

    /// Removes all dead letters, so that they no longer hold back trimming. Returns their number.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn cancel_all_dead(&self) -> Result<u32, RequestError> {
        self.send_cancel(CancelJobsRequest { all_dead: true, ..Default::default() }).await
    }

    /// Like [`Queue::cancel_all_dead`], but changes nothing if the queue has more than `count` dead letters.
    ///
    /// # Errors
    /// `CONFLICT/QUEUE` if it has more. See also [`RequestError`].
    pub async fn cancel_all_dead_if_at_most(&self, count: u32) -> Result<u32, RequestError> {
        self.send_cancel(CancelJobsRequest { all_dead_if_at_most: Some(count), ..Default::default() }).await
    }

    async fn send_cancel(&self, selection: CancelJobsRequest) -> Result<u32, RequestError> {
        let request = CancelJobsRequest { queue: self.name.clone(), ..selection };
        let response =
            call(
                &self.client,
                request,
                |mut service, request| async move { service.cancel_jobs(request).await },
            );
        Ok(response.await?.count)
    }

    /// Makes up to 1,000 scheduled, retrying or dead jobs available now, and returns their number. A dead one starts again
    /// with no attempts counted. No job overtakes its group.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn retry(&self, indexes: &[u64]) -> Result<u32, RequestError> {
        if indexes.is_empty() {
            return Ok(0);
        }
        self.send_retry(RetryJobsRequest { indexes: indexes.to_vec(), ..Default::default() }).await
    }

    /// Like [`Queue::retry`], but retries only those of the jobs that are in `state`. The log checks that as it changes them.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn retry_if(&self, state: JobState, indexes: &[u64]) -> Result<u32, RequestError> {
        if indexes.is_empty() {
            return Ok(0);
        }
        let in_state = Some(JobsInState { indexes: indexes.to_vec(), state: state.to_wire().into() });
        self.send_retry(RetryJobsRequest { in_state, ..Default::default() }).await
    }

    /// Turns all dead letters back into jobs, with no attempts counted. Returns their number.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn retry_all_dead(&self) -> Result<u32, RequestError> {
        self.send_retry(RetryJobsRequest { all_dead: true, ..Default::default() }).await
    }

    /// Like [`Queue::retry_all_dead`], but changes nothing if the queue has more than `count` dead letters.
    ///
    /// # Errors
    /// `CONFLICT/QUEUE` if it has more. See also [`RequestError`].
    pub async fn retry_all_dead_if_at_most(&self, count: u32) -> Result<u32, RequestError> {
        self.send_retry(RetryJobsRequest { all_dead_if_at_most: Some(count), ..Default::default() }).await
    }

    async fn send_retry(&self, selection: RetryJobsRequest) -> Result<u32, RequestError> {
        let request = RetryJobsRequest { queue: self.name.clone(), ..selection };
        let response =
            call(
                &self.client,
                request,
                |mut service, request| async move { service.retry_jobs(request).await },
            );
        Ok(response.await?.count)
    }
}
