//! The API server rejects a write to one pod or PVC. docs: design/operator-rules.md, "Rejected writes".

use k8s_openapi::jiff::SignedDuration;

use super::fixture::Fixture;
use crate::crd::OperationType;
use crate::model::observation::{FailureKind, Write};
use crate::plan::Outcome;
use crate::plan::{BlockerKind, Step};
use crate::status;

fn with_rejected_writes(members: u32, writes: &[Write]) -> Fixture {
    let mut f = Fixture::formed(members);
    f.observed.rejected.extend(writes.iter().map(|write| (*write, "a policy forbids it".to_owned())));
    f
}

/// A rejected size is not planned again until the rejection expires.
#[test]
fn rejected_size_is_not_planned_again() {
    let mut f = with_rejected_writes(3, &[Write::Size]);
    f.set_replicas(5);
    let plan = f.next_plan();
    assert_eq!((plan.size, plan.blocker.map(|blocker| blocker.kind)), (3, Some(BlockerKind::Rejected)));
}

/// A single voter is rolled alone if the cluster cannot scale up.
#[test]
fn rejected_size_does_not_block_a_roll() {
    let mut f = with_rejected_writes(1, &[Write::Size]);
    f.set_replicas(3);
    f.new_revision("r2");
    assert_eq!(f.step(), "evict 0");
}

#[test]
fn rejected_label_does_not_block_a_promotion() {
    let mut f = Fixture::with_learner();
    f.observed.rejected.insert(Write::Label(3), String::new());
    assert_eq!((f.step().as_str(), f.pod(3).role.clone()), ("promote 3", None));
}

/// Otherwise a drain could take one of the two voters that are left.
#[test]
fn budget_compensates_for_a_rejected_label() {
    let mut f = with_rejected_writes(3, &[Write::Label(2)]);
    f.partition(2);
    f.next_plan();
    assert_eq!((f.observed.pods[&2].counted, f.observed.budget), (true, Some(3)));
    f.observed.rejected.clear();
    f.next_plan();
    assert_eq!((f.observed.pods[&2].counted, f.observed.budget), (false, Some(2)));
}

#[test]
fn budget_is_not_lowered_while_the_leader_is_unreachable() {
    let mut f = with_rejected_writes(3, &[Write::Label(2)]);
    f.partition(2);
    f.next_plan();
    f.isolate_leader_from_operator(0, false);
    assert_eq!(f.plan().budget, Some(3));
}

#[test]
fn voter_stays_if_neither_its_label_nor_the_budget_can_be_written() {
    let mut f = with_rejected_writes(5, &[Write::Label(4)]);
    f.set_replicas(4);
    f.observed.budget_rejected = true;
    assert_eq!(f.blocker(), Some(BlockerKind::Rejected));
    f.observed.budget_rejected = false;
    assert!(matches!(f.next_plan().step, Some(Step::RemoveMember(_))));
    assert_eq!(f.observed.budget, Some(4));
}

#[test]
fn log_hibernates_although_a_pvc_is_rejected() {
    let mut f = with_rejected_writes(3, &[Write::Pvc(1)]);
    f.set_replicas(0);
    assert_eq!(f.next_plan().step, Some(Step::Scale { from: 3, to: 0 }));
}

#[test]
fn rejected_pvc_deletion_blocks_no_other_replacement() {
    let mut f = Fixture::formed(5);
    f.observed.replace.insert(f.observed.reports[&1].member);
    f.make_unreachable(1);
    f.remove_from_config(1);
    f.start_operation(OperationType::Replace, 1, 0);
    assert_eq!(f.step(), "delete pvc 1");
    f.observed.rejected.insert(Write::Pvc(1), String::new());
    f.wipe_disk(3);
    assert_eq!(f.step(), "remove 3");
}

#[test]
fn rejected_pvc_deletion_blocks_no_scale_down_or_roll() {
    for (wanted, step) in [(3, "remove 3"), (4, "evict 3")] {
        let mut f = Fixture::formed(5);
        f.set_replicas(wanted);
        f.new_revision("r2");
        f.remove_from_config(4);
        f.scale(4);
        assert_eq!(f.step(), "delete pvc 4");
        f.observed.rejected.insert(Write::Pvc(4), String::new());
        assert_eq!(f.step(), step);
    }
}

#[test]
fn rejected_pvc_annotation_blocks_only_its_own_member() {
    let mut f = with_rejected_writes(5, &[Write::Pvc(1)]);
    f.remove_from_config(1);
    f.wipe_disk(1);
    assert_eq!(f.blocker(), Some(BlockerKind::Rejected));
    f.wipe_disk(3);
    assert_eq!(f.step(), "remove 3");
    f.remove_from_config(3);
    assert_eq!(f.step(), "join 3");
}

/// The PVC would then name a removed member, and would be deleted as soon as its pod is unreachable.
#[test]
fn member_is_not_removed_while_the_pvc_of_another_one_names_it() {
    let mut f = with_rejected_writes(5, &[Write::Pvc(1)]);
    f.pvc(1).member = Some(f.observed.reports[&4].member);
    f.set_replicas(4);
    assert_eq!(f.blocker(), Some(BlockerKind::Rejected));
}

#[test]
fn rejected_pod_deletion_blocks_no_replacement() {
    let mut f = with_rejected_writes(5, &[Write::Stop(4)]);
    f.fail_pod(4, FailureKind::Unschedulable);
    f.new_revision("r2");
    f.wipe_disk(2);
    assert_eq!(f.step(), "remove 2");

    // The rejection expires and the deletion is rejected again: the replacement keeps its record.
    f.start_operation(OperationType::Replace, 2, 0);
    f.observed.rejected.clear();
    let status = status::compose(&f.desired, &f.observed, &f.plan(), &Outcome::Deferred, &[]);
    assert_eq!(status.operation, f.observed.status.operation);
}

#[test]
fn rejected_eviction_does_not_block_a_scale_up() {
    let mut f = with_rejected_writes(3, &[Write::Stop(2)]);
    f.new_revision("r2");
    f.set_replicas(5);
    assert_eq!(f.step(), "scale 4");
}

/// Rule 12. A budget may never allow the eviction: someone else's, or one that lacks the label of a voter.
#[test]
fn overdue_eviction_yields_to_a_scale_up() {
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    f.set_replicas(4);
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::Evict { .. })), "{plan:?}");
    let outcome = Outcome::Blocked(String::new());
    f.observed.status.operation = status::compose(&f.desired, &f.observed, &plan, &outcome, &[]).operation;
    f.observed.now += SignedDuration::from_secs(f.desired.deadline_seconds + 1);
    assert_eq!(f.next_plan().step, Some(Step::Scale { from: 3, to: 4 }));
    f.set_replicas(3);
    assert_eq!(f.next_plan().step, plan.step);
}
