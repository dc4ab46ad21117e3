//! Steps that wait because the API server rejects a write to one pod or PVC, or a size. All other steps continue.
//! docs: design/operator-rules.md, "Rejected writes".

use crate::model::observation::Write;

use super::{Blocker, BlockerKind, Decision, Step, View};

impl Step {
    /// The write to the API server that this step consists of, if it is one.
    pub(crate) fn write(&self) -> Option<Write> {
        match self {
            Step::DeletePod { ordinal, .. } | Step::Evict { ordinal, .. } | Step::StopPod { ordinal, .. } => {
                Some(Write::Stop(*ordinal))
            }
            Step::DeletePvc { ordinal, .. } | Step::RetirePvc { ordinal, .. } => Some(Write::Pvc(*ordinal)),
            Step::SetFallback { .. } => Some(Write::Fallback),
            Step::DeleteUnboundPvc(pvc) => Some(Write::Pvc(pvc.ordinal)),
            Step::RecreateSet => Some(Write::Recreate),
            _ => None,
        }
    }
}

impl View<'_> {
    /// Whether the API server has rejected this write recently.
    pub(super) fn is_rejected(&self, write: Write) -> bool {
        inject!(RejectedStepRepeated, return false);
        self.observed.rejected.contains_key(&write)
    }

    /// Turns a step into a wait if it needs a write that is rejected.
    pub(super) fn wait_if_rejected(&self, decision: Decision) -> Decision {
        let Decision::Do(step, operation) = &decision else { return decision };
        let needs = |write: Write| match write {
            Write::Pvc(ordinal) => self.relies_on_pvc(step, ordinal),
            // The disk is deleted with its pod, and must not get another member meanwhile.
            Write::Stop(ordinal) if self.is_pvc_terminating(ordinal) => self.relies_on_pvc(step, ordinal),
            Write::Stop(_) | Write::Recreate => step.write() == Some(write),
            Write::Label(ordinal) => self.relies_on_label(step, ordinal),
            // The pod would come back with the revision that it has.
            Write::Fallback => self.has_fallback() && self.restarts_outdated_pod(step),
            Write::Size => matches!(step, Step::Scale { .. }),
        };
        for (write, why) in &self.observed.rejected {
            if self.is_rejected(*write) && needs(*write) {
                return Decision::Wait(Blocker::new(BlockerKind::Rejected, why), Some(operation.clone()));
            }
        }
        decision
    }

    /// Whether a step would remove a voter whose pod the budget still counts, while the budget cannot be raised to
    /// compensate.
    fn relies_on_label(&self, step: &Step, ordinal: u32) -> bool {
        let observed = self.observed;
        let counts = observed.budget.is_some()
            && observed.pods.get(&ordinal).is_some_and(|pod| pod.counted && pod.ready);
        counts
            && observed.budget_rejected
            && matches!(step, Step::RemoveMember(change) | Step::DemoteVoter(change) if change.ordinal == ordinal)
    }

    /// Whether a step is safe only once the PVC of an ordinal is up to date. While a pod is unreachable, the annotations on
    /// its PVC say whose disk it is: with stale ones, a voter's disk could be deleted as that of a removed member.
    fn relies_on_pvc(&self, step: &Step, pvc: u32) -> bool {
        match step {
            Step::RecordBootstrap { .. }
            | Step::Initialize { .. }
            | Step::RecordRestore { .. }
            | Step::Restore(_) => true,
            // Hibernation keeps every disk.
            Step::Scale { from, to } => *to > 0 && (*to..*from).contains(&pvc),
            Step::AddLearner(change)
            | Step::Promote(change)
            | Step::DemoteVoter(change)
            | Step::RemoveMember(change) => {
                let annotated = self.observed.pvcs.get(&pvc).and_then(|claim| claim.member);
                change.ordinal == pvc || annotated == Some(change.member)
            }
            Step::Join { ordinal, .. }
            | Step::Renew { ordinal, .. }
            | Step::DeletePod { ordinal, .. }
            | Step::Evict { ordinal, .. }
            | Step::StopPod { ordinal, .. }
            | Step::DeletePvc { ordinal, .. }
            | Step::RetirePvc { ordinal, .. } => *ordinal == pvc,
            Step::DeleteUnboundPvc(unbound) => unbound.ordinal == pvc,
            Step::Adopt { .. }
            | Step::JoinLog { .. }
            | Step::RecordSites
            | Step::PromoteSite { .. }
            | Step::DemoteDroppedVoter(..)
            | Step::RemoveDroppedMember(..)
            | Step::RecreateSet
            | Step::CancelRestore
            | Step::CompleteRestore { .. }
            | Step::ConfirmBootstrap
            | Step::SyncMetadata { .. }
            | Step::SetFallback { .. }
            | Step::SetTiering { .. }
            | Step::ReturnLeadership { .. }
            | Step::ChangeSettings { .. }
            | Step::TransferLeader { .. }
            | Step::TakeLeadership { .. } => false,
        }
    }

    /// The first decision that is not idle. Rejected steps come last, so one pod or PVC does not block the others.
    pub(super) fn first_actionable(&self, decisions: impl IntoIterator<Item = Decision>) -> Decision {
        let mut first_rejected = None;
        for decision in decisions {
            let decision = self.wait_if_rejected(decision);
            if decision.is_rejected() {
                first_rejected.get_or_insert(decision);
            } else if decision != Decision::Idle {
                return decision;
            }
        }
        first_rejected.unwrap_or(Decision::Idle)
    }
}

impl Decision {
    /// Whether it waits for a write that is rejected.
    pub(super) fn is_rejected(&self) -> bool {
        matches!(self, Decision::Wait(blocker, _) if blocker.kind == BlockerKind::Rejected)
    }
}
