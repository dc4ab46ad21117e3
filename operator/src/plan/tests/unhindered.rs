//! What one member, pod or disk must not hold up, and what has to come first.

use std::collections::BTreeSet;

use k8s_openapi::jiff::SignedDuration;

use super::gates::gate;
use super::world::{World, report};
use crate::names::{ClusterId, MemberId};
use crate::observation::{DiskSpace, MemberState, PodFacts, Trouble, TroubleKind};
use crate::plan::{GateKind, Step, View, repair};
use crate::status;

/// With two voters, each restart stops the appends. If a third one is wanted, it comes first, unless no node can run it.
#[test]
fn a_log_that_grows_is_rolled_once_it_can_spare_a_voter() {
    let grows = || {
        let mut world = World::formed(2);
        world.want(3);
        world.new_revision("r2");
        world
    };
    let mut world = grows();
    world.settle();
    let first = |what: &str| world.taken.iter().position(|step| step.starts_with(what)).unwrap();
    assert!(first("promote") < first("evict"), "{:?}", world.taken);

    let mut world = grows();
    world.steps(1);
    assert!(world.o.pods.contains_key(&2), "{:?}", world.taken);
    world.silence(2);
    let pod = world.o.pods.get_mut(&2).unwrap();
    (pod.node, pod.ip) = (None, None);
    assert_eq!(gate(&mut world), Some(GateKind::PodsStarting));
    world.steps(1);
    let plan = world.next();
    let outcome = crate::apply::Outcome::Nothing;
    world.o.status.operation = status::compose(&world.desired, &world.o, &plan, &outcome, &[]).operation;
    world.o.now += SignedDuration::from_secs(world.desired.deadline_seconds + 1);
    world.steps(3);
    assert!(world.taken.contains(&"evict 1".to_owned()), "{:?}", world.taken);
}

/// A template names a Secret that does not exist, so that no container ever runs. Correcting the name must be enough.
#[test]
fn a_pod_that_never_ran_gets_the_corrected_template() {
    let mut world = World::formed(3);
    world.silence(2);
    world.o.pods.get_mut(&2).unwrap().ip = None;
    world.new_revision("r2");
    assert_eq!(world.next().step, None, "its node has restarted");
    let made = world.o.now;
    let pod = world.o.pods.get_mut(&2).unwrap();
    (pod.began, pod.created) = (false, Some(made));
    assert_eq!(world.next().step, None, "it has just been made");
    world.o.now += SignedDuration::from_secs(61);
    assert!(matches!(world.next().step, Some(Step::DeletePod { ordinal: 2, force: false, .. })));
}

/// A machine is switched off, its Node object stays, and so does the pod of a member that was removed.
#[test]
fn a_pod_that_cannot_end_holds_up_no_other_member() {
    let mut world = World::formed(5);
    world.desired.spec.storage.when_scaled = crate::crd::WhenScaled::Retain;
    world.want(4);
    world.settle();
    world.want(3);
    let ends = |seconds| PodFacts {
        deleting: true,
        stops_by: Some(world.o.now - SignedDuration::from_secs(seconds)),
        ..PodFacts::default()
    };
    let (late, lost) = (ends(59), ends(61));
    world.o.pods.insert(4, late);
    assert_eq!(gate(&mut world), Some(GateKind::PodsStopping));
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
    world.o.reports.get_mut(&1).unwrap().room = DiskSpace::Full;
    let successor =
        |world: &World| View::new(&world.desired, &world.o).successor(0).map(|(ordinal, _)| ordinal);
    assert_eq!(successor(&world), Some(2));
    world.o.reports.get_mut(&2).unwrap().room = DiskSpace::Full;
    assert_eq!(successor(&world), Some(1), "as long as there is one");
}

/// Kubelets that are silent for five minutes have their pods marked for deletion, while the containers run on.
#[test]
fn members_of_pods_that_are_being_deleted_still_take_appends() {
    let mut world = World::formed(3);
    for ordinal in [1, 2] {
        world.o.pods.get_mut(&ordinal).unwrap().deleting = true;
    }
    let plan = world.plan();
    assert!(!matches!(plan.step, Some(Step::Evict { .. } | Step::DeletePod { .. })), "{plan:?}");
    let status = status::compose(&world.desired, &world.o, &plan, &crate::apply::Outcome::Nothing, &[]);
    let available = status.conditions.iter().find(|c| c.type_ == "Available").unwrap();
    assert_eq!(available.status, "True", "{}", available.message);
}

