//! Cases that could lose data, named after the reports in which they occurred. Each sequence must end with
//! every copy that it began with, or with a copy replaced after its member was removed.

use k8s_openapi::jiff::SignedDuration;

use super::fixture::{World, desired};
use crate::crd::ReplacePolicy;
use crate::model::names::MemberId;
use crate::model::observed::{MemberState, Trouble, TroubleKind};
use crate::plan::{GateKind, Plan, Step};
use crate::status;

/// Writes the status after a reconcile, and lets `seconds` pass.
fn pass(world: &mut World, seconds: i64) {
    let plan = world.plan();
    world.o.status = status::compose(&world.desired, &world.o, &plan, &crate::plan::Outcome::Nothing, &[]);
    world.o.now += SignedDuration::from_secs(seconds);
}

/// O2: the disk of a member is corrupt, its pod crash-loops, and a person requests a replacement.
#[test]
fn declared_loss_is_replaced_under_every_policy() {
    for policy in [ReplacePolicy::NodeGone, ReplacePolicy::Manual] {
        for with_nodes in [true, false] {
            let mut world = World::formed(3);
            world.desired.spec.storage.replace_lost.policy = policy;
            if with_nodes {
                world.with_nodes();
            }
            let old = world.o.reports[&2].member;
            world.silence(2);
            assert_eq!(world.step(), "none", "its disk is still there");
            world.o.replace.insert(old);
            assert_eq!(world.step(), "remove 2");
            world.deconfigure(2);
            assert_eq!(world.step(), "delete pvc 2");
            world.pvc(2).deleting = true;
            assert_eq!(world.step(), "delete pod 2");
        }
    }
}

/// The PVC was made while the cluster was paused, and its disk was swapped for one that had been rolled back.
/// Found by the simulator's seed 41005.
#[test]
fn a_disk_that_is_fenced_before_its_pvc_is_marked_is_not_left_behind() {
    let mut world = World::formed(4);
    let pvc = world.pvc(3);
    (pvc.member, pvc.cluster) = (None, None);
    world.stick(3, MemberState::Fenced(String::new()));
    world.want(3);
    assert_eq!(world.step(), "remove 3");
    world.deconfigure(3);
    world.scale(3);
    assert_eq!(world.step(), "delete pvc 3");
}

/// O4: a vanished Node object alone deletes nothing; it takes time, and a volume that is bound to that node.
#[test]
fn o4_a_volume_bound_to_a_vanished_node_is_given_up_after_the_time_that_was_set() {
    let mut world = World::formed(3);
    world.with_nodes();
    world.lose_node(2, true);
    for _ in 0..4 {
        pass(&mut world, 60);
        assert_eq!(world.next().step, None, "not before 5 minutes");
    }
    pass(&mut world, 60);
    pass(&mut world, 1);
    assert_eq!(world.step(), "remove 2");
}

#[test]
fn o4_a_member_that_answers_again_starts_its_clock_anew() {
    let mut world = World::formed(3);
    world.with_nodes();
    world.lose_node(2, true);
    pass(&mut world, 400);
    world.pvc(2).stranded = false;
    world.o.reports.insert(2, super::fixture::report(MemberId(103), Some(super::fixture::LOG)));
    world.lead(0);
    pass(&mut world, 1);
    world.pvc(2).stranded = true;
    world.silence(2);
    pass(&mut world, 200);
    assert_eq!(world.next().step, None);
}

/// The node came back while no operator ran, and is gone again for a moment.
#[test]
fn o4_an_operator_counts_only_the_time_that_it_has_seen() {
    let mut world = World::formed(3);
    world.with_nodes();
    world.lose_node(2, true);
    pass(&mut world, 4000);
    world.o.watched_since = world.o.now;
    pass(&mut world, 299);
    assert_eq!(world.next().step, None);
    pass(&mut world, 2);
    assert!(matches!(world.next().step, Some(Step::RemoveMember(change)) if change.ordinal == 2));
}

