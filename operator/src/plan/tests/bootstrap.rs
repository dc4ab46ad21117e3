//! Bootstrap, and the loss of members during it.

use super::fixture::{Fixture, LOG};
use crate::model::names::{ClusterId, MemberId};
use crate::model::report::MemberState;
use crate::plan::{BlockerKind, Step};

/// The disk of a bootstrap member is lost after the list was recorded and before all bootstrap members confirmed it.
#[test]
fn bootstrap_restarts_after_losing_a_minority() {
    for (initialized, then) in [(0, "record 3 members"), (1, "renew 0"), (2, "renew 0")] {
        let mut f = Fixture::bootstrapping(3);
        for ordinal in 0..initialized {
            let report = f.report(ordinal);
            (report.state, report.cluster) = (MemberState::Joining, Some(LOG));
        }
        f.wipe_disk(2);
        f.observed.fresh_id = uuid::Uuid::from_u128(99);
        let step = f.next_plan().step;
        let Some(Step::RecordBootstrap { cluster, members, .. }) = step else { panic!("{step:?}") };
        assert!(members.is_empty() && cluster != LOG, "the list is abandoned, and its id with it");
        f.observed.status.bootstrap.as_mut().unwrap().members.clear();
        assert_eq!(f.step(), then);
    }
}

/// The same with swapped volumes: the new disk is not at the ordinal of the lost one (seed 4725).
#[test]
fn bootstrap_restarts_when_the_new_disk_is_at_another_ordinal() {
    let mut f = Fixture::bootstrapping(3);
    f.observed.reports.insert(0, f.observed.reports[&2].clone());
    f.wipe_disk(2);
    assert_eq!(f.step(), "record 0 members");
}

/// A paused operator resumed, and initialized all members but the first with a list that its successor had replaced.
fn split_by_delayed_initialize(state_of_first: MemberState) -> Fixture {
    let abandoned = (MemberState::Joining, ClusterId([7; 16]));
    let mut f = Fixture::bootstrapping(3);
    for (ordinal, (state, cluster)) in [(0, (state_of_first, LOG)), (1, abandoned.clone()), (2, abandoned)] {
        let report = f.report(ordinal);
        (report.state, report.cluster) = (state, Some(cluster));
    }
    f
}

/// Seed 3932857757.
#[test]
fn bootstrap_restarts_after_a_delayed_initialize() {
    assert_eq!(split_by_delayed_initialize(MemberState::Joining).step(), "record 0 members");
}

#[test]
fn confirmed_list_is_kept_after_a_delayed_initialize() {
    assert_eq!(split_by_delayed_initialize(MemberState::Recovering).next_plan().step, None);
}

/// Most bootstrap members are lost before the remaining one confirmed the list: they may have
/// chosen entries without it.
#[test]
fn bootstrap_waits_for_the_user_after_losing_a_majority() {
    for (n, lost) in [(3, 1..3), (5, 2..5), (1, 0..1)] {
        let mut f = Fixture::bootstrapping(n);
        lost.for_each(|ordinal| f.wipe_disk(ordinal));
        let blocker = f.next_plan().blocker.unwrap();
        assert_eq!(blocker.kind, BlockerKind::BootstrapAgreement);
        assert!(blocker.message.contains("bring their volumes back"), "{}", blocker.message);
    }
}

/// A bootstrap member is lost after others confirmed the list: the log may have entries, so no new one is bootstrapped.
#[test]
fn member_lost_after_confirmation_is_replaced() {
    let mut f = Fixture::formed(3);
    f.observed.status.bootstrap.as_mut().unwrap().done = false;
    f.wipe_disk(2);
    assert_eq!(f.step(), "confirm");
    f.observed.status.bootstrap.as_mut().unwrap().done = true;
    assert_eq!(f.step(), "remove 2");
}

/// The same during an election: the other two may have chosen entries, so the bootstrap must not start again.
#[test]
fn confirmed_bootstrap_is_not_restarted_without_a_leader() {
    let mut f = Fixture::formed(3);
    f.observed.status.bootstrap.as_mut().unwrap().done = false;
    f.observed.reports.values_mut().for_each(|report| (report.leads, report.leader) = (false, None));
    f.observed.reports.insert(2, super::fixture::report(MemberId(777), None));
    let plan = f.next_plan();
    assert_eq!(plan.step, None);
    assert_eq!(plan.blocker.unwrap().kind, BlockerKind::PodsStarting);
}

#[test]
fn pvcs_are_annotated_before_members_are_initialized() {
    assert_eq!(Fixture::empty(3).step(), "record 3 members");
    let mut f = Fixture::bootstrapping(3);
    assert!(matches!(f.plan().step, Some(Step::SyncMetadata { .. })));
    assert_eq!(f.step(), "initialize [0, 1, 2]");
    assert!(f.observed.pvcs.values().all(|pvc| pvc.cluster == Some(LOG)));
}

/// The PaxosCluster is deleted and created again before any member was initialized.
#[test]
fn interrupted_bootstrap_resumes_from_pvc_annotations() {
    let mut f = Fixture::bootstrapping(3);
    f.next_plan();
    f.observed.status = Default::default();
    assert_eq!(f.step(), "adopt");
    f.observed.status.cluster_id = Some(LOG.to_string());
    assert_eq!(f.step(), "record 3 members");
}

#[test]
fn corrected_image_reaches_pods_before_the_bootstrap() {
    let mut f = Fixture::empty(3);
    (0..3).for_each(|ordinal| f.fail_pod(ordinal, crate::model::observation::FailureKind::Image));
    assert_eq!(f.blocker(), Some(BlockerKind::PodsStarting));
    f.new_revision("good");
    assert_eq!(f.step(), "delete pod 0");
}
