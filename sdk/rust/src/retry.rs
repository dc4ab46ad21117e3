//! Retries of idempotent requests.

use crate::error::RequestError;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(20);
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Default timeout of a request, over all attempts.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time of one attempt, so that a request to a member that hangs is retried.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// A member may need longer than this for a response.
const SHORT: Duration = Duration::from_secs(1);
/// A live member sends something on each stream every 10 s. After this much silence it counts as dead.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time of a request, so that a larger timeout cannot overflow the clock.
pub(crate) const LONGEST: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Returns the time after `span`, at most ten years from now.
pub(crate) fn deadline_after(span: Duration) -> Instant {
    Instant::now() + span.min(LONGEST)
}

/// Retries an idempotent request, until it is answered or `timeout` is over.
pub(crate) async fn with_retries<Q: Clone, A, F>(
    timeout: Duration,
    request: Q,
    mut send: impl FnMut(Request<Q>) -> F,
) -> Result<A, RequestError>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let deadline = deadline_after(timeout);
    let mut pause = FIRST_PAUSE;
    let mut previous = None;
    loop {
        let mut one = Request::new(request.clone());
        let left = deadline.saturating_duration_since(Instant::now());
        one.set_timeout(left.min(ATTEMPT_TIMEOUT));
        let error = match send(one).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => RequestError::from_status(&status),
        };
        // The last attempt may be too short for a response. Then the previous error is the more useful one.
        let error = previous.take().filter(|_| error.is_late && left < SHORT).unwrap_or(error);
        let wait = error.retry_after.unwrap_or(pause);
        if !error.is_resumable() || Instant::now() + wait >= deadline {
            return Err(error);
        }
        previous = Some(error);
        tokio::time::sleep(wait).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}
