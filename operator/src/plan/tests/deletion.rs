//! A PaxosCluster that is deleted, and what becomes of its volumes. docs: operator-rules.md, rule 14.

use super::fixture::World;
use crate::crd::WhenDeleted;
use crate::plan::{Plan, PvcChange, Step};

fn owning(plan: &Plan) -> Vec<(u32, bool)> {
    let owned = plan.pvcs.iter().map(|c| match &c.change {
        PvcChange::Own(owned) => (c.ordinal, *owned),
        PvcChange::Resize(_) | PvcChange::Metadata(_) => panic!("{plan:?}"),
    });
    owned.collect()
}

/// O1: the spec at the moment of the deletion decides about the PVCs, whatever state the cluster is in. Until then they
/// have no owner with which somebody else could delete them.
#[test]
fn o1_pvcs_follow_when_deleted_once_the_cluster_is_being_deleted() {
    type State = (&'static str, fn(&mut World));
    let states: [State; 5] = [
        ("hibernated", |w| {
            w.want(0);
            w.scale(0);
        }),
        ("paused", |w| w.desired.spec.paused = true),
        ("without a quorum", |w| (0..3).for_each(|o| w.silence(o))),
        ("with a change pending", |w| w.o.reports.get_mut(&0).unwrap().in_force = false),
        ("rolling", |w| w.new_revision("r2")),
    ];
    for (what, bring) in states {
        for (decided, owned) in [(WhenDeleted::Retain, false), (WhenDeleted::Delete, true)] {
            let mut world = World::formed(3);
            world.desired.spec.storage.when_deleted = WhenDeleted::Delete;
            assert_eq!(world.plan().finalizer, Some(true), "the deletion waits for the operator");
            assert_eq!(owning(&world.plan()), []);
            world.o.held = true;
            bring(&mut world);
            world.o.deleting = true;
            world.desired.spec.storage.when_deleted = decided;
            let plan = world.plan();
            let all = if owned { vec![(0, true), (1, true), (2, true)] } else { Vec::new() };
            assert_eq!((owning(&plan), plan.finalizer), (all, Some(false)), "{what}");
        }
    }
}

/// `kubectl delete --cascade=orphan`: the pods run on, and need their volumes.
#[test]
fn o1_pvcs_stay_with_pods_that_outlive_the_cluster() {
    let mut world = World::formed(3);
    world.desired.spec.storage.when_deleted = WhenDeleted::Delete;
    (world.o.held, world.o.deleting, world.o.orphans) = (true, true, true);
    let plan = world.plan();
    assert_eq!((owning(&plan), plan.finalizer), (Vec::new(), Some(false)));
}

/// An earlier version let the PVCs of a cluster go with it as soon as the spec said so.
#[test]
fn o1_pvcs_that_have_an_owner_lose_it_until_the_deletion() {
    let mut world = World::formed(3);
    world.pvc(1).owned = true;
    let plan = world.plan();
    assert_eq!((owning(&plan), plan.finalizer), (vec![(1, false)], None));
}

#[test]
fn o1_retired_pvcs_follow_when_deleted_too() {
    let mut world = World::formed(3);
    world.want(2);
    world.deconfigure(2);
    world.scale(2);
    world.pvc(2).retired = Some("m".into());
    world.desired.spec.storage.when_deleted = WhenDeleted::Delete;
    world.o.deleting = true;
    assert_eq!(owning(&world.plan()), [(0, true), (1, true), (2, true)]);
}

/// O1: a PaxosCluster is deleted with its volumes, and made again while they are still there.
#[test]
fn o1_a_log_whose_disks_are_being_deleted_is_not_adopted() {
    type Change = fn(&mut World);
    let changes: [(Change, bool); 3] = [
        (|_| {}, true),
        (|w| w.o.pvcs.values_mut().for_each(|pvc| pvc.inherited = true), false),
        (
            |w| {
                w.o.pvcs.values_mut().for_each(|pvc| pvc.deleting = true);
                w.o.pods.values_mut().for_each(|pod| pod.deleting = true);
            },
            false,
        ),
    ];
    for (change, adopted) in changes {
        let mut world = World::formed(3);
        world.o.status = crate::crd::PaxosClusterStatus::default();
        change(&mut world);
        let plan = world.plan();
        assert_eq!(matches!(plan.step, Some(Step::Adopt { .. })), adopted, "{plan:?}");
    }
    let mut world = World::formed(3);
    world.o.status = crate::crd::PaxosClusterStatus::default();
    world.o.pvcs.values_mut().for_each(|pvc| (pvc.inherited, pvc.deleting) = (true, true));
    let plan = world.next();
    assert!(
        matches!(plan.step, Some(Step::DeletePod { force: false, .. })),
        "its pod keeps a claim: {plan:?}"
    );
}
