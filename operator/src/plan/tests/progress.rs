//! Liveness: one stuck member, pod or disk must not block the rest.

use std::collections::BTreeSet;

use k8s_openapi::jiff::SignedDuration;

use super::fixture::{Fixture, report};
use crate::crd::OperationType;
use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::{FailureKind, ObservedPod, ObservedPvc, Transfer};
use crate::model::report::{DiskSpace, MemberState};
use crate::plan::{BlockerKind, Step, View, repair};

/// With two voters, each restart stops the appends. If a third one is wanted, it comes first, unless no node can run it.
#[test]
fn scale_up_to_three_voters_precedes_a_roll() {
    let mut f = Fixture::formed(2);
    f.set_replicas(3);
    f.new_revision("r2");
    assert_eq!(f.step(), "scale 3");
    f.scale(3);
    assert_eq!(f.step(), "join 2");
    f.make_unreachable(2);
    (f.pod(2).node, f.pod(2).ip) = (None, None);
    assert_eq!(f.blocker(), Some(BlockerKind::PodsStarting));
    f.start_operation(OperationType::Grow, 2, 601);
    assert_eq!(f.step(), "evict 1");
}

/// A template names a Secret that does not exist, so that no container ever runs. Correcting the name must be enough.
#[test]
fn pod_that_never_ran_gets_the_corrected_template() {
    let mut f = Fixture::formed(3);
    f.make_unreachable(2);
    f.pod(2).ip = None;
    f.new_revision("r2");
    assert_eq!(f.next_plan().step, None, "its node has restarted");
    let made = f.observed.now;
    let pod = f.pod(2);
    (pod.has_started, pod.created) = (false, Some(made));
    assert_eq!(f.next_plan().step, None, "it has just been made");
    f.observed.now += SignedDuration::from_secs(61);
    assert!(matches!(f.next_plan().step, Some(Step::DeletePod { ordinal: 2, force: false, .. })));
}

/// A machine is switched off, its Node object stays, and so does the pod of a member that was removed.
#[test]
fn pod_stuck_in_termination_blocks_no_other_member() {
    let mut f = Fixture::formed(5);
    f.remove_from_config(4);
    f.scale(4);
    f.pvc(4).retired = Some("m".into());
    f.set_replicas(3);
    let ends = |seconds| ObservedPod {
        deleting: true,
        grace_period_end: Some(f.observed.now - SignedDuration::from_secs(seconds)),
        ..ObservedPod::default()
    };
    let (late, lost) = (ends(59), ends(61));
    f.observed.pods.insert(4, late);
    assert_eq!(f.blocker(), Some(BlockerKind::PodsStopping));
    f.observed.pods.insert(4, lost);
    assert!(matches!(f.next_plan().step, Some(Step::RemoveMember(change)) if change.ordinal == 3));
    f.set_replicas(4);
    f.new_revision("r2");
    assert!(matches!(f.next_plan().step, Some(Step::Evict { ordinal: 3, .. })), "{:?}", f.next_plan());
}

/// A leader with a full disk would reject appends, and transfer leadership back.
#[test]
fn leadership_goes_to_a_member_with_space() {
    let mut f = Fixture::formed(3);
    f.report(1).disk_space = DiskSpace::Full;
    let successor =
        |f: &Fixture| View::new(&f.desired, &f.observed).next_leader(0.into()).and_then(|(pod, _)| pod.own());
    assert_eq!(successor(&f), Some(2));
    f.report(2).disk_space = DiskSpace::Full;
    assert_eq!(successor(&f), Some(1), "as long as there is one");
}

