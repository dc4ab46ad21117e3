//! The thread that runs the driver and the peer connections (docs: design/performance.md, "The consensus thread").
//!
//! A work-stealing runtime wakes an idle worker whenever one task wakes another, and an append passes through a dozen
//! tasks. On one thread these handovers need no system call. Nothing that blocks or that a client can multiply may run
//! there, since it would delay heartbeats.

use std::io;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tracing::Instrument;

/// Largest number of threads for the blocking calls of its tasks.
const MAX_BLOCKING_THREADS: usize = 32;
/// How long the end of the thread waits for those calls.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// A single-threaded runtime. Its tasks end when it is dropped.
#[derive(Debug)]
pub(super) struct ConsensusThread {
    runtime: Handle,
    /// Dropping it ends the thread.
    running: Option<oneshot::Sender<()>>,
    /// Closed once all tasks are dropped.
    ended: oneshot::Receiver<()>,
}

impl ConsensusThread {
    pub(super) fn start() -> io::Result<ConsensusThread> {
        let (running, stopped) = oneshot::channel::<()>();
        let (alive, ended) = oneshot::channel();
        let (started, handle) = std::sync::mpsc::channel();
        // The runtime is built on its thread, because an asynchronous caller may not drop one.
        std::thread::Builder::new().name("synod-consensus".to_owned()).spawn(move || {
            let mut builder = Builder::new_current_thread();
            let built =
                builder.enable_all().thread_name("synod").max_blocking_threads(MAX_BLOCKING_THREADS).build();
            let runtime = match built {
                Ok(runtime) => runtime,
                Err(error) => return drop(started.send(Err(error))),
            };
            drop(started.send(Ok(runtime.handle().clone())));
            drop(runtime.block_on(stopped));
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
            drop(alive);
        })?;
        let runtime = handle.recv().map_err(io::Error::other)??;
        Ok(ConsensusThread { runtime, running: Some(running), ended })
    }

    /// Runs a task on this thread, in the current span. Tasks that it spawns and connections that it accepts stay there.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(task.in_current_span())
    }

    /// The runtime of this thread.
    pub(super) fn runtime(&self) -> Handle {
        self.runtime.clone()
    }

    /// Drops all tasks, which releases their handles to the disk.
    pub(super) async fn stop(&mut self) {
        if self.running.take().is_some() {
            drop((&mut self.ended).await);
        }
    }
}
