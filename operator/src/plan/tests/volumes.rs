//! Volume expansion and storage migration.

use k8s_openapi::jiff::SignedDuration;

use super::fixture::{Fixture, desired};
use crate::crd::AutoGrow;
use crate::model::observation::StorageChange;
use crate::model::report::VolumeReport;
use crate::plan::{BlockerKind, PvcChange, Step};

/// A full disk may be the reason why the quorum is lost.
#[test]
fn pvcs_grow_without_a_quorum_and_not_while_paused() {
    let mut f = Fixture::formed(3);
    f.desired = desired(3, |spec| spec.storage.size = "20Gi".into());
    for ordinal in 0..3 {
        f.make_unreachable(ordinal);
    }
    assert_eq!(f.plan().pvcs.len(), 3);
    f.desired.spec.paused = true;
    assert_eq!(f.plan().pvcs, []);
    f.desired.spec.paused = false;
    assert_eq!(apply_resizes(&mut f), [20 << 10; 3]);
    assert_eq!(f.next_plan().blocker.map(|blocker| blocker.kind), Some(BlockerKind::QuorumLost));
}

/// Kubelets get three minutes for online expansion. If a driver fails at it, the pod must not restart endlessly.
#[test]
fn pending_file_system_resize_causes_one_roll() {
    let mut f = Fixture::formed(3);
    let since = f.observed.now;
    f.observed.pvcs.values_mut().for_each(|pvc| pvc.resize_pending_since = Some(since));
    f.observed.pods.values_mut().for_each(|pod| pod.created = Some(since - SignedDuration::from_hours(1)));
    f.observed.now = since + SignedDuration::from_secs(179);
    assert_eq!(f.next_plan().step, None, "its kubelet may still grow it");
    f.observed.now = since + SignedDuration::from_secs(180);
    for ordinal in [2, 1] {
        let plan = f.next_plan();
        assert!(matches!(plan.step, Some(Step::Evict { ordinal: o, .. }) if o == ordinal), "{plan:?}");
        f.pod(ordinal).created = Some(f.observed.now);
    }
    let plan = f.next_plan();
    assert!(
        matches!(plan.step, Some(Step::TransferLeader { from: crate::model::sites::PodRef::Own(0), .. })),
        "the leader comes last: {plan:?}"
    );
    f.pod(0).created = Some(f.observed.now);
    f.observed.now = since + SignedDuration::from_hours(1);
    assert_eq!(f.next_plan().step, None, "each pod restarts once");
}

/// Completes the expansion of a volume, and fills it to a percentage.
fn fill_volume(f: &mut Fixture, ordinal: u32, percent: u64) {
    let pvc = f.observed.pvcs.get_mut(&ordinal).unwrap();
    pvc.capacity = pvc.requested;
    let report = f.observed.reports.get_mut(&ordinal).unwrap();
    // A file system takes a little of its volume for itself.
    report.disk_bytes = pvc.capacity / 100 * 98;
    report.free_bytes = report.disk_bytes - report.disk_bytes / 100 * percent;
}

/// Applies the planned resizes, and returns the requested sizes in MiB.
fn apply_resizes(f: &mut Fixture) -> Vec<u64> {
    for patch in f.plan().pvcs {
        let PvcChange::Resize(size) = &patch.change else { panic!("{patch:?}") };
        f.pvc(patch.ordinal).requested = crate::validate::parse_quantity(size).unwrap();
    }
    f.observed.pvcs.values().map(|pvc| pvc.requested >> 20).collect()
}

/// `storage.autoGrow`: all volumes grow by half once one of them is too full, up to the limit.
#[test]
fn auto_grow_expands_volumes_before_they_are_full() {
    let mut f = Fixture::formed(3);
    f.desired = desired(3, |spec| {
        spec.storage.auto_grow = Some(AutoGrow { at: "80%".into(), max: "20Gi".into() });
    });
    (0..3).for_each(|ordinal| fill_volume(&mut f, ordinal, 79));
    assert_eq!(apply_resizes(&mut f), [10 << 10; 3]);
    fill_volume(&mut f, 1, 81);
    assert_eq!(apply_resizes(&mut f), [15 << 10; 3]);
    assert_eq!(apply_resizes(&mut f), [15 << 10; 3], "no volume has its new size yet");
    // The PVC reports its new capacity before the member's report shows it.
    f.observed.pvcs.values_mut().for_each(|pvc| pvc.capacity = pvc.requested);
    assert_eq!(apply_resizes(&mut f), [15 << 10; 3], "no file system has its new size yet");
    fill_volume(&mut f, 1, 60);
    assert_eq!(apply_resizes(&mut f), [15 << 10; 3]);
    fill_volume(&mut f, 2, 95);
    assert_eq!(apply_resizes(&mut f), [20 << 10; 3], "the limit is met before a half more");
    fill_volume(&mut f, 2, 95);
    assert_eq!(apply_resizes(&mut f), [20 << 10; 3]);
}

/// The operator stopped after expanding one PVC: the others follow, but only with `autoGrow`.
#[test]
fn auto_grow_keeps_all_volumes_the_same_size() {
    for grows in [true, false] {
        let mut f = Fixture::formed(3);
        f.desired = desired(3, |spec| {
            spec.storage.auto_grow = grows.then(|| AutoGrow { at: "80%".into(), max: "20Gi".into() });
        });
        f.pvc(2).requested = 15 << 30;
        let expected = if grows { [15 << 10; 3] } else { [10 << 10, 10 << 10, 15 << 10] };
        assert_eq!(apply_resizes(&mut f), expected);
    }
}

/// A user has expanded one PVC to a size that is not a whole number of MiB. The others get exactly as much.
#[test]
fn pvcs_follow_any_size() {
    let mut f = Fixture::formed(3);
    f.desired = desired(3, |spec| {
        spec.storage.auto_grow = Some(AutoGrow { at: "80%".into(), max: "100Gi".into() });
    });
    f.pvc(1).requested = 20_000_000_000;
    apply_resizes(&mut f);
    assert!(f.observed.pvcs.values().all(|pvc| pvc.requested == 20_000_000_000), "{:?}", f.observed.pvcs);
    assert_eq!(f.plan().pvcs, []);
}

/// Full disks have cost the quorum, and their members cannot start. The volumes are expanded on request, and a pod that
/// needs a restart for it gets one.
#[test]
fn volumes_expand_for_members_with_full_disks() {
    let mut f = Fixture::formed(3);
    for ordinal in [1, 2] {
        f.make_unreachable(ordinal);
        f.observed.disk_full.insert(ordinal);
    }
    f.desired = desired(3, |spec| spec.storage.size = "15Gi".into());
    assert_eq!(apply_resizes(&mut f), [15 << 10; 3]);
    let since = f.observed.now - SignedDuration::from_mins(4);
    f.pvc(2).resize_pending_since = Some(since);
    f.observed.pods.values_mut().for_each(|pod| pod.created = None);
    let step = f.next_plan().step;
    assert!(matches!(step, Some(Step::DeletePod { ordinal: 2, force: false, .. })), "{step:?}");
}

/// The spare is requested through the status, so a reconcile can find a migration due before there is one.
#[test]
fn migration_removes_no_member_before_the_spare_votes() {
    let mut f = Fixture::formed(3);
    f.observed.volumes = (0..3).map(|ordinal| (ordinal, VolumeReport::default())).collect();
    f.pvc(1).storage_change = Some(StorageChange::OtherClass);
    let plan = f.next_plan();
    assert_eq!(plan.step, None);
    assert_eq!(plan.blocker.map(|blocker| blocker.kind), Some(BlockerKind::MembersNotReady));
}
