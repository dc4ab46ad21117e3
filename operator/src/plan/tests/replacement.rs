//! Replacement of lost members. No copy of the log may be deleted before its member is removed.

use k8s_openapi::jiff::SignedDuration;

use super::fixture::{Fixture, desired};
use crate::crd::ReplacePolicy;
use crate::model::names::MemberId;
use crate::model::observation::{FailureKind, PodFailure};
use crate::model::report::MemberState;
use crate::plan::{BlockerKind, Plan, Step};

/// The disk of a member is corrupt, its pod crash-loops, and a user requests a replacement.
#[test]
fn declared_loss_is_replaced_under_every_policy() {
    for policy in [ReplacePolicy::NodeGone, ReplacePolicy::Manual] {
        for with_nodes in [true, false] {
            let mut f = Fixture::formed(3);
            f.desired.spec.storage.replace_lost.policy = policy;
            if with_nodes {
                f.add_nodes();
            }
            let old = f.observed.reports[&2].member;
            f.make_unreachable(2);
            assert_eq!(f.step(), "none", "its disk is still there");
            f.observed.replace.insert(old);
            assert_eq!(f.step(), "remove 2");
            f.remove_from_config(2);
            assert_eq!(f.step(), "delete pvc 2");
            f.pvc(2).deleting = true;
            assert_eq!(f.step(), "delete pod 2");
        }
    }
}

/// The PVC was created while the cluster was paused, and its disk was swapped for one that had been rolled back (seed
/// 41005).
#[test]
fn quarantined_disk_without_annotations_is_cleaned_up() {
    let mut f = Fixture::formed(4);
    let pvc = f.pvc(3);
    (pvc.member, pvc.cluster) = (None, None);
    f.set_state(3, MemberState::Quarantined(String::new()));
    f.set_replicas(3);
    assert_eq!(f.step(), "remove 3");
    f.remove_from_config(3);
    f.scale(3);
    assert_eq!(f.step(), "delete pvc 3");
}

/// A vanished Node object alone deletes nothing; it takes time, and a volume that is bound to that node.
#[test]
fn stranded_volume_is_replaced_after_the_timeout() {
    let mut f = Fixture::formed(3);
    f.add_nodes();
    f.lose_node(2, true);
    for _ in 0..4 {
        f.advance(60);
        assert_eq!(f.next_plan().step, None, "not before 5 minutes");
    }
    f.advance(60);
    f.advance(1);
    assert_eq!(f.step(), "remove 2");
}

#[test]
fn reachable_member_resets_the_replacement_timer() {
    let mut f = Fixture::formed(3);
    f.add_nodes();
    f.lose_node(2, true);
    f.advance(400);
    f.pvc(2).stranded = false;
    f.observed.reports.insert(2, super::fixture::report(MemberId(103), Some(super::fixture::LOG)));
    f.set_leader(0);
    f.advance(1);
    f.pvc(2).stranded = true;
    f.make_unreachable(2);
    f.advance(200);
    assert_eq!(f.next_plan().step, None);
}

/// The node came back while no operator ran, and is gone again briefly.
#[test]
fn replacement_timer_counts_only_observed_time() {
    let mut f = Fixture::formed(3);
    f.add_nodes();
    f.lose_node(2, true);
    f.advance(4000);
    f.observed.observed_since = f.observed.now;
    f.advance(299);
    assert_eq!(f.next_plan().step, None);
    f.advance(2);
    assert!(matches!(f.next_plan().step, Some(Step::RemoveMember(change)) if change.ordinal == 2));
}

#[test]
fn no_replacement_under_manual_policy_or_while_the_leader_reaches_the_member() {
    let mut f = Fixture::formed(3);
    f.add_nodes();
    f.desired.spec.storage.replace_lost.policy = ReplacePolicy::Manual;
    f.lose_node(2, true);
    f.advance(4000);
    f.advance(1);
    assert_eq!(f.next_plan().step, None, "by hand only");
    // The operator cannot reach the member, but the leader can: its node exists, whatever the API reports.
    let mut f = Fixture::formed(3);
    f.add_nodes();
    let member = f.observed.reports[&2].member;
    f.lose_node(2, true);
    for report in f.observed.reports.values_mut() {
        report.peers.iter_mut().filter(|p| p.member == member).for_each(|p| p.connected = true);
    }
    f.advance(4000);
    f.advance(1);
    assert_eq!(f.next_plan().step, None);
}

#[test]
fn pod_with_a_network_volume_is_rescheduled() {
    for lose in [(|w: &mut Fixture| w.lose_node(2, false)) as fn(&mut Fixture), |w| {
        let node = w.observed.pods[&2].node.clone().unwrap();
        w.observed.nodes.as_mut().unwrap().get_mut(&node).unwrap().out_of_service = true;
        w.make_unreachable(2);
        // A pod that tolerates the taint may be starting on a node that has returned.
        assert_eq!(w.next_plan().step, None);
        w.observed.pods.get_mut(&2).unwrap().deleting = true;
    }] {
        let mut f = Fixture::formed(3);
        f.add_nodes();

        lose(&mut f);
        let plan = f.next_plan();
        let Some(Step::DeletePod { ordinal: 2, force: true, .. }) = plan.step else { panic!("{plan:?}") };
        // Even if this is what restores the quorum.
        f.make_unreachable(1);
        let plan = f.next_plan();
        assert!(matches!(plan.step, Some(Step::DeletePod { ordinal: 2, force: true, .. })), "{plan:?}");
        f.advance(4000);
        assert_eq!(f.step(), "delete pod 2", "the PVC and the member stay");
    }
}

