//! What one member, pod or disk must not hold up, and what has to come first.

use std::collections::BTreeSet;

use k8s_openapi::jiff::SignedDuration;

use super::fixture::{World, report};
use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::observed::{DiskSpace, MemberState, PodFacts, PvcFacts, TroubleKind};
use crate::plan::{GateKind, Step, View, repair};
use crate::status;

/// With two voters, each restart stops the appends. If a third one is wanted, it comes first, unless no node can run it.
#[test]
fn a_log_that_grows_is_rolled_once_it_can_spare_a_voter() {
    let mut world = World::formed(2);
    world.want(3);
    world.new_revision("r2");
    assert_eq!(world.step(), "scale 3");
    world.scale(3);
    assert_eq!(world.step(), "join 2");
    world.silence(2);
    (world.pod(2).node, world.pod(2).ip) = (None, None);
    assert_eq!(world.gate(), Some(GateKind::PodsStarting));
    world.start_operation(OperationType::Grow, 2, 601);
    assert_eq!(world.step(), "evict 1");
}

/// A template names a Secret that does not exist, so that no container ever runs. Correcting the name must be enough.
#[test]
fn a_pod_that_never_ran_gets_the_corrected_template() {
    let mut world = World::formed(3);
    world.silence(2);
    world.pod(2).ip = None;
    world.new_revision("r2");
    assert_eq!(world.next().step, None, "its node has restarted");
    let made = world.o.now;
    let pod = world.pod(2);
    (pod.began, pod.created) = (false, Some(made));
    assert_eq!(world.next().step, None, "it has just been made");
    world.o.now += SignedDuration::from_secs(61);
    assert!(matches!(world.next().step, Some(Step::DeletePod { ordinal: 2, force: false, .. })));
}

/// A machine is switched off, its Node object stays, and so does the pod of a member that was removed.
#[test]
fn a_pod_that_cannot_end_holds_up_no_other_member() {
    let mut world = World::formed(5);
    world.deconfigure(4);
    world.scale(4);
    world.pvc(4).retired = Some("m".into());
    world.want(3);
    let ends = |seconds| PodFacts {
        deleting: true,
        stops_by: Some(world.o.now - SignedDuration::from_secs(seconds)),
        ..PodFacts::default()
    };
    let (late, lost) = (ends(59), ends(61));
    world.o.pods.insert(4, late);
    assert_eq!(world.gate(), Some(GateKind::PodsStopping));
    world.o.pods.insert(4, lost);
    assert!(matches!(world.next().step, Some(Step::RemoveMember(change)) if change.ordinal == 3));
    world.want(4);
    world.new_revision("r2");
    assert!(matches!(world.next().step, Some(Step::Evict { ordinal: 3, .. })), "{:?}", world.next());
}

/// The member would reject appends, and hand the leadership back.
#[test]
fn leadership_goes_to_a_member_with_space() {
    let mut world = World::formed(3);
    world.report(1).room = DiskSpace::Full;
    let successor =
        |world: &World| View::new(&world.desired, &world.o).successor(0).map(|(ordinal, _)| ordinal);
    assert_eq!(successor(&world), Some(2));
    world.report(2).room = DiskSpace::Full;
    assert_eq!(successor(&world), Some(1), "as long as there is one");
}

/// Kubelets that are silent for five minutes have their pods marked for deletion, while the containers run on.
#[test]
fn members_of_pods_that_are_being_deleted_still_take_appends() {
    let mut world = World::formed(3);
    for ordinal in [1, 2] {
        world.pod(ordinal).deleting = true;
    }
    let plan = world.plan();
    assert!(!matches!(plan.step, Some(Step::Evict { .. } | Step::DeletePod { .. })), "{plan:?}");
    let status = status::compose(&world.desired, &world.o, &plan, &crate::plan::Outcome::Nothing, &[]);
    let available = status.conditions.iter().find(|c| c.type_ == "Available").unwrap();
    assert_eq!(available.status, "True", "{}", available.message);
}

/// The only disk is being deleted. The status says to raise the number of members, and that helps.
#[test]
fn a_member_that_cannot_be_spared_is_replaced_once_there_are_others() {
    let mut world = World::formed(1);
    world.pvc(0).deleting = true;
    let plan = world.next();
    assert!(plan.gate.as_ref().is_some_and(|g| g.message.contains("raise spec.replicas")), "{plan:?}");
    world.want(3);
    assert!(matches!(world.next().step, Some(Step::Scale { from: 1, to: 2 })));
    world.desired.max_voters = 1;
    world.want(1);
    let plan = world.next();
    assert!(plan.gate.as_ref().is_some_and(|g| g.message.contains("spec.maxVoters")), "{plan:?}");
}

/// A template adds a label that a NetworkPolicy selects, so that the member runs and reaches none of the others. Correcting
/// the template must be enough.
#[test]
fn a_member_that_its_template_cut_off_gets_the_corrected_one() {
    for heard in [false, true] {
        let mut world = World::formed(3);
        world.cut(2);
        world.report(2).leader = None;
        if !heard {
            world.silence(2);
        }
        world.new_revision("r2");
        let alone = |world: &World| repair::cut_off(&View::new(&world.desired, &world.o));
        assert_eq!(alone(&world), BTreeSet::new(), "it may still start");
        world.pod(2).idle = true;
        assert_eq!(world.next().step, None, "a moment without a leader is no reason");
        world.o.cut_off = alone(&world);
        let step = world.next().step;
        assert!(matches!(step, Some(Step::DeletePod { ordinal: 2, force: false, .. })), "{step:?}");
    }
}

