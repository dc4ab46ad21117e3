//! Cases in which the planner waits, and why.

use super::fixture::{Fixture, LOG, desired, empty_observation, report};
use crate::model::names::{ClusterId, MemberId};
use crate::model::observation::{FailureKind, ObservedPvc, PodFailure};
use crate::model::report::{Config, ConfigMember, MemberState, Removed};
use crate::model::settings::{Settings, VersionedSettings};
use crate::plan::{BlockerKind, Step, plan};

#[test]
fn paused_and_deleting_do_nothing() {
    let mut f = Fixture::formed(3);
    f.set_replicas(5);
    f.desired.spec.paused = true;
    assert_eq!(f.blocker(), Some(BlockerKind::Paused));
    f.observed.deleting = true;
    assert_eq!(f.blocker(), Some(BlockerKind::Deleting));
}

/// docs: design/operator-rules.md, rule 4, as a table: PVCs (ordinal, cluster, retired), whether the status names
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
    let mut f = Fixture::formed(3);
    f.observed.set.as_mut().unwrap().replicas = 2;
    f.observed.pods.remove(&2);
    f.observed.reports.remove(&2);
    assert_eq!(f.plan().step, Some(Step::Scale { from: 2, to: 3 }));
}

/// Volumes were swapped unnoticed: two missing voters may be on disks that were retained after a scale-down (seed 40487).
#[test]
fn missing_voters_are_searched_on_retained_disks() {
    let mut f = Fixture::formed(3);
    let retained =
        ObservedPvc { volume: Some("pv".into()), retired: Some("m".into()), ..ObservedPvc::default() };
    f.observed.pvcs.insert(3, retained);
    let first = f.report(0);
    (first.leads, first.leader, first.peers) = (false, None, Vec::new());
    f.observed.reports.insert(1, report(MemberId(998), None));
    f.observed.reports.insert(2, report(MemberId(999), None));
    assert_eq!(f.next_plan().step, Some(Step::Scale { from: 3, to: 4 }));
    // A pod that is unreachable may have one of them.
    f.make_unreachable(2);
    assert_eq!(f.blocker(), Some(BlockerKind::QuorumLost));
}

/// Its volume was swapped with that of a pod that had just been scaled away (seed 1025237111).
#[test]
fn only_voter_is_searched_on_retained_disks() {
    let mut f = Fixture::formed(1);
    f.observed.reports.insert(0, report(MemberId(999), None));
    assert_eq!(f.blocker(), Some(BlockerKind::QuorumLost));
    f.observed.pvcs.insert(1, ObservedPvc { volume: Some("pv".into()), ..ObservedPvc::default() });
    assert_eq!(f.next_plan().step, Some(Step::Scale { from: 1, to: 2 }));
}

#[test]
fn nothing_changes_while_no_member_is_reachable() {
    let mut f = Fixture::formed(3);
    f.set_replicas(1);
    for ordinal in 0..3 {
        f.make_unreachable(ordinal);
    }
    let plan = f.plan();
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
    let mut f = Fixture::empty(3);
    for (ordinal, pvc) in o.pvcs {
        f.report(ordinal).cluster = pvc.cluster;
    }
    let end = f.next_plan();
    assert_eq!(end.blocker.map(|g| g.kind), Some(BlockerKind::ForeignDisks));
    assert_eq!(end.step, None);
}

#[test]
fn total_data_loss_does_not_cause_a_new_bootstrap() {
    // The status names a log but every disk is empty: no new cluster is bootstrapped over a loss.
    let mut f = Fixture::formed(3);
    for ordinal in 0..3 {
        let empty = report(MemberId(500 + u64::from(ordinal)), None);
        f.observed.reports.insert(ordinal, empty);
    }
    assert_eq!(f.blocker(), Some(BlockerKind::QuorumLost));
}

/// A hibernated StatefulSet already has a template: an invalid one in the spec must not keep it from waking.
#[test]
fn invalid_template_does_not_block_waking() {
    use crate::validate::{Invalid, Part, SpecError};
    let mut f = Fixture::formed(3);
    f.scale(0);
    f.desired.errors.push(SpecError { part: Part::Template, why: Invalid::Template("bad".into()) });
    f.set_replicas(3);
    assert_eq!(f.next_plan().step, Some(Step::Scale { from: 0, to: 3 }));
}

