//! Applies `spec.queues` and `spec.schedules`. docs: operator-rules.md, "Queues and schedules".
//!
//! This is no step of the plan, and fails no reconcile: a rejected declaration must not delay the repair of the log.

use synod_proto::admin::v1::{DeclarationResult, JobDeclarationResults};

use crate::context::Context;
use crate::crd::{Declaration, DeclarationState, JobsStatus, PaxosClusterSpec};
use crate::members::{MemberRequest, MemberResponse, job_declarations};
use crate::observe::Observation;
use crate::plan::View;
use crate::validate::Desired;

/// Key of the last rejected attempt in the operator's memory.
const ATTEMPT_KEY: &str = "Jobs";
/// Seconds before a rejected declaration is tried again.
const RETRY_SECONDS: i64 = 60;
const RETAINED: &str = "it is no longer in the spec, and still collects jobs, which hold back retention: delete it with \
                        `kubectl synod queue CLUSTER -- delete QUEUE`";

/// A change is due, and the spec is from cached reads.
pub(crate) struct NeedsFreshReads;

/// Applies the declarations that differ, and updates `status.jobs` in the observation.
pub(crate) async fn synchronize(
    ctx: &Context,
    desired: &Desired,
    observation: &mut Observation,
) -> Result<(), NeedsFreshReads> {
    let (spec, old) = (&desired.spec, observation.observed.status.jobs.clone());
    if spec.queues.is_empty() && spec.schedules.is_empty() && old.is_none() {
        return Ok(());
    }
    let old = old.unwrap_or_default();
    let new = match exchange(ctx, desired, observation, &old).await? {
        Some(results) => status(spec, results, observation.observed.generation),
        None => Some(old),
    };
    observation.observed.status.jobs = new;
    Ok(())
}

/// Returns `None` if nothing new is known.
async fn exchange(
    ctx: &Context,
    desired: &Desired,
    observation: &Observation,
    old: &JobsStatus,
) -> Result<Option<JobDeclarationResults>, NeedsFreshReads> {
    let (observed, uid) = (&observation.observed, &desired.name.uid);
    let view = View::new(desired, observed);
    let Some(((via, leader), cluster)) = view.leader.zip(view.cluster) else { return Ok(None) };
    let jobs = job_declarations(cluster, &desired.spec, old);
    let Some(check) = send(ctx, desired, observation, via, MemberRequest::CheckJobs(jobs.clone())).await
    else {
        return Ok(None);
    };
    let is_due = check
        .queues
        .iter()
        .chain(&check.schedules)
        .any(|result| !result.is_current && result.error.is_empty());
    // The status must list a schedule before it exists, or its removal from the spec could go unnoticed.
    let is_recorded = old.observed_generation == observed.generation;
    if !is_due || !is_recorded || desired.spec.paused || observed.deleting || leader.demoted {
        return Ok(Some(check));
    }
    let generation = observed.generation.to_string();
    if ctx.was_applied_within(uid, ATTEMPT_KEY, &generation, RETRY_SECONDS) {
        return Ok(None);
    }
    if desired.is_cached {
        return Err(NeedsFreshReads);
    }
    let results = send(ctx, desired, observation, via, MemberRequest::ApplyJobs(jobs)).await.unwrap_or(check);
    if results.queues.iter().chain(&results.schedules).any(|result| !result.error.is_empty()) {
        ctx.record_applied(uid, ATTEMPT_KEY, &generation, None);
    }
    Ok(Some(results))
}

async fn send(
    ctx: &Context,
    desired: &Desired,
    observation: &Observation,
    via: u32,
    request: MemberRequest,
) -> Option<JobDeclarationResults> {
    match observation.send(ctx, desired, via, request).await {
        Ok(MemberResponse::Jobs(results)) => Some(results),
        Ok(_) => None,
        Err(error) => {
            tracing::warn!(%error, "cannot apply the queues and schedules; retrying");
            None
        }
    }
}

fn status(
    spec: &PaxosClusterSpec,
    results: JobDeclarationResults,
    observed_generation: i64,
) -> Option<JobsStatus> {
    let declaration = |DeclarationResult { name, is_current, error }| {
        let message = Some(error).filter(|error| !error.is_empty());
        let state = match message {
            Some(_) => DeclarationState::Rejected,
            None if is_current => DeclarationState::Applied,
            None => DeclarationState::Pending,
        };
        Declaration { name, state, message }
    };
    let [mut queues, schedules] =
        [results.queues, results.schedules].map(|list| Vec::from_iter(list.into_iter().map(declaration)));
    for removed in queues.iter_mut().filter(|old| spec.queues.iter().all(|queue| queue.name != old.name)) {
        (removed.state, removed.message) = (DeclarationState::Retained, Some(RETAINED.to_owned()));
    }
    (!queues.is_empty() || !schedules.is_empty()).then_some(JobsStatus {
        queues,
        schedules,
        observed_generation,
    })
}
