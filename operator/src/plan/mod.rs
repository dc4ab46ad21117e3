//! Derives the single next step from the desired and the observed state. Pure: no client, no clock, no
//! randomness; its tests are data in, data out.
//!
//! The order of the classes of step is the order of docs: operator-rules.md, "Order of the plan":
//!
//! ```text
//!   - claims follow whenDeleted and grow, in every state, beside the step (claims)
//!   1 deleting, paused        status only            (form)
//!   2 recreate the set        at the size of rule 4  (form)
//!   3 adopt, wake, bootstrap                         (form)
//!   5 tighten labels, budget, marks on claims        (tighten)
//!   6 delete outdated broken pods, and pods whose nodes are gone (repair)
//!   7 no quorum: report and stop; a leader out of reach: have another one (lead)
//!   4 let a change that was proposed come into force
//!   - promote a learner while voters are missing     (replace)
//!   8 replace what is lost, empty or fenced          (replace)
//!   - hand leadership over when a person asks        (lead)
//!   - change the log's settings                      (settings)
//!   9 shrink, and clean up after it                  (shrink)
//!  10 roll                                           (roll)
//!  11 grow                                           (grow)
//! ```
//!
//! Class 4 needs a leader to ask, so it comes after 7. Each class returns [`Verdict::Idle`], a step, or the
//! reason why it waits. A class that has waited past its deadline gives way to the next ones (rule 12), and one
//! whose step the API server refuses does so at once (refused).

mod cause;
mod form;
mod gate;
mod grow;
mod lead;
mod pvcs;
mod rejections;
mod repair;
mod replace;
mod roll;
mod settings;
mod shrink;
mod tighten;
mod view;

#[cfg(test)]
pub(crate) mod tests;

use sha2::{Digest, Sha256};
use strum::IntoStaticStr;
use uuid::Uuid;

use crate::crd::OperationType;
use crate::names::{ClusterId, MemberId};
use crate::observation::Observed;
use crate::settings::Settings;
use crate::validate::Desired;

pub(crate) use cause::Cause;
pub use gate::{Gate, GateKind};
pub(crate) use repair::cut_off;
pub use view::View;
pub(crate) use view::majority;

/// The next action, and what to report about it.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// Replicas of the StatefulSet, which are applied before the step.
    pub size: u32,
    /// `minAvailable` of the disruption budget; `None` for no budget.
    pub budget: Option<u32>,
    /// The single next step; `None` if nothing is due or a gate is closed.
    pub step: Option<Step>,
    /// Why something is due but not done; `None` if there is no reason to wait.
    pub gate: Option<Gate>,
    /// The operation that this belongs to; if a class is stuck past its deadline, the stuck one.
    pub operation: Option<Operation>,
    /// Patches of PVCs, which are independent of the step and of each other.
    pub pvcs: Vec<PvcPatch>,
    /// Whether the PaxosCluster's finalizer must be added, or removed once the PVCs are patched; `None` if it is as it
    /// should be.
    pub finalizer: Option<bool>,
}

/// A change of one PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PvcPatch {
    /// The PVC's ordinal.
    pub ordinal: u32,
    /// Its UID.
    pub uid: String,
    /// The change.
    pub change: PvcChange,
}

/// Kinds of changes of a PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PvcChange {
    /// Whether the PVC is deleted with its PaxosCluster.
    Own(bool),
    /// The requested size, as a quantity.
    Resize(String),
    /// Its labels and annotations, as a merge patch of the metadata.
    Metadata(serde_json::Value),
}

/// The operation that a step belongs to, for the status and the Events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The kind.
    pub kind: OperationType,
    /// The ordinal that it affects.
    pub ordinal: Option<u32>,
}

/// A proposed change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Ordinal of the leader, which receives the request.
    pub via: u32,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The version of the configuration on which the change is based.
    pub version: u64,
    /// Id of the change, which is the same whenever it is planned from the same version: a repeat
    /// returns the original outcome.
    pub operation: Uuid,
    /// The affected member.
    pub member: MemberId,
    /// Its ordinal.
    pub ordinal: u32,
}