/// All pods of a log start with a template that cuts them off from each other. Correcting it must be enough, once all of them
/// have read their disks.
#[test]
fn members_that_their_template_cut_off_from_each_other_get_the_corrected_one() {
    let mut world = World::formed(3);
    for ordinal in 0..3 {
        world.pod(ordinal).idle = true;
        let report = world.report(ordinal);
        (report.leads, report.leader, report.ready, report.state) =
            (false, None, false, MemberState::Recovering);
    }
    world.new_revision("r2");
    let alone = |world: &World| repair::cut_off(&View::new(&world.desired, &world.o));
    assert_eq!(alone(&world), BTreeSet::new(), "they read their disks");
    world.o.reports.values_mut().for_each(|report| report.state = MemberState::Active);
    world.o.cut_off = alone(&world);
    assert_eq!(world.o.cut_off.len(), 3);
    let step = world.next().step;
    assert!(matches!(step, Some(Step::DeletePod { ordinal: 0, force: false, .. })), "{step:?}");
}

/// Each member has a node of its own. One node is lost permanently, and a person makes the log smaller for that reason.
#[test]
fn a_replacement_without_a_place_does_not_keep_a_log_from_being_made_smaller() {
    // Of three voters none may leave, since the new member does not vote yet.
    for (size, wanted, step) in [(5, 3, "remove 4"), (3, 2, "none")] {
        let mut world = World::formed(size);
        world.deconfigure(1);
        world.silence(1);
        *world.pvc(1) = PvcFacts::default();
        (world.pod(1).node, world.pod(1).ip) = (None, None);
        world.start_operation(OperationType::Replace, 1, 0);
        world.want(wanted);
        assert_eq!(world.gate(), Some(GateKind::PodsStarting), "a pod that is only starting is awaited");
        world.fail_pod(1, TroubleKind::Unschedulable);
        world.o.replace.insert(world.o.reports[&2].member);
        assert_eq!(world.step(), step);
    }
}

/// A template adds a label that a NetworkPolicy selects, so that only the operator cannot reach the member. Nothing else
/// can bring it the corrected template.
#[test]
fn a_voter_that_only_the_operator_cannot_reach_is_rolled_too() {
    let mut world = World::formed(3);
    let member = world.o.reports[&2].member;
    world.silence(2);
    world.pod(2).ready = true;
    for report in world.o.reports.values_mut() {
        report.peers.iter_mut().filter(|p| p.member == member).for_each(|p| p.connected = true);
    }
    assert_eq!(world.next().step, None);
    world.o.set.as_mut().unwrap().update_revision = "r2".into();
    for ordinal in [0, 1] {
        world.pod(ordinal).revision = "r2".into();
    }
    let step = world.next().step;
    assert!(matches!(step, Some(Step::Evict { ordinal: 2, .. })), "{step:?}");
    // It may hang instead. While it may be down, no other pod restarts.
    world.new_revision("r3");
    let step = world.next().step;
    assert!(matches!(step, Some(Step::Evict { ordinal: 2, .. })), "{step:?}");
    world.pod(2).revision = "r3".into();
    assert_eq!(world.next().step, None);
}

/// All nodes had no power, and the first member that has read its disk waits for the others. Another start would only
/// cost time.
#[test]
fn a_member_that_waits_for_a_quorum_is_not_restarted() {
    let mut world = World::formed(3);
    world.new_revision("r2");
    for ordinal in [1, 2] {
        world.silence(ordinal);
    }
    let first = world.report(0);
    (first.leads, first.leader, first.ready, first.state) = (false, None, false, MemberState::Recovering);
    let pod = world.pod(0);
    (pod.ready, pod.idle) = (false, true);
    assert_eq!(repair::cut_off(&View::new(&world.desired, &world.o)), BTreeSet::new());
    let plan = world.next();
    assert_eq!((plan.step, plan.gate.map(|g| g.kind)), (None, Some(GateKind::QuorumLost)));
}

/// A kept volume of an earlier log comes back as the log grows. The status says to delete its PVC, and that helps.
#[test]
fn a_disk_of_another_log_goes_once_its_pvc_is_deleted() {
    for retired in [None, Some("7".to_owned())] {
        let mut world = World::formed(2);
        world.want(3);
        world.scale(3);
        let other = Some(ClusterId(9_u128.to_be_bytes()));
        world.o.reports.insert(2, report(MemberId(7), other));
        let pvc = world.pvc(2);
        (pvc.member, pvc.cluster, pvc.retired) = (Some(MemberId(7)), other, retired);
        assert_eq!(world.gate(), Some(GateKind::ForeignDisks));
        world.pvc(2).deleting = true;
        assert_eq!(world.step(), "delete pod 2");
    }
}
