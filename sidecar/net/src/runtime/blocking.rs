//! Blocking work on behalf of a task.

use std::any::Any;

type AnyOutput = Box<dyn Any + Send>;

/// Runs blocking work on a thread that may block.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match run_erased(Box::new(move || Box::new(work()))).await.downcast() {
        Ok(output) => *output,
        Err(_) => unreachable!("the work has returned a T"),
    }
}

/// Not generic, so that Tokio's task machinery is compiled once, and not for each caller (docs: design/tools.md, "Build
/// profiles").
async fn run_erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> AnyOutput {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // Only a runtime that shuts down cancels the work, and it drops the caller as well.
        Err(_) => std::future::pending().await,
    }
}
