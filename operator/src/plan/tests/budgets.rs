//! The disruption budget without a quorum. docs: decisions/0122.

use super::fixture::World;

/// A pod that the budget does not count can be evicted freely, so the view of a partitioned leader must not decide.
#[test]
fn without_a_healthy_quorum_the_budget_covers_every_voter_and_allows_nothing() {
    let mut world = World::formed(3);
    world.cut(2);
    world.next();
    world.report(0).peers.iter_mut().for_each(|peer| peer.connected = false);
    world.next();
    assert!(world.o.pods.values().all(|pod| pod.counted));
    assert_eq!(world.o.budget, Some(3));
    // The quorum returns, without the first voter.
    world.cut(2);
    world.next();
    assert_eq!((world.o.pods[&2].counted, world.o.budget), (false, Some(2)));
}
