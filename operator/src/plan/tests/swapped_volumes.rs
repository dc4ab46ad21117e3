//! Volumes that a user has swapped, and PVCs without identity annotations.

use super::fixture::Fixture;
use crate::model::names::MemberId;
use crate::plan::{BlockerKind, Step};

/// Someone scaled the StatefulSet directly, and volumes were swapped: the pod that now has a member's disk stays, even while
/// labels are written first.
#[test]
fn reverting_a_manual_scale_up_keeps_every_members_pod() {
    let mut f = Fixture::formed(3);
    let set = f.observed.set.as_mut().unwrap();
    (set.replicas, set.applied_size) = (5, Some(3));
    let moved = f.observed.reports.remove(&0).unwrap();
    f.observed.reports.insert(3, moved);
    let plan = f.plan();
    assert!(matches!(plan.step, Some(Step::SyncMetadata { .. })), "{plan:?}");
    assert_eq!(plan.size, 4);
}

/// The configuration has two members at one ordinal: the one that its pod does not run is removed.
#[test]
fn voter_displaced_by_another_member_is_removed() {
    let mut f = Fixture::formed(3);
    let gone = f.observed.reports[&2].member;
    f.wipe_disk(2);
    f.add_to_config(2, false);
    assert!(matches!(f.next_plan().step, Some(Step::RemoveMember(change)) if change.member == gone));
}

/// F6: two volumes were swapped, and one of the two pods is not running yet: its disk is intact. Its PVC was recreated, so
/// it has no identity annotations.
#[test]
fn member_whose_disk_may_be_at_an_unreachable_pod_is_not_lost() {
    let mut f = Fixture::formed(5);
    let second = f.observed.reports[&2].clone();
    let first = f.observed.reports.insert(1, second).unwrap();
    f.make_unreachable(2);
    f.recreate_pvc(2);
    let plan = f.next_plan();
    assert!(!matches!(plan.step, Some(Step::RemoveMember(_))), "{plan:?}");
    f.observed.unreachable.remove(&2);
    f.observed.reports.insert(2, first);
    f.set_leader(0);
    let plan = f.next_plan();
    assert!(!matches!(plan.step, Some(Step::RemoveMember(_))), "both are there: {plan:?}");
    assert_eq!(f.config().voters().count(), 5);
}

/// The volumes of 0 and 2 were swapped, then the new volume of 2 was emptied. The member that was at 2 is now at 0, whose
/// pod is unreachable (seed 41250).
#[test]
fn empty_disk_proves_no_loss_while_another_disk_is_unidentified() {
    for known in [false, true] {
        let mut f = Fixture::formed(5);
        f.set_leader(1);

        f.observed.reports.insert(2, super::fixture::report(MemberId(777), None));
        f.make_unreachable(0);
        if !known {
            f.recreate_pvc(0);
        }
        assert_eq!(f.step() == "remove 2", known);
    }
}

/// The PVCs were read before the pod got a new one, and its member was queried afterwards (seeds 192 and 45162).
#[test]
fn new_member_is_not_confused_with_that_of_a_stale_pvc() {
    let mut f = Fixture::formed(3);
    let pvc = f.pvc(2);
    (pvc.deleting, pvc.member) = (true, Some(MemberId(777)));
    let plan = f.plan();
    assert!(
        matches!(plan.step, Some(Step::SyncMetadata { .. })),
        "refused, since the PVC has another UID: {plan:?}"
    );
}

/// Pods 2 and 4 of five are unreachable, ordinal 4 is to be removed, and its PVC was recreated.
#[test]
fn scale_down_keeps_an_unidentified_disk_while_a_member_is_unreachable() {
    let mut f = Fixture::formed(5);
    f.set_replicas(4);
    f.remove_from_config(4);
    let missing = f.observed.reports[&2].member;
    for ordinal in [2, 4] {
        f.make_unreachable(ordinal);
        f.recreate_pvc(ordinal);
    }
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
    // The member is still at its own ordinal.
    f.pvc(2).member = Some(missing);
    assert_eq!(f.step(), "scale 4");
}

/// The volumes of 0 and 4 were swapped. The leader reaches the member that is now at 4, but the operator does not (seed
/// 60194).
#[test]
fn scale_down_keeps_a_member_that_only_the_leader_reaches() {
    let mut f = Fixture::formed(5);
    f.set_replicas(4);
    f.remove_from_config(4);
    let (first, last) = (f.observed.reports.remove(&0).unwrap(), f.observed.reports.remove(&4).unwrap());
    f.observed.reports.insert(0, last);
    f.recreate_pvc(0);
    f.recreate_pvc(4);
    f.set_leader(1);
    f.observed
        .reports
        .get_mut(&1)
        .unwrap()
        .peers
        .iter_mut()
        .for_each(|p| p.connected |= p.member == first.member);
    assert_eq!(f.next_plan().size, 5);
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
}

/// The PVC of 4 is being deleted, and 3 and 4 are unreachable. If the PVCs were recreated, the member that was at 4 may be
/// at 3.
#[test]
fn terminating_pvc_without_annotations_removes_no_member() {
    for known in [false, true] {
        let mut f = Fixture::formed(5);
        f.pvc(4).deleting = true;
        for ordinal in [3, 4] {
            f.make_unreachable(ordinal);
            if !known {
                f.recreate_pvc(ordinal);
            }
        }
        let plan = f.next_plan();
        assert_eq!(matches!(plan.step, Some(Step::RemoveMember(_))), known, "{plan:?}");
    }
}