#[test]
fn pod_with_a_terminating_pvc_is_not_stopped() {
    let mut f = Fixture::formed(3);
    f.pvc(1).deleting = true;
    f.set_replicas(0);
    assert_eq!(f.blocker(), Some(BlockerKind::PvcTerminating));
    // It is the only copy, so other members must be added first.
    let mut f = Fixture::formed(1);
    f.pvc(0).deleting = true;
    f.new_revision("r2");
    assert_eq!(f.blocker(), Some(BlockerKind::QuorumAtRisk));
}

/// A voter that responds to the operator but is partitioned from its peers does not count for a live quorum.
#[test]
fn partitioned_voter_is_not_live() {
    let mut f = Fixture::formed(3);
    f.partition(1);
    f.set_replicas(2);
    assert_eq!(
        f.blocker(),
        Some(BlockerKind::QuorumAtRisk),
        "0 would be alone with a voter it does not hear"
    );
    let mut f = Fixture::formed(3);
    f.partition(1);
    f.new_revision("r2");
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
}

/// A voter that is connected but whose disk hangs does not count for a live quorum: appends would need it.
#[test]
fn lagging_or_inactive_voter_does_not_count_for_the_quorum() {
    let hangs: [fn(&mut Fixture); 3] = [
        |w| w.make_lagging(1),
        |w| w.set_state(1, MemberState::Recovering),
        |w| w.set_state(1, MemberState::Halted(String::new())),
    ];
    for hang in hangs {
        let mut f = Fixture::formed(3);
        hang(&mut f);
        f.set_replicas(2);
        assert_eq!(f.blocker(), Some(BlockerKind::QuorumAtRisk));
        assert!(!f.observed.pods[&1].counted, "nor does the budget count it");
    }
    // A quarantined member is itself replaced, and never at the cost of one that works.
    let mut f = Fixture::formed(3);
    f.set_state(1, MemberState::Quarantined(String::new()));
    f.set_replicas(2);
    let plan = f.next_plan();
    assert!(matches!(&plan.step, Some(Step::RemoveMember(c)) if c.ordinal == 1), "{plan:?}");
}

/// A user declares a dead member lost while another pod cannot be scheduled.
#[test]
fn declared_loss_waits_for_no_other_pod() {
    let mut f = Fixture::formed(3);
    f.set_replicas(4);
    f.scale(4);
    f.make_unreachable(3);
    f.observed.replace = [f.observed.reports[&2].member].into();
    f.make_unreachable(2);
    assert_eq!(f.step(), "remove 2");
    f.remove_from_config(2);
    f.wipe_disk(2);
    assert_eq!(f.step(), "join 2");
}

/// A pod with a problem is kept as long as its member participates, according to itself or to the leader.
#[test]
fn pod_with_an_active_member_is_not_deleted() {
    let failure = || {
        Some(PodFailure { kind: FailureKind::Crash, is_sidecar: false, message: "CrashLoopBackOff".into() })
    };
    let deletes = |plan: &Plan| matches!(plan.step, Some(Step::DeletePod { .. }));
    // It responds, but the leader cannot reach it.
    let mut f = Fixture::formed(3);
    f.partition(1);
    f.new_revision("r2");
    f.pod(1).failure = failure();
    assert!(!deletes(&f.next_plan()), "{:?}", f.next_plan());
    // The leader reaches it, but the operator does not.
    let mut f = Fixture::formed(3);
    let report = f.observed.reports.remove(&1).unwrap();
    f.new_revision("r2");
    f.pod(1).failure = failure();
    assert!(!deletes(&f.next_plan()), "{:?}", f.next_plan());
    f.observed.reports.insert(1, report);
    f.make_unreachable(1);
    assert!(deletes(&f.next_plan()), "nobody hears it: {:?}", f.next_plan());
}

/// The budget counts voters that the leader reaches and that are caught up.
#[test]
fn budget_counts_no_partitioned_or_lagging_voter() {
    let mut f = Fixture::formed(3);
    f.partition(2);
    f.next_plan();
    let counted: Vec<bool> = f.observed.pods.values().map(|p| p.counted).collect();
    assert_eq!((counted, f.observed.budget), (vec![true, true, false], Some(2)), "no drain is allowed");
    assert!(f.observed.pods.values().all(|p| p.ready && p.role.as_deref() == Some("voter")));
    let mut f = Fixture::formed(3);
    let behind = f.observed.reports[&1].member;
    for report in f.observed.reports.values_mut() {
        report.peers.iter_mut().filter(|p| p.member == behind).for_each(|p| p.caught_up = false);
    }
    f.next_plan();
    assert!(!f.observed.pods[&1].counted, "nor one that lags behind");
}

