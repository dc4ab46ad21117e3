//! Storage migration: moves a log to another storage class, or to smaller volumes.
//!
//! ```text
//! recreate the StatefulSet -> add a spare voter -> replace each member in turn -> remove the spare
//! ```
//!
//! A pod has one PVC name, so a member's old volume must go before its new one can exist. The spare stands in meanwhile: the
//! log never has fewer complete copies than the spec asks for, even if that is one. The other phases add and remove the
//! spare, because [`crate::validate::Desired::replicas`] includes it. docs: design/operator-rules.md, "Storage migration".

use super::{BlockerKind, Decision, Operation, Step, View, departure, size};
use crate::build::claims;
use crate::crd::OperationType;
use crate::model::names::{MAX_MEMBERS, MIN_REDUNDANT_VOTERS};
use crate::model::observation::ObservedPvc;
use crate::validate::Part;

const KIND: OperationType = OperationType::Replace;

/// The share of a smaller volume that the data may take when a migration begins. The rest is for the reserve and for growth.
const MAX_USAGE_PERCENT_TO_BEGIN: u64 = 60;
/// The share at which a migration is abandoned. It is higher, so that a log near the limit does not begin and end in turns.
const MAX_USAGE_PERCENT_TO_CONTINUE: u64 = 75;

/// Whether the log's data fits the volumes of the spec.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit {
    Fits,
    TooLarge,
    /// No member has reported its size.
    Unknown,
}

/// Gives the StatefulSet the claim templates of the spec, and then deletes the PVCs that wait for a volume of the old kind.
/// Neither step touches data, so neither needs a log.
pub(super) fn update_claims(view: &View<'_>) -> Decision {
    let observed = view.observed;
    let is_held = observed.deleting || view.desired.spec.paused || view.desired.is_invalid(Part::Storage);
    if is_held || view.staying_set().is_none() {
        return Decision::Idle;
    }
    if has_current_templates(view) {
        let deletions = observed.unbound_pvcs.iter().map(|pvc| Step::DeleteUnboundPvc(pvc.clone()));
        return view
            .first_actionable(deletions.map(|step| Decision::step(step, OperationType::Repair, None)));
    }
    // The StatefulSet would not be created again.
    if size::has_errors(view) || view.desired.is_invalid(Part::Template) {
        return Decision::Idle;
    }
    // The new StatefulSet gets the pod template of the spec, and knows no last good revision. So a rollout comes first,
    // unless it may be waiting for a volume.
    let is_rolled_out = observed.pods.keys().all(|ordinal| view.is_outdated(*ordinal) == Some(false));
    let is_frozen = observed.awaits_rollout_slot || observed.template_rejected;
    let is_safe = !is_frozen && (is_rolled_out || is_rollout_awaiting_volume(view)) && fit(view) == Fit::Fits;
    // A hibernated log cannot tell whether it fits a smaller size, which thus waits.
    let is_hibernated = view.size() == 0 && observed.pods.is_empty();
    let is_due = match view.desired.awaits_claims {
        true => is_hibernated || (fit(view) == Fit::Fits && can_change_claims(view)),
        false => is_safe || (is_hibernated && fit(view) == Fit::Fits),
    };
    if is_due {
        return view.wait_if_rejected(Decision::step(Step::RecreateSet, OperationType::Configure, None));
    }
    Decision::Idle
}

/// Whether the StatefulSet may get other claims now. While a pod lacks one of them, Kubernetes may create no pod with a higher
/// ordinal, so a new claim waits until every member works. docs: design/operator-rules.md, "Storage migration".
fn can_change_claims(view: &View<'_>) -> bool {
    let wanted = claims::names(&view.desired.spec.volume_claim_templates);
    let is_added = view.observed.pods.values().any(|pod| !wanted.is_subset(&pod.claims));
    let works = |ordinal| has_healthy_member(view, ordinal);
    !is_added
        || !view.is_bootstrapped()
        || (view.size() == view.desired.replicas && (0..view.size()).all(works))
}

