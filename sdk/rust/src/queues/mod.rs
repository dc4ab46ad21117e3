//! Work queues: the entries that match a query, leased to competing workers.

mod declarations;
mod job;
mod operations;
mod set;
mod status;
mod worker;

pub(crate) use declarations::Declarations;
pub use job::Job;
pub(crate) use job::{PendingAck, required_leases};
pub use operations::{Cancellation, JobInfo, JobOutcome, JobState};
pub use set::QueueSet;
pub use status::{OnDeadLetter, QueueOptions, QueueStatus};
pub use worker::{JobError, WorkOptions};

use crate::error::RequestError;
use crate::read::MAX_MESSAGE_BYTES;
use crate::retry::with_retries;
use crate::transport::Transport;
use crate::{Client, Consistency, Query};
use std::time::Duration;
use synod_proto::duration;
use synod_proto::v1::queues_client::QueuesClient;
use synod_proto::v1::settle_request::{self, Action};
use synod_proto::v1::{
    CreateQueueRequest, DeleteQueueRequest, GetQueueRequest, ListQueuesRequest, SettleRequest,
};
use tonic::{Request, Response, Status};

/// Bytes that are sent of each end of a long error. The member chooses the lines to keep.
const ERROR_END_BYTES: usize = 4_096;
const WORKER_BYTES: usize = 64;

/// A work queue. Each entry that matches its query is a job, which is delivered at least once. A result that is appended with
/// [`crate::AppendOptions::ack`] is in the log exactly once.
///
/// ```no_run
/// # use synod_client::{AppendOptions, NewEntry, Query};
/// # async fn example(log: synod_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let queue = log.queue("thumbnails");
/// queue.create(Query::types(["uploaded"])).await?;
/// queue.work(move |job| {
///     let log = log.clone();
///     async move {
///         let result = NewEntry::new(format!("{}.png", job.entry.text()?)).event_type("resized");
///         log.append_entries(vec![result], AppendOptions::default().with_ack(&job)).await?;
///         Ok(())
///     }
/// })
/// .await?;
/// # Ok(())
/// # }
/// ```
///
/// Requests are retried until the client's timeout, and fail with `Reason::NotFound` if the queue does not exist.
#[derive(Clone, Debug)]
pub struct Queue {
    client: Client,
    name: String,
    worker: String,
}

impl Client {
    /// Returns access to the queue with this name, of 1 to 253 bytes. It need not exist yet.
    pub fn queue(&self, name: impl Into<String>) -> Queue {
        Queue { client: self.clone(), name: name.into(), worker: default_worker_name() }
    }

    /// Returns all queues, ordered by name.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn queues(&self, consistency: Consistency) -> Result<Vec<QueueStatus>, RequestError> {
        let request = ListQueuesRequest { consistency: consistency.to_wire(&self.seen) };
        let list =
            call(self, request, |mut service, request| async move { service.list_queues(request).await })
                .await?;
        Ok(list.queues.into_iter().map(QueueStatus::from).collect())
    }
}

