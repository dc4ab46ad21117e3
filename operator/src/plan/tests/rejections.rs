//! The API server rejects a write to one pod or PVC. docs: decisions/0100.

use k8s_openapi::jiff::SignedDuration;

use super::fixture::Fixture;
use crate::crd::OperationType;
use crate::model::observed::{FailureKind, Write};
use crate::plan::Outcome;
use crate::plan::{BlockerKind, Step};
use crate::status;

fn rejecting(members: u32, writes: &[Write]) -> Fixture {
    let mut fixture = Fixture::formed(members);
    fixture.observed.rejected.extend(writes.iter().map(|write| (*write, "a policy forbids it".to_owned())));
    fixture
}

/// A rejected size is not planned again until the rejection expires.
#[test]
fn rejected_size_is_not_planned_again() {
    let mut fixture = rejecting(3, &[Write::Size]);
    fixture.set_replicas(5);
    let plan = fixture.next();
    assert_eq!((plan.size, plan.blocker.map(|blocker| blocker.kind)), (3, Some(BlockerKind::Refused)));
}

/// A single voter is rolled alone if the cluster cannot scale up.
#[test]
fn rejected_size_does_not_block_a_roll() {
    let mut fixture = rejecting(1, &[Write::Size]);
    fixture.set_replicas(3);
    fixture.new_revision("r2");
    assert_eq!(fixture.step(), "evict 0");
}

#[test]
fn rejected_label_does_not_block_a_promotion() {
    let mut fixture = Fixture::with_learner();
    fixture.observed.rejected.insert(Write::Label(3), String::new());
    assert_eq!((fixture.step().as_str(), fixture.pod(3).role.clone()), ("promote 3", None));
}

/// Otherwise a drain could take one of the two voters that are left.
#[test]
fn budget_compensates_for_a_rejected_label() {
    let mut fixture = rejecting(3, &[Write::Label(2)]);
    fixture.partition(2);
    fixture.next();
    assert_eq!((fixture.observed.pods[&2].counted, fixture.observed.budget), (true, Some(3)));
    fixture.observed.rejected.clear();
    fixture.next();
    assert_eq!((fixture.observed.pods[&2].counted, fixture.observed.budget), (false, Some(2)));
}

#[test]
fn budget_is_not_lowered_while_the_leader_is_unreachable() {
    let mut fixture = rejecting(3, &[Write::Label(2)]);
    fixture.partition(2);
    fixture.next();
    fixture.isolate_leader_from_operator(0, false);
    assert_eq!(fixture.plan().budget, Some(3));
}

#[test]
fn voter_stays_if_neither_its_label_nor_the_budget_can_be_written() {
    let mut fixture = rejecting(5, &[Write::Label(4)]);
    fixture.set_replicas(4);
    fixture.observed.budget_rejected = true;
    assert_eq!(fixture.blocker(), Some(BlockerKind::Refused));
    fixture.observed.budget_rejected = false;
    assert!(matches!(fixture.next().step, Some(Step::RemoveMember(_))));
    assert_eq!(fixture.observed.budget, Some(4));
}

#[test]
fn log_hibernates_although_a_pvc_is_rejected() {
    let mut fixture = rejecting(3, &[Write::Pvc(1)]);
    fixture.set_replicas(0);
    assert_eq!(fixture.next().step, Some(Step::Scale { from: 3, to: 0 }));
}

#[test]
fn rejected_pvc_deletion_blocks_no_other_replacement() {
    let mut fixture = Fixture::formed(5);
    fixture.observed.replace.insert(fixture.observed.reports[&1].member);
    fixture.make_unreachable(1);
    fixture.deconfigure(1);
    fixture.start_operation(OperationType::Replace, 1, 0);
    assert_eq!(fixture.step(), "delete pvc 1");
    fixture.observed.rejected.insert(Write::Pvc(1), String::new());
    fixture.wipe(3);
    assert_eq!(fixture.step(), "remove 3");
}

#[test]
fn rejected_pvc_deletion_blocks_no_scale_down_or_roll() {
    for (wanted, step) in [(3, "remove 3"), (4, "evict 3")] {
        let mut fixture = Fixture::formed(5);
        fixture.set_replicas(wanted);
        fixture.new_revision("r2");
        fixture.deconfigure(4);
        fixture.scale(4);
        assert_eq!(fixture.step(), "delete pvc 4");
        fixture.observed.rejected.insert(Write::Pvc(4), String::new());
        assert_eq!(fixture.step(), step);
    }
}

#[test]
fn rejected_pvc_annotation_blocks_only_its_own_member() {
    let mut fixture = rejecting(5, &[Write::Pvc(1)]);
    fixture.deconfigure(1);
    fixture.wipe(1);
    assert_eq!(fixture.blocker(), Some(BlockerKind::Refused));
    fixture.wipe(3);
    assert_eq!(fixture.step(), "remove 3");
    fixture.deconfigure(3);
    assert_eq!(fixture.step(), "join 3");
}

/// The PVC would then name a removed member, and would be deleted as soon as its pod is unreachable.
#[test]
fn member_is_not_removed_while_the_pvc_of_another_one_names_it() {
    let mut fixture = rejecting(5, &[Write::Pvc(1)]);
    fixture.pvc(1).member = Some(fixture.observed.reports[&4].member);
    fixture.set_replicas(4);
    assert_eq!(fixture.blocker(), Some(BlockerKind::Refused));
}

#[test]
fn rejected_pod_deletion_blocks_no_replacement() {
    let mut fixture = rejecting(5, &[Write::Stop(4)]);
    fixture.fail_pod(4, FailureKind::Unschedulable);
    fixture.new_revision("r2");
    fixture.wipe(2);
    assert_eq!(fixture.step(), "remove 2");

    // The rejection expires and the deletion is rejected again: the replacement keeps its record.
    fixture.start_operation(OperationType::Replace, 2, 0);
    fixture.observed.rejected.clear();
    let status =
        status::compose(&fixture.desired, &fixture.observed, &fixture.plan(), &Outcome::Deferred, &[]);
    assert_eq!(status.operation, fixture.observed.status.operation);
}

#[test]
fn rejected_eviction_does_not_block_a_scale_up() {
    let mut fixture = rejecting(3, &[Write::Stop(2)]);
    fixture.new_revision("r2");
    fixture.set_replicas(5);
    assert_eq!(fixture.step(), "scale 4");
}

/// Rule 12. A budget may never allow the eviction: someone else's, or one that lacks the label of a voter.
#[test]
fn overdue_eviction_yields_to_a_scale_up() {
    let mut fixture = Fixture::formed(3);
    fixture.new_revision("r2");
    fixture.set_replicas(4);
    let plan = fixture.next();
    assert!(matches!(plan.step, Some(Step::Evict { .. })), "{plan:?}");
    let outcome = Outcome::Blocked(String::new());
    fixture.observed.status.operation =
        status::compose(&fixture.desired, &fixture.observed, &plan, &outcome, &[]).operation;
    fixture.observed.now += SignedDuration::from_secs(fixture.desired.deadline_seconds + 1);
    assert_eq!(fixture.next().step, Some(Step::Scale { from: 3, to: 4 }));
    fixture.set_replicas(3);
    assert_eq!(fixture.next().step, plan.step);
}
