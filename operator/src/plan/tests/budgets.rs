//! The disruption budget without a quorum. docs: decisions/0122.

use super::fixture::Fixture;

/// A pod that the budget does not count can be evicted freely, so the view of a partitioned leader must not decide.
#[test]
fn budget_allows_no_eviction_without_a_healthy_quorum() {
    let mut fixture = Fixture::formed(3);
    fixture.partition(2);
    fixture.next();
    fixture.report(0).peers.iter_mut().for_each(|peer| peer.connected = false);
    fixture.next();
    assert!(fixture.observed.pods.values().all(|pod| pod.counted));
    assert_eq!(fixture.observed.budget, Some(3));
    // The quorum returns, without the first voter.
    fixture.partition(2);
    fixture.next();
    assert_eq!((fixture.observed.pods[&2].counted, fixture.observed.budget), (false, Some(2)));
}
