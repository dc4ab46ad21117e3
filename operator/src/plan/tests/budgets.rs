//! The disruption budget without a quorum. docs: design/operator-rules.md, "Budget".

use super::fixture::Fixture;

/// A pod that the budget does not count can be evicted freely, so the view of a partitioned leader must not decide.
#[test]
fn budget_allows_no_eviction_without_a_healthy_quorum() {
    let mut f = Fixture::formed(3);
    f.partition(2);
    f.next_plan();
    f.report(0).peers.iter_mut().for_each(|peer| peer.connected = false);
    f.next_plan();
    assert!(f.observed.pods.values().all(|pod| pod.counted));
    assert_eq!(f.observed.budget, Some(3));
    // The quorum returns, without the first voter.
    f.partition(2);
    f.next_plan();
    assert_eq!((f.observed.pods[&2].counted, f.observed.budget), (false, Some(2)));
}