#[test]
fn o4_manual_and_what_the_leader_hears_are_never_lost() {
    let mut world = World::formed(3);
    world.with_nodes();
    world.desired.spec.storage.replace_lost.policy = ReplacePolicy::Manual;
    world.lose_node(2, true);
    pass(&mut world, 4000);
    pass(&mut world, 1);
    assert_eq!(world.next().step, None, "by hand only");
    // The operator cannot reach the member, but the leader can: its node exists, whatever the API reports.
    let mut world = World::formed(3);
    world.with_nodes();
    let member = world.o.reports[&2].member;
    world.lose_node(2, true);
    for report in world.o.reports.values_mut() {
        report.peers.iter_mut().filter(|p| p.member == member).for_each(|p| p.connected = true);
    }
    pass(&mut world, 4000);
    pass(&mut world, 1);
    assert_eq!(world.next().step, None);
}

#[test]
fn o4_a_volume_that_other_nodes_can_use_is_kept_and_its_pod_comes_back_elsewhere() {
    for lose in [(|w: &mut World| w.lose_node(2, false)) as fn(&mut World), |w| {
        let node = w.o.pods[&2].node.clone().unwrap();
        w.o.nodes.as_mut().unwrap().get_mut(&node).unwrap().out_of_service = true;
        w.silence(2);
        // A pod that tolerates the taint may just start, on a node that is back.
        assert_eq!(w.next().step, None);
        w.o.pods.get_mut(&2).unwrap().deleting = true;
    }] {
        let mut world = World::formed(3);
        world.with_nodes();

        lose(&mut world);
        let plan = world.next();
        let Some(Step::DeletePod { ordinal: 2, force: true, .. }) = plan.step else { panic!("{plan:?}") };
        // Even if this is what restores the quorum.
        world.silence(1);
        let plan = world.next();
        assert!(matches!(plan.step, Some(Step::DeletePod { ordinal: 2, force: true, .. })), "{plan:?}");
        pass(&mut world, 4000);
        assert_eq!(world.step(), "delete pod 2", "the PVC and the member stay");
    }
}

#[test]
fn o33_no_pod_is_stopped_whose_disk_would_go_with_it() {
    let mut world = World::formed(3);
    world.pvc(1).deleting = true;
    world.want(0);
    assert_eq!(world.gate(), Some(GateKind::ClaimTerminating));
    // It is the only copy, so other members must be added first.
    let mut world = World::formed(1);
    world.pvc(0).deleting = true;
    world.new_revision("r2");
    assert_eq!(world.gate(), Some(GateKind::QuorumAtRisk));
}

/// O18: a voter that answers the operator but is cut off from its peers does not count for a live quorum.
#[test]
fn o18_live_is_what_the_leader_hears() {
    let mut world = World::formed(3);
    world.cut(1);
    world.want(2);
    assert_eq!(world.gate(), Some(GateKind::QuorumAtRisk), "0 would be alone with a voter it does not hear");
    let mut world = World::formed(3);
    world.cut(1);
    world.new_revision("r2");
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
}

/// A voter that is connected but whose disk hangs does not count for a live quorum: appends would need it.
#[test]
fn a_voter_that_hangs_is_no_part_of_a_live_quorum() {
    let hangs: [fn(&mut World); 3] = [
        |w| w.lag(1),
        |w| w.stick(1, MemberState::Recovering),
        |w| w.stick(1, MemberState::Halted(String::new())),
    ];
    for hang in hangs {
        let mut world = World::formed(3);
        hang(&mut world);
        world.want(2);
        assert_eq!(world.gate(), Some(GateKind::QuorumAtRisk));
        assert!(!world.o.pods[&1].counted, "nor does the budget count it");
    }
    // A fenced member is itself replaced, and never at the cost of one that works.
    let mut world = World::formed(3);
    world.stick(1, MemberState::Fenced(String::new()));
    world.want(2);
    let plan = world.next();
    assert!(matches!(&plan.step, Some(Step::RemoveMember(c)) if c.ordinal == 1), "{plan:?}");
}

