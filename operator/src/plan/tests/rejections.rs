//! O7: the API server rejects a write to one pod or PVC. docs: decisions/0100.

use k8s_openapi::jiff::SignedDuration;

use super::fixture::World;
use crate::crd::OperationType;
use crate::model::observed::{TroubleKind, Write};
use crate::plan::Outcome;
use crate::plan::{GateKind, Step};
use crate::status;

fn rejecting(members: u32, writes: &[Write]) -> World {
    let mut world = World::formed(members);
    world.o.rejected.extend(writes.iter().map(|write| (*write, "a policy forbids it".to_owned())));
    world
}

/// A size that is rejected is waited for, and not planned again and again.
#[test]
fn a_rejected_size_is_waited_for() {
    let mut world = rejecting(3, &[Write::Size]);
    world.want(5);
    let plan = world.next();
    assert_eq!((plan.size, plan.gate.map(|gate| gate.kind)), (3, Some(GateKind::Refused)));
}

/// A single voter that cannot get company is rolled alone.
#[test]
fn a_rejected_size_holds_up_no_roll() {
    let mut world = rejecting(1, &[Write::Size]);
    world.want(3);
    world.new_revision("r2");
    assert_eq!(world.step(), "evict 0");
}

#[test]
fn a_rejected_label_holds_up_no_member() {
    let mut world = World::with_learner();
    world.o.rejected.insert(Write::Label(3), String::new());
    assert_eq!((world.step().as_str(), world.pod(3).role.clone()), ("promote 3", None));
}

/// O9: otherwise a drain could take one of the two voters that are left.
#[test]
fn the_budget_makes_up_for_a_pod_that_it_should_not_count() {
    let mut world = rejecting(3, &[Write::Label(2)]);
    world.cut(2);
    world.next();
    assert_eq!((world.o.pods[&2].counted, world.o.budget), (true, Some(3)));
    world.o.rejected.clear();
    world.next();
    assert_eq!((world.o.pods[&2].counted, world.o.budget), (false, Some(2)));
}

#[test]
fn the_budget_is_not_lowered_while_no_leader_answers() {
    let mut world = rejecting(3, &[Write::Label(2)]);
    world.cut(2);
    world.next();
    world.hide_leader(0, false);
    assert_eq!(world.plan().budget, Some(3));
}

#[test]
fn a_voter_stays_if_neither_its_label_nor_the_budget_can_be_written() {
    let mut world = rejecting(5, &[Write::Label(4)]);
    world.want(4);
    world.o.budget_rejected = true;
    assert_eq!(world.gate(), Some(GateKind::Refused));
    world.o.budget_rejected = false;
    assert!(matches!(world.next().step, Some(Step::RemoveMember(_))));
    assert_eq!(world.o.budget, Some(4));
}

#[test]
fn a_log_hibernates_although_a_pvc_is_rejected() {
    let mut world = rejecting(3, &[Write::Pvc(1)]);
    world.want(0);
    assert_eq!(world.next().step, Some(Step::Scale { from: 3, to: 0 }));
}

#[test]
fn a_damaged_disk_that_may_not_be_deleted_holds_up_no_other_replacement() {
    let mut world = World::formed(5);
    world.o.replace.insert(world.o.reports[&1].member);
    world.silence(1);
    world.deconfigure(1);
    world.start_operation(OperationType::Replace, 1, 0);
    assert_eq!(world.step(), "delete pvc 1");
    world.o.rejected.insert(Write::Pvc(1), String::new());
    world.wipe(3);
    assert_eq!(world.step(), "remove 3");
}

#[test]
fn pvcs_that_may_not_be_deleted_hold_up_no_shrinking_and_no_roll() {
    for (wanted, step) in [(3, "remove 3"), (4, "evict 3")] {
        let mut world = World::formed(5);
        world.want(wanted);
        world.new_revision("r2");
        world.deconfigure(4);
        world.scale(4);
        assert_eq!(world.step(), "delete pvc 4");
        world.o.rejected.insert(Write::Pvc(4), String::new());
        assert_eq!(world.step(), step);
    }
}

#[test]
fn a_disk_whose_pvc_cannot_be_marked_gets_no_member_and_others_are_replaced() {
    let mut world = rejecting(5, &[Write::Pvc(1)]);
    world.deconfigure(1);
    world.wipe(1);
    assert_eq!(world.gate(), Some(GateKind::Refused));
    world.wipe(3);
    assert_eq!(world.step(), "remove 3");
    world.deconfigure(3);
    assert_eq!(world.step(), "join 3");
}

/// The PVC would then name a removed member, and would be deleted as soon as its pod is silent.
#[test]
fn a_member_is_not_removed_while_the_pvc_of_another_one_names_it() {
    let mut world = rejecting(5, &[Write::Pvc(1)]);
    world.pvc(1).member = Some(world.o.reports[&4].member);
    world.want(4);
    assert_eq!(world.gate(), Some(GateKind::Refused));
}

#[test]
fn a_broken_pod_that_may_not_be_deleted_holds_up_no_replacement() {
    let mut world = rejecting(5, &[Write::Stop(4)]);
    world.fail_pod(4, TroubleKind::Unschedulable);
    world.new_revision("r2");
    world.wipe(2);
    assert_eq!(world.step(), "remove 2");

    // The rejection expires and the deletion is rejected again: the replacement keeps its record.
    world.start_operation(OperationType::Replace, 2, 0);
    world.o.rejected.clear();
    let status = status::compose(&world.desired, &world.o, &world.plan(), &Outcome::Deferred, &[]);
    assert_eq!(status.operation, world.o.status.operation);
}

#[test]
fn a_rejected_eviction_holds_up_no_growth() {
    let mut world = rejecting(3, &[Write::Stop(2)]);
    world.new_revision("r2");
    world.want(5);
    assert_eq!(world.step(), "scale 4");
}

/// Rule 12. A budget may never allow the eviction: somebody else's, or one that lacks the label of a voter.
#[test]
fn an_eviction_that_is_overdue_lets_the_log_grow() {
    let mut world = World::formed(3);
    world.new_revision("r2");
    world.want(4);
    let plan = world.next();
    assert!(matches!(plan.step, Some(Step::Evict { .. })), "{plan:?}");
    let outcome = Outcome::Refused(String::new());
    world.o.status.operation = status::compose(&world.desired, &world.o, &plan, &outcome, &[]).operation;
    world.o.now += SignedDuration::from_secs(world.desired.deadline_seconds + 1);
    assert_eq!(world.next().step, Some(Step::Scale { from: 3, to: 4 }));
    world.want(3);
    assert_eq!(world.next().step, plan.step);
}
