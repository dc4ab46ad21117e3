//! The apply stage: writes the objects from `build`, and executes the one step that `plan` chose.
//!
//! All objects use server-side apply with one field manager. Writes of the StatefulSet carry the resourceVersion that the
//! plan was based on, and deletes and evictions carry the UID, so an operator that was suspended cannot act on a stale plan.

pub(crate) mod access;
mod adoption;
mod api;
mod budget;
mod certificates;
pub(crate) mod changes;
pub(crate) mod demotion;
mod field_ownership;
pub(crate) mod finalizer;
mod objects;
mod pvcs;
mod reload;
mod serving;
mod stateful_set;
mod steps;

use crate::context::Context;
use crate::context::budget_key;
use crate::context::stateful_set_key;
use crate::crd::{OperationType, TlsMode};
use crate::error::Error;
use crate::model::observation::Write;
use crate::model::rejection::Rejection;
use crate::observe::Observation;
use crate::plan::{Blocker, BlockerKind, Outcome, Plan, Step};
use crate::validate::Desired;

pub(crate) use budget::remove_from_budget;

/// Applies the objects that differ, then takes the step. Rejections by the API server are collected in `rejections` and stop
/// nothing else.
///
/// # Errors
/// If the API server does not respond, or a member rejects a request. Completed writes stay, and the next reconcile
/// continues from there.
pub async fn execute(
    ctx: &Context,
    desired: &Desired,
    observation: &Observation,
    plan: &Plan,
    rejections: &mut Vec<Rejection>,
) -> Result<Outcome, Error> {
    let mut applier = Applier { ctx, desired, rejections };
    // This comes first and in every state, because it decides whether data outlives the PaxosCluster.
    pvcs::patch(&mut applier, plan).await?;
    let deleting = plan.blocker.as_ref().is_some_and(|g| g.kind == BlockerKind::Deleting);
    if desired.spec.tls.mode == TlsMode::Managed && !deleting {
        // Also while paused: certificates expire whether or not the user wants changes.
        applier
            .attempt("Certificates", "", certificates::ensure(ctx, desired, observation, plan.size))
            .await?;
    }
    if !deleting {
        access::publish(ctx, desired, &observation.observed).await;
    }
    if plan.blocker.as_ref().is_some_and(Blocker::forbids_writes) {
        return Ok(Outcome::Nothing);
    }
    serving::update_labels(&mut applier, &observation.observed).await?;
    objects::apply_supporting_objects(&mut applier, plan.size).await?;
    reload::trigger(ctx, desired, &observation.observed).await?;
    if desired.has_orphaned_set && applier.attempt("Adoption", "", adoption::adopt_all(ctx, desired)).await? {
        return Ok(Outcome::Adopted);
    }
    let budget = ctx.recent_rejection(&desired.name.uid, &budget_key(desired), "");
    applier.rejections.extend(budget.filter(|_| observation.observed.budget_rejected));
    budget::update_counted_pods(&mut applier, &observation.observed, &[]).await?;
    let has_orphaned_pods = observation.observed.set.is_none() && !observation.observed.pods.is_empty();
    let set_write = match plan.step {
        // Its pod template may mount a claim that only the next StatefulSet has.
        Some(Step::RecreateSet) if plan.size == 0 => SetWrite::Unchanged,
        // An empty StatefulSet would adopt the pods, and stop all of them.
        _ if has_orphaned_pods && plan.size == 0 && desired.replicas > 0 => SetWrite::Missing,
        _ => stateful_set::write(&mut applier, observation, plan.size).await?,
    };
    if set_write == SetWrite::SizeRejected {
        return Ok(Outcome::Deferred);
    }
    let Some(step) = &plan.step else {
        return Ok(if set_write == SetWrite::Changed { Outcome::SetWritten } else { Outcome::Nothing });
    };
    if step.is_preparation() {
        // This may prepare a retry of a rejected eviction, so keep reporting that rejection until then.
        let stops =
            observation.observed.pods.keys().map(|ordinal| Write::Stop(*ordinal).key(&observation.observed));
        applier
            .rejections
            .extend(stops.filter_map(|(key, uid)| ctx.last_rejection(&desired.name.uid, &key, uid)));
    }
    let rolls = plan.operation.as_ref().is_some_and(|o| o.kind == OperationType::Roll);
    match (set_write, step) {
        // The plan did not know yet that the new template must wait for a rollout slot.
        _ if rolls && ctx.awaits_rollout_slot(&desired.name.uid) => Ok(Outcome::SetWritten),
        // Nor did it know that the API server rejects the template: someone else may have changed the live one.
        _ if rolls && ctx.was_recently_rejected(&desired.name.uid, &stateful_set_key(desired)) => {
            Ok(Outcome::Nothing)
        }
        (SetWrite::Missing, Step::Scale { .. }) => Ok(Outcome::Nothing),
        (_, Step::Scale { .. }) => Ok(Outcome::Done),
        // If someone edited the StatefulSet, no pod may restart before the edit is reverted.
        (SetWrite::Changed, _) => Ok(Outcome::SetWritten),
        _ => match steps::execute_step(&mut applier, observation, plan, step).await {
            Err(error) => match error.rejection() {
                Some(rejection) => {
                    applier.rejections.push(rejection.clone());
                    let Some(write) = step.write() else { return Ok(Outcome::Nothing) };
                    let (key, uid) = write.key(&observation.observed);
                    ctx.record_rejection(&desired.name.uid, &key, uid, rejection);
                    Ok(Outcome::Deferred)
                }
                None => Err(error),
            },
            outcome => outcome,
        },
    }
}

/// The result of writing the StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SetWrite {
    /// It is up to date, or it could not be changed.
    Unchanged,
    /// It has a new generation.
    Changed,
    /// It does not exist and could not be created.
    Missing,
    /// Its size was rejected, which the plan did not know yet.
    SizeRejected,
}

/// The context of the apply stage, which collects rejected writes.
struct Applier<'a> {
    ctx: &'a Context,
    desired: &'a Desired,
    rejections: &'a mut Vec<Rejection>,
}

impl Applier<'_> {
    /// Runs `work` for one object, unless the same write was rejected recently. A rejection is collected and returns
    /// `false`; any other failure is an error.
    async fn attempt(
        &mut self,
        object: &str,
        hash: &str,
        work: impl Future<Output = Result<(), Error>>,
    ) -> Result<bool, Error> {
        let uid = &self.desired.name.uid;
        if let Some(rejection) = self.ctx.recent_rejection(uid, object, hash) {
            self.rejections.push(rejection);
            return Ok(false);
        }
        match work.await {
            Ok(()) => {
                self.ctx.clear_rejection(uid, object);
                Ok(true)
            }
            Err(error) => match error.rejection() {
                Some(_) if mutant!(RejectedObjectStopsReconcile) => Err(error),
                Some(rejection) => {
                    self.ctx.record_rejection(uid, object, hash, rejection.clone());
                    self.rejections.push(rejection);
                    Ok(false)
                }
                None => Err(error),
            },
        }
    }
}
