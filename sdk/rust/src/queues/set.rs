//! Several queues that share a worker.

use super::job::MAX_JOBS;
use super::{Job, Queue, call, default_worker_name};
use crate::retry::deadline_after;
use crate::{Client, RequestError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use synod_proto::duration;
use synod_proto::v1::{ClaimRequest, ClaimResponse};
use tokio::time::Instant;

/// The longest wait of one claim, which must end well within the timeout of an attempt.
const CLAIM_ROUND: Duration = Duration::from_secs(5);
const MAX_QUEUES: usize = 256;

/// 1 to 256 queues that share the slots of a worker, by strict priority or by weights. All of them must exist.
#[derive(Clone, Debug)]
pub struct QueueSet {
    pub(super) client: Client,
    /// The names, and the weights if there are any.
    queues: Vec<(String, Option<u32>)>,
    worker: String,
}

impl Client {
    /// Returns a set in which a queue supplies jobs only while those before it have none available.
    pub fn queue_set(&self, names: impl IntoIterator<Item = impl Into<String>>) -> QueueSet {
        let queues = names.into_iter().map(|name| (name.into(), None)).collect();
        QueueSet { client: self.clone(), queues, worker: default_worker_name() }
    }

    /// Returns a set in which the queues that have jobs are chosen in proportion to their weights, so that none starves.
    pub fn weighted_queue_set(
        &self,
        weights: impl IntoIterator<Item = (impl Into<String>, u32)>,
    ) -> QueueSet {
        let queues = weights.into_iter().map(|(name, weight)| (name.into(), Some(weight))).collect();
        QueueSet { client: self.clone(), queues, worker: default_worker_name() }
    }
}

impl QueueSet {
    /// See [`Queue::worker_name`].
    #[must_use]
    pub fn worker_name(self, name: impl Into<String>) -> QueueSet {
        QueueSet { worker: name.into(), ..self }
    }

    /// Like [`Queue::claim`]. The jobs are all of one queue, which [`Job::queue`] names.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn claim(&self, max: u32, wait: Duration) -> Result<Vec<Job>, RequestError> {
        if !usize::try_from(max).is_ok_and(|max| (1..=MAX_JOBS).contains(&max)) {
            return Err(RequestError::invalid_argument("a claim's `max` is 1 to 1,000"));
        }
        self.validate()?;
        let (until, mut claim) = (deadline_after(wait), Claim::new(self));
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let round = left.min(CLAIM_ROUND);
            let client = self.client.clone().timeout(self.client.timeout.saturating_add(round));
            let request = claim.request(max, round);
            let claimed =
                call(&client, request, |mut service, request| async move { service.claim(request).await })
                    .await?;
            claim.note_response(&claimed);
            if !claimed.jobs.is_empty() || left == round && !claimed.id_used {
                return Ok(Self::leased_jobs(claimed));
            }
        }
    }

    pub(super) fn validate(&self) -> Result<(), RequestError> {
        let names = BTreeSet::from_iter(self.queues.iter().map(|(name, _)| name));
        if names.len() != self.queues.len() || !(1..=MAX_QUEUES).contains(&names.len()) {
            return Err(RequestError::invalid_argument("a set has 1 to 256 different queues"));
        }
        if self.queues.iter().any(|(_, weight)| *weight == Some(0)) {
            return Err(RequestError::invalid_argument("the weight of a queue is at least 1"));
        }
        Ok(())
    }

    pub(super) fn names(&self) -> String {
        Vec::from_iter(self.queues.iter().map(|(name, _)| name.as_str())).join(", ")
    }

    pub(super) fn queue_of(&self, job: &Job) -> Queue {
        Queue { client: self.client.clone(), name: job.queue.clone(), worker: String::new() }
    }

    pub(super) fn leased_jobs(ClaimResponse { jobs, lease, timeout, queue, .. }: ClaimResponse) -> Vec<Job> {
        let [lease, timeout] =
            [lease, timeout].map(|wire| wire.as_ref().and_then(synod_proto::span).unwrap_or_default());
        let jobs = jobs.into_iter().map(|job| Job {
            entry: job.entry.unwrap_or_default().into(),
            attempt: job.attempt,
            stream_ended: job.stream_ended,
            receipt: job.receipt,
            queue: queue.clone(),
            lease,
            timeout,
            state: Arc::default(),
        });
        jobs.collect()
    }
}

/// The requests that share an id, so that a retry gets the jobs of a lost response. Dropping it gives those jobs back.
pub(super) struct Claim<'a> {
    set: &'a QueueSet,
    id: String,
    /// The number of requests that got no response.
    unanswered: usize,
}

impl<'a> Claim<'a> {
    pub(super) fn new(set: &'a QueueSet) -> Claim<'a> {
        Claim { set, id: set.client.appender.unique_id(), unanswered: 0 }
    }

    pub(super) fn request(&mut self, max: u32, wait: Duration) -> ClaimRequest {
        self.unanswered += 1;
        ClaimRequest {
            queues: self.set.queues.iter().map(|(name, _)| name.clone()).collect(),
            weights: self.set.queues.iter().filter_map(|(_, weight)| *weight).collect(),
            max,
            wait: Some(duration(wait)),
            worker: self.set.worker.clone(),
            id: self.id.clone(),
            cancel: false,
            queries: self.set.client.declarations.of(self.set.queues.iter().map(|(name, _)| name)),
        }
    }

    pub(super) fn note_response(&mut self, response: &ClaimResponse) {
        self.unanswered -= 1;
        if response.id_used {
            (self.id, self.unanswered) = (self.set.client.appender.unique_id(), 0);
        }
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if self.unanswered == 0 {
            return;
        }
        let (client, request) =
            (self.set.client.clone(), ClaimRequest { cancel: true, ..self.request(0, Duration::ZERO) });
        self.set.client.withdraw(async move {
            call(&client, request, |mut service, request| async move { service.claim(request).await }).await
        });
    }
}