/// A step. Each reconcile carries out at most one.
#[derive(Clone, Debug, PartialEq, IntoStaticStr)]
pub enum Step {
    /// Changes the number of pods to [`Plan::size`].
    Scale {
        /// The old number; 0 if there is no StatefulSet.
        from: u32,
        /// The new number.
        to: u32,
    },
    /// Adopts the log that the disks name.
    Adopt {
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Records the first members before they are initialized.
    RecordBootstrap {
        /// Id of the new cluster.
        cluster: ClusterId,
        /// Its members and their ordinals.
        members: Vec<(u32, MemberId)>,
        /// The settings that some of them were told already; `None` for those of the spec.
        settings: Option<Settings>,
    },
    /// Initializes the first members.
    Initialize {
        /// The cluster's id.
        cluster: ClusterId,
        /// Its members and their ordinals. Every member gets the same list.
        members: Vec<(u32, MemberId)>,
        /// Ordinals that are not initialized yet.
        targets: Vec<u32>,
    },
    /// Records that the cluster is formed.
    ConfirmBootstrap,
    /// Updates labels, the budget and the marks on PVCs.
    Tighten {
        /// Pods whose role labels must change.
        labels: Vec<RoleLabel>,
        /// PVCs whose marks must change.
        marks: Vec<PvcMark>,
        /// Whether the budget must be written ([`Plan::budget`]).
        budget: bool,
    },
    /// Tells an empty member which cluster it will join.
    Join {
        /// The pod's ordinal.
        ordinal: u32,
        /// The cluster's id.
        cluster: ClusterId,
        /// Digest of its genesis.
        digest: Vec<u8>,
    },
    /// Adds a learner, a member without a vote.
    AddLearner(Change),
    /// Makes a learner a voter.
    Promote(Change),
    /// Removes a member.
    RemoveMember(Change),
    /// Changes the log's settings.
    ChangeSettings {
        /// Ordinal of the leader, which receives the request.
        via: u32,
        /// The cluster's id.
        cluster: ClusterId,
        /// The version of the settings on which the change is based.
        version: u64,
        /// The new settings.
        settings: Settings,
    },
    /// Transfers leadership.
    TransferLeader {
        /// Ordinal of the current leader.
        from: u32,
        /// Ordinal of the new leader.
        to: u32,
        /// Its member id.
        member: MemberId,
        /// The cluster's id.
        cluster: ClusterId,
    },
    /// Has a member ask for the leadership of one that the operator cannot reach.
    TakeLeadership {
        /// Ordinal of the new leader.
        ordinal: u32,
        /// Its member id.
        member: MemberId,
        /// The cluster's id.
        cluster: ClusterId,
        /// The member that leads now.
        from: MemberId,
    },
    /// Makes a member that has no place in the log start again with an empty disk and a new id.
    Renew {
        /// The pod's ordinal.
        ordinal: u32,
        /// The id that it gives up.
        member: MemberId,
        /// The log that it belongs to, if a recovery has replaced that one.
        left: Option<ClusterId>,
    },
    /// Deletes a pod that does not work, or whose disk is gone.
    DeletePod {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
        /// Whether to skip the grace period. Only if its member is already removed.
        force: bool,
    },
    /// Restarts a healthy pod, if the budget allows it.
    Evict {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
    },
    /// Deletes the PVC of a removed member.
    DeleteClaim {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
        /// Its resourceVersion.
        version: String,
    },
    /// Keeps the PVC of a removed member and labels it.
    RetireClaim {
        /// Its ordinal.
        ordinal: u32,
        /// Its UID.
        uid: String,
        /// Its resourceVersion.
        version: String,
        /// The removed member.
        member: MemberId,
    },
}

/// A role label that must be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleLabel {
    /// The pod's ordinal.
    pub ordinal: u32,
    /// Its UID.
    pub uid: String,
    /// `voter`, `learner` or `none`.
    pub role: &'static str,
    /// Whether the disruption budget counts it.
    pub counted: bool,
}

/// The ids that a PVC must name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PvcMark {
    /// The PVC's ordinal.
    pub ordinal: u32,
    /// Its UID.
    pub uid: String,
    /// The member on its disk.
    pub member: MemberId,
    /// The cluster on its disk; `None` removes the annotation.
    pub cluster: Option<ClusterId>,
}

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
    let budget = tighten::budget(&view, leaving, rolling);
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
    let tightened = if rests { None } else { tighten::due(&view, leaving, budget) };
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
    own.max(form::floor(view)).max(unsure.map_or(0, |ordinal| ordinal + 1))
}

/// Evaluates the classes in their order; the first one that has something to do or to wait for decides.
fn decide(view: &View<'_>) -> Verdict {
    let mended = repair::verdict(view);
    match view.unless_rejected(form::verdict(view)) {
        Verdict::Idle => {}
        // Otherwise, a first pod with a bad image would block the formation forever.
        Verdict::Wait(gate, _) if gate.kind.is_about_members() && mended != Verdict::Idle => return mended,
        other => return other,
    }
    if mended != Verdict::Idle {
        return mended;
    }
    if let Some(gate) = view.no_quorum() {
        return lead::without_a_leader(view, gate);
    }
    if let Some(gate) = view.change_pending() {
        return Verdict::Wait(gate, view.running_operation());
    }
    let classes: [fn(&View<'_>) -> Verdict; 8] = [
        replace::restore_voters,
        replace::under_way,
        replace::begin,
        lead::verdict,
        settings::verdict,
        shrink::verdict,
        roll::verdict,
        grow::verdict,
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
