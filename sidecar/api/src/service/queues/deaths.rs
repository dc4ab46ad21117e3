//! Appends the entries that report new dead letters. [`DeathScan`] decides what they are.

use crate::failure::{self, Result, ensure_writable};
use crate::service::read::consistency;
use crate::service::{RequestContext, Service};
use std::sync::Arc;
use synod_log::grants::Owner;
use synod_log::queues::DeathScan;
use synod_log::value::Operation;
use synod_log::{ApplyError, SystemState};
use synod_member::replica::driver::{Handle, RequestError};
use synod_member::replica::log_view::{ReadView, with_view};
use synod_member::replica::shared::Shared;
use synod_net::access::{Grant, Permission};
use synod_paxos::Rejection;
use synod_proto::v1::Reason;
use tokio::time::Instant;

/// The grant with which a queue of this owner appends its reports.
pub(crate) fn reporting_grant(shared: &Shared, owner: &Owner) -> Result<Option<Arc<Grant>>> {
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

pub(crate) async fn next_step(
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

/// The step has no effect if the state has changed under its search.
pub(crate) async fn propose(handle: &Handle, operation: Operation, deadline: Instant) -> Result<()> {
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
