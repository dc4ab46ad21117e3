//! Writes the objects that `build` made, and carries out the one step that `plan` chose.
//!
//! All objects use server-side apply with one field manager. Writes of the StatefulSet carry the
//! resourceVersion that the plan was based on, and deletes and evictions carry the UID, so that an operator
//! that was suspended cannot act on an old plan.

mod adoption;
mod certificates;
pub(crate) mod finalizer;
mod objects;
mod pvcs;
mod recount;
mod steps;

use crate::context::Context;
use crate::crd::{OperationType, TlsMode};
use crate::dereference::Dereferenced;
use crate::error::Error;
use crate::observation::Write;
use crate::plan::{Gate, GateKind, Plan, Step};
use crate::status::Refusal;
use crate::validate::Desired;

pub(crate) use objects::{budget_key, set_key};
pub(crate) use recount::uncount;
pub use steps::describe;
pub(crate) use steps::moved_on;

/// The result of a plan.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The step was taken.
    Done,
    /// Nothing was due, or a gate is closed.
    Nothing,
    /// The StatefulSet was written, and must be read again before the next action.
    Again,
    /// The StatefulSet was adopted, and must be read again before the next action.
    Adopted,
    /// The API server refused the step, or a part of it. The next plan knows that, and goes on with other steps.
    Deferred,
    /// The disruption budget does not allow an eviction now. This is an answer, not a failure.
    Refused(String),
}

/// Applies the objects that differ, then takes the step. Refusals by the API server are collected in
/// `refusals` and stop nothing else.
///
/// # Errors
/// If the API server does not answer, or a member refuses. Completed writes stay, and the next
/// reconcile continues from there.
pub async fn carry_out(
    ctx: &Context,
    desired: &Desired,
    read: &Dereferenced,
    plan: &Plan,
    refusals: &mut Vec<Refusal>,
) -> Result<Outcome, Error> {
    let mut desk = Desk { ctx, desired, refusals };
    // This comes first and in every state, because it decides whether data outlives the PaxosCluster.
    pvcs::patch(&mut desk, plan).await?;
    let deleting = plan.gate.as_ref().is_some_and(|g| g.kind == GateKind::Deleting);
    if desired.spec.tls.mode == TlsMode::Managed && !deleting {
        // Also while paused: certificates expire whether or not the user wants changes.
        desk.attempt("Certificates", "", certificates::ensure(ctx, desired, read, plan.size)).await?;
    }
    if plan.gate.as_ref().is_some_and(Gate::forbids_writes) {
        return Ok(Outcome::Nothing);
    }
    objects::surroundings(&mut desk, plan.size).await?;
    if desired.has_orphaned_set && desk.attempt("Adoption", "", adoption::adopt_all(ctx, desired)).await? {
        return Ok(Outcome::Adopted);
    }
    let budget = ctx.refused(&desired.name.uid, &budget_key(desired), "");
    desk.refusals.extend(budget.filter(|_| read.observed.budget_refused));
    recount::recount(&mut desk, &read.observed, &[]).await?;
    let put = objects::stateful_set(&mut desk, read, plan.size).await?;
    if put == Put::SizeRefused {
        return Ok(Outcome::Deferred);
    }
    let Some(step) = &plan.step else {
        return Ok(if put == Put::Changed { Outcome::Again } else { Outcome::Nothing });
    };
    if matches!(step, Step::Tighten { .. }) {
        // This may prepare another try of a refused eviction, which is told until that try.
        let stops = read.observed.pods.keys().map(|ordinal| Write::Stop(*ordinal).key(&read.observed));
        desk.refusals.extend(stops.filter_map(|(key, uid)| ctx.refused_or_due(&desired.name.uid, &key, uid)));
    }
    let rolls = plan.operation.as_ref().is_some_and(|o| o.kind == OperationType::Roll);
    match (put, step) {
        // The plan did not know yet that the new template must wait for its turn.
        _ if rolls && ctx.waits_turn(&desired.name.uid) => Ok(Outcome::Again),
        // Nor that the API server refuses the template: somebody else may have changed the one in place.
        _ if rolls && ctx.refused_lately(&desired.name.uid, &set_key(desired)) => Ok(Outcome::Nothing),
        (Put::Missing, Step::Scale { .. }) => Ok(Outcome::Nothing),
        (_, Step::Scale { .. }) => Ok(Outcome::Done),
        // If someone changed the set by hand, no pod may restart because of it before it is restored.
        (Put::Changed, _) => Ok(Outcome::Again),
        _ => match steps::take(&mut desk, read, plan, step).await {
            Err(error) => match error.refusal() {
                Some(refusal) => {
                    desk.refusals.push(refusal.clone());
                    let Some(write) = step.write() else { return Ok(Outcome::Nothing) };
                    let (key, uid) = write.key(&read.observed);
                    ctx.note_refusal(&desired.name.uid, &key, uid, refusal);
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
enum Put {
    /// It is as it should be, or it could not be changed.
    Stands,
    /// It has a new generation.
    Changed,
    /// It does not exist and could not be created.
    Missing,
    /// Its size was refused, which the plan did not know yet.
    SizeRefused,
}

/// Collects the refusals of the writing stages.
struct Desk<'a> {
    ctx: &'a Context,
    desired: &'a Desired,
    refusals: &'a mut Vec<Refusal>,
}

impl Desk<'_> {
    /// Carries out `work` for one object, unless exactly the same was refused a short while ago. A refusal is
    /// collected and gives `false`; any other failure is an error.
    async fn attempt(
        &mut self,
        object: &str,
        hash: &str,
        work: impl Future<Output = Result<(), Error>>,
    ) -> Result<bool, Error> {
        let uid = &self.desired.name.uid;
        if let Some(refusal) = self.ctx.refused(uid, object, hash) {
            self.refusals.push(refusal);
            return Ok(false);
        }
        match work.await {
            Ok(()) => {
                self.ctx.note_success(uid, object);
                Ok(true)
            }
            Err(error) => match error.refusal() {
                Some(_) if mutant!(RefusalStops) => Err(error),
                Some(refusal) => {
                    self.ctx.note_refusal(uid, object, hash, refusal.clone());
                    self.refusals.push(refusal);
                    Ok(false)
                }
                None => Err(error),
            },
        }
    }
}

impl Step {
    /// The name in metrics and Events.
    pub fn as_str(&self) -> &'static str {
        self.into()
    }
}
