//! The leader's loop that reports new dead letters.

use crate::failure::Result;
use crate::service::Service;
use crate::service::admission::reserve::Exemption;
use crate::service::queues::deaths::{next_step, propose, reporting_grant};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use synod_log::SystemState;
use synod_log::queues::DeathScan;
use synod_member::replica::driver::Handle;
use synod_net::access::{Cost, RateClass};
use tokio::time::{Instant, sleep, timeout};

/// The pause when nothing was reported.
const PAUSE: Duration = Duration::from_millis(100);
/// The same on a full disk, where a step may be rejected again and again after it has read its jobs.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(2);
/// The longest time between two looks at the state.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of one of the leader's steps.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Reports the deaths of all queues whenever this member leads. Runs until it is aborted.
pub(super) async fn run(service: Arc<Service>) {
    let shared = &service.shared;
    loop {
        let handle = shared.handle();
        let mut positions = handle.watch();
        positions.mark_unchanged();
        let is_disk_full = shared.space().rejection_reason().is_some();
        let due = move |state: &SystemState| due_scans(state, is_disk_full);
        let scans = if handle.summary().leads { handle.inspect(due).await.ok().flatten() } else { None };
        let (deadline, mut steps) = (Instant::now() + handle.extend(TIMEOUT), Vec::new());
        for scan in scans.unwrap_or_default() {
            steps.push(report(&service, &handle, scan, deadline));
        }
        let results = join_all(steps).await;
        for failure in results.iter().filter_map(|result| result.as_ref().err()) {
            tracing::debug!(error = failure.message, "the report of a dead letter waits");
        }
        if !results.iter().any(Result::is_ok) {
            drop(handle);
            sleep(if is_disk_full { FULL_DISK_PAUSE } else { PAUSE }).await;
            drop(timeout(IDLE_INTERVAL, positions.changed()).await);
        }
    }
}

/// On a full disk, a report is worth its space only if an expiry waits for it, because the expiry lets retention continue.
fn due_scans(state: &SystemState, is_disk_full: bool) -> Vec<DeathScan> {
    let mut scans = Vec::new();
    for (name, queue) in state.queues().all() {
        if !is_disk_full || queue.config.dead_letter_ttl.is_some() {
            scans.extend(DeathScan::new(name, queue));
        }
    }
    scans
}

/// Takes one of the leader's steps, at the expense of the queue's grant.
async fn report(service: &Service, handle: &Handle, scan: DeathScan, deadline: Instant) -> Result<()> {
    let shared = &service.shared;
    let operation = next_step(shared, handle, &scan, deadline).await?;
    if let Some(grant) = reporting_grant(shared, &scan.owner)? {
        grant.quota.reserve(RateClass::General, Cost::Bytes(operation.size()))?;
    }
    if let Some(why) = shared.space().rejection_reason() {
        service.admit_on_full_disk(why, scan.owner, handle, &operation, Some(Exemption::JobResult))?;
    }
    propose(handle, operation, deadline).await
}
