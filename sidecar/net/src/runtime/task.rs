//! Background tasks.

use futures::FutureExt;
use tokio::task::JoinHandle;

/// As [`tokio::spawn`]. The future is boxed, so that Tokio's task machinery is compiled once for each type of output, and not
/// for each task (docs: design/tools.md, "Build profiles").
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}
