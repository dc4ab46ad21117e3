//! Keeps the limits of retention holds in the log equal to those in the access file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use synod_log::value::{GrantOperation, Operation};
use synod_member::replica::shared::Shared;
use tokio::time::Instant;

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of its proposal.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Reports the backlog of jobs to the disk's admission control, and at the leader copies the limits of retention holds from
/// the access file to the log. Runs until it is aborted.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let handle = shared.handle();
        let state = handle.inspect(|system| (system.backlog_bytes(), system.hold_limits().all())).await;
        let (backlog, in_force) = state.ok().flatten().unwrap_or_default();
        shared.space().note_backlog(backlog);
        if !handle.summary().leads {
            continue;
        }
        let grants = shared.access().grants().into_iter();
        let wanted: BTreeMap<_, _> = grants
            .filter_map(|(name, grant)| Some((Arc::new(name), grant.quota.retention_hold()?)))
            .collect();
        if wanted != in_force {
            let operation = Operation::Grants(GrantOperation::SetHoldLimits(wanted));
            if let Err(error) =
                handle.propose_and_wait(operation, Some(Instant::now() + handle.extend(TIMEOUT))).await
            {
                tracing::debug!(%error, "the limits of retention holds were not changed");
            }
        }
    }
}