fn service(client: &Client) -> QueuesClient<Transport> {
    QueuesClient::new(client.channels.requests.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// Sends a request to the queue service, with retries.
async fn call<Q: Clone, A, F: Future<Output = Result<Response<A>, Status>>>(
    client: &Client,
    request: Q,
    send: impl Fn(QueuesClient<Transport>, Request<Q>) -> F,
) -> Result<A, RequestError> {
    with_retries(client.timeout, request, |request| send(service(client), request)).await
}

/// On Kubernetes, this is the pod's name.
fn default_worker_name() -> String {
    let host = std::env::var("HOSTNAME").unwrap_or_default();
    host.chars().filter(char::is_ascii_graphic).take(WORKER_BYTES).collect()
}

fn shorten(error: &str) -> String {
    let (start, rest) = error.split_at(error.floor_char_boundary(ERROR_END_BYTES));
    let end = &rest[rest.floor_char_boundary(rest.len().saturating_sub(ERROR_END_BYTES))..];
    [start, end].concat()
}

impl Queue {
    /// Sets the name, of at most 64 bytes, that [`JobInfo::worker`] shows for the jobs claimed here; `$HOSTNAME` by default.
    #[must_use]
    pub fn worker_name(self, name: impl Into<String>) -> Queue {
        Queue { worker: name.into(), ..self }
    }

    /// Creates the queue with the default options, unless it exists. Returns whether it is new.
    ///
    /// # Errors
    /// See [`Queue::create_with`].
    pub async fn create(&self, query: Query) -> Result<bool, RequestError> {
        self.create_with(query, QueueOptions::default()).await
    }

    /// Creates the queue, or widens its query and sets the given options. Returns whether it is new; `false` also if
    /// an earlier attempt created it.
    ///
    /// From then on, this client and its clones claim only the jobs that match a query with which they have created the queue.
    ///
    /// # Errors
    /// See [`RequestError`]; `Reason::Conflict` if it has another order or needs [`QueueOptions::after`], and
    /// `Reason::TooMany`.
    pub async fn create_with(&self, query: Query, options: QueueOptions) -> Result<bool, RequestError> {
        let (name, after) = (self.name.clone(), options.after);
        let config = options.into_wire(Some(query))?;
        let declaration = config.query.clone().unwrap_or_default();
        let request = CreateQueueRequest { name, config: Some(config), after };
        let response =
            call(
                &self.client,
                request,
                |mut service, request| async move { service.create_queue(request).await },
            );
        let created = response.await?.created;
        self.client.declarations.insert(&self.name, declaration);
        Ok(created)
    }

    /// Leases up to `max` (1 to 1,000) of the next available jobs. If there is none, waits up to `wait` for one. A lost
    /// response uses no attempt of a job, and neither does dropping the future.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn claim(&self, max: u32, wait: Duration) -> Result<Vec<Job>, RequestError> {
        self.as_set().claim(max, wait).await
    }

    fn as_set(&self) -> QueueSet {
        self.client.queue_set([&self.name]).worker_name(&self.worker)
    }

    async fn settle(&self, receipts: Vec<String>, action: Action) -> Result<Vec<String>, RequestError> {
        if receipts.is_empty() {
            return Ok(receipts);
        }
        let request = SettleRequest { queue: self.name.clone(), receipts, action: Some(action) };
        let response =
            call(&self.client, request, |mut service, request| async move { service.settle(request).await });
        Ok(response.await?.lost)
    }

    /// Acknowledges up to 1,000 jobs or receipts. Returns the receipts that had no effect, because their jobs were claimed again
    /// or already settled, perhaps by an earlier attempt of this request.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn ack(&self, jobs: &[impl AsRef<str>]) -> Result<Vec<String>, RequestError> {
        self.settle(receipts(jobs), Action::Ack(settle_request::Ack {})).await
    }

    /// Fails the attempts. The jobs are available again after `delay`, by default the queue's backoff; one that has used its
    /// attempts becomes a dead letter with this `error`. Returns the lost receipts, as [`Queue::ack`] does.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn fail(
        &self,
        jobs: &[impl AsRef<str>],
        delay: Option<Duration>,
        error: &str,
    ) -> Result<Vec<String>, RequestError> {
        let fail = settle_request::Fail { delay: delay.map(duration), error: shorten(error) };
        self.settle(receipts(jobs), Action::Fail(fail)).await
    }

    /// Restarts the leases, for `lease` or else the queue's. Returns the lost receipts, as [`Queue::ack`] does.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn extend(
        &self,
        jobs: &[impl AsRef<str>],
        lease: Option<Duration>,
    ) -> Result<Vec<String>, RequestError> {
        self.settle(receipts(jobs), Action::Extend(settle_request::Extend { lease: lease.map(duration) }))
            .await
    }

    /// Returns jobs to the queue without using an attempt. Returns the lost receipts, as [`Queue::ack`] does.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn release(&self, jobs: &[impl AsRef<str>]) -> Result<Vec<String>, RequestError> {
        self.settle(receipts(jobs), Action::Release(settle_request::Release { delay: None })).await
    }

    /// Like [`Queue::release`], but the jobs are available again only after `delay`, up to 24 h.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn snooze(
        &self,
        jobs: &[impl AsRef<str>],
        delay: Duration,
    ) -> Result<Vec<String>, RequestError> {
        let (receipts, release) = (receipts(jobs), settle_request::Release { delay: Some(duration(delay)) });
        self.settle(receipts, Action::Release(release)).await
    }

    /// Turns jobs into dead letters. Returns the lost receipts, as [`Queue::ack`] does.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn dead_letter(
        &self,
        jobs: &[impl AsRef<str>],
        error: &str,
    ) -> Result<Vec<String>, RequestError> {
        self.settle(receipts(jobs), Action::DeadLetter(settle_request::DeadLetter { error: shorten(error) }))
            .await
    }

    /// Returns the queue's configuration and state.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn get(&self, consistency: Consistency) -> Result<QueueStatus, RequestError> {
        let consistency = consistency.to_wire(&self.client.seen);
        let request = GetQueueRequest { name: self.name.clone(), consistency };
        let response =
            call(
                &self.client,
                request,
                |mut service, request| async move { service.get_queue(request).await },
            );
        Ok(response.await?.queue.unwrap_or_default().into())
    }

    /// Deletes the queue with its dead letters; the entries stay in the log. Succeeds if it does not exist.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn delete(&self) -> Result<(), RequestError> {
        let request = DeleteQueueRequest { name: self.name.clone(), if_empty: false };
        call(
            &self.client,
            request,
            |mut service, request| async move { service.delete_queue(request).await },
        )
        .await?;
        self.client.declarations.remove(&self.name);
        Ok(())
    }
}

fn receipts(jobs: &[impl AsRef<str>]) -> Vec<String> {
    jobs.iter().map(|job| job.as_ref().to_owned()).collect()
}
