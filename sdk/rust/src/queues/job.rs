//! A leased job.

use crate::Entry;
use crate::error::{AppendError, RequestError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use synod_proto::v1;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Maximum number of jobs that one request claims or acknowledges.
pub(super) const MAX_JOBS: usize = 1_000;

/// A leased job. Wherever receipts are expected, a job stands for its own.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Job {
    /// The entry.
    pub entry: Entry,
    /// 1 for the first delivery, then one more each.
    pub attempt: u32,
    /// Whether one of the entry's streams was deleted or has expired since the append. A stream of that name is now a new one.
    pub stream_ended: bool,
    /// An opaque fencing token that settles this attempt. It stays valid after the lease expires, until the job is settled or
    /// claimed again.
    pub receipt: String,
    /// The name of its queue.
    pub queue: String,
    /// How long the lease lasts unless it is extended.
    pub lease: Duration,
    /// The longest run of this attempt: no extension lasts beyond it.
    pub timeout: Duration,
    pub(super) state: Arc<AttemptState>,
}

/// What a job's handler and its worker tell each other.
#[derive(Debug, Default)]
pub(super) struct AttemptState {
    pub(super) lease_lost: CancellationToken,
    /// Number of appends in flight that acknowledge the job.
    pending_acks: AtomicUsize,
    ack_ended: Notify,
    is_acknowledged: AtomicBool,
    /// Whether an outage has failed such an append. The handler's own error may hide that, as `anyhow` does.
    pub(super) had_outage: AtomicBool,
}

impl AttemptState {
    pub(super) fn is_acknowledged(&self) -> bool {
        self.is_acknowledged.load(Ordering::SeqCst)
    }

    /// Waits for the appends in flight that acknowledge the job. Returns whether there were any, and none has succeeded.
    pub(super) async fn pending_acks_fail(&self) -> bool {
        let mut has_waited = false;
        while self.pending_acks.load(Ordering::SeqCst) > 0 {
            has_waited = true;
            self.ack_ended.notified().await;
        }
        has_waited && !self.is_acknowledged()
    }

    /// Whether an append of this process may have used up the receipt.
    pub(super) fn may_be_acknowledged(&self) -> bool {
        // In this order: an append sets the flag before it stops counting.
        self.pending_acks.load(Ordering::SeqCst) > 0 || self.is_acknowledged()
    }
}

impl Job {
    /// Resolves when the job is cancelled or times out, or its lease is lost or about to expire. The handler must then stop,
    /// because another worker may get the job. It never resolves for a job from [`crate::Queue::claim`].
    pub async fn lease_lost(&self) {
        self.state.lease_lost.cancelled().await;
    }
}

impl AsRef<str> for Job {
    fn as_ref(&self) -> &str {
        &self.receipt
    }
}

fn acknowledgement(option: &str, jobs: &[Job]) -> Result<v1::Acknowledgement, RequestError> {
    match jobs.first().map(|job| &job.queue) {
        Some(queue) if jobs.len() <= MAX_JOBS && jobs.iter().all(|job| job.queue == *queue) => {
            let receipts = jobs.iter().map(|job| job.receipt.clone()).collect();
            Ok(v1::Acknowledgement { queue: queue.clone(), receipts, keep_leases: false })
        }
        _ => Err(RequestError::invalid_argument(&format!(
            "an append's `{option}` has 1 to 1,000 jobs of one queue"
        ))),
    }
}

/// The part of an append that requires the leases of jobs.
pub(crate) fn required_leases(jobs: &[Job]) -> Result<v1::Acknowledgement, RequestError> {
    Ok(v1::Acknowledgement { keep_leases: true, ..acknowledgement("lease", jobs)? })
}

/// The jobs that an append in flight acknowledges.
#[derive(Debug)]
pub(crate) struct PendingAck(Vec<Job>);

impl PendingAck {
    pub(crate) fn new(jobs: Vec<Job>) -> PendingAck {
        for job in &jobs {
            job.state.pending_acks.fetch_add(1, Ordering::SeqCst);
        }
        PendingAck(jobs)
    }

    pub(crate) fn to_wire(&self) -> Result<v1::Acknowledgement, RequestError> {
        acknowledgement("ack", &self.0)
    }

    /// Records that the append has failed.
    pub(crate) fn fail(self, error: &AppendError) {
        for job in &self.0 {
            job.state.had_outage.store(error.is_outage(), Ordering::SeqCst);
        }
    }

    /// Records that the append has succeeded.
    pub(crate) fn confirm(self) {
        for job in &self.0 {
            job.state.is_acknowledged.store(true, Ordering::SeqCst);
        }
    }
}

impl Drop for PendingAck {
    fn drop(&mut self) {
        for job in &self.0 {
            job.state.pending_acks.fetch_sub(1, Ordering::SeqCst);
            job.state.ack_ended.notify_one();
        }
    }
}
