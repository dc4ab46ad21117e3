//! Cases in which nothing is done, and the reasons.

use super::fixture::{LOG, World, desired, nothing, report};
use crate::model::names::{ClusterId, MemberId};
use crate::model::observed::{Config, ConfigMember, MemberState, PvcFacts, Removed, Trouble, TroubleKind};
use crate::model::settings::{InForce, Settings};
use crate::plan::{GateKind, Step, plan};

#[test]
fn paused_and_deleting_do_nothing() {
    let mut world = World::formed(3);
    world.want(5);
    world.desired.spec.paused = true;
    assert_eq!(world.gate(), Some(GateKind::Paused));
    world.o.deleting = true;
    assert_eq!(world.gate(), Some(GateKind::Deleting));
}

/// docs: operator-rules.md, rule 4, as a table: PVCs (ordinal, cluster, retired), whether the status names
/// the log, desired size, resulting size.
#[test]
fn rule_4_the_size_of_a_set_that_is_gone() {
    type Case<'a> = (&'a str, &'a [(u32, bool, bool)], bool, i32, u32);
    let cases: &[Case<'_>] = &[
        ("before bootstrap: as wanted", &[], false, 3, 3),
        ("never more than may vote", &[], false, 9, 7),
        ("fresh claims do not hold it down", &[(0, false, false)], false, 3, 3),
        ("disks with a life decide", &[(0, true, false), (1, true, false), (2, true, false)], true, 5, 3),
        ("also where status is new", &[(0, true, false), (4, true, false)], false, 3, 5),
        ("retired disks do not count", &[(0, true, false), (1, true, false), (2, true, true)], true, 5, 2),
        ("more disks than wanted", &[(0, true, false), (1, true, false), (2, true, false)], true, 1, 3),
    ];
    for (what, pvcs, known, wanted, size) in cases {
        let mut o = nothing();
        for (ordinal, life, retired) in *pvcs {
            let facts = PvcFacts {
                uid: "c".into(),
                member: life.then_some(MemberId(u64::from(*ordinal))),
                cluster: life.then_some(LOG),
                retired: retired.then(|| "m".to_owned()),
                ..PvcFacts::default()
            };
            o.pvcs.insert(*ordinal, facts);
        }
        if *known {
            o.status.cluster_id = Some(LOG.to_string());
        }
        let plan = plan(&desired(*wanted, |_| {}), &o);
        assert_eq!(plan.step, Some(Step::Scale { from: 0, to: *size }), "{what}");
        assert_eq!(plan.size, *size, "{what}");
    }
}

#[test]
fn rule_4_a_set_scaled_down_by_hand_gets_its_pods_back() {
    let mut world = World::formed(3);
    world.o.set.as_mut().unwrap().replicas = 2;
    world.o.pods.remove(&2);
    world.o.reports.remove(&2);
    assert_eq!(world.plan().step, Some(Step::Scale { from: 2, to: 3 }));
}

/// Volumes were swapped while nobody looked: with two of three voters nowhere, they may be on disks that were kept
/// when the log was made smaller. Found by the simulator's seed 40487.
#[test]
fn rule_4_missing_voters_are_looked_for_on_kept_disks() {
    let mut world = World::formed(3);
    let kept = PvcFacts { volume: Some("pv".into()), retired: Some("m".into()), ..PvcFacts::default() };
    world.o.pvcs.insert(3, kept);
    let first = world.report(0);
    (first.leads, first.leader, first.peers) = (false, None, Vec::new());
    world.o.reports.insert(1, report(MemberId(998), None));
    world.o.reports.insert(2, report(MemberId(999), None));
    assert_eq!(world.next().step, Some(Step::Scale { from: 3, to: 4 }));
    // A pod that does not answer may have one of them.
    world.silence(2);
    assert_eq!(world.gate(), Some(GateKind::QuorumLost));
}

#[test]
fn rule_4_no_answer_no_change() {
    let mut world = World::formed(3);
    world.want(1);
    for ordinal in 0..3 {
        world.silence(ordinal);
    }
    let plan = world.plan();
    assert_eq!((plan.size, plan.step), (3, None));
    assert_eq!(plan.gate.map(|g| g.kind), Some(GateKind::QuorumLost));
    assert_eq!(plan.budget, Some(2), "the budget stays as it was decided with more knowledge");
}

#[test]
fn rule_5_disks_of_several_clusters_stall() {
    let mut o = nothing();
    for (ordinal, cluster) in [(0, 1), (1, 2)] {
        let cluster = Some(ClusterId(u128::to_be_bytes(cluster)));
        o.pvcs.insert(ordinal, PvcFacts { member: Some(MemberId(1)), cluster, ..PvcFacts::default() });
    }
    let mut world = World::empty(3);
    for (ordinal, pvc) in o.pvcs {
        world.report(ordinal).cluster = pvc.cluster;
    }
    let end = world.next();
    assert_eq!(end.gate.map(|g| g.kind), Some(GateKind::ForeignDisks));
    assert_eq!(end.step, None);
}

