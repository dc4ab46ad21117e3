//! Bootstrap members that are lost before the log is formed.

use super::fixture::{LOG, World};
use crate::model::names::MemberId;
use crate::model::observed::MemberState;
use crate::plan::{GateKind, Step};

/// O6: the disk of a bootstrap member is lost after the list was recorded and before all bootstrap members confirmed it.
#[test]
fn bootstrap_restarts_after_losing_a_minority() {
    for (initialized, then) in [(0, "record 3 members"), (1, "renew 0"), (2, "renew 0")] {
        let mut world = World::bootstrapping(3);
        for ordinal in 0..initialized {
            let report = world.report(ordinal);
            (report.state, report.cluster) = (MemberState::Joining, Some(LOG));
        }
        world.wipe(2);
        world.o.fresh_id = uuid::Uuid::from_u128(99);
        let step = world.next().step;
        let Some(Step::RecordBootstrap { cluster, members, .. }) = step else { panic!("{step:?}") };
        assert!(members.is_empty() && cluster != LOG, "the list is abandoned, and its id with it");
        world.o.status.bootstrap.as_mut().unwrap().members.clear();
        assert_eq!(world.step(), then);
    }
}

/// The same while volumes change places: the new disk is not where the lost one was. Found by the simulator's seed 4725.
#[test]
fn bootstrap_restarts_when_the_new_disk_is_at_another_ordinal() {
    let mut world = World::bootstrapping(3);
    world.o.reports.insert(0, world.o.reports[&2].clone());
    world.wipe(2);
    assert_eq!(world.step(), "record 0 members");
}

/// Most bootstrap members are lost before the remaining one confirmed the list: they may have
/// chosen entries without it.
#[test]
fn bootstrap_waits_for_the_user_after_losing_a_majority() {
    for (n, lost) in [(3, 1..3), (5, 2..5), (1, 0..1)] {
        let mut world = World::bootstrapping(n);
        lost.for_each(|ordinal| world.wipe(ordinal));
        let gate = world.next().gate.unwrap();
        assert_eq!(gate.kind, GateKind::BootstrapAgreement);
        assert!(gate.message.contains("bring their volumes back"), "{}", gate.message);
    }
}

/// A bootstrap member is lost after others confirmed the list: the log may have entries, so no new one is formed.
#[test]
fn member_lost_after_confirmation_is_replaced() {
    let mut world = World::formed(3);
    world.o.status.bootstrap.as_mut().unwrap().done = false;
    world.wipe(2);
    assert_eq!(world.step(), "confirm");
    world.o.status.bootstrap.as_mut().unwrap().done = true;
    assert_eq!(world.step(), "remove 2");
}

/// The same during an election: the other two may have chosen entries, so the bootstrap must not start again.
#[test]
fn a_confirmed_bootstrap_is_not_restarted_while_there_is_no_leader() {
    let mut world = World::formed(3);
    world.o.status.bootstrap.as_mut().unwrap().done = false;
    world.o.reports.values_mut().for_each(|report| (report.leads, report.leader) = (false, None));
    world.o.reports.insert(2, super::fixture::report(MemberId(777), None));
    let plan = world.next();
    assert_eq!(plan.step, None);
    assert_eq!(plan.gate.unwrap().kind, GateKind::PodsStarting);
}

#[test]
fn pvcs_are_annotated_before_members_are_initialized() {
    assert_eq!(World::empty(3).step(), "record 3 members");
    let mut world = World::bootstrapping(3);
    assert!(matches!(world.plan().step, Some(Step::Tighten { .. })));
    assert_eq!(world.step(), "initialize [0, 1, 2]");
    assert!(world.o.pvcs.values().all(|pvc| pvc.cluster == Some(LOG)));
}

/// The PaxosCluster is deleted and created again before any member was initialized.
#[test]
fn interrupted_bootstrap_resumes_from_pvc_annotations() {
    let mut world = World::bootstrapping(3);
    world.next();
    world.o.status = Default::default();
    assert_eq!(world.step(), "adopt");
    world.o.status.cluster_id = Some(LOG.to_string());
    assert_eq!(world.step(), "record 3 members");
}

#[test]
fn corrected_image_reaches_pods_before_the_bootstrap() {
    let mut world = World::empty(3);
    (0..3).for_each(|ordinal| world.fail_pod(ordinal, crate::model::observed::TroubleKind::Image));
    assert_eq!(world.gate(), Some(GateKind::PodsStarting));
    world.new_revision("good");
    assert_eq!(world.step(), "delete pod 0");
}