#[test]
fn only_a_user_returns_leadership_to_a_member_that_gave_it_up() {
    let mut f = Fixture::formed(3);
    f.desired.spec.leader = serde_json::from_value(serde_json::json!({ "preferredZones": ["a"] })).unwrap();
    f.pod(1).zone = Some("a".into());
    f.observed.is_leader_return_due = true;
    assert_eq!(f.step(), "return to 1");
    f.peer(1).gave_up_leadership = true;
    assert_eq!(f.next_plan().step, None);

    let successor =
        |f: &Fixture| View::new(&f.desired, &f.observed).next_leader(0.into()).and_then(|(pod, _)| pod.own());
    assert_eq!(successor(&f), Some(2));
    f.peer(2).gave_up_leadership = true;
    assert_eq!(successor(&f), Some(1), "a restart of the leader needs a successor all the same");

    f.peer(2).gave_up_leadership = false;
    f.observed.transfer = Some(Transfer { ballot: f.report(0).ballot, to: Some("demo-1".into()) });
    assert_eq!(f.step(), "transfer 0->1");
}

/// Pods of a kubelet that is unreachable for five minutes are marked for deletion, but their containers keep running.
#[test]
fn log_with_terminating_pods_is_available() {
    let mut f = Fixture::formed(3);
    for ordinal in [1, 2] {
        f.pod(ordinal).deleting = true;
    }
    let plan = f.plan();
    assert!(!matches!(plan.step, Some(Step::Evict { .. } | Step::DeletePod { .. })), "{plan:?}");
    let available = f.condition("Available");
    assert_eq!(available.status, "True", "{}", available.message);
}

/// The only disk is being deleted. The status says to raise the number of members, and that helps.
#[test]
fn only_member_is_replaced_after_a_scale_up() {
    let mut f = Fixture::formed(1);
    f.pvc(0).deleting = true;
    let plan = f.next_plan();
    assert!(plan.blocker.as_ref().is_some_and(|g| g.message.contains("raise spec.replicas")), "{plan:?}");
    f.set_replicas(3);
    assert!(matches!(f.next_plan().step, Some(Step::Scale { from: 1, to: 2 })));
    f.desired.max_voters = 1;
    f.set_replicas(1);
    let plan = f.next_plan();
    assert!(plan.blocker.as_ref().is_some_and(|g| g.message.contains("spec.maxVoters")), "{plan:?}");
}

/// A template adds a label that a NetworkPolicy selects, which partitions the member. Correcting the template must be
/// enough.
#[test]
fn member_partitioned_by_its_template_gets_the_corrected_one() {
    for connected in [false, true] {
        let mut f = Fixture::formed(3);
        f.partition(2);
        f.report(2).leader = None;
        if !connected {
            f.make_unreachable(2);
        }
        f.new_revision("r2");
        let follows_no_leader = |f: &Fixture| repair::partitioned_pods(&View::new(&f.desired, &f.observed));
        assert_eq!(follows_no_leader(&f), BTreeSet::new(), "it may still start");
        f.pod(2).sidecar_unready = true;
        assert_eq!(f.next_plan().step, None, "a moment without a leader is no reason");
        f.observed.partitioned = follows_no_leader(&f);
        let step = f.next_plan().step;
        assert!(matches!(step, Some(Step::DeletePod { ordinal: 2, force: false, .. })), "{step:?}");
    }
}

/// All pods start with a template that partitions them from each other. Once all have finished recovery, correcting it must
/// be enough.
#[test]
fn members_all_partitioned_by_their_template_get_the_corrected_one() {
    let mut f = Fixture::formed(3);
    for ordinal in 0..3 {
        f.pod(ordinal).sidecar_unready = true;
        let report = f.report(ordinal);
        (report.leads, report.leader, report.ready, report.state) =
            (false, None, false, MemberState::Recovering);
    }
    f.new_revision("r2");
    let follows_no_leader = |f: &Fixture| repair::partitioned_pods(&View::new(&f.desired, &f.observed));
    assert_eq!(follows_no_leader(&f), BTreeSet::new(), "they read their disks");
    f.observed.reports.values_mut().for_each(|report| report.state = MemberState::Active);
    f.observed.partitioned = follows_no_leader(&f);
    assert_eq!(f.observed.partitioned.len(), 3);
    let step = f.next_plan().step;
    assert!(matches!(step, Some(Step::DeletePod { ordinal: 0, force: false, .. })), "{step:?}");
}