/// Someone else may have changed the template in the set, and the operator cannot restore it now.
#[test]
fn no_roll_while_the_template_cannot_be_written() {
    use crate::validate::{Invalid, Part, SpecError};
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    assert!(matches!(f.plan().step, Some(Step::Evict { .. })));
    f.observed.awaits_rollout_slot = true;
    assert_eq!(f.plan().step, None);
    f.observed.awaits_rollout_slot = false;
    f.desired.errors.push(SpecError { part: Part::Template, why: Invalid::Template("bad".into()) });
    assert_eq!(f.plan().step, None);
}

/// A pod that does not start must not delay one that has started.
#[test]
fn pod_that_does_not_start_blocks_no_other_member() {
    let mut f = Fixture::formed(3);
    f.set_replicas(5);
    f.scale(5);
    f.make_unreachable(3);
    assert!(matches!(f.next_plan().step, Some(Step::Join { ordinal: 4, .. })));
}

/// The PaxosCluster was recreated during the bootstrap, and one bootstrap member is lost. The others know the member list
/// and the settings, so the bootstrap can restart (seed 20182).
#[test]
fn interrupted_bootstrap_resumes_from_the_members_list() {
    let mut f = Fixture::bootstrapping(3);
    f.next_plan();
    let reported = Settings { leases: true, ..f.desired.settings };
    let list: Vec<(u32, MemberId)> = f.observed.reports.iter().map(|(o, r)| (*o, r.member)).collect();
    let member = |(o, member): &(u32, MemberId)| ConfigMember {
        member: *member,
        name: f.desired.name.pod(*o),
        voter: true,
    };
    let config = Config { version: 1, members: list.iter().map(member).collect() };
    for ordinal in [0, 1] {
        let bootstrap_member = f.report(ordinal);
        (bootstrap_member.state, bootstrap_member.cluster) = (MemberState::Joining, Some(LOG));
        (bootstrap_member.config, bootstrap_member.settings) =
            (Some(config.clone()), Some(VersionedSettings { version: 1, values: reported }));
    }
    f.observed.reports.insert(2, report(MemberId(999), None));
    (f.observed.status.bootstrap, f.observed.status.operation) = (None, None);
    let mut formed = f.observed.clone();
    let plan = f.next_plan();
    let recorded = Step::RecordBootstrap { cluster: LOG, members: list, settings: Some(reported) };
    assert_eq!(plan.step, Some(recorded.clone()));
    f.observed.status =
        crate::status::compose(&f.desired, &f.observed, &plan, &crate::plan::Outcome::Done, &[]);
    f.observed.fresh_id = uuid::Uuid::from_u128(8);
    let over = f.next_plan().step;
    assert!(matches!(&over, Some(Step::RecordBootstrap { members, .. }) if members.is_empty()), "{over:?}");
    // If one of them has confirmed the list, the log may hold entries.
    formed.reports.get_mut(&1).unwrap().state = MemberState::Recovering;
    f.observed = formed;
    assert_eq!(f.blocker(), Some(BlockerKind::QuorumLost));
}

/// Its PVC is no longer annotated, but the bootstrap continues.
#[test]
fn bootstrap_member_with_a_terminating_pvc_is_initialized() {
    let mut f = Fixture::bootstrapping(3);
    f.pvc(1).deleting = true;
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::Initialize { .. })), "{plan:?}");
}

#[test]
fn one_change_at_a_time() {
    let mut f = Fixture::formed(3);
    f.set_replicas(5);
    let leader = f.report(0);
    leader.in_force = false;
    assert_eq!(f.blocker(), Some(BlockerKind::ChangePending));
    let leader = f.report(0);
    leader.in_force = true;
    let version = leader.config.as_ref().unwrap().version;
    leader.removed = vec![Removed { member: MemberId(9), version, retired: false }];
    assert_eq!(f.blocker(), Some(BlockerKind::Retiring));
    // An older change removed it, and its disk is gone: there is nothing left to wait for.
    f.report(0).removed[0].version = 0;
    assert_eq!(f.blocker(), None);
    f.observed.pvcs.insert(9, ObservedPvc { member: Some(MemberId(9)), ..ObservedPvc::default() });
    assert_eq!(f.blocker(), Some(BlockerKind::Retiring));
}

#[test]
fn removal_never_costs_the_quorum() {
    // Two others respond beside the one to remove, so that 3 of 4 are live. Without it 2 of 3 are live, which is allowed;
    // with one more unreachable member it is not.
    let mut f = Fixture::formed(4);
    f.make_unreachable(0);
    f.set_replicas(3);
    assert!(matches!(f.next_plan().step, Some(Step::RemoveMember(_))));
    let mut f = Fixture::formed(5);
    f.make_unreachable(0);
    f.make_unreachable(1);
    f.set_replicas(4);
    assert_eq!(f.blocker(), Some(BlockerKind::QuorumAtRisk));
}