/// Whether an unbound PVC may be what holds up a rollout. That of an additional pod does not, if enough voters run.
fn is_rollout_awaiting_volume(view: &View<'_>) -> bool {
    let observed = view.observed;
    // A canary that has a node has its volume too, so the release itself is what holds up the rollout.
    let has_scheduled_canary =
        observed.pods.iter().any(|(ordinal, pod)| pod.node.is_some() && view.is_canary(*ordinal));
    if has_scheduled_canary && view.is_rollout_halted() {
        return false;
    }
    let is_redundant = view.leader.is_some() && view.voters().len() >= MIN_REDUNDANT_VOTERS as usize;
    observed.unbound_pvcs.iter().any(|pvc| !is_redundant || view.has_voter_at(pvc.ordinal))
}

/// Removes the next member with an old volume. The replacement phase then deletes its PVC, and admits its successor.
pub(super) fn decide(view: &View<'_>) -> Decision {
    if view.desired.awaits_claims {
        let why = "spec.volumeClaimTemplates and spec.template are applied when every member is healthy";
        return Decision::wait(BlockerKind::MembersNotReady, why, OperationType::Configure, None);
    }
    let wait = |why: String| {
        Decision::wait(BlockerKind::MembersNotReady, format!("storage migration: {why}"), KIND, None)
    };
    let is_departing = |ordinal: u32| {
        view.members_at(ordinal).into_iter().any(|member| view.is_departing_learner(member, ordinal))
    };
    // A departure that has begun is completed first. The leader is last, so that leadership moves only once.
    let order =
        |&ordinal: &u32| (!is_departing(ordinal), view.is_leader_at(ordinal), !has_begun(view, ordinal));
    let next = view.ordinals_to_migrate().into_iter().min_by_key(order);
    let ordinal = match next {
        Some(ordinal) if view.migration_obstacle().is_none() => ordinal,
        _ if view.desired.has_spare => {
            return wait("the spare member stays until all others are healthy".into());
        }
        _ => return Decision::Idle,
    };
    if !has_current_templates(view) || fit(view) == Fit::Unknown {
        return wait(
            "it begins when all pods have the newest revision, and the size of the data is known".into(),
        );
    }
    let is_spare_voting = view.desired.has_spare && (view.has_all_voters() || is_departing(ordinal));
    inject!(MigrationWithoutSpare, is_spare_voting = true);
    if !is_spare_voting {
        return wait("a spare member is added first".into());
    }
    for other in (0..view.desired.replicas).filter(|other| *other != ordinal) {
        if let Some(why) = why_not_a_substitute(view, other, ordinal) {
            return wait(why);
        }
    }
    match view.observed.reports.get(&ordinal) {
        Some(report) if view.is_configured(report.member) => {
            departure::remove(view, report.member, ordinal, KIND)
        }
        // Its pod was stopped, so that its application could finish first.
        None if has_begun(view, ordinal)
            && let [member] = view.members_at(ordinal)[..] =>
        {
            departure::remove(view, member, ordinal, KIND)
        }
        _ => wait(view.not_ready_reason(ordinal)),
    }
}

fn has_begun(view: &View<'_>, ordinal: u32) -> bool {
    view.running_operation() == Some(Operation { kind: KIND, ordinal: Some(ordinal) })
}

/// Continues a departure that has begun. Other phases would wait for its stopped pod to return, and so it would begin again.
pub(super) fn resume(view: &View<'_>) -> Decision {
    let Some(running @ Operation { kind: KIND, ordinal: Some(_) }) = view.running_operation() else {
        return Decision::Idle;
    };
    let decision = decide(view);
    let continues = match &decision {
        Decision::Do(_, operation) => *operation == running,
        Decision::Wait(blocker, operation) => {
            blocker.kind == BlockerKind::PodsStopping && *operation == Some(running)
        }
        Decision::Idle => false,
    };
    if continues { decision } else { Decision::Idle }
}

/// Why the pod at `ordinal` cannot yet stand in for the one at `leaving`.
fn why_not_a_substitute(view: &View<'_>, ordinal: u32, leaving: u32) -> Option<String> {
    // An application that is starting is waited for, so that its pods are not all down at once. One that crashes is not.
    let is_settled = view.observed.pods.get(&ordinal).is_some_and(|pod| pod.ready || pod.failure.is_some());
    if !has_healthy_member(view, ordinal) || !is_settled {
        return Some(view.not_ready_reason(ordinal));
    }
    // A member whose pod was stopped reports nothing. Its files were compared before its departure began.
    if !view.has_files_of(ordinal, leaving).unwrap_or_else(|| has_begun(view, leaving)) {
        let pod = view.desired.name.pod(ordinal);
        return Some(format!("{pod} has yet to report all history files and checkpoints"));
    }
    None
}

