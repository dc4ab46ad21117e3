//! Cases in which the planner waits, and why.

use super::fixture::{Fixture, LOG, desired, empty_observation, report};
use crate::model::names::{ClusterId, MemberId};
use crate::model::observed::{
    Config, ConfigMember, FailureKind, MemberState, ObservedPvc, PodFailure, Removed,
};
use crate::model::settings::{Settings, VersionedSettings};
use crate::plan::{BlockerKind, Step, plan};

#[test]
fn paused_and_deleting_do_nothing() {
    let mut fixture = Fixture::formed(3);
    fixture.set_replicas(5);
    fixture.desired.spec.paused = true;
    assert_eq!(fixture.blocker(), Some(BlockerKind::Paused));
    fixture.observed.deleting = true;
    assert_eq!(fixture.blocker(), Some(BlockerKind::Deleting));
}

/// docs: operator-rules.md, rule 4, as a table: PVCs (ordinal, cluster, retired), whether the status names
/// the log, desired size, resulting size.
#[test]
fn size_of_a_recreated_stateful_set() {
    type Case<'a> = (&'a str, &'a [(u32, bool, bool)], bool, i32, u32);
    let cases: &[Case<'_>] = &[
        ("before bootstrap: as wanted", &[], false, 3, 3),
        ("never more than may vote", &[], false, 9, 7),
        ("unused PVCs do not count", &[(0, false, false)], false, 3, 3),
        ("disks with a log decide", &[(0, true, false), (1, true, false), (2, true, false)], true, 5, 3),
        ("also where status is new", &[(0, true, false), (4, true, false)], false, 3, 5),
        ("retired disks do not count", &[(0, true, false), (1, true, false), (2, true, true)], true, 5, 2),
        ("more disks than wanted", &[(0, true, false), (1, true, false), (2, true, false)], true, 1, 3),
    ];
    for (what, pvcs, known, wanted, size) in cases {
        let mut o = empty_observation();
        for (ordinal, has_log, retired) in *pvcs {
            let facts = ObservedPvc {
                uid: "c".into(),
                member: has_log.then_some(MemberId(u64::from(*ordinal))),
                cluster: has_log.then_some(LOG),
                retired: retired.then(|| "m".to_owned()),
                ..ObservedPvc::default()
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
fn manual_scale_down_is_reverted() {
    let mut fixture = Fixture::formed(3);
    fixture.observed.set.as_mut().unwrap().replicas = 2;
    fixture.observed.pods.remove(&2);
    fixture.observed.reports.remove(&2);
    assert_eq!(fixture.plan().step, Some(Step::Scale { from: 2, to: 3 }));
}

/// Volumes were swapped unnoticed: two missing voters may be on disks that were retained after a scale-down (seed 40487).
#[test]
fn missing_voters_are_searched_on_retained_disks() {
    let mut fixture = Fixture::formed(3);
    let retained =
        ObservedPvc { volume: Some("pv".into()), retired: Some("m".into()), ..ObservedPvc::default() };
    fixture.observed.pvcs.insert(3, retained);
    let first = fixture.report(0);
    (first.leads, first.leader, first.peers) = (false, None, Vec::new());
    fixture.observed.reports.insert(1, report(MemberId(998), None));
    fixture.observed.reports.insert(2, report(MemberId(999), None));
    assert_eq!(fixture.next().step, Some(Step::Scale { from: 3, to: 4 }));
    // A pod that is unreachable may have one of them.
    fixture.make_unreachable(2);
    assert_eq!(fixture.blocker(), Some(BlockerKind::QuorumLost));
}

#[test]
fn nothing_changes_while_no_member_is_reachable() {
    let mut fixture = Fixture::formed(3);
    fixture.set_replicas(1);
    for ordinal in 0..3 {
        fixture.make_unreachable(ordinal);
    }
    let plan = fixture.plan();
    assert_eq!((plan.size, plan.step), (3, None));
    assert_eq!(plan.blocker.map(|g| g.kind), Some(BlockerKind::QuorumLost));
    assert_eq!(plan.budget, Some(2), "the budget stays as it was decided with more knowledge");
}

#[test]
fn disks_of_several_clusters_stall() {
    let mut o = empty_observation();
    for (ordinal, cluster) in [(0, 1), (1, 2)] {
        let cluster = Some(ClusterId(u128::to_be_bytes(cluster)));
        o.pvcs.insert(ordinal, ObservedPvc { member: Some(MemberId(1)), cluster, ..ObservedPvc::default() });
    }
    let mut fixture = Fixture::empty(3);
    for (ordinal, pvc) in o.pvcs {
        fixture.report(ordinal).cluster = pvc.cluster;
    }
    let end = fixture.next();
    assert_eq!(end.blocker.map(|g| g.kind), Some(BlockerKind::ForeignDisks));
    assert_eq!(end.step, None);
}

#[test]
fn total_data_loss_does_not_cause_a_new_bootstrap() {
    // The status names a log but every disk is empty: no new cluster is bootstrapped over a loss.
    let mut fixture = Fixture::formed(3);
    for ordinal in 0..3 {
        let empty = report(MemberId(500 + u64::from(ordinal)), None);
        fixture.observed.reports.insert(ordinal, empty);
    }
    assert_eq!(fixture.blocker(), Some(BlockerKind::QuorumLost));
}

/// A hibernated StatefulSet already has a template: an invalid one in the spec must not keep it from waking.
#[test]
fn invalid_template_does_not_block_waking() {
    use crate::validate::{Invalid, Part, SpecError};
    let mut fixture = Fixture::formed(3);
    fixture.scale(0);
    fixture.desired.errors.push(SpecError { part: Part::Template, why: Invalid::Template("bad".into()) });
    fixture.set_replicas(3);
    assert_eq!(fixture.next().step, Some(Step::Scale { from: 0, to: 3 }));
}

/// Someone else may have changed the template in the set, and the operator cannot restore it now.
#[test]
fn no_roll_while_the_template_cannot_be_written() {
    use crate::validate::{Invalid, Part, SpecError};
    let mut fixture = Fixture::formed(3);
    fixture.new_revision("r2");
    assert!(matches!(fixture.plan().step, Some(Step::Evict { .. })));
    fixture.observed.awaits_rollout_slot = true;
    assert_eq!(fixture.plan().step, None);
    fixture.observed.awaits_rollout_slot = false;
    fixture.desired.errors.push(SpecError { part: Part::Template, why: Invalid::Template("bad".into()) });
    assert_eq!(fixture.plan().step, None);
}

/// A pod that does not start must not delay one that has started.
#[test]
fn pod_that_does_not_start_blocks_no_other_member() {
    let mut fixture = Fixture::formed(3);
    fixture.set_replicas(5);
    fixture.scale(5);
    fixture.make_unreachable(3);
    assert!(matches!(fixture.next().step, Some(Step::Join { ordinal: 4, .. })));
}

/// The PaxosCluster was recreated during the bootstrap, and one bootstrap member is lost. The others know the member list
/// and the settings, so the bootstrap can restart (seed 20182).
#[test]
fn interrupted_bootstrap_resumes_from_the_members_list() {
    let mut fixture = Fixture::bootstrapping(3);
    fixture.next();
    let reported = Settings { leases: true, ..fixture.desired.settings };
    let list: Vec<(u32, MemberId)> = fixture.observed.reports.iter().map(|(o, r)| (*o, r.member)).collect();
    let member = |(o, member): &(u32, MemberId)| ConfigMember {
        member: *member,
        name: fixture.desired.name.pod(*o),
        voter: true,
    };
    let config = Config { version: 1, members: list.iter().map(member).collect() };
    for ordinal in [0, 1] {
        let bootstrap_member = fixture.report(ordinal);
        (bootstrap_member.state, bootstrap_member.cluster) = (MemberState::Joining, Some(LOG));
        (bootstrap_member.config, bootstrap_member.settings) =
            (Some(config.clone()), Some(VersionedSettings { version: 1, values: reported }));
    }
    fixture.observed.reports.insert(2, report(MemberId(999), None));
    (fixture.observed.status.bootstrap, fixture.observed.status.operation) = (None, None);
    let mut formed = fixture.observed.clone();
    let plan = fixture.next();
    let recorded = Step::RecordBootstrap { cluster: LOG, members: list, settings: Some(reported) };
    assert_eq!(plan.step, Some(recorded.clone()));
    fixture.observed.status =
        crate::status::compose(&fixture.desired, &fixture.observed, &plan, &crate::plan::Outcome::Done, &[]);
    fixture.observed.fresh_id = uuid::Uuid::from_u128(8);
    let over = fixture.next().step;
    assert!(matches!(&over, Some(Step::RecordBootstrap { members, .. }) if members.is_empty()), "{over:?}");
    // If one of them has confirmed the list, the log may hold entries.
    formed.reports.get_mut(&1).unwrap().state = MemberState::Recovering;
    fixture.observed = formed;
    assert_eq!(fixture.blocker(), Some(BlockerKind::QuorumLost));
}

/// Its PVC is no longer annotated, but the bootstrap continues.
#[test]
fn bootstrap_member_with_a_terminating_pvc_is_initialized() {
    let mut fixture = Fixture::bootstrapping(3);
    fixture.pvc(1).deleting = true;
    let plan = fixture.next();
    assert!(matches!(plan.step, Some(Step::Initialize { .. })), "{plan:?}");
}

#[test]
fn one_change_at_a_time() {
    let mut fixture = Fixture::formed(3);
    fixture.set_replicas(5);
    let leader = fixture.report(0);
    leader.in_force = false;
    assert_eq!(fixture.blocker(), Some(BlockerKind::ChangePending));
    let leader = fixture.report(0);
    leader.in_force = true;
    let version = leader.config.as_ref().unwrap().version;
    leader.removed = vec![Removed { member: MemberId(9), version, retired: false }];
    assert_eq!(fixture.blocker(), Some(BlockerKind::Retiring));
    // An older change removed it, and its disk is gone: there is nothing left to wait for.
    fixture.report(0).removed[0].version = 0;
    assert_eq!(fixture.blocker(), None);
    fixture.observed.pvcs.insert(9, ObservedPvc { member: Some(MemberId(9)), ..ObservedPvc::default() });
    assert_eq!(fixture.blocker(), Some(BlockerKind::Retiring));
}

#[test]
fn removal_never_costs_the_quorum() {
    // Two others respond beside the one to remove, so that 3 of 4 are live. Without it 2 of 3 are live, which is allowed;
    // with one more unreachable member it is not.
    let mut fixture = Fixture::formed(4);
    fixture.make_unreachable(0);
    fixture.set_replicas(3);
    assert!(matches!(fixture.next().step, Some(Step::RemoveMember(_))));
    let mut fixture = Fixture::formed(5);
    fixture.make_unreachable(0);
    fixture.make_unreachable(1);
    fixture.set_replicas(4);
    assert_eq!(fixture.blocker(), Some(BlockerKind::QuorumAtRisk));
}

#[test]
fn no_restart_while_another_voter_is_unready() {
    let mut fixture = Fixture::formed(3);
    fixture.new_revision("r2");
    fixture.make_unreachable(1);
    assert_eq!(fixture.blocker(), Some(BlockerKind::MembersNotReady));
}

/// A pod whose member is not in the configuration is never ready, and is added only after the roll (seed 40341).
#[test]
fn pod_outside_the_configuration_does_not_block_a_roll() {
    let mut fixture = Fixture::formed(3);
    fixture.set_replicas(4);
    fixture.scale(4);
    fixture.new_revision("r2");
    let pod = fixture.pod(3);
    (pod.revision, pod.ready) = ("r2".into(), false);
    assert!(matches!(fixture.next().step, Some(Step::Evict { ordinal: 2, .. })));
    let failure = PodFailure { kind: FailureKind::Crash, message: "it ended".into() };
    fixture.pod(3).failure = Some(failure);
    assert_eq!(fixture.blocker(), Some(BlockerKind::MembersNotReady));
}

/// A scale-down came after a new disk had joined, but before its member was added. Its PVC was retained like that of a
/// removed member, although it never was in a configuration.
#[test]
fn retained_disk_that_was_never_added_is_added() {
    let mut fixture = Fixture::formed(3);
    fixture.set_replicas(4);
    fixture.scale(4);
    let config = fixture.config().clone();
    let follower = fixture.report(3);
    (follower.state, follower.cluster, follower.config) = (MemberState::Active, Some(LOG), Some(config));
    let (member, pvc) = (follower.member, fixture.pvc(3));
    (pvc.member, pvc.cluster, pvc.retired) = (Some(member), Some(LOG), Some(member.to_string()));
    assert!(matches!(fixture.next().step, Some(Step::AddLearner(change)) if change.member == member));
    assert_eq!(fixture.observed.pvcs[&3].retired, None);
    // A removed member still finds itself in its configuration until it learns of its removal.
    fixture.pvc(3).retired = Some(member.to_string());
    let known = ConfigMember { member, name: "demo-3".into(), voter: true };
    fixture.report(3).config.as_mut().unwrap().members.push(known);
    assert_eq!(fixture.blocker(), Some(BlockerKind::MembersNotReady));
}

#[test]
fn roll_waits_for_the_stateful_set_controller() {
    let mut fixture = Fixture::formed(3);
    fixture.new_revision("r2");
    fixture.observed.set.as_mut().unwrap().generation = 2;
    assert_eq!(fixture.blocker(), Some(BlockerKind::RevisionUnknown));
}

#[test]
fn bad_application_stops_at_its_first_pod() {
    let mut fixture = Fixture::formed(3);
    fixture.new_revision("r2");
    fixture.pod(2).revision = "r2".into();
    // Its member participates, but its application does not start.
    fixture.pod(2).ready = false;
    assert_eq!(fixture.blocker(), Some(BlockerKind::MembersNotReady));
}

#[test]
fn scale_up_pauses_while_the_only_voter_restarts() {
    let mut fixture = Fixture::formed(1);
    fixture.set_replicas(3);
    fixture.scale(2);
    fixture.make_unreachable(0);
    assert_eq!(fixture.next().step, None);
    assert_eq!(fixture.next().size, 2);
}

#[test]
fn learner_that_never_catches_up_can_be_removed() {
    let mut fixture = Fixture::with_learner();
    fixture.lag(3);
    assert_eq!(fixture.blocker(), Some(BlockerKind::CatchingUp));
    // The user reduces the size: the member is removed without any wait.
    fixture.set_replicas(3);
    let plan = fixture.next();
    assert!(matches!(plan.step, Some(Step::RemoveMember(_))), "{plan:?}");
}

#[test]
fn unready_pods_do_not_block_a_scale_up() {
    // No pod is Ready for the kubelet, but the members participate, so the scale-up continues.
    let mut fixture = Fixture::formed(3);
    for pod in fixture.observed.pods.values_mut() {
        pod.ready = false;
    }
    fixture.set_replicas(4);
    assert_eq!(fixture.next().step, Some(Step::Scale { from: 3, to: 4 }));
}

#[test]
fn overdue_roll_yields_to_a_scale_up() {
    let mut fixture = Fixture::formed(3);
    fixture.new_revision("r2");
    fixture.make_unreachable(1);
    fixture.set_replicas(4);
    assert_eq!(fixture.blocker(), Some(BlockerKind::MembersNotReady));
    fixture.start_operation(crate::crd::OperationType::Roll, 1, 601);
    assert_eq!(fixture.next().step, Some(Step::Scale { from: 3, to: 4 }));
}

#[test]
fn retried_change_keeps_its_operation_id() {
    let mut fixture = Fixture::formed(3);
    fixture.set_replicas(2);
    let first = fixture.next().step;
    assert!(matches!(first, Some(Step::RemoveMember(_))));
    fixture.observed.fresh_id = uuid::Uuid::from_u128(8);
    assert_eq!(fixture.next().step, first);
}