#[test]
fn no_restart_while_another_voter_is_unready() {
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    f.make_unreachable(1);
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
}

/// A pod whose member is not in the configuration is never ready, and is added only after the roll (seed 40341).
#[test]
fn pod_outside_the_configuration_does_not_block_a_roll() {
    let mut f = Fixture::formed(3);
    f.set_replicas(4);
    f.scale(4);
    f.new_revision("r2");
    let pod = f.pod(3);
    (pod.revision, pod.ready) = ("r2".into(), false);
    assert!(matches!(f.next_plan().step, Some(Step::Evict { ordinal: 2, .. })));
    let failure = PodFailure { kind: FailureKind::Crash, is_sidecar: false, message: "it ended".into() };
    f.pod(3).failure = Some(failure);
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
}

/// A scale-down came after a new disk had joined, but before its member was added. Its PVC was retained like that of a
/// removed member, although it never was in a configuration.
#[test]
fn retained_disk_that_was_never_added_is_added() {
    let mut f = Fixture::formed(3);
    f.set_replicas(4);
    f.scale(4);
    let config = f.config().clone();
    let follower = f.report(3);
    (follower.state, follower.cluster, follower.config) = (MemberState::Active, Some(LOG), Some(config));
    let (member, pvc) = (follower.member, f.pvc(3));
    (pvc.member, pvc.cluster, pvc.retired) = (Some(member), Some(LOG), Some(member.to_string()));
    assert!(matches!(f.next_plan().step, Some(Step::AddLearner(change)) if change.member == member));
    assert_eq!(f.observed.pvcs[&3].retired, None);
    // A removed member still finds itself in its configuration until it learns of its removal.
    f.pvc(3).retired = Some(member.to_string());
    let known = ConfigMember { member, name: "demo-3".into(), voter: true };
    f.report(3).config.as_mut().unwrap().members.push(known);
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
}

#[test]
fn roll_waits_for_the_stateful_set_controller() {
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    f.observed.set.as_mut().unwrap().generation = 2;
    assert_eq!(f.blocker(), Some(BlockerKind::RevisionUnknown));
}

#[test]
fn bad_application_stops_at_its_first_pod() {
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    f.pod(2).revision = "r2".into();
    // Its member participates, but its application does not start.
    f.pod(2).ready = false;
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
}

#[test]
fn scale_up_pauses_while_the_only_voter_restarts() {
    let mut f = Fixture::formed(1);
    f.set_replicas(3);
    f.scale(2);
    f.make_unreachable(0);
    assert_eq!(f.next_plan().step, None);
    assert_eq!(f.next_plan().size, 2);
}

#[test]
fn learner_that_never_catches_up_can_be_removed() {
    let mut f = Fixture::with_learner();
    f.make_lagging(3);
    assert_eq!(f.blocker(), Some(BlockerKind::CatchingUp));
    // The user reduces the size: the member is removed without any wait.
    f.set_replicas(3);
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::RemoveMember(_))), "{plan:?}");
}

#[test]
fn unready_pods_do_not_block_a_scale_up() {
    // No pod is Ready for the kubelet, but the members participate, so the scale-up continues.
    let mut f = Fixture::formed(3);
    for pod in f.observed.pods.values_mut() {
        pod.ready = false;
    }
    f.set_replicas(4);
    assert_eq!(f.next_plan().step, Some(Step::Scale { from: 3, to: 4 }));
}

#[test]
fn overdue_roll_yields_to_a_scale_up() {
    let mut f = Fixture::formed(3);
    f.new_revision("r2");
    f.make_unreachable(1);
    f.set_replicas(4);
    assert_eq!(f.blocker(), Some(BlockerKind::MembersNotReady));
    f.start_operation(crate::crd::OperationType::Roll, 1, 601);
    assert_eq!(f.next_plan().step, Some(Step::Scale { from: 3, to: 4 }));
}

#[test]
fn retried_change_keeps_its_operation_id() {
    let mut f = Fixture::formed(3);
    f.set_replicas(2);
    let first = f.next_plan().step;
    assert!(matches!(first, Some(Step::RemoveMember(_))));
    f.observed.fresh_id = uuid::Uuid::from_u128(8);
    assert_eq!(f.next_plan().step, first);
}
