//! The controller of PaxosClusters. `watches` triggers a reconcile, which is this pipeline:
//!
//! ```text
//! validate -> observe -> plan -> build, apply -> status -> requeue
//! (pure)      (reads)    (pure)  (writes)        (writes)
//! ```

mod adjustments;
mod input;
mod poll;
pub(super) mod publish;
mod requeue;
mod watches;

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use tracing::debug;

use crate::apply::changes::Applied;
use crate::apply::{self, finalizer};
use crate::context::Context;
use crate::crd::{PaxosCluster, PaxosClusterStatus, Reason};
use crate::error::Error;
use crate::members::Access;
use crate::model::observation::Observed;
use crate::model::rejection::Rejection;
use crate::observe::{Observation, add_durations, observe};
use crate::plan::{self, BlockerKind, Outcome, Plan};
use crate::status;
use crate::validate::Desired;

use input::Input;
use publish::{
    is_status_write_due, publish_changes, publish_condition_events, publish_spec_notes, publish_step,
    publish_warnings, write_status,
};
pub use requeue::requeue_after;
pub(super) use watches::run;

/// Reconciles a cluster once, from fresh reads to the status, and takes at most one step. Returns the time until the next
/// reconcile, unless a change triggers it earlier; `None` if the cluster is gone. Between two reconciles it only polls the
/// leader.
///
/// # Errors
/// If the API server does not respond, or a member rejects a request.
pub async fn reconcile(ctx: &Context, ns: &str, name: &str) -> Result<Option<Duration>, Error> {
    if let Some(delay) = poll::run(ctx, ns, name).await? {
        return Ok(Some(delay));
    }
    let started = Instant::now();
    ctx.metrics.count_reconcile();
    let result = run_pipeline(ctx, ns, name).await;
    ctx.metrics.observe_duration(started.elapsed().as_secs_f64());
    result
}

async fn run_pipeline(ctx: &Context, ns: &str, name: &str) -> Result<Option<Duration>, Error> {
    let reread = || {
        ctx.invalidate_reads(ns, name);
        Ok(Some(Duration::ZERO))
    };

    // Validate.
    let Input { api, cluster, desired, cluster_objects, change_count } =
        match input::load(ctx, ns, name).await? {
            ControlFlow::Continue(input) => input,
            ControlFlow::Break(delay) => return Ok(delay),
        };
    let is_cached = desired.is_cached;

    // Observe.
    let mut observation = observe(ctx, &cluster, &desired, cluster_objects.clone()).await;
    if apply::demotion::enforce(ctx, &cluster, &desired, &observation).await {
        return reread();
    }
    add_durations(ctx, &desired, &mut observation.observed);
    observation.add_backups(ctx, &desired).await;
    observation.add_volumes(ctx, &desired).await;

    // Plan. Never act on cached reads.
    let plan = plan::plan(&desired, &observation.observed);
    if is_cached && (plan.step.is_some() || !plan.pvcs.is_empty() || plan.finalizer.is_some()) {
        return reread();
    }
    log_plan(ctx, &desired, &plan);

    // Build and apply.
    let mut rejections = observation.rejections.clone();
    if finalizer::update(ctx, &desired, &cluster.metadata, &plan, &mut rejections).await? {
        return reread();
    }
    let Some((result, applied)) =
        apply_all(ctx, &cluster, &desired, &mut observation, &plan, &mut rejections).await
    else {
        return reread();
    };
    publish_changes(ctx, &cluster, &applied).await;
    let outcome = result.as_ref().cloned().unwrap_or(Outcome::Nothing);
    observation.observed.awaits_rollout_slot = ctx.awaits_rollout_slot(&desired.name.uid);
    observation.observed.publication = ctx.publication(&desired.name.uid);
    // This comes after the step, which a slow leader must not delay.
    observation.add_machines(ctx, &desired).await;

    // Status. Never write it from cached reads: it would keep reporting health while a watch lags.
    let mut status = status::compose(&desired, &observation.observed, &plan, &outcome, &rejections);
    status.operator = Some(ctx.settings.lease.clone());
    if is_cached && is_status_write_due(ctx, &cluster, &status) && !mutant!(StatusFromCachedReads) {
        return reread();
    }
    let is_ready = status.conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True");
    // The next review marks the confirmations of these changes as used.
    let is_settled = is_ready && applied.changes.is_empty() && !is_loading(&status);
    // A failed reconcile still reports what the cluster waits for, but has not confirmed that it is Ready.
    let mut written = None;
    if result.is_ok() || !is_ready {
        publish_condition_events(ctx, &cluster, &status).await;
        publish_warnings(ctx, &cluster, &status).await;
        publish_spec_notes(ctx, &cluster, &desired).await;
        written = write_status(ctx, &api, &cluster, status).await?;
    }
    result?;
    if let (Some(step), Outcome::Done) = (&plan.step, &outcome) {
        publish_step(ctx, &cluster, &desired, step).await;
    }

    // Requeue.
    let is_idle = outcome == Outcome::Nothing;
    // Secrets are not watched, so nothing would end the reuse of missing credentials.
    if !is_idle || matches!(observation.access, Access::NotYet) {
        ctx.invalidate_reads(ns, name);
    } else if written.is_some() || !is_cached {
        ctx.cache_reads(ns, name, change_count, written.unwrap_or(cluster), cluster_objects);
    }
    if is_rollout_over(&desired, &observation.observed, &plan, is_idle) {
        ctx.rollout_slots.release(&desired.name.uid);
    }
    let delay =
        requeue::delay_after_success(ctx, &desired, &observation.observed, &plan, &outcome, is_settled);
    Ok(Some(poll::start(ctx, desired, &observation, change_count, delay)))
}

