//! A leader that answers its followers and not the operator.

use k8s_openapi::jiff::SignedDuration;

use super::fixture::World;
use crate::plan::Outcome;
use crate::plan::{GateKind, Step, View};
use crate::status;

/// Writes the status after a reconcile, and lets `seconds` pass. Returns the condition Available.
fn pass(world: &mut World, seconds: i64) -> (String, String) {
    let plan = world.plan();
    world.o.status = status::compose(&world.desired, &world.o, &plan, &Outcome::Nothing, &[]);
    world.o.now += SignedDuration::from_secs(seconds);
    let told = world.o.status.conditions.iter().find(|c| c.type_ == "Available").unwrap();
    (told.status.clone(), told.message.clone())
}

/// F15: a node was given up, its pod was force-deleted, and the process on it still leads. Another member takes over,
/// so that a person can have the old one replaced.
#[test]
fn a_leader_without_a_pod_is_relieved_at_once_and_can_be_replaced() {
    let mut world = World::formed(3);
    world.lead(2);
    let old = world.hide_leader(2, true);
    let (available, message) = pass(&mut world, 1);
    assert_eq!(available, "Unknown", "only the leader knows");
    assert!(message.contains("demo-2 leads, and does not answer the operator"), "{message}");
    let plan = world.next();
    assert!(matches!(plan.step, Some(Step::TakeLeadership { ordinal: 0, .. })), "{plan:?}");
    world.o.replace.insert(old);
    world.lead(0);
    assert_eq!(world.step(), "remove 2");
}

/// With one of three voters down, or with two in all, the hidden leader is needed for the quorum: there is one.
#[test]
fn a_hidden_leader_counts_for_the_quorum() {
    for (voters, down) in [(3, Some(1)), (2, None)] {
        let mut world = World::formed(voters);
        let old = world.hide_leader(0, true);
        if let Some(down) = down {
            world.o.reports.remove(&down);
        }
        assert_eq!(pass(&mut world, 1).0, "Unknown");
        let plan = world.next();
        assert!(matches!(plan.step, Some(Step::TakeLeadership { from, .. }) if from == old), "{plan:?}");
    }
}

/// A follower is cut off from the others, and only the leader knows. Without its report a drain must not be told that there is
/// one to spare. Found by the simulator's seed 3147.
#[test]
fn who_does_not_follow_a_hidden_leader_is_not_counted() {
    let mut world = World::formed(3);
    world.cut(2);
    let ballot = world.o.reports[&1].ballot;
    let cut = world.report(2);
    (cut.leader, cut.ballot) = (None, ballot);
    let alone = cut.member;
    world.hide_leader(0, false);
    let view = View::new(&world.desired, &world.o);
    assert!(view.hidden_leader.is_some() && view.live.len() == 2 && !view.live.contains(&alone));
}

/// The pod of a leader that only the operator does not hear is no abandoned one, even if its Node object is gone.
#[test]
fn the_pod_of_a_hidden_leader_is_not_deleted_by_force() {
    let mut world = World::formed(3);
    world.with_nodes();
    let node = world.o.pods[&0].node.clone().unwrap();
    world.o.nodes.as_mut().unwrap().remove(&node);
    world.hide_leader(0, false);
    let plan = world.next();
    assert_eq!((plan.step, plan.gate.map(|g| g.kind)), (None, Some(GateKind::NoLeader)));
}

/// Whoever leads next has room for entries and is not far behind.
#[test]
fn a_full_or_late_member_does_not_take_over() {
    let mut world = World::formed(5);
    world.hide_leader(0, true);
    world.report(1).room = crate::model::observed::DiskSpace::Full;
    world.report(2).chosen_through = 7;
    world.report(3).chosen_through = 900;
    let plan = world.next();
    assert!(matches!(plan.step, Some(Step::TakeLeadership { ordinal: 3, .. })), "{plan:?}");
}

/// A leader whose pod has an address may only be slow to answer: it is relieved after a while.
#[test]
fn a_silent_leader_with_a_pod_is_relieved_after_a_while() {
    let mut world = World::formed(3);
    world.hide_leader(0, false);
    let waits = |world: &mut World| world.next().gate.map(|g| g.kind) == Some(GateKind::NoLeader);
    assert!(waits(&mut world));
    pass(&mut world, 20);
    assert!(waits(&mut world), "after 20 s");
    pass(&mut world, 20);
    let plan = world.next();
    assert!(matches!(plan.step, Some(Step::TakeLeadership { ordinal: 1, .. })), "{plan:?}");
}

/// Members that name a leader do not make the log available if they are no quorum with it.
#[test]
fn a_leader_without_a_quorum_is_not_relied_on() {
    let mut world = World::formed(5);
    world.lead(4);
    world.hide_leader(4, false);
    for ordinal in [0, 1, 2] {
        world.report(ordinal).leader = None;
    }
    assert_eq!(pass(&mut world, 60).0, "False");
    assert!(world.next().step.is_none());
}

/// A drain must not take voters that came back while only their leader was heard. Found by the simulator's seed 500816.
#[test]
fn voters_that_follow_a_hidden_leader_count_for_the_budget() {
    let mut world = World::formed(3);
    world.hide_leader(0, false);
    world.o.pods.values_mut().for_each(|pod| pod.counted = false);
    let plan = world.plan();
    let Some(Step::Tighten { labels, .. }) = &plan.step else { panic!("{plan:?}") };
    assert_eq!(labels.iter().filter(|label| label.counted).count(), 3, "{labels:?}");
}