/// A person declares a dead member lost while another pod cannot be scheduled.
#[test]
fn a_dead_member_that_is_declared_lost_waits_for_no_other_pod() {
    let mut world = World::formed(3);
    world.want(4);
    world.scale(4);
    world.silence(3);
    world.o.replace = [world.o.reports[&2].member].into();
    world.silence(2);
    assert_eq!(world.step(), "remove 2");
    world.deconfigure(2);
    world.wipe(2);
    assert_eq!(world.step(), "join 2");
}

/// A pod with a problem is kept as long as its member participates, according to itself or to the leader.
#[test]
fn a_pod_whose_member_takes_part_is_not_deleted() {
    let trouble = || Some(Trouble { kind: TroubleKind::Crash, message: "CrashLoopBackOff".into() });
    let deletes = |plan: &Plan| matches!(plan.step, Some(Step::DeletePod { .. }));
    // It answers, but the leader cannot reach it.
    let mut world = World::formed(3);
    world.cut(1);
    world.new_revision("r2");
    world.pod(1).trouble = trouble();
    assert!(!deletes(&world.next()), "{:?}", world.next());
    // The leader reaches it, but it does not answer.
    let mut world = World::formed(3);
    let report = world.o.reports.remove(&1).unwrap();
    world.new_revision("r2");
    world.pod(1).trouble = trouble();
    assert!(!deletes(&world.next()), "{:?}", world.next());
    world.o.reports.insert(1, report);
    world.silence(1);
    assert!(deletes(&world.next()), "nobody hears it: {:?}", world.next());
}

/// O9: the budget counts voters that the leader reaches and that are caught up.
#[test]
fn o9_a_voter_that_is_cut_off_does_not_count_in_the_budget() {
    let mut world = World::formed(3);
    world.cut(2);
    world.next();
    let counted: Vec<bool> = world.o.pods.values().map(|p| p.counted).collect();
    assert_eq!((counted, world.o.budget), (vec![true, true, false], Some(2)), "no drain is allowed");
    assert!(world.o.pods.values().all(|p| p.ready && p.role.as_deref() == Some("voter")));
    let mut world = World::formed(3);
    let behind = world.o.reports[&1].member;
    for report in world.o.reports.values_mut() {
        report.peers.iter_mut().filter(|p| p.member == behind).for_each(|p| p.caught_up = false);
    }
    world.next();
    assert!(!world.o.pods[&1].counted, "nor one that lags behind");
}

/// O17: a class that is stuck past its deadline gives way for every step, not for one step per deadline.
#[test]
fn overdue_phase_yields_for_every_step() {
    let mut world = World::formed(3);
    world.silence(1);
    world.new_revision("r2");
    world.want(5);
    world.next();
    pass(&mut world, 700);
    assert_eq!(world.step(), "scale 4");
    pass(&mut world, 1);
    world.scale(4);
    assert_eq!(world.step(), "join 3");
}

#[test]
fn o17_a_learner_that_lags_behind_holds_up_no_roll() {
    let mut world = World::with_learner();
    world.lag(3);
    world.new_revision("r2");
    let plan = world.next();
    assert!(matches!(plan.step, Some(Step::Evict { .. })), "{plan:?}");
    // Its own pod is restarted first, and is not ready before it has caught up.
    let pod = world.pod(3);
    (pod.revision, pod.ready) = ("r2".into(), false);
    let plan = world.next();
    assert!(matches!(plan.step, Some(Step::Evict { ordinal: 2, .. })), "{plan:?}");
}