/// Applies the plan, and the changes of the log's retention, queues and schedules. `None` if either needs fresh reads.
async fn apply_all(
    ctx: &Context,
    cluster: &PaxosCluster,
    desired: &Desired,
    observation: &mut Observation,
    plan: &Plan,
    rejections: &mut Vec<Rejection>,
) -> Option<(Result<Outcome, Error>, Applied)> {
    // As a rule the plan comes first, because a slow leader must not delay a repair.
    let are_changes_first = apply::changes::precedes_rollout(desired, observation);
    let mut applied = Applied::default();
    if are_changes_first {
        applied = apply::changes::synchronize(ctx, cluster, desired, observation).await.ok()?;
    }
    let result = apply::execute(ctx, desired, observation, plan, rejections).await;
    if desired.is_cached && matches!(result, Err(Error::Changed { .. })) {
        return None;
    }
    if !are_changes_first {
        applied = apply::changes::synchronize(ctx, cluster, desired, observation).await.ok()?;
    }
    Some((result, applied))
}

/// Whether the members are about to load a part of the spec.
fn is_loading(status: &PaxosClusterStatus) -> bool {
    let pending = [Reason::GrantsPending, Reason::BackupPending, Reason::JobsPending].map(Reason::as_str);
    status.conditions.iter().any(|c| pending.contains(&c.reason.as_str()))
}

/// Whether a cluster releases its rollout slot: it is stable, or it waits for its user.
fn is_rollout_over(desired: &Desired, observed: &Observed, plan: &Plan, nothing_done: bool) -> bool {
    let is_suspended = plan.blocker.as_ref().is_some_and(|blocker| {
        blocker.forbids_writes()
            || blocker.kind.is_about_archives()
            || matches!(blocker.kind, BlockerKind::Hibernated | BlockerKind::RestartBlocked)
    });
    // Not the `Ready` condition: a rejected size or Service, or a full disk, may last, and says nothing about the pods.
    let stable = || plan::View::new(desired, observed).is_rolled_out();
    is_suspended || (plan.step.is_none() && nothing_done && stable())
}

fn log_plan(ctx: &Context, desired: &Desired, plan: &Plan) {
    if let Some(blocker) = &plan.blocker {
        ctx.metrics.count_blocker(blocker.kind);
        debug!(blocker = blocker.kind.as_str(), size = plan.size, "waits: {}", blocker.message);
    } else if let Some(step) = &plan.step {
        debug!(step = step.as_str(), size = plan.size, "next: {}", plan::describe(desired, step));
    }
}
