//! The planner: derives the single next step from the desired and the observed state. It has no client, clock or
//! randomness.
//!
//! It evaluates these phases in order (docs: design/operator-rules.md, "Order of the plan"):
//!
//! ```text
//!  1 deleting or paused: status only                             (bootstrap)
//!  - update the claim templates, and delete unbound PVCs         (migration)
//!  - as a new site, join the log                                 (sites)
//!  2 recreate, hibernate or wake the StatefulSet                 (size)
//!  3 adopt, restore or bootstrap the log                         (bootstrap, restore)
//!  5 update the fallback, labels, PVC annotations and the budget (fallback, metadata)
//!  6 delete broken outdated pods, and pods whose nodes are gone  (repair)
//!  - follow the log's record of its sites                        (sites)
//!  7 without a quorum, stop; replace an unreachable leader       (leadership)
//!  4 wait until a proposed change is in force
//!  - promote a learner while voters are missing                  (replace)
//!  8 replace lost, empty or quarantined members                       (replace)
//!  - remove the members of dropped sites                         (sites)
//!  - transfer leadership on request                              (leadership)
//!  - change the log's settings                                   (settings)
//!  9 scale down, and clean up                                    (scale_down)
//! 10 roll                                                        (roll)
//! 11 scale up                                                    (scale_up)
//!  - turn tiering on or off                                      (tiering)
//!  - return leadership to a preferred zone                       (zones)
//!  - move a member to another volume                             (migration)
//! ```
//!
//! Phase 4 needs a leader, so it comes after 7. Each phase is idle, chooses a step, or says why it is blocked. A phase
//! that is blocked past its deadline yields to the next ones (rule 12), and one whose step the API server rejects yields
//! at once (`rejections`). PVCs are patched in every state, independently of the step (`pvcs`).

mod blocker;
mod bootstrap;
mod cause;
pub mod changes;
mod departure;
mod empty_disks;
mod fallback;
mod leadership;
mod metadata;
mod migration;
mod pvcs;
mod quorum;
mod rejections;
mod repair;
mod replace;
mod reports;
mod restore;
mod restore_request;
mod roll;
mod scale_down;
mod scale_up;
mod settings;
mod sites;
mod size;
mod standby;
mod step;
mod tiering;
mod view;
mod zones;

#[cfg(test)]
pub(crate) mod tests;

use sha2::{Digest, Sha256};

use uuid::Uuid;

use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::Observed;

use crate::validate::Desired;

pub use blocker::{Blocker, BlockerKind};
pub(crate) use cause::Cause;
pub(crate) use quorum::recovered_elsewhere;
pub(crate) use repair::partitioned_pods;
pub use restore::RESTORE_ORDINAL;
pub use scale_down::redundancy_warning;
pub(crate) use sites::Standing;
pub use step::{
    Change, Operation, Outcome, Plan, PvcChange, PvcIdentity, PvcPatch, RoleLabel, Step, StopPermit, describe,
};
pub use view::View;
pub(crate) use view::majority;

/// The result of one phase.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Decision {
    /// Nothing of this phase is due.
    Idle,
    /// This step is due.
    Do(Step, Operation),
    /// Something is due but cannot be done yet.
    Wait(Blocker, Option<Operation>),
}

impl Decision {
    fn step(step: Step, kind: OperationType, ordinal: impl Into<Option<u32>>) -> Decision {
        Decision::Do(step, Operation { kind, ordinal: ordinal.into() })
    }

    fn wait(
        kind: BlockerKind,
        message: impl Into<String>,
        operation: OperationType,
        ordinal: impl Into<Option<u32>>,
    ) -> Decision {
        Decision::Wait(
            Blocker::new(kind, message),
            Some(Operation { kind: operation, ordinal: ordinal.into() }),
        )
    }
}