/// The only disk is being deleted. The status says to raise the number of members, and that helps.
#[test]
fn a_member_that_cannot_be_spared_is_replaced_once_there_are_others() {
    let mut world = World::formed(1);
    world.o.pvcs.get_mut(&0).unwrap().deleting = true;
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
        world.o.reports.get_mut(&2).unwrap().leader = None;
        if !heard {
            world.silence(2);
        }
        world.new_revision("r2");
        let alone = |world: &World| repair::cut_off(&View::new(&world.desired, &world.o));
        assert_eq!(alone(&world), BTreeSet::new(), "it may still start");
        world.o.pods.get_mut(&2).unwrap().idle = true;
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
        world.o.pods.get_mut(&ordinal).unwrap().idle = true;
        let report = world.o.reports.get_mut(&ordinal).unwrap();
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
    let mut world = World::formed(5);
    let lost = world.corrupt(1);
    world.o.replace.insert(lost);
    world.steps(4);
    world.silence(1);
    let pod = world.o.pods.get_mut(&1).unwrap();
    (pod.node, pod.ip) = (None, None);
    let plan = world.next();
    assert_eq!(plan.gate.as_ref().map(|gate| gate.kind), Some(GateKind::PodsStarting), "{:?}", world.taken);
    let outcome = crate::apply::Outcome::Nothing;
    world.o.status.operation = status::compose(&world.desired, &world.o, &plan, &outcome, &[]).operation;
    world.want(3);
    assert_eq!(world.next().step, None, "a pod that only starts is waited for");
    let trouble = Trouble { kind: TroubleKind::Unschedulable, message: "no node takes the pod".into() };
    world.o.pods.get_mut(&1).unwrap().trouble = Some(trouble);
    // A second member that is to be replaced changes nothing.
    world.o.replace.insert(world.o.reports[&2].member);
    world.taken.clear();
    world.steps(4);
    assert_eq!(world.course(), ["remove 4", "scale 4", "delete claim 4"]);
    // Now there is a place for it, and it votes before the next one leaves.
    world.restart(1);
    world.settle();
    assert!(
        world.taken.iter().position(|s| s == "promote 1") < world.taken.iter().position(|s| s == "remove 3")
    );
    assert_eq!(world.config().voters().count(), 3, "{:?}", world.taken);
    // No more than one may leave for this: of three voters two are wanted, and one of them does not vote yet.
    let mut world = World::formed(3);
    let lost = world.corrupt(1);
    world.o.replace.insert(lost);
    world.steps(4);
    world.silence(1);
    let outcome = crate::apply::Outcome::Nothing;
    let plan = world.next();
    world.o.status.operation = status::compose(&world.desired, &world.o, &plan, &outcome, &[]).operation;
    world.want(2);
    let trouble = Trouble { kind: TroubleKind::Unschedulable, message: "no node takes the pod".into() };
    world.o.pods.get_mut(&1).unwrap().trouble = Some(trouble);
    assert_eq!(world.next().step, None);
}

/// A template adds a label that a NetworkPolicy selects, so that only the operator cannot reach the member. Nothing else
/// can bring it the corrected template.
#[test]
fn a_voter_that_only_the_operator_cannot_reach_is_rolled_too() {
    let mut world = World::formed(3);
    let member = world.o.reports[&2].member;
    world.silence(2);
    world.o.pods.get_mut(&2).unwrap().ready = true;
    for report in world.o.reports.values_mut() {
        report.peers.iter_mut().filter(|p| p.member == member).for_each(|p| p.connected = true);
    }
    assert_eq!(world.next().step, None);
    world.o.set.as_mut().unwrap().update_revision = "r2".into();
    for ordinal in [0, 1] {
        world.o.pods.get_mut(&ordinal).unwrap().revision = "r2".into();
    }
    let step = world.next().step;
    assert!(matches!(step, Some(Step::Evict { ordinal: 2, .. })), "{step:?}");
    // It may hang instead. While it may be down, no other pod restarts.
    world.new_revision("r3");
    let step = world.next().step;
    assert!(matches!(step, Some(Step::Evict { ordinal: 2, .. })), "{step:?}");
    world.o.pods.get_mut(&2).unwrap().revision = "r3".into();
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
    let first = world.o.reports.get_mut(&0).unwrap();
    (first.leads, first.leader, first.ready, first.state) = (false, None, false, MemberState::Recovering);
    let pod = world.o.pods.get_mut(&0).unwrap();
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
        world.steps(1);
        let other = Some(ClusterId(9_u128.to_be_bytes()));
        world.o.reports.insert(2, report(MemberId(7), other));
        let pvc = world.o.pvcs.get_mut(&2).unwrap();
        (pvc.member, pvc.cluster, pvc.retired) = (Some(MemberId(7)), other, retired);
        assert_eq!(gate(&mut world), Some(GateKind::ForeignDisks));
        world.o.pvcs.get_mut(&2).unwrap().deleting = true;
        world.settle();
        assert_eq!(world.config().voters().count(), 3, "{:?}", world.taken);
    }
}