/// O31: an application that fails after five seconds is ready for a moment in each pod.
#[test]
fn o31_a_pod_of_the_new_revision_is_trusted_after_a_while() {
    let template = serde_json::json!({ "spec": { "containers": [{ "name": "a", "image": "a" }] } });
    let mut world = World::formed(3);
    world.desired = desired(3, |s| s.template = template.as_object().cloned());
    world.new_revision("r2");
    world.pod(2).revision = "r2".into();
    world.pod(2).ready_since = Some(world.o.now);
    world.o.now += SignedDuration::from_secs(9);
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
    world.o.now += SignedDuration::from_secs(1);
    assert!(matches!(world.next().step, Some(Step::Evict { ordinal: 1, .. })));
    // The clock of a node that is ahead does not stop the roll.
    world.pod(2).ready_since = Some(world.o.now + SignedDuration::from_hours(1));
    assert!(matches!(world.next().step, Some(Step::Evict { ordinal: 1, .. })));
}

/// F22 behind a NetworkPolicy: every application fails, and the operator hears no member. The kubelets say that the members
/// participate, so that no pod may be deleted for its outdated template.
#[test]
fn members_that_only_the_operator_cannot_reach_are_left_alone() {
    for serving in [true, false] {
        let mut world = World::formed(3);
        world.new_revision("r2");
        for pod in world.o.pods.values_mut() {
            let trouble = Trouble { kind: TroubleKind::Crash, message: "container app does not run".into() };
            (pod.ready, pod.trouble, pod.serving) = (false, Some(trouble), serving);
        }
        (0..3).for_each(|ordinal| world.silence(ordinal));
        let plan = world.plan();
        assert_eq!(matches!(plan.step, Some(Step::DeletePod { .. })), !serving, "{plan:?}");
        let status = status::compose(&world.desired, &world.o, &plan, &crate::plan::Outcome::Nothing, &[]);
        let available = status.conditions.iter().find(|c| c.type_ == "Available").unwrap();
        let expected = if serving { ("Unknown", "LeaderUnreachable") } else { ("False", "QuorumLost") };
        assert_eq!((&*available.status, &*available.reason), expected, "{}", available.message);
        let degraded = status.conditions.iter().find(|c| c.type_ == "Degraded").unwrap();
        assert_eq!(degraded.reason, expected.1, "{}", degraded.message);
    }
}

/// The log that runs decides how many members are a majority, not the number that the spec wants next.
#[test]
fn members_out_of_reach_are_counted_by_the_log_that_runs() {
    for (wanted, serving, reason) in [(1, 1, "QuorumLost"), (7, 3, "LeaderUnreachable"), (7, 2, "QuorumLost")]
    {
        let mut world = World::formed(5);
        for (ordinal, pod) in &mut world.o.pods {
            pod.serving = *ordinal < serving;
        }
        (0..5).for_each(|ordinal| world.silence(ordinal));
        world.want(wanted);
        let status =
            status::compose(&world.desired, &world.o, &world.plan(), &crate::plan::Outcome::Nothing, &[]);
        let available = status.conditions.iter().find(|c| c.type_ == "Available").unwrap();
        assert_eq!(available.reason, reason, "{wanted} {serving}: {}", available.message);
    }
}

/// A new pod's disk is fenced before its member is added. The ordinal needs another disk, or the log never grows.
#[test]
fn a_disk_lost_before_its_member_was_added_is_replaced() {
    let mut world = World::formed(3);
    world.want(4);
    world.scale(4);
    world.report(3).state = MemberState::Fenced(String::new());
    assert_eq!(world.step(), "delete pvc 3");
}

/// The PVC names no member and its pod does not answer the operator, so no replacement begins. The leader says that
/// the voter works; a restart would destroy its disk.
#[test]
fn a_roll_does_not_restart_a_voter_whose_pvc_is_being_deleted() {
    let mut world = World::formed(3);
    world.o.reports.remove(&2);
    world.unmark(2);
    world.new_revision("r2");
    assert!(matches!(world.next().step, Some(Step::Evict { ordinal: 2, .. })), "{:?}", world.next());
    world.pvc(2).deleting = true;
    let plan = world.next();
    assert_eq!(plan.step, None);
    assert_eq!(plan.gate.unwrap().kind, GateKind::ClaimTerminating);
}
