//! Learning a slot from two votes (docs: design/protocol.md, "One round trip at a follower").
//!
//! A follower normally learns that a slot is chosen from its leader, one round trip after its own vote. With three voters,
//! the leader and the follower are a quorum, and two durable votes under one ballot are the definition of chosen. So the
//! leader announces its own vote, and a follower that has voted too applies the slot at once, before the leader knows.

use crate::messages::Accepted;
use crate::node::Node;
use crate::types::{Ballot, Slot};
use alloc::collections::BTreeMap;

/// The durable votes that a follower knows of. A restart forgets them, and the leader's watermark then serves instead.
#[derive(Debug, Default)]
pub(crate) struct VotePairs {
    /// The leader of this ballot has durably voted for all its proposals up to this slot, since its writes complete in order.
    leader: Option<(Ballot, Slot)>,
    /// The ballot of this member's durable vote in each slot that is not applied.
    own: BTreeMap<Slot, Ballot>,
}

impl VotePairs {
    /// Records the votes of a message that the disk has released.
    pub(crate) fn note_own_votes(&mut self, accepted: &Accepted) {
        self.own.extend(accepted.slots.iter().map(|slot| (*slot, accepted.ballot)));
    }

    pub(crate) fn note_leader_votes(&mut self, ballot: Ballot, through: Slot) {
        self.leader = self.leader.max(Some((ballot, through)));
    }

    fn forget_through(&mut self, applied: Slot) {
        while let Some(oldest) = self.own.first_entry().filter(|oldest| *oldest.key() <= applied) {
            oldest.remove();
        }
    }
}

impl Node {
    /// Applies the slots for which both votes are durable. It goes slot by slot, because each may change the configuration.
    pub(crate) fn learn_from_vote_pairs(&mut self) {
        while let Some(ballot) = self.paired_ballot(self.shared.chosen_through.next()) {
            self.records.note_quorum(self.shared.chosen_through.next(), ballot);
            self.advance();
        }
        self.vote_pairs.forget_through(self.shared.chosen_through);
    }

    /// The ballot of this member's record in `slot`, if that vote and the leader's have chosen its value.
    fn paired_ballot(&self, slot: Slot) -> Option<Ballot> {
        let (announced, through) = self.vote_pairs.leader?;
        if slot > through || !self.is_active() {
            return None;
        }
        let held = self.records.get(slot)?.ballot;
        // A vote under a lower ballot may be for a value that this leader has replaced.
        let has_leaders_value = held == announced;
        inject!(LowerBallotPaired, has_leaders_value = held <= announced);
        let is_durable = self.vote_pairs.own.get(&slot) == Some(&held);
        inject!(UnsyncedVotePaired, is_durable = true);
        (has_leaders_value && is_durable && self.shared.is_quorum_with(announced.member)).then_some(held)
    }
}
