//! A leader that its followers can reach, but the operator cannot.

use super::fixture::Fixture;
use crate::crd::Condition;
use crate::plan::{BlockerKind, Step, View};

/// F15: a node was given up and its pod force-deleted, but the process on it still leads. Another member takes over, so that
/// the old one can be replaced.
#[test]
fn leader_without_a_pod_loses_leadership_at_once() {
    let mut f = Fixture::formed(3);
    f.set_leader(2);
    let old = f.isolate_leader_from_operator(2, true);
    let Condition { status: available, message, .. } = f.condition("Available");
    assert_eq!(available, "Unknown", "only the leader knows");
    assert!(message.contains("demo-2 leads, but the operator cannot reach it"), "{message}");
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::TakeLeadership { ordinal: 0, .. })), "{plan:?}");
    f.observed.replace.insert(old);
    f.set_leader(0);
    assert_eq!(f.step(), "remove 2");
}

/// With one of three voters down, or with only two, the quorum includes the unreachable leader.
#[test]
fn unreachable_leader_counts_for_the_quorum() {
    for (voters, down) in [(3, Some(1)), (2, None)] {
        let mut f = Fixture::formed(voters);
        let old = f.isolate_leader_from_operator(0, true);
        if let Some(down) = down {
            f.observed.reports.remove(&down);
        }
        assert_eq!(f.condition("Available").status, "Unknown");
        let plan = f.next_plan();
        assert!(matches!(plan.step, Some(Step::TakeLeadership { from, .. }) if from == old), "{plan:?}");
    }
}

/// A follower is partitioned, and only the leader knows. Without the leader's report, the budget must not count it (seed
/// 3147).
#[test]
fn member_that_does_not_follow_an_unreachable_leader_is_not_live() {
    let mut f = Fixture::formed(3);
    f.partition(2);
    let ballot = f.observed.reports[&1].ballot;
    let cut = f.report(2);
    (cut.leader, cut.ballot) = (None, ballot);
    let follows_no_leader = cut.member;
    f.isolate_leader_from_operator(0, false);
    let view = View::new(&f.desired, &f.observed);
    assert!(
        view.unreachable_leader.is_some() && view.live.len() == 2 && !view.live.contains(&follows_no_leader)
    );
}

/// The pod of an unreachable leader is not abandoned, even if its Node object is gone.
#[test]
fn pod_of_an_unreachable_leader_is_not_force_deleted() {
    let mut f = Fixture::formed(3);
    f.add_nodes();
    let node = f.observed.pods[&0].node.clone().unwrap();
    f.observed.nodes.as_mut().unwrap().remove(&node);
    f.isolate_leader_from_operator(0, false);
    let plan = f.next_plan();
    assert_eq!((plan.step, plan.blocker.map(|g| g.kind)), (None, Some(BlockerKind::NoLeader)));
}

/// The next leader must have disk space and be up to date.
#[test]
fn full_or_lagging_member_does_not_take_over() {
    let mut f = Fixture::formed(5);
    f.isolate_leader_from_operator(0, true);
    f.report(1).disk_space = crate::model::report::DiskSpace::Full;
    f.report(2).chosen_through = 7;
    f.report(3).chosen_through = 900;
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::TakeLeadership { ordinal: 3, .. })), "{plan:?}");
}

/// A leader whose pod has an address may only be slow, so leadership is taken from it only after a timeout.
#[test]
fn unreachable_leader_with_a_pod_loses_leadership_after_a_timeout() {
    let mut f = Fixture::formed(3);
    f.isolate_leader_from_operator(0, false);
    let waits = |f: &mut Fixture| f.next_plan().blocker.map(|g| g.kind) == Some(BlockerKind::NoLeader);
    assert!(waits(&mut f));
    f.advance(20);
    assert!(waits(&mut f), "after 20 s");
    f.advance(20);
    let plan = f.next_plan();
    assert!(matches!(plan.step, Some(Step::TakeLeadership { ordinal: 1, .. })), "{plan:?}");
}

/// Members that name a leader do not make the log available if they are not a quorum with it.
#[test]
fn leader_without_a_quorum_is_not_relied_on() {
    let mut f = Fixture::formed(5);
    f.set_leader(4);
    f.isolate_leader_from_operator(4, false);
    for ordinal in [0, 1, 2] {
        f.report(ordinal).leader = None;
    }
    assert_eq!(f.condition("Available").status, "False");
    assert!(f.next_plan().step.is_none());
}

/// A drain must not evict voters that came back while the leader was unreachable (seed 500816).
#[test]
fn followers_of_an_unreachable_leader_count_for_the_budget() {
    let mut f = Fixture::formed(3);
    f.isolate_leader_from_operator(0, false);
    f.observed.pods.values_mut().for_each(|pod| pod.counted = false);
    let plan = f.plan();
    let Some(Step::SyncMetadata { labels, .. }) = &plan.step else { panic!("{plan:?}") };
    assert_eq!(labels.iter().filter(|label| label.counted).count(), 3, "{labels:?}");
}
