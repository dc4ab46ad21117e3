//! Volumes that grow.

use k8s_openapi::jiff::SignedDuration;

use super::fixture::{World, desired};
use crate::crd::AutoGrow;
use crate::plan::{GateKind, PvcChange, Step};

/// O11: a full disk may be the reason why the quorum is lost.
#[test]
fn o11_pvcs_grow_without_a_quorum_and_not_while_paused() {
    let mut world = World::formed(3);
    world.desired = desired(3, |spec| spec.storage.size = "20Gi".into());
    for ordinal in 0..3 {
        world.silence(ordinal);
    }
    assert_eq!(world.plan().pvcs.len(), 3);
    world.desired.spec.paused = true;
    assert_eq!(world.plan().pvcs, []);
    world.desired.spec.paused = false;
    assert_eq!(requested(&mut world), [20 << 10; 3]);
    assert_eq!(world.next().gate.map(|gate| gate.kind), Some(GateKind::QuorumLost));
}

/// Kubelets that grow a file system while its pod runs have three minutes for it. A driver that fails at it must
/// not have the pod restarted without end.
#[test]
fn o11_a_pvc_that_waits_for_a_restart_gets_one_by_the_rules_of_a_roll() {
    let mut world = World::formed(3);
    let since = world.o.now;
    world.o.pvcs.values_mut().for_each(|pvc| pvc.grows_since = Some(since));
    world.o.pods.values_mut().for_each(|pod| pod.created = Some(since - SignedDuration::from_hours(1)));
    world.o.now = since + SignedDuration::from_secs(179);
    assert_eq!(world.next().step, None, "its kubelet may still grow it");
    world.o.now = since + SignedDuration::from_secs(180);
    for ordinal in [2, 1] {
        let plan = world.next();
        assert!(matches!(plan.step, Some(Step::Evict { ordinal: o, .. }) if o == ordinal), "{plan:?}");
        world.pod(ordinal).created = Some(world.o.now);
    }
    let plan = world.next();
    assert!(
        matches!(plan.step, Some(Step::TransferLeader { from: 0, .. })),
        "the leader comes last: {plan:?}"
    );
    world.pod(0).created = Some(world.o.now);
    world.o.now = since + SignedDuration::from_hours(1);
    assert_eq!(world.next().step, None, "each pod restarts once");
}

/// Lets the volume of an ordinal have its size, and fills it.
fn fill(world: &mut World, ordinal: u32, percent: u64) {
    let pvc = world.o.pvcs.get_mut(&ordinal).unwrap();
    pvc.capacity = pvc.requested;
    let report = world.o.reports.get_mut(&ordinal).unwrap();
    // A file system takes a little of its volume for itself.
    report.disk_bytes = pvc.capacity / 100 * 98;
    report.free_bytes = report.disk_bytes - report.disk_bytes / 100 * percent;
}

/// Applies the planned resizes, and returns the requested sizes in MiB.
fn requested(world: &mut World) -> Vec<u64> {
    for patch in world.plan().pvcs {
        let PvcChange::Resize(size) = &patch.change else { panic!("{patch:?}") };
        world.pvc(patch.ordinal).requested = crate::validate::parse_quantity(size).unwrap();
    }
    world.o.pvcs.values().map(|pvc| pvc.requested >> 20).collect()
}

/// `storage.autoGrow`: by a half, all alike, once a volume shows that its size is not enough, up to the limit.
#[test]
fn volumes_grow_by_themselves_before_they_are_full() {
    let mut world = World::formed(3);
    world.desired = desired(3, |spec| {
        spec.storage.auto_grow = Some(AutoGrow { at: "80%".into(), max: "20Gi".into() });
    });
    (0..3).for_each(|ordinal| fill(&mut world, ordinal, 79));
    assert_eq!(requested(&mut world), [10 << 10; 3]);
    fill(&mut world, 1, 81);
    assert_eq!(requested(&mut world), [15 << 10; 3]);
    assert_eq!(requested(&mut world), [15 << 10; 3], "no volume has its new size yet");
    // The PVC is told of its size before the file system has it: the report is older.
    world.o.pvcs.values_mut().for_each(|pvc| pvc.capacity = pvc.requested);
    assert_eq!(requested(&mut world), [15 << 10; 3], "no file system has its new size yet");
    fill(&mut world, 1, 60);
    assert_eq!(requested(&mut world), [15 << 10; 3]);
    fill(&mut world, 2, 95);
    assert_eq!(requested(&mut world), [20 << 10; 3], "the limit is met before a half more");
    fill(&mut world, 2, 95);
    assert_eq!(requested(&mut world), [20 << 10; 3]);
}

/// One PVC was enlarged and the operator ended: the others follow. Without `autoGrow` they do not.
#[test]
fn volumes_that_grow_by_themselves_stay_alike() {
    for grows in [true, false] {
        let mut world = World::formed(3);
        world.desired = desired(3, |spec| {
            spec.storage.auto_grow = grows.then(|| AutoGrow { at: "80%".into(), max: "20Gi".into() });
        });
        world.pvc(2).requested = 15 << 30;
        let expected = if grows { [15 << 10; 3] } else { [10 << 10, 10 << 10, 15 << 10] };
        assert_eq!(requested(&mut world), expected);
    }
}

/// A person has enlarged one PVC to a size that is no whole number of MiB. The others get exactly as much.
#[test]
fn pvcs_follow_any_size() {
    let mut world = World::formed(3);
    world.desired = desired(3, |spec| {
        spec.storage.auto_grow = Some(AutoGrow { at: "80%".into(), max: "100Gi".into() });
    });
    world.pvc(1).requested = 20_000_000_000;
    requested(&mut world);
    assert!(world.o.pvcs.values().all(|pvc| pvc.requested == 20_000_000_000), "{:?}", world.o.pvcs);
    assert_eq!(world.plan().pvcs, []);
}

/// O11: full disks have taken the quorum, and their members cannot start. The volumes grow when a person says so, and a pod
/// whose file system grows only with a restart gets one.
#[test]
fn volumes_grow_for_members_that_wait_for_space() {
    let mut world = World::formed(3);
    for ordinal in [1, 2] {
        world.silence(ordinal);
        world.o.without_space.insert(ordinal);
    }
    world.desired = desired(3, |spec| spec.storage.size = "15Gi".into());
    assert_eq!(requested(&mut world), [15 << 10; 3]);
    let since = world.o.now - SignedDuration::from_mins(4);
    world.pvc(2).grows_since = Some(since);
    world.o.pods.values_mut().for_each(|pod| pod.created = None);
    let step = world.next().step;
    assert!(matches!(step, Some(Step::DeletePod { ordinal: 2, force: false, .. })), "{step:?}");
}
