//! What happens to the PVCs when a PaxosCluster is deleted. docs: design/operator-rules.md, rule 14.

use super::fixture::Fixture;
use crate::crd::WhenDeleted;
use crate::plan::{Plan, PvcChange, Step};

fn owning(plan: &Plan) -> Vec<(u32, bool)> {
    let owned = plan.pvcs.iter().map(|c| match &c.change {
        PvcChange::Own(owned) => (c.ordinal, *owned),
        PvcChange::Resize(_) | PvcChange::Metadata(_) => panic!("{plan:?}"),
    });
    owned.collect()
}

/// The spec at the moment of the deletion decides about the PVCs, whatever state the cluster is in. Until then they have no
/// owner with which someone else could delete them.
#[test]
fn pvcs_follow_when_deleted_in_every_state() {
    type State = (&'static str, fn(&mut Fixture));
    let states: [State; 5] = [
        ("hibernated", |w| {
            w.set_replicas(0);
            w.scale(0);
        }),
        ("paused", |w| w.desired.spec.paused = true),
        ("without a quorum", |w| (0..3).for_each(|o| w.make_unreachable(o))),
        ("with a change pending", |w| w.observed.reports.get_mut(&0).unwrap().in_force = false),
        ("rolling", |w| w.new_revision("r2")),
    ];
    for (what, arrange) in states {
        for (decided, owned) in [(WhenDeleted::Retain, false), (WhenDeleted::Delete, true)] {
            let mut f = Fixture::formed(3);
            f.desired.spec.storage.when_deleted = WhenDeleted::Delete;
            assert_eq!(f.plan().finalizer, Some(true), "the deletion waits for the operator");
            assert_eq!(owning(&f.plan()), []);
            f.observed.has_finalizer = true;
            arrange(&mut f);
            f.observed.deleting = true;
            f.desired.spec.storage.when_deleted = decided;
            let plan = f.plan();
            let all = if owned { vec![(0, true), (1, true), (2, true)] } else { Vec::new() };
            assert_eq!((owning(&plan), plan.finalizer), (all, Some(false)), "{what}");
        }
    }
}

/// After `kubectl delete --cascade=orphan` the pods keep running, and need their volumes.
#[test]
fn pvcs_stay_when_pods_are_orphaned() {
    let mut f = Fixture::formed(3);
    f.desired.spec.storage.when_deleted = WhenDeleted::Delete;
    (f.observed.has_finalizer, f.observed.deleting, f.observed.orphans) = (true, true, true);
    let plan = f.plan();
    assert_eq!((owning(&plan), plan.finalizer), (Vec::new(), Some(false)));
}

/// Otherwise a deletion could take the PVC although the spec says `Retain` by then.
#[test]
fn pvcs_have_no_owner_before_the_deletion() {
    let mut f = Fixture::formed(3);
    f.pvc(1).owned = true;
    let plan = f.plan();
    assert_eq!((owning(&plan), plan.finalizer), (vec![(1, false)], None));
}

#[test]
fn retired_pvcs_follow_when_deleted_too() {
    let mut f = Fixture::formed(3);
    f.set_replicas(2);
    f.remove_from_config(2);
    f.scale(2);
    f.pvc(2).retired = Some("m".into());
    f.desired.spec.storage.when_deleted = WhenDeleted::Delete;
    f.observed.deleting = true;
    assert_eq!(owning(&f.plan()), [(0, true), (1, true), (2, true)]);
}

/// A PaxosCluster is deleted with its volumes, and recreated while they still exist.
#[test]
fn log_on_terminating_pvcs_is_not_adopted() {
    type Change = fn(&mut Fixture);
    let changes: [(Change, bool); 3] = [
        (|_| {}, true),
        (|w| w.observed.pvcs.values_mut().for_each(|pvc| pvc.inherited = true), false),
        (
            |w| {
                w.observed.pvcs.values_mut().for_each(|pvc| pvc.deleting = true);
                w.observed.pods.values_mut().for_each(|pod| pod.deleting = true);
            },
            false,
        ),
    ];
    for (change, adopted) in changes {
        let mut f = Fixture::formed(3);
        f.observed.status = crate::crd::PaxosClusterStatus::default();
        change(&mut f);
        let plan = f.plan();
        assert_eq!(matches!(plan.step, Some(Step::Adopt { .. })), adopted, "{plan:?}");
    }
    let mut f = Fixture::formed(3);
    f.observed.status = crate::crd::PaxosClusterStatus::default();
    f.observed.pvcs.values_mut().for_each(|pvc| (pvc.inherited, pvc.deleting) = (true, true));
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::DeletePod { force: false, .. })), "its pod keeps a PVC: {plan:?}");
}
