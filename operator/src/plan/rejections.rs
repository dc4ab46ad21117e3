//! Steps that wait because the API server rejects a write to one pod or PVC, or a size. All other steps continue.
//! docs: decisions/0100.

use crate::model::observed::Write;

use super::{Gate, GateKind, Step, Verdict, View};

impl Step {
    /// The write to a pod or a PVC that this step consists of, if it is one.
    pub(crate) fn write(&self) -> Option<Write> {
        match self {
            Step::DeletePod { ordinal, .. } | Step::Evict { ordinal, .. } => Some(Write::Stop(*ordinal)),
            Step::DeleteClaim { ordinal, .. } | Step::RetireClaim { ordinal, .. } => {
                Some(Write::Pvc(*ordinal))
            }
            _ => None,
        }
    }
}

impl View<'_> {
    /// Whether the API server has rejected this write lately.
    pub(super) fn is_rejected(&self, write: Write) -> bool {
        self.observed.rejected.contains_key(&write) && !mutant!(RefusedStepRepeated)
    }

    /// Turns a step into a wait if it needs a write that is rejected.
    pub(super) fn unless_rejected(&self, verdict: Verdict) -> Verdict {
        let Verdict::Do(step, operation) = &verdict else { return verdict };
        let needs = |write: Write| match write {
            Write::Pvc(ordinal) => self.relies_on_pvc(step, ordinal),
            // The disk goes with its pod, and must not get another member meanwhile.
            Write::Stop(ordinal) if self.is_pvc_terminating(ordinal) => self.relies_on_pvc(step, ordinal),
            Write::Stop(_) => step.write() == Some(write),
            Write::Label(ordinal) => self.relies_on_label(step, ordinal),
            Write::Size => matches!(step, Step::Scale { .. }),
        };
        match self.observed.rejected.iter().find(|(write, _)| self.is_rejected(**write) && needs(**write)) {
            Some((_, why)) => Verdict::Wait(Gate::new(GateKind::Refused, why), Some(operation.clone())),
            None => verdict,
        }
    }

    /// Whether a step would leave a pod without a vote in a budget that cannot make up for it.
    fn relies_on_label(&self, step: &Step, ordinal: u32) -> bool {
        let o = self.observed;
        let counts = o.budget.is_some() && o.pods.get(&ordinal).is_some_and(|pod| pod.counted && pod.ready);
        counts && o.budget_rejected && matches!(step, Step::RemoveMember(change) if change.ordinal == ordinal)
    }

    /// Whether a step is safe only once the PVC of an ordinal is as planned. While a pod is silent, the mark on its PVC
    /// says whose disk it is: with an old mark, the disk of a voter could be deleted as that of a removed member.
    fn relies_on_pvc(&self, step: &Step, pvc: u32) -> bool {
        match step {
            Step::RecordBootstrap { .. } | Step::Initialize { .. } => true,
            // Hibernation keeps every disk.
            Step::Scale { from, to } => *to > 0 && (*to..*from).contains(&pvc),
            Step::AddLearner(change) | Step::Promote(change) | Step::RemoveMember(change) => {
                let marked = self.observed.pvcs.get(&pvc).and_then(|c| c.member);
                change.ordinal == pvc || marked == Some(change.member)
            }
            Step::Join { ordinal, .. }
            | Step::Renew { ordinal, .. }
            | Step::DeletePod { ordinal, .. }
            | Step::Evict { ordinal, .. }
            | Step::DeleteClaim { ordinal, .. }
            | Step::RetireClaim { ordinal, .. } => *ordinal == pvc,
            Step::Adopt { .. }
            | Step::ConfirmBootstrap
            | Step::Tighten { .. }
            | Step::ChangeSettings { .. }
            | Step::TransferLeader { .. }
            | Step::TakeLeadership { .. } => false,
        }
    }

    /// The first verdict that has something to do or to wait for. Refused steps come last, so that one pod or PVC does not
    /// hold up the others.
    pub(super) fn first_of(&self, verdicts: impl IntoIterator<Item = Verdict>) -> Verdict {
        let due = verdicts.into_iter().filter(|verdict| *verdict != Verdict::Idle);
        due.map(|verdict| self.unless_rejected(verdict))
            .min_by_key(Verdict::is_rejected)
            .unwrap_or(Verdict::Idle)
    }
}

impl Verdict {
    /// Whether it waits for a write that is rejected.
    pub(super) fn is_rejected(&self) -> bool {
        matches!(self, Verdict::Wait(gate, _) if gate.kind == GateKind::Refused)
    }
}
