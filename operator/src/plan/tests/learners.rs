//! Learners take the votes of lost members. docs: operator-rules.md, rule 8.

use super::world::{World, desired};
use crate::plan::Step;

/// Three voters and `learners` more members; the PVC and the pod of ordinal 1 are gone and cannot be created again.
fn without_a_pvc(learners: i32) -> World {
    let mut world = World::new(desired(3 + learners, |spec| spec.max_voters = 3));
    world.settle();
    world.silence(1);
    world.o.pods.remove(&1);
    world.o.pvcs.remove(&1);
    world
}

#[test]
fn a_learner_replaces_a_voter_whose_pvc_cannot_be_created() {
    let mut world = without_a_pvc(1);
    let plan = world.next();
    assert!(matches!(&plan.step, Some(Step::RemoveMember(change)) if change.ordinal == 1), "{plan:?}");
}

/// The old volume may yet be bound to a new PVC, and two voters are no safer than two of three.
#[test]
fn without_a_learner_the_voter_stays_until_its_pod_reports() {
    assert_eq!(without_a_pvc(0).next().step, None);
}