fn has_healthy_member(view: &View<'_>, ordinal: u32) -> bool {
    let Some(report) = view.observed.reports.get(&ordinal) else { return false };
    view.is_configured(report.member) && view.is_healthy(report.member) && !view.is_pvc_terminating(ordinal)
}

fn has_current_templates(view: &View<'_>) -> bool {
    let Some(set) = view.staying_set() else { return false };
    set.pvc_template.as_ref().is_none_or(|live| !claims::are_templates_outdated(view.desired, live))
}

fn needs_migration(pvc: &ObservedPvc) -> bool {
    pvc.storage_change.is_some() && pvc.volume.is_some() && !pvc.deleting
}

fn fit(view: &View<'_>) -> Fit {
    let size = view.volume_bytes();
    // Any volume of a hibernated log may stay when it wakes.
    let staying = if view.desired.replicas == 0 { MAX_MEMBERS } else { view.desired.permanent_replicas() };
    let is_shrinking =
        view.observed.pvcs.range(..staying).any(|(_, pvc)| needs_migration(pvc) && pvc.requested > size);
    if !is_shrinking || view.cluster.is_none() {
        return Fit::Fits;
    }
    let percent =
        if view.desired.has_spare { MAX_USAGE_PERCENT_TO_CONTINUE } else { MAX_USAGE_PERCENT_TO_BEGIN };
    match view.observed.volumes.values().map(|volume| volume.data_bytes).max() {
        Some(data) if data <= size / 100 * percent => Fit::Fits,
        Some(_) => Fit::TooLarge,
        None => Fit::Unknown,
    }
}

impl View<'_> {
    /// The ordinals that stay, and whose volumes cannot follow an edit of `spec.storage`.
    pub(crate) fn ordinals_to_migrate(&self) -> Vec<u32> {
        let staying = self.observed.pvcs.range(..self.desired.permanent_replicas());
        let outdated = staying.filter(|(_, pvc)| needs_migration(pvc));
        outdated.map(|(ordinal, _)| *ordinal).collect()
    }

    /// Why a migration that is due needs another edit of the spec.
    pub(crate) fn migration_obstacle(&self) -> Option<String> {
        if self.desired.permanent_replicas() == MAX_MEMBERS && !self.ordinals_to_migrate().is_empty() {
            return Some(format!(
                "spec.storage: moving to other volumes needs a spare member: lower spec.replicas below {MAX_MEMBERS}"
            ));
        }
        (fit(self) == Fit::TooLarge).then(|| {
            format!(
                "spec.storage.size is {}, and the log would take over {MAX_USAGE_PERCENT_TO_BEGIN}% of that, so the volumes \
                 stay: raise the size, or lower the retention",
                self.desired.spec.storage.size
            )
        })
    }

    /// The next value of `status.migratingStorage`. It is recorded, because nothing else shows that the spare is still needed
    /// between the deletion of the last old volume and the vote of its successor.
    pub(crate) fn needs_spare(&self) -> bool {
        let is_due = !self.ordinals_to_migrate().is_empty() && self.migration_obstacle().is_none();
        if !self.observed.status.migrating_storage {
            return is_due && self.leader.is_some() && has_current_templates(self) && fit(self) == Fit::Fits;
        }
        let permanent = self.desired.permanent_replicas();
        let voters = (0..permanent).filter(|ordinal| self.has_voter_at(*ordinal)).count();
        let voters = u32::try_from(voters).unwrap_or(u32::MAX);
        // A hibernated log cannot show that its members are healthy, so its migration stays open.
        let is_complete = permanent > 0
            && (0..permanent).all(|ordinal| has_healthy_member(self, ordinal))
            && voters + u32::from(self.desired.has_spare) >= self.desired.voters();
        is_due || !is_complete
    }
}
