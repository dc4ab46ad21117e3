//! The slot records of the log.

use proptest::prelude::*;
use synod_paxos::{Ballot, ClusterId, MemberId, Slot, slot_record};

proptest! {
    /// The checksum covers cluster, slot, ballot and value, so a misplaced record is not mistaken for
    /// this one (docs: reference/reliability.md, fault 6).
    #[test]
    fn record_checksum_covers_cluster_slot_and_ballot(value in prop::collection::vec(any::<u8>(), 0..50), slot: u64, round: u64, member: u64) {
        let ballot = Ballot { round, member: MemberId(member) };
        let sum = |cluster: u8, slot: u64, ballot: Ballot| slot_record::checksum(ClusterId([cluster; 16]), Slot(slot), ballot, &value);
        let here = sum(1, slot, ballot);
        prop_assert_ne!(here, sum(2, slot, ballot));
        prop_assert_ne!(here, sum(1, slot ^ 1, ballot));
        prop_assert_ne!(here, sum(1, slot, Ballot { round: ballot.round ^ 1, ..ballot }));
    }
}
