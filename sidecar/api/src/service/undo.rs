//! Retries for the operations that undo a request whose client has left: the release of its jobs, or of its lock.
//!
//! Clients retry all other operations themselves. They often leave during an election, which is also when a proposal fails.

use std::time::Duration;
use synod_log::value::Operation;
use synod_member::failure::Result;
use synod_member::replica::driver::Handle;
use synod_proto::RetryClass;
use synod_proto::v1::{Reason, Resource};
use tokio::time::{Instant, sleep};

/// After this time, the leases or the lock are left to expire.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Proposes an idempotent `operation` until it is applied.
///
/// # Errors
/// The last attempt's error, if it is not transient, this member is stopping, or [`TIMEOUT`] has passed.
pub(super) async fn propose(handle: &Handle, operation: Operation) -> Result<()> {
    let deadline = Instant::now() + handle.extend(TIMEOUT);
    let attempt = || async {
        handle.propose_and_wait(operation.clone(), Some(deadline)).await?;
        Ok(())
    };
    retry_until(deadline, attempt).await
}

/// Retries `attempt` after transient errors. Each attempt must end by `deadline`.
async fn retry_until<T, F>(deadline: Instant, mut attempt: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    loop {
        let failure = match attempt().await {
            Ok(reply) => return Ok(reply),
            Err(failure) => failure,
        };
        let is_stopping = failure.kind() == Reason::Interrupted.of(Resource::Member);
        let is_transient = failure.reason().retry_class() == RetryClass::Retry && !is_stopping;
        if !is_transient || Instant::now() + RETRY_INTERVAL >= deadline {
            return Err(failure);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_member::failure::rejected;
    use synod_proto::ErrorKind;

    /// The outcome of an operation that succeeds after these errors.
    async fn outcome_after(errors: &[ErrorKind], timeout: Duration) -> Result<(), ErrorKind> {
        let mut errors = errors.iter();
        let attempt = || {
            std::future::ready(match errors.next() {
                Some(reason) => Err(rejected(*reason, "injected").into()),
                None => Ok(()),
            })
        };
        retry_until(Instant::now() + timeout, attempt).await.map_err(|failure| failure.kind())
    }

    #[tokio::test]
    async fn only_transient_errors_are_retried_and_only_until_the_deadline() {
        let hour = Duration::from_hours(1);
        let transient = [Reason::NoLeader, Reason::OutcomeUnknown, Reason::Backpressure].map(ErrorKind::from);
        assert_eq!(outcome_after(&transient, hour).await, Ok(()));
        assert_eq!(outcome_after(&transient, Duration::ZERO).await, Err(Reason::NoLeader.into()));
        for reason in [Reason::NotFound.of(Resource::Queue), Reason::Interrupted.of(Resource::Member)] {
            assert_eq!(outcome_after(&[reason], hour).await, Err(reason));
        }
    }
}
