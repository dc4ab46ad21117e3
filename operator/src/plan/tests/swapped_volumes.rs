//! Volumes that were swapped by hand, and PVCs without marks.

use super::fixture::World;
use crate::model::names::MemberId;
use crate::plan::{GateKind, Step};

/// Someone scaled the set by hand, and volumes were swapped: the pod that now has a member's disk stays, even
/// while labels are written first.
#[test]
fn a_size_by_hand_is_put_back_no_further_than_to_a_member() {
    let mut world = World::formed(3);
    let set = world.o.set.as_mut().unwrap();
    (set.replicas, set.applied_size) = (5, Some(3));
    let moved = world.o.reports.remove(&0).unwrap();
    world.o.reports.insert(3, moved);
    let plan = world.plan();
    assert!(matches!(plan.step, Some(Step::Tighten { .. })), "{plan:?}");
    assert_eq!(plan.size, 4);
}

/// The configuration has two members at one ordinal: the one that its pod does not run is removed.
#[test]
fn a_voter_whose_ordinal_another_member_has_is_taken_out() {
    let mut world = World::formed(3);
    let gone = world.o.reports[&2].member;
    world.wipe(2);
    world.configure(2, false);
    assert!(matches!(world.next().step, Some(Step::RemoveMember(change)) if change.member == gone));
}

/// F6: two volumes were swapped, and one of the two pods is not running yet: its disk is intact. Its PVC was
/// recreated, so it has no marks.
#[test]
fn a_member_whose_disk_may_be_at_a_silent_pod_is_not_gone() {
    let mut world = World::formed(5);
    let second = world.o.reports[&2].clone();
    let first = world.o.reports.insert(1, second).unwrap();
    world.silence(2);
    world.unmark(2);
    let plan = world.next();
    assert!(!matches!(plan.step, Some(Step::RemoveMember(_))), "{plan:?}");
    world.o.silent.remove(&2);
    world.o.reports.insert(2, first);
    world.lead(0);
    let plan = world.next();
    assert!(!matches!(plan.step, Some(Step::RemoveMember(_))), "both are there: {plan:?}");
    assert_eq!(world.config().voters().count(), 5);
}

/// The volumes of 0 and 2 were swapped, then the new volume of 2 was emptied. The member that was at 2 is now
/// at 0, whose pod is silent. Found by the simulator's seed 41250.
#[test]
fn an_empty_disk_says_nothing_of_the_member_before_beside_an_unknown_disk() {
    for known in [false, true] {
        let mut world = World::formed(5);
        world.lead(1);

        world.o.reports.insert(2, super::fixture::report(MemberId(777), None));
        world.silence(0);
        if !known {
            world.unmark(0);
        }
        assert_eq!(world.step() == "remove 2", known);
    }
}

/// The PVCs were read before the pod got a new one, and its member was asked afterwards. Found by the simulator's
/// seeds 192 and 45162.
#[test]
fn a_new_member_is_not_taken_for_that_of_the_pvc_before() {
    let mut world = World::formed(3);
    let pvc = world.pvc(2);
    (pvc.deleting, pvc.member) = (true, Some(MemberId(777)));
    let plan = world.plan();
    assert!(
        matches!(plan.step, Some(Step::Tighten { .. })),
        "refused, since the claim has another UID: {plan:?}"
    );
}

/// Pods 2 and 4 of five are silent, ordinal 4 is to be removed, and its PVC was recreated.
#[test]
fn a_silent_disk_is_not_shrunk_away_while_a_configured_member_is_silent() {
    let mut world = World::formed(5);
    world.want(4);
    world.deconfigure(4);
    let missing = world.o.reports[&2].member;
    for ordinal in [2, 4] {
        world.silence(ordinal);
        world.unmark(ordinal);
    }
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
    // The member is still at its own ordinal.
    world.pvc(2).member = Some(missing);
    assert_eq!(world.step(), "scale 4");
}

/// The volumes of 0 and 4 were swapped. The leader hears the member that is at 4 now, but the operator does not. Found by
/// the simulator's seed 60194.
#[test]
fn a_pod_is_not_shrunk_away_with_a_member_that_only_the_leader_hears() {
    let mut world = World::formed(5);
    world.want(4);
    world.deconfigure(4);
    let (first, last) = (world.o.reports.remove(&0).unwrap(), world.o.reports.remove(&4).unwrap());
    world.o.reports.insert(0, last);
    world.unmark(0);
    world.unmark(4);
    world.lead(1);
    world
        .o
        .reports
        .get_mut(&1)
        .unwrap()
        .peers
        .iter_mut()
        .for_each(|p| p.connected |= p.member == first.member);
    assert_eq!(world.next().size, 5);
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
}

/// The PVC of 4 is being deleted, and 3 and 4 are silent. If the PVCs were recreated, the member that was
/// at 4 may be at 3.
#[test]
fn a_silent_member_is_not_taken_for_that_of_a_going_pvc_beside_an_unknown_disk() {
    for known in [false, true] {
        let mut world = World::formed(5);
        world.pvc(4).deleting = true;
        for ordinal in [3, 4] {
            world.silence(ordinal);
            if !known {
                world.unmark(ordinal);
            }
        }
        let plan = world.next();
        assert_eq!(matches!(plan.step, Some(Step::RemoveMember(_))), known, "{plan:?}");
    }
}
