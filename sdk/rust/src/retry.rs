//! Retries of idempotent requests.

use crate::error::RequestError;
use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use std::time::Duration;
use synod_proto::v1::Reason;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Default timeout of a request, over all attempts.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time of a first attempt, so that a request to a member that hangs is retried.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client that ends waits for the requests that give up its locks and claims.
pub(crate) const WITHDRAWAL_WAIT: Duration = Duration::from_millis(500);
/// Maximum time of any attempt.
const MAX_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// A member may need longer than this for a response.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A live member sends something on each stream every 10 s. After this much silence it counts as dead.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time of a request, so that a larger timeout cannot overflow the clock.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Exponential backoff: each delay is twice the previous one, up to a maximum.
#[derive(Debug)]
pub(crate) struct Backoff {
    policy: ExponentialBuilder,
    delays: ExponentialBackoff,
}

impl Backoff {
    pub(crate) fn new(min: Duration, max: Duration) -> Backoff {
        let policy = ExponentialBuilder::new().with_min_delay(min).with_max_delay(max).without_max_times();
        Backoff { policy, delays: policy.build() }
    }

    /// The delay before the next attempt.
    pub(crate) fn next_delay(&mut self) -> Duration {
        // The sequence has no end.
        self.delays.next().unwrap_or_default()
    }

    /// Starts again at the minimum, after a success.
    pub(crate) fn reset(&mut self) {
        self.delays = self.policy.build();
    }
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff::new(MIN_BACKOFF, MAX_BACKOFF)
    }
}

/// Returns the time after `span`, at most ten years from now.
pub(crate) fn deadline_after(span: Duration) -> Instant {
    Instant::now() + span.min(MAX_TIMEOUT)
}

/// Returns the timeout of the attempt after one that has failed for `reason`. It doubles if time ran out, so that a log with
/// slow disks or distant members can respond at all.
pub(crate) fn next_timeout(timeout: Duration, reason: Reason) -> Duration {
    match reason {
        Reason::Deadline | Reason::OutcomeUnknown => (2 * timeout).min(MAX_ATTEMPT_TIMEOUT),
        _ => timeout,
    }
}

/// Retries an idempotent request, until it succeeds or `timeout` expires.
pub(crate) async fn with_retries<Q: Clone, A, F>(
    timeout: Duration,
    request: Q,
    mut send: impl FnMut(Request<Q>) -> F,
) -> Result<A, RequestError>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let attempt = move |attempt_timeout| {
        let mut one = Request::new(request.clone());
        one.set_timeout(attempt_timeout);
        send(one)
    };
    retry(timeout, attempt).await
}

/// Calls `attempt` with the timeout of that attempt, until it succeeds or `timeout` expires.
async fn retry<A, F>(timeout: Duration, mut attempt: impl FnMut(Duration) -> F) -> Result<A, RequestError>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let deadline = deadline_after(timeout);
    let mut backoff = Backoff::default();
    let (mut previous, mut attempt_timeout) = (None, ATTEMPT_TIMEOUT);
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let error = match attempt(left.min(attempt_timeout)).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => RequestError::from_status(&status),
        };
        attempt_timeout = next_timeout(attempt_timeout, error.reason);
        // The last attempt may be too short for a response. Then the previous error is the more useful one, as is the
        // cause that a proxy has reported.
        let is_better = |previous: &RequestError| left < SHORT_TIMEOUT || previous.is_unreachable();
        let error =
            previous.take().filter(|previous| error.is_late() && is_better(previous)).unwrap_or(error);
        let wait = error.retry_after.unwrap_or(backoff.next_delay());
        if !error.is_retryable() || Instant::now() + wait >= deadline {
            return Err(error);
        }
        previous = Some(error);
        tokio::time::sleep(wait).await;
    }
}

/// A read that waits for its part of a batch. If this is dropped, the read is sent alone.
pub(crate) struct BatchWaiter<A> {
    /// The end of this attempt.
    deadline: Instant,
    response: oneshot::Sender<Result<A, Status>>,
}

impl<A> BatchWaiter<A> {
    pub(crate) fn is_gone(&self) -> bool {
        self.response.is_closed()
    }
}

/// Joins batches until one serves the read; returns `None` if the member declines that. A read waits for a slow batch, and joins
/// another after a transient failure, so overload never multiplies requests.
pub(crate) async fn join_batches<A>(
    timeout: Duration,
    mut join: impl FnMut(BatchWaiter<A>),
) -> Result<Option<A>, RequestError> {
    let deadline = deadline_after(timeout);
    let attempt = |attempt_timeout| {
        let (response, part) = oneshot::channel();
        join(BatchWaiter { deadline: deadline_after(attempt_timeout), response });
        async move {
            let part = tokio::time::timeout_at(deadline, part).await;
            let part = part.map_err(|_| Status::deadline_exceeded("the batch took too long"))?;
            part.ok().transpose().map(Response::new)
        }
    };
    retry(timeout, attempt).await
}

/// Returns the time until the latest deadline of a batch's reads.
pub(crate) fn batch_timeout<A>(waiters: &[BatchWaiter<A>]) -> Duration {
    let now = Instant::now();
    waiters.iter().map(|waiter| waiter.deadline).fold(now, Instant::max) - now
}

/// Gives each read of a batch its part. Callers that have given up no longer listen.
pub(crate) fn finish_batch<A>(waiters: Vec<BatchWaiter<A>>, parts: Result<Vec<A>, Status>) {
    match parts {
        Ok(parts) => {
            for (waiter, part) in waiters.into_iter().zip(parts) {
                drop(waiter.response.send(Ok(part)));
            }
        }
        Err(status) if RequestError::from_status(&status).is_retryable() => {
            for waiter in waiters {
                drop(waiter.response.send(Err(status.clone())));
            }
        }
        // The error may concern only one of the reads.
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_grows_only_when_time_ran_out() {
        assert_eq!(next_timeout(ATTEMPT_TIMEOUT, Reason::Deadline), 2 * ATTEMPT_TIMEOUT);
        assert_eq!(next_timeout(ATTEMPT_TIMEOUT, Reason::OutcomeUnknown), 2 * ATTEMPT_TIMEOUT);
        assert_eq!(next_timeout(ATTEMPT_TIMEOUT, Reason::NoLeader), ATTEMPT_TIMEOUT);
        assert_eq!(next_timeout(MAX_ATTEMPT_TIMEOUT, Reason::Deadline), MAX_ATTEMPT_TIMEOUT);
    }

    #[tokio::test]
    async fn a_read_leaves_its_batches_only_after_a_permanent_error() {
        for (status, expected) in [(Status::unavailable(""), Some(7)), (Status::unimplemented(""), None)] {
            let mut responses = vec![Ok(vec![7]), Err(status)];
            let join = |waiter| finish_batch(vec![waiter], responses.pop().unwrap());
            assert_eq!(join_batches(DEFAULT_TIMEOUT, join).await.unwrap(), expected);
        }
    }
}
