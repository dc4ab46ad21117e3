//! The planner: derives the single next step from the desired and the observed state. It has no client, clock or
//! randomness.
//!
//! It evaluates these phases in order (docs: operator-rules.md, "Order of the plan"):
//!
//! ```text
//!  1 deleting or paused: status only                             (bootstrap)
//!  2 recreate, hibernate or wake the StatefulSet                 (size)
//!  3 adopt or bootstrap the log                                  (bootstrap)
//!  5 update labels, PVC annotations and the budget               (metadata)
//!  6 delete broken outdated pods, and pods whose nodes are gone  (repair)
//!  7 without a quorum, stop; replace an unreachable leader       (leadership)
//!  4 wait until a proposed change is in force
//!  - promote a learner while voters are missing                  (replace)
//!  8 replace lost, empty or fenced members                       (replace)
//!  - transfer leadership on request                              (leadership)
//!  - change the log's settings                                   (settings)
//!  9 scale down, and clean up                                    (scale_down)
//! 10 roll                                                        (roll)
//! 11 scale up                                                    (scale_up)
//! ```
//!
//! Phase 4 needs a leader, so it comes after 7. Each phase is idle, chooses a step, or says why it is blocked. A phase
//! that is blocked past its deadline yields to the next ones (rule 12), and one whose step the API server rejects yields
//! at once (`rejections`). PVCs are patched in every state, independently of the step (`pvcs`).

mod bootstrap;
mod cause;
mod gate;
mod leadership;
mod metadata;
mod pvcs;
mod rejections;
mod repair;
mod replace;
mod roll;
mod scale_down;
mod scale_up;
mod settings;
mod size;
mod step;
mod view;

#[cfg(test)]
pub(crate) mod tests;

use sha2::{Digest, Sha256};

use uuid::Uuid;

use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::observed::Observed;

use crate::validate::Desired;

pub(crate) use cause::Cause;
pub use gate::{Gate, GateKind};
pub(crate) use repair::cut_off;
pub use step::{Change, Operation, Outcome, Plan, PvcChange, PvcMark, PvcPatch, RoleLabel, Step, describe};
pub use view::View;
pub(crate) use view::majority;

/// The result of one class of steps.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Verdict {
    /// Nothing of this class is due.
    Idle,
    /// This step is due.
    Do(Step, Operation),
    /// Something is due but cannot be done yet.
    Wait(Gate, Option<Operation>),
}

impl Verdict {
    fn step(step: Step, kind: OperationType, ordinal: impl Into<Option<u32>>) -> Verdict {
        Verdict::Do(step, Operation { kind, ordinal: ordinal.into() })
    }

    fn wait(
        kind: GateKind,
        message: impl Into<String>,
        operation: OperationType,
        ordinal: impl Into<Option<u32>>,
    ) -> Verdict {
        Verdict::Wait(Gate::new(kind, message), Some(Operation { kind: operation, ordinal: ordinal.into() }))
    }
}

/// Id of a membership change. The same change planned again from the same version has the same id, so that a
/// retry after a crash needs no memory. docs: operator-rules.md, rule 2.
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
    let verdict = decide(&view);
    let leaving = match &verdict {
        Verdict::Do(Step::RemoveMember(change), _) => Some(change.member),
        _ => None,
    };
    let rolling = matches!(&verdict, Verdict::Do(Step::Evict { .. }, _));
    let budget = metadata::budget(&view, leaving, rolling);
    let rests = matches!(&verdict, Verdict::Wait(gate, _) if gate.forbids_writes());
    let pvcs = match &verdict {
        Verdict::Do(..) | Verdict::Wait(..) if mutant!(RetainLate) => Vec::new(),
        _ => pvcs::patches(&view, rests),
    };
    let size = held_size(&view, &verdict);
    let finalizer = pvcs::finalizer(&view);
    let plan = |step, gate, operation| Plan { size, budget, step, gate, operation, pvcs, finalizer };
    // Class 5: before a membership change or a restart, labels and budget must match the
    // state that it leaves.
    let tightened = if rests { None } else { metadata::due(&view, leaving, budget) };
    match (tightened, verdict) {
        (Some(step), Verdict::Do(_, operation)) => plan(Some(step), None, Some(operation)),
        (Some(step), Verdict::Wait(_, operation)) => plan(Some(step), None, operation),
        (Some(step), Verdict::Idle) => plan(Some(step), None, None),
        (None, Verdict::Idle) => plan(None, None, None),
        (None, Verdict::Wait(gate, operation)) => plan(None, Some(gate), operation),
        (None, Verdict::Do(step, operation)) => {
            let size = if let Step::Scale { to, .. } = &step { *to } else { size };
            Plan { size, ..plan(Some(step), None, Some(operation)) }
        }
    }
}

/// The size with which the set is written if the step does not change it. A new set is not first created
/// without pods. If someone else changed the size, it is only lowered as far as the last pod that has, or may
/// have, the disk of a configured member. docs: operator-rules.md, rule 4.
fn held_size(view: &View<'_>, verdict: &Verdict) -> u32 {
    let own = view.size();
    match verdict {
        _ if mutant!(PutBackBelowMembers) => return own,
        Verdict::Do(Step::Scale { to, .. }, _) if own == 0 => return *to,
        _ if own == 0 => return own,
        _ => {}
    }
    let standing = view.observed.set.as_ref().map_or(own, |set| set.replicas);
    let unsure = (own..standing).filter(|ordinal| view.may_hold(*ordinal).is_some()).max();
    own.max(size::floor(view)).max(unsure.map_or(0, |ordinal| ordinal + 1))
}

/// Evaluates the classes in their order; the first one that has something to do or to wait for decides.
fn decide(view: &View<'_>) -> Verdict {
    let mended = repair::verdict(view);
    match view.unless_rejected(bootstrap::verdict(view)) {
        Verdict::Idle => {}
        // Otherwise, a first pod with a bad image would block the formation forever.
        Verdict::Wait(gate, _) if gate.kind.is_about_members() && mended != Verdict::Idle => return mended,
        other => return other,
    }
    if mended != Verdict::Idle {
        return mended;
    }
    if let Some(gate) = view.no_quorum() {
        return leadership::without_a_leader(view, gate);
    }
    if let Some(gate) = view.change_pending() {
        return Verdict::Wait(gate, view.running_operation());
    }
    let classes: [fn(&View<'_>) -> Verdict; 8] = [
        replace::restore_voters,
        replace::under_way,
        replace::begin,
        leadership::verdict,
        settings::verdict,
        scale_down::verdict,
        roll::verdict,
        scale_up::verdict,
    ];
    let mut stuck: Option<(Gate, Option<Operation>)> = None;
    for class in classes {
        match view.unless_rejected(class(view)) {
            Verdict::Idle => {}
            Verdict::Wait(gate, operation)
                if stuck.is_none() && gate.yields(view.overdue(operation.as_ref())) =>
            {
                stuck = Some((gate, operation));
            }
            Verdict::Wait(..) if stuck.is_some() => {}
            // After a stuck class, only steps are allowed that do not reduce the number of healthy
            // voters. docs: rule 12.
            Verdict::Do(step, _) if stuck.is_some() && view.may_lower_voters(&step) => {}
            // The stuck operation stays recorded, so that its time continues to count until its gate opens.
            Verdict::Do(step, own) => {
                let recorded = stuck.and_then(|(_, operation)| operation).unwrap_or(own);
                return Verdict::Do(step, recorded);
            }
            other => return other,
        }
    }
    stuck.map_or(Verdict::Idle, |(gate, operation)| Verdict::Wait(gate, operation))
}