#[test]
fn rule_5_a_disk_with_a_life_is_never_initialised() {
    // The status names a log but every disk is empty: no new cluster is formed over a loss.
    let mut world = World::formed(3);
    for ordinal in 0..3 {
        let empty = report(MemberId(500 + u64::from(ordinal)), None);
        world.o.reports.insert(ordinal, empty);
    }
    assert_eq!(world.gate(), Some(GateKind::QuorumLost));
}

/// A hibernated set already has a template: an invalid one in the spec must not keep it from waking.
#[test]
fn rule_12_a_fault_does_not_keep_a_sleeping_set_down() {
    use crate::validate::{Fault, Invalid, Part};
    let mut world = World::formed(3);
    world.scale(0);
    world.desired.faults.push(Fault { part: Part::Template, why: Invalid::Template("bad".into()) });
    world.want(3);
    assert_eq!(world.next().step, Some(Step::Scale { from: 0, to: 3 }));
}

/// Someone else may have changed the template in the set, and the operator cannot restore it now.
#[test]
fn rule_9_nothing_is_rolled_by_a_template_that_cannot_be_written() {
    use crate::validate::{Fault, Invalid, Part};
    let mut world = World::formed(3);
    world.new_revision("r2");
    assert!(matches!(world.plan().step, Some(Step::Evict { .. })));
    world.o.awaits_rollout_slot = true;
    assert_eq!(world.plan().step, None);
    world.o.awaits_rollout_slot = false;
    world.desired.faults.push(Fault { part: Part::Template, why: Invalid::Template("bad".into()) });
    assert_eq!(world.plan().step, None);
}

/// A pod that does not start must not delay one that has started.
#[test]
fn f5_a_low_ordinal_that_does_not_start_holds_nobody_up() {
    let mut world = World::formed(3);
    world.want(5);
    world.scale(5);
    world.silence(3);
    assert!(matches!(world.next().step, Some(Step::Join { ordinal: 4, .. })));
}

/// The PaxosCluster was deleted and made again while its first members agreed, and one of them is lost. The others
/// know the list and the settings, so that they can start over. Found by the simulator's seed 20182.
#[test]
fn rule_5_an_interrupted_formation_goes_on_by_the_list_that_bootstrap_members_know() {
    let mut world = World::bootstrapping(3);
    world.next();
    let told = Settings { leases: true, ..world.desired.settings };
    let list: Vec<(u32, MemberId)> = world.o.reports.iter().map(|(o, r)| (*o, r.member)).collect();
    let member = |(o, member): &(u32, MemberId)| ConfigMember {
        member: *member,
        name: world.desired.name.pod(*o),
        voter: true,
    };
    let config = Config { version: 1, members: list.iter().map(member).collect() };
    for ordinal in [0, 1] {
        let bootstrap_member = world.report(ordinal);
        (bootstrap_member.state, bootstrap_member.cluster) = (MemberState::Joining, Some(LOG));
        (bootstrap_member.config, bootstrap_member.settings) =
            (Some(config.clone()), Some(InForce { version: 1, values: told }));
    }
    world.o.reports.insert(2, report(MemberId(999), None));
    (world.o.status.bootstrap, world.o.status.operation) = (None, None);
    let mut formed = world.o.clone();
    let plan = world.next();
    let recorded = Step::RecordBootstrap { cluster: LOG, members: list, settings: Some(told) };
    assert_eq!(plan.step, Some(recorded.clone()));
    world.o.status =
        crate::status::compose(&world.desired, &world.o, &plan, &crate::plan::Outcome::Done, &[]);
    world.o.fresh_id = uuid::Uuid::from_u128(8);
    let over = world.next().step;
    assert!(matches!(&over, Some(Step::RecordBootstrap { members, .. }) if members.is_empty()), "{over:?}");
    // Where one of them has heard from all, the log may hold entries.
    formed.reports.get_mut(&1).unwrap().state = MemberState::Recovering;
    world.o = formed;
    assert_eq!(world.gate(), Some(GateKind::QuorumLost));
}

/// Its PVC gets no mark any more, but the log is formed all the same.
#[test]
fn rule_5_a_bootstrap_member_whose_pvc_goes_is_told() {
    let mut world = World::bootstrapping(3);
    world.pvc(1).deleting = true;
    let plan = world.next();
    assert!(matches!(plan.step, Some(Step::Initialize { .. })), "{plan:?}");
}

#[test]
fn rule_3_one_change_at_a_time() {
    let mut world = World::formed(3);
    world.want(5);
    let leader = world.report(0);
    leader.in_force = false;
    assert_eq!(world.gate(), Some(GateKind::ChangePending));
    let leader = world.report(0);
    leader.in_force = true;
    let version = leader.config.as_ref().unwrap().version;
    leader.removed = vec![Removed { member: MemberId(9), version, retired: false }];
    assert_eq!(world.gate(), Some(GateKind::Retiring));
    // An older change removed it, and its disk is gone: there is nothing left to wait for.
    world.report(0).removed[0].version = 0;
    assert_eq!(world.gate(), None);
    world.o.pvcs.insert(9, PvcFacts { member: Some(MemberId(9)), ..PvcFacts::default() });
    assert_eq!(world.gate(), Some(GateKind::Retiring));
}

