//! File descriptors: what [`synod_storage::descriptors`] has, and waiting for a free one on an async runtime.

use std::io;
use synod_storage::descriptors::{PAUSE, log_shortage};

pub use synod_storage::descriptors::{
    connection_budget, count_wait, is_shortage, limit, raise, wait, wait_count,
};

/// Runs `open` again until it no longer fails for lack of a descriptor, without blocking the runtime.
///
/// # Errors
/// Any other error of `open`.
pub async fn wait_in_task<T, F: Future<Output = io::Result<T>>>(
    what: &str,
    mut open: impl FnMut() -> F,
) -> io::Result<T> {
    let mut waited = false;
    loop {
        match log_shortage(what, open().await, &mut waited) {
            Some(opened) => return opened,
            None => tokio::time::sleep(PAUSE).await,
        }
    }
}
