//! Flow control for streams to slow readers: a stream ends if its reader leaves available items unread for too long.
//!
//! Each stream is produced by a separate task. It prefetches one item if a prefetch permit is free, and otherwise waits
//! until the reader polls. When the stream ends, the reader's resources (its subscriber permit, files) are
//! released, even if its connection stays open.

use crate::failure::Result;
use futures::{Stream, StreamExt};
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod_net::runtime::task::spawn;
use synod_proto::v1::Failure;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, mpsc, oneshot};

/// How long a reader may leave an available item unread.
pub(crate) const SLOW_READER_TIMEOUT: Duration = Duration::from_secs(60);

/// Permits for prefetched items in this process, which do not count against the response budget. There must be fewer of
/// them than page permits.
static PREFETCH_PERMITS: Semaphore = Semaphore::const_new(2);

/// Forwards the items as fast as the reader consumes them. If it times out, `slow` builds the final error from the unread item.
pub(crate) fn with_flow_control<T, S>(
    items: S,
    timeout: Duration,
    slow: impl Fn(&T) -> Failure + Send + 'static,
) -> impl Stream<Item = Result<T>> + Send
where
    T: Send + 'static,
    S: Stream<Item = Result<T>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    let (final_error, ended) = oneshot::channel();
    let demand = Arc::<Demand>::default();
    let reader = demand.clone();
    // Pinning it inside the task would double its memory, and so would unboxed items in the blocks of the channel.
    let mut items = Box::pin(items);
    spawn(async move {
        loop {
            let prefetch = PREFETCH_PERMITS.try_acquire().ok();
            let reservation = async {
                if prefetch.is_none() {
                    demand.wait().await;
                }
                sender.reserve().await
            };
            let reservation = tokio::select! {
                reservation = tokio::time::timeout(timeout, reservation) => reservation,
                // Without this, a reader that has gone would keep its resources for as long as a slow one.
                () = sender.closed() => return,
            };
            let item = tokio::select! {
                item = items.next() => item,
                () = sender.closed() => None,
            };
            let Some(item) = item else { return };
            // The wait timed out, but the reader may have polled since.
            let permit = match reservation {
                Ok(permit) => permit.ok(),
                Err(_) if demand.is_waiting() => sender.try_reserve().ok(),
                Err(_) => None,
            };
            let Some(permit) = permit else {
                let failure = item.map_or_else(|failure| failure, |item| slow(&item).into());
                // The reader may be gone.
                drop(final_error.send(failure));
                return;
            };
            demand.set(false);
            permit.send(Box::new((item, prefetch)));
        }
    });
    let received = receive(receiver, reader);
    let last = futures::stream::once(ended).filter_map(|failure| ready(failure.ok().map(Err)));
    received.chain(last)
}

/// An item, and its permit if it was prefetched.
type Delivery<T> = Box<(Result<T>, Option<SemaphorePermit<'static>>)>;

/// The reader's end of the stream, which signals its demand.
fn receive<T>(
    mut receiver: mpsc::Receiver<Delivery<T>>,
    demand: Arc<Demand>,
) -> impl Stream<Item = Result<T>> {
    futures::stream::poll_fn(move |context| {
        let polled = receiver.poll_recv(context);
        demand.set(polled.is_pending());
        polled.map(|delivery| delivery.map(|delivery| delivery.0))
    })
}

/// Whether the reader waits for an item.
#[derive(Debug, Default)]
struct Demand {
    is_waiting: AtomicBool,
    changed: Notify,
}

impl Demand {
    fn set(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Ordering::Release);
        if is_waiting {
            self.changed.notify_one();
        }
    }

    fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Acquire)
    }

    async fn wait(&self) {
        while !self.is_waiting() {
            self.changed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use synod_proto::v1::{Reason, Resource};

    /// Regression: stalled readers never released their permits.
    #[tokio::test]
    async fn stalled_reader_is_released_with_an_error() {
        let permits = Arc::new(Semaphore::new(1));
        let permit = permits.clone().try_acquire_owned().unwrap();
        let items = futures::stream::iter(1..).map(move |n| {
            let _held = &permit;
            Ok(n)
        });
        let slow = |n: &u64| Failure {
            next: Some(*n),
            ..Failure::new(Reason::Interrupted.of(Resource::Subscription), "slow")
        };
        let mut reader = std::pin::pin!(with_flow_control(items, Duration::from_millis(20), slow));
        assert_eq!(reader.next().await.unwrap().unwrap(), 1);
        // The reader stalls until its permit is released.
        drop(permits.acquire().await.unwrap());
        let mut expected = 2;
        let failure = loop {
            match reader.next().await.unwrap() {
                Ok(n) => assert_eq!(n, expected),
                Err(failure) => break failure,
            }
            expected += 1;
        };
        assert_eq!(
            (failure.kind(), failure.next),
            (Reason::Interrupted.of(Resource::Subscription), Some(expected))
        );
        assert!(reader.next().await.is_none());
    }

    /// Regression: a thousand ended subscriptions kept their permits, and new ones were rejected.
    #[tokio::test]
    async fn dropped_reader_releases_its_permit_at_once() {
        let _others = PREFETCH_PERMITS.acquire_many(2).await.unwrap();
        let permits = Arc::new(Semaphore::new(1));
        let permit = permits.clone().try_acquire_owned().unwrap();
        let items = futures::stream::iter(1..).map(move |n| {
            let _held = &permit;
            Ok(n)
        });
        let hour = Duration::from_secs(3_600);
        let mut reader = Box::pin(with_flow_control(items, hour, |_: &u64| {
            Failure::new(Reason::Interrupted.of(Resource::Subscription), "slow")
        }));
        assert_eq!(reader.next().await.unwrap().unwrap(), 1);
        drop(reader);
        drop(tokio::time::timeout(hour / 60, permits.acquire()).await.unwrap());
    }
}