/// A phase that is past its deadline yields for every step, not for one step per deadline.
#[test]
fn overdue_phase_yields_for_every_step() {
    let mut f = Fixture::formed(3);
    f.make_unreachable(1);
    f.new_revision("r2");
    f.set_replicas(5);
    f.next_plan();
    f.advance(700);
    assert_eq!(f.step(), "scale 4");
    f.advance(1);
    f.scale(4);
    assert_eq!(f.step(), "join 3");
}

#[test]
fn lagging_learner_does_not_block_a_roll() {
    let mut f = Fixture::with_learner();
    f.make_lagging(3);
    f.new_revision("r2");
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::Evict { .. })), "{plan:?}");
    // Its own pod is restarted first, and is not ready before it has caught up.
    let pod = f.pod(3);
    (pod.revision, pod.ready) = ("r2".into(), false);
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::Evict { ordinal: 2, .. })), "{plan:?}");
}

/// An application that fails after five seconds is ready for a moment in each pod.
#[test]
fn roll_waits_until_the_new_pod_has_stayed_ready() {
    let template = serde_json::json!({ "spec": { "containers": [{ "name": "a", "image": "a" }] } });
    let mut f = Fixture::formed(3);
    f.desired = desired(3, |s| s.template = template.as_object().cloned());
    f.new_revision("r2");
    f.pod(2).revision = "r2".into();
    f.pod(2).ready_since = Some(f.observed.now);
    f.observed.now += SignedDuration::from_secs(9);
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
    f.observed.now += SignedDuration::from_secs(1);
    assert!(matches!(f.next_plan().step, Some(Step::Evict { ordinal: 1, .. })));
    // The clock of a node that is ahead does not stop the roll.
    f.pod(2).ready_since = Some(f.observed.now + SignedDuration::from_hours(1));
    assert!(matches!(f.next_plan().step, Some(Step::Evict { ordinal: 1, .. })));
}

/// F22 behind a NetworkPolicy: every application fails, and the operator reaches no member. The kubelets report the members
/// as ready, so no pod may be deleted for its outdated template.
#[test]
fn members_unreachable_only_for_the_operator_are_left_alone() {
    for sidecar_ready in [true, false] {
        let mut f = Fixture::formed(3);
        f.new_revision("r2");
        for pod in f.observed.pods.values_mut() {
            let failure = PodFailure {
                kind: FailureKind::Crash,
                is_sidecar: false,
                message: "container app does not run".into(),
            };
            (pod.ready, pod.failure, pod.sidecar_ready) = (false, Some(failure), sidecar_ready);
        }
        (0..3).for_each(|ordinal| f.make_unreachable(ordinal));
        let plan = f.plan();
        assert_eq!(matches!(plan.step, Some(Step::DeletePod { .. })), !sidecar_ready, "{plan:?}");
        let available = f.condition("Available");
        let expected = if sidecar_ready { ("Unknown", "LeaderUnreachable") } else { ("False", "QuorumLost") };
        assert_eq!((&*available.status, &*available.reason), expected, "{}", available.message);
        let degraded = f.condition("Degraded");
        assert_eq!(degraded.reason, expected.1, "{}", degraded.message);
    }
}

/// A majority is counted by the current size, not by the size in the spec.
#[test]
fn outage_reason_uses_current_size_not_desired_replicas() {
    for (wanted, sidecar_ready, reason) in
        [(1, 1, "QuorumLost"), (7, 3, "LeaderUnreachable"), (7, 2, "QuorumLost")]
    {
        let mut f = Fixture::formed(5);
        for (ordinal, pod) in &mut f.observed.pods {
            pod.sidecar_ready = *ordinal < sidecar_ready;
        }
        (0..5).for_each(|ordinal| f.make_unreachable(ordinal));
        f.set_replicas(wanted);
        let available = f.condition("Available");
        assert_eq!(available.reason, reason, "{wanted} {sidecar_ready}: {}", available.message);
    }
}

/// A new pod's disk is quarantined before its member is added. The ordinal needs another disk, or the log never grows.
#[test]
fn disk_lost_before_its_member_was_added_is_replaced() {
    let mut f = Fixture::formed(3);
    f.set_replicas(4);
    f.scale(4);
    f.report(3).state = MemberState::Quarantined(String::new());
    assert_eq!(f.step(), "delete pvc 3");
}

/// The PVC names no member and its pod is unreachable for the operator, so no replacement begins. The leader says that the
/// voter works; a restart would destroy its disk.
#[test]
fn roll_does_not_restart_a_voter_whose_pvc_is_being_deleted() {
    let mut f = Fixture::formed(3);
    f.observed.reports.remove(&2);
    f.recreate_pvc(2);
    f.new_revision("r2");
    assert!(matches!(f.next_plan().step, Some(Step::Evict { ordinal: 2, .. })), "{:?}", f.next_plan());
    f.pvc(2).deleting = true;
    let plan = f.next_plan();
    assert_eq!(plan.step, None);
    assert_eq!(plan.blocker.unwrap().kind, BlockerKind::PvcTerminating);
}
