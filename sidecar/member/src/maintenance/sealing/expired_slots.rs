//! Bounds the time for which the bytes of expired entries stay in the WAL and the segments (docs: guides/delete.md).
//!
//! A trim only frees their space. A busy log soon reuses that, but an idle one would keep the bytes for months.

use crate::replica::driver::Handle;
use std::time::Duration;
use synod_log::{Index, Slot};
use tokio::time::{Instant, sleep};

const MAX_INTERVAL: Duration = Duration::from_hours(1);
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The bytes of slots that the first step may copy, and what each further step adds. A copy delays writes, so it waits until
/// the trims of a busy log would have made it unnecessary.
const FIRST_COPY_BYTES: u64 = 4 << 20;
const COPY_BYTES_PER_STEP: usize = 64 << 10;

/// Runs until it is dropped.
pub(super) async fn run(handle: &Handle) {
    let interval = || (handle.watch_history().borrow().rules.policy.purge_within / 2).min(MAX_INTERVAL);
    // No slot with an entry up to this index is left on the volume.
    let mut cleared = Index(0);
    loop {
        let began = Instant::now();
        sleep(STEP_INTERVAL).await;
        while began.elapsed() < interval() {
            sleep(STEP_INTERVAL).await;
        }
        let read =
            handle.inspect(|state| (state.trimming().base, state.history().manifest.last_changed)).await;
        if let Ok(Some((base, last_removed))) = read
            && last_removed.min(base.index) > cleared
        {
            clear(handle, base.slot).await;
            cleared = base.index;
        }
    }
}

async fn clear(handle: &Handle, through: Slot) {
    for max_copy_bytes in (FIRST_COPY_BYTES..).step_by(COPY_BYTES_PER_STEP) {
        if handle.purge_slots(through, max_copy_bytes).await {
            return;
        }
        sleep(STEP_INTERVAL).await;
    }
}
