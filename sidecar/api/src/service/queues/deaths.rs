//! Appends the entries that report new dead letters. [`DeathScan`] decides what they are.

use crate::failure::{self, Result, ensure_writable};
use crate::service::admission::reserve::Exemption;
use crate::service::read::consistency;
use crate::service::{RequestContext, Service};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use synod_log::grants::Owner;
use synod_log::queues::DeathScan;
use synod_log::value::Operation;
use synod_log::{ApplyError, SystemState};
use synod_member::replica::driver::{Handle, RequestError};
use synod_member::replica::log_view::{ReadView, with_view};
use synod_member::replica::shared::Shared;
use synod_net::access::{Cost, Grant, Permission, RateClass};
use synod_paxos::Rejection;
use synod_proto::v1::Reason;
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
pub(super) async fn report_all(service: &Service) {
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
            steps.push(report(service, &handle, scan, deadline));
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

/// The grant with which a queue of this owner appends its reports.
pub(super) fn reporting_grant(shared: &Shared, owner: &Owner) -> Result<Option<Arc<Grant>>> {
    let Some(owner) = owner else { return Ok(None) };
    match shared.access().grant_named(owner) {
        Some((grant, _)) if grant.allow.contains(&Permission::Append) => Ok(Some(grant)),
        _ => {
            let message = format!(
                "`dead_letter_type` needs the permission `append` for the queue's grant {owner}: add that, or clear the option"
            );
            Err(failure::rejected(Reason::PermissionDenied, message).into())
        }
    }
}

async fn next_step(
    shared: &Shared,
    handle: &Handle,
    scan: &DeathScan,
    deadline: Instant,
) -> Result<Operation> {
    ensure_writable(shared)?;
    let grant = reporting_grant(shared, &scan.owner)?;
    let applied = handle.inspect(SystemState::last_index).await?.ok_or_else(failure::stopping)?;
    let tail = handle.applied(applied, deadline).await?;
    let search = |view: ReadView| {
        let (scan, grant) = (scan.clone(), grant.clone());
        let may_append = move |tags: &[&str]| {
            grant.as_ref().is_none_or(|grant| grant.categories.may_append(tags.iter().copied()))
        };
        async move {
            view.search(view.state_index(tail)?, deadline, move |source| scan.run(source, may_append)).await
        }
    };
    Ok(with_view(handle, deadline, search).await?)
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

/// The step has no effect if the state has changed under its search.
async fn propose(handle: &Handle, operation: Operation, deadline: Instant) -> Result<()> {
    match handle.propose_and_wait(operation, Some(deadline)).await {
        Ok(_) | Err(RequestError::Rejected(Rejection::State(ApplyError::Recheck))) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

impl Service {
    /// Returns once the queue has reported the deaths before this request, so that their dead letters can be changed.
    pub(super) async fn report_deaths_first(&self, context: &RequestContext, name: &str) -> Result<()> {
        context.check_queue(name)?;
        let (handle, _) = consistency::read_point(&self.shared, None, context.deadline).await?;
        // Jobs may go on dying. Reports are made in the order of the indexes, so the last one at the start bounds the work.
        let mut goal = None;
        loop {
            let name = name.to_owned();
            let read = handle.inspect(move |state| {
                let queue = state.queues().all().get(&name)?;
                let unreported = &queue.unreported_deaths;
                Some((DeathScan::new(&name, queue)?, *unreported.first()?, *unreported.last()?))
            });
            let Some((scan, first, last)) = read.await?.flatten() else { return Ok(()) };
            if first > *goal.get_or_insert(last) {
                return Ok(());
            }
            if Instant::now() >= context.deadline {
                return Err(failure::rejected(
                    Reason::Behind,
                    "the dead letters are still being reported: retry",
                )
                .into());
            }
            let operation = Box::pin(next_step(&self.shared, &handle, &scan, context.deadline)).await?;
            // On a full disk, the reports count towards this client's budget for the results of jobs.
            if operation.as_append().is_some() {
                self.admit_append(context, &handle, &operation).await?;
            }
            propose(&handle, operation, context.deadline).await?;
        }
    }
}