/// Id of a membership change. The same change planned again from the same version has the same id, so that a
/// retry after a crash needs no memory. docs: design/operator-rules.md, rule 2.
pub(crate) fn operation_id(cluster: ClusterId, version: u64, verb: &str, member: MemberId) -> Uuid {
    let mut hash = Sha256::new();
    hash.update(cluster.0);
    hash.update(version.to_be_bytes());
    hash.update(member.0.to_be_bytes());
    hash.update(verb.as_bytes());
    let digest: [u8; 32] = hash.finalize().into();
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

/// Derives the next step, and what to report about it.
pub fn plan(desired: &Desired, observed: &Observed) -> Plan {
    let view = View::new(desired, observed);
    let decision = decide(&view);
    let leaving = match &decision {
        Decision::Do(Step::RemoveMember(change) | Step::DemoteVoter(change), _) => Some(change.member),
        _ => None,
    };
    let rolling = matches!(&decision, Decision::Do(Step::Evict { .. }, _));
    let budget = metadata::min_available(&view, leaving, rolling);
    let is_suspended = matches!(&decision, Decision::Wait(blocker, _) if blocker.forbids_writes());
    // The PVCs are patched whatever the step is: a blocked step must not delay what `whenDeleted` says about the data.
    let pvcs = pvcs::patches(&view, is_suspended);
    inject!(WhenDeletedAppliedLast, pvcs = if decision == Decision::Idle { pvcs } else { Vec::new() });
    let mut size = current_size(&view, &decision);
    let finalizer = pvcs::finalizer_change(&view);
    // Phase 5: before a membership change or a restart, labels and budget must match the state that it leaves.
    let preparation = fallback::pending_update(&view, &decision)
        .or_else(|| metadata::pending_update(&view, leaving, budget));
    let (mut step, mut blocker, operation) = match decision {
        Decision::Idle => (None, None, None),
        Decision::Do(step, operation) => (Some(step), None, Some(operation)),
        Decision::Wait(blocker, operation) => (None, Some(blocker), operation),
    };
    if preparation.is_some() && !is_suspended {
        // The operation stays recorded, and the next reconcile derives its step again.
        (step, blocker) = (preparation, None);
    }
    if let Some(Step::Scale { to, .. }) = &step {
        size = *to;
    }
    debug_assert!(step.is_none() || blocker.is_none(), "a plan either acts or waits");
    debug_assert!(step.is_none() || !is_suspended, "a paused or deleted cluster gets no step");
    let kind = operation.as_ref().map(|operation| operation.kind);
    let permit = step.as_ref().and_then(|step| sites::permit_for(&view, step, kind));
    Plan { size, budget, step, permit, blocker, operation, pvcs, finalizer }
}

/// The size with which the StatefulSet is written if the step does not change it. A new one is never created empty. If
/// someone else scaled it up, it is lowered only as far as the last pod that may have the disk of a configured member.
/// docs: design/operator-rules.md, rule 4.
fn current_size(view: &View<'_>, decision: &Decision) -> u32 {
    let own = view.size();
    inject!(SizeRevertedBelowMembers, return own);
    if own == 0 {
        return match decision {
            Decision::Do(Step::Scale { to, .. }, _) => *to,
            _ => 0,
        };
    }
    let needed = own.max(size::floor(view));
    let live = view.observed.set.as_ref().map_or(own, |set| set.replicas);
    match (own..live).rfind(|ordinal| view.possible_member_at(*ordinal).is_some()) {
        Some(last_uncertain) => needed.max(last_uncertain + 1),
        None => needed,
    }
}

/// Evaluates the phases in their order; the first one that has something to do or to wait for decides.
fn decide(view: &View<'_>) -> Decision {
    if let step @ Decision::Do(..) = migration::update_claims(view) {
        return step;
    }
    let repair_decision = repair::decide(view);
    match view.wait_if_rejected(bootstrap::decide(view)) {
        Decision::Idle => {}
        // Otherwise a bootstrap pod with a bad image would block the bootstrap forever.
        Decision::Wait(blocker, _)
            if blocker.kind.is_about_members() && repair_decision != Decision::Idle =>
        {
            return repair_decision;
        }
        other => return other,
    }
    if repair_decision != Decision::Idle {
        return repair_decision;
    }
    match sites::follow_record(view) {
        Decision::Idle => {}
        other => return other,
    }
    if let Some(blocker) = view.quorum_blocker() {
        return leadership::decide_without_leader(view, blocker);
    }
    if let Some(blocker) = view.pending_change_blocker() {
        return Decision::Wait(blocker, view.running_operation());
    }
    decide_with_leader(view)
}

/// Evaluates the phases that change a working log.
fn decide_with_leader(view: &View<'_>) -> Decision {
    debug_assert!(view.leader.is_some(), "without a leader, the quorum blocker has decided");
    let phases: [fn(&View<'_>) -> Decision; 13] = [
        replace::restore_voters,
        migration::resume,
        replace::resume,
        replace::begin,
        sites::remove_dropped,
        leadership::decide,
        settings::decide,
        scale_down::decide,
        roll::decide,
        scale_up::decide,
        tiering::decide,
        zones::decide,
        migration::decide,
    ];
    // The first phase that is blocked, but lets the later ones continue.
    let mut stuck: Option<(Blocker, Option<Operation>)> = None;
    for phase in phases {
        match view.wait_if_rejected(phase(view)) {
            Decision::Idle => {}
            Decision::Wait(blocker, operation)
                if stuck.is_none() && blocker.allows_later_phases(view.is_overdue(operation.as_ref())) =>
            {
                stuck = Some((blocker, operation));
            }
            Decision::Wait(..) if stuck.is_some() => {}
            // After a stuck phase, only steps are allowed that do not reduce the number of healthy
            // voters. docs: rule 12.
            Decision::Do(step, _) if stuck.is_some() && view.can_reduce_healthy_voters(&step) => {}
            // The stuck operation stays recorded, so its deadline keeps running until it is unblocked.
            Decision::Do(step, own) => {
                let recorded = stuck.and_then(|(_, operation)| operation).unwrap_or(own);
                return Decision::Do(step, recorded);
            }
            other => return other,
        }
    }
    stuck.map_or(Decision::Idle, |(blocker, operation)| Decision::Wait(blocker, operation))
}