#[test]
fn rule_3_no_removal_at_the_price_of_the_quorum() {
    // Two others answer beside the one to remove, so that 3 of 4 are live. Without it 2 of 3 are live, which
    // is allowed; with one more silent member it is not.
    let mut world = World::formed(4);
    world.silence(0);
    world.want(3);
    assert!(matches!(world.next().step, Some(Step::RemoveMember(_))));
    let mut world = World::formed(5);
    world.silence(0);
    world.silence(1);
    world.want(4);
    assert_eq!(world.gate(), Some(GateKind::QuorumAtRisk));
}

#[test]
fn rule_9_nobody_restarts_while_another_is_not_ready() {
    let mut world = World::formed(3);
    world.new_revision("r2");
    world.silence(1);
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
}

/// A pod without a place in the log is never ready, and gets one only after the roll. Found by the simulator's seed
/// 40341, like the next one.
#[test]
fn rule_9_a_pod_whose_member_is_not_admitted_holds_up_no_roll() {
    let mut world = World::formed(3);
    world.want(4);
    world.scale(4);
    world.new_revision("r2");
    let pod = world.pod(3);
    (pod.revision, pod.ready) = ("r2".into(), false);
    assert!(matches!(world.next().step, Some(Step::Evict { ordinal: 2, .. })));
    let trouble = Trouble { kind: TroubleKind::Crash, message: "it ended".into() };
    world.pod(3).trouble = Some(trouble);
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
}

/// The log was made smaller after a new disk had begun to follow it, and before it was added. Its PVC was kept as
/// that of a removed member, but the log never had it.
#[test]
fn rule_7_a_kept_disk_that_never_had_a_part_is_added() {
    let mut world = World::formed(3);
    world.want(4);
    world.scale(4);
    let config = world.config().clone();
    let follower = world.report(3);
    (follower.state, follower.cluster, follower.config) = (MemberState::Active, Some(LOG), Some(config));
    let (member, pvc) = (follower.member, world.pvc(3));
    (pvc.member, pvc.cluster, pvc.retired) = (Some(member), Some(LOG), Some(member.to_string()));
    assert!(matches!(world.next().step, Some(Step::AddLearner(change)) if change.member == member));
    assert_eq!(world.o.pvcs[&3].retired, None);
    // A removed member knows that it was one, until it learns of its removal.
    world.pvc(3).retired = Some(member.to_string());
    let known = ConfigMember { member, name: "demo-3".into(), voter: true };
    world.report(3).config.as_mut().unwrap().members.push(known);
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
}

#[test]
fn rule_9_a_revision_is_not_judged_before_the_controller_saw_it() {
    let mut world = World::formed(3);
    world.new_revision("r2");
    world.o.set.as_mut().unwrap().generation = 2;
    assert_eq!(world.gate(), Some(GateKind::RevisionUnknown));
}

#[test]
fn rule_9_a_bad_application_stops_at_its_first_pod() {
    let mut world = World::formed(3);
    world.new_revision("r2");
    world.pod(2).revision = "r2".into();
    // Its member participates, but its application does not start.
    world.pod(2).ready = false;
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
}

#[test]
fn f4_a_restart_in_the_middle_of_growing_starts_nobody_else() {
    let mut world = World::formed(1);
    world.want(3);
    world.scale(2);
    world.silence(0);
    assert_eq!(world.next().step, None);
    assert_eq!(world.next().size, 2);
}

#[test]
fn f5_a_learner_that_never_catches_up_does_not_block_a_roll_for_ever() {
    let mut world = World::with_learner();
    world.lag(3);
    assert_eq!(world.gate(), Some(GateKind::CatchingUp));
    // The user reduces the size: the member is removed without any wait.
    world.want(3);
    let plan = world.next();
    assert!(matches!(plan.step, Some(Step::RemoveMember(_))), "{plan:?}");
}

#[test]
fn f14_readiness_does_not_deadlock_the_repair() {
    // No pod is Ready for the kubelet, but the members participate, so growing continues.
    let mut world = World::formed(3);
    for pod in world.o.pods.values_mut() {
        pod.ready = false;
    }
    world.want(4);
    assert_eq!(world.next().step, Some(Step::Scale { from: 3, to: 4 }));
}

#[test]
fn a_stuck_gate_past_its_deadline_yields_to_what_lowers_no_voter() {
    let mut world = World::formed(3);
    world.new_revision("r2");
    world.silence(1);
    world.want(4);
    assert_eq!(world.gate(), Some(GateKind::MembersNotReady));
    world.start_operation(crate::crd::OperationType::Roll, 1, 601);
    assert_eq!(world.next().step, Some(Step::Scale { from: 3, to: 4 }));
}

#[test]
fn retried_change_keeps_its_operation_id() {
    let mut world = World::formed(3);
    world.want(2);
    let first = world.next().step;
    assert!(matches!(first, Some(Step::RemoveMember(_))));
    world.o.fresh_id = uuid::Uuid::from_u128(8);
    assert_eq!(world.next().step, first);
}