/// Each member needs its own node. One node is permanently lost, so the user scales down.
#[test]
fn unschedulable_replacement_does_not_block_a_scale_down() {
    // Of three voters none may leave, since the new member does not vote yet.
    for (size, wanted, step) in [(5, 3, "remove 4"), (3, 2, "none")] {
        let mut f = Fixture::formed(size);
        f.remove_from_config(1);
        f.make_unreachable(1);
        *f.pvc(1) = ObservedPvc::default();
        (f.pod(1).node, f.pod(1).ip) = (None, None);
        f.start_operation(OperationType::Replace, 1, 0);
        f.set_replicas(wanted);
        assert_eq!(f.blocker(), Some(BlockerKind::PodsStarting), "a pod that is only starting is awaited");
        f.fail_pod(1, FailureKind::Unschedulable);
        f.observed.replace.insert(f.observed.reports[&2].member);
        assert_eq!(f.step(), step);
    }
}

/// A template adds a label that a NetworkPolicy selects, so that only the operator cannot reach the member. Nothing else
/// can bring it the corrected template.
#[test]
fn voter_that_only_the_operator_cannot_reach_is_rolled_too() {
    let mut f = Fixture::formed(3);
    let member = f.observed.reports[&2].member;
    f.make_unreachable(2);
    f.pod(2).ready = true;
    for report in f.observed.reports.values_mut() {
        report.peers.iter_mut().filter(|p| p.member == member).for_each(|p| p.connected = true);
    }
    assert_eq!(f.next_plan().step, None);
    f.observed.set.as_mut().unwrap().update_revision = "r2".into();
    for ordinal in [0, 1] {
        f.pod(ordinal).revision = "r2".into();
    }
    let step = f.next_plan().step;
    assert!(matches!(step, Some(Step::Evict { ordinal: 2, .. })), "{step:?}");
    // It may also be hung. While it may be down, no other pod restarts.
    f.new_revision("r3");
    let step = f.next_plan().step;
    assert!(matches!(step, Some(Step::Evict { ordinal: 2, .. })), "{step:?}");
    f.pod(2).revision = "r3".into();
    assert_eq!(f.next_plan().step, None);
}

/// After a power outage, the bootstrap member to recover waits for the others. A restart would only cost time.
#[test]
fn member_that_waits_for_a_quorum_is_not_restarted() {
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    for ordinal in [1, 2] {
        f.make_unreachable(ordinal);
    }
    let first = f.report(0);
    (first.leads, first.leader, first.ready, first.state) = (false, None, false, MemberState::Recovering);
    let pod = f.pod(0);
    (pod.ready, pod.sidecar_unready) = (false, true);
    assert_eq!(repair::partitioned_pods(&View::new(&f.desired, &f.observed)), BTreeSet::new());
    let plan = f.next_plan();
    assert_eq!((plan.step, plan.blocker.map(|g| g.kind)), (None, Some(BlockerKind::QuorumLost)));
}

/// A scale-up meets a retained volume of an earlier log. The status advises deleting its PVC, and that must work.
#[test]
fn foreign_disk_is_replaced_once_its_pvc_is_deleted() {
    for retired in [None, Some("7".to_owned())] {
        let mut f = Fixture::formed(2);
        f.set_replicas(3);
        f.scale(3);
        let other = Some(ClusterId(9_u128.to_be_bytes()));
        f.observed.reports.insert(2, report(MemberId(7), other));
        let pvc = f.pvc(2);
        (pvc.member, pvc.cluster, pvc.retired) = (Some(MemberId(7)), other, retired);
        assert_eq!(f.blocker(), Some(BlockerKind::ForeignDisks));
        f.pvc(2).deleting = true;
        assert_eq!(f.step(), "delete pod 2");
    }
}
