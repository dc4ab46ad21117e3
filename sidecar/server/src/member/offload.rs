//! Moves the handlers of a service off the consensus thread, which accepts their connections.

use futures::future::BoxFuture;
use std::task::{Context, Poll};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tonic::server::NamedService;
use tower::Service;

/// A service whose requests run on the runtime that created it. They may wait for files, or for locks that are held during
/// file operations, and must not stop heartbeats meanwhile.
#[derive(Clone, Debug)]
pub(super) struct Offload<S> {
    service: S,
    runtime: Handle,
}

impl<S> Offload<S> {
    pub(super) fn new(service: S) -> Offload<S> {
        Offload { service, runtime: Handle::current() }
    }
}

impl<S: NamedService> NamedService for Offload<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, R> Service<R> for Offload<S>
where
    S: Service<R, Future: Send + 'static, Response: Send + 'static, Error: Send + 'static>,
{
    type Response = S::Response;
    type Error = S::Error;
    /// Dropping it cancels the handler.
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        let mut handler = JoinSet::new();
        handler.spawn_on(self.service.call(request), &self.runtime);
        Box::pin(async move {
            match handler.join_next().await {
                Some(Ok(response)) => response,
                Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The other runtime has ended, and this one follows.
                _ => std::future::pending().await,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::consensus_thread::ConsensusThread;
    use std::convert::Infallible;
    use std::thread;
    use tower::ServiceExt;

    #[tokio::test]
    async fn handler_does_not_run_on_the_consensus_thread() {
        let service =
            Offload::new(tower::service_fn(|()| async { Ok::<_, Infallible>(thread::current().id()) }));
        let mut consensus = ConsensusThread::start().unwrap();
        let call = async { (thread::current().id(), service.oneshot(()).await.unwrap()) };
        let (caller, handler) = consensus.spawn(call).await.unwrap();
        assert_ne!(caller, handler);
        assert_eq!(handler, thread::current().id());
        consensus.stop().await;
    }
}
