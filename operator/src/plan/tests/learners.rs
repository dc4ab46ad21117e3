//! Learners take the votes of lost members. docs: design/operator-rules.md, rule 8.

use super::fixture::Fixture;
use crate::plan::Step;

/// Three voters and maybe a learner; the PVC and the pod of ordinal 1 are gone and cannot be created again.
fn without_a_pvc(has_learner: bool) -> Fixture {
    let mut f = if has_learner { Fixture::with_learner() } else { Fixture::formed(3) };
    f.desired.max_voters = 3;
    f.next_plan();
    f.make_unreachable(1);
    f.observed.pods.remove(&1);
    f.observed.pvcs.remove(&1);
    f
}

#[test]
fn learner_replaces_a_voter_whose_pvc_cannot_be_created() {
    let mut f = without_a_pvc(true);
    let plan = f.next_plan();
    assert!(matches!(&plan.step, Some(Step::RemoveMember(change)) if change.ordinal == 1), "{plan:?}");
}

/// The old volume may yet be bound to a new PVC, and two voters are no safer than two of three.
#[test]
fn without_a_learner_the_voter_stays_until_its_pod_reports() {
    assert_eq!(without_a_pvc(false).next_plan().step, None);
}
