//! One set of members, and its quorums.

use crate::types::{MemberId, Slot};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use minicbor::{Decode, Encode};

/// A member as a configuration lists it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ConfiguredMember {
    /// The name that it was added under, for people; never used as an identity.
    #[n(0)]
    pub name: String,
    /// Whether it is a voter; otherwise it is a learner.
    #[n(1)]
    pub voter: bool,
}

/// Identifies a membership operation, so that a retry gets the outcome of the first attempt.
pub type OperationId = [u8; 16];

/// The voters and learners from a slot on.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Configuration {
    /// 1 for the genesis, raised by 1 with each change.
    #[n(0)]
    pub version: u64,
    /// The slot of the entry that created it; 0 for the genesis.
    #[n(1)]
    pub slot: Slot,
    /// The first slot that it governs: `slot + alpha`; 1 for the genesis.
    #[n(2)]
    pub effective_from: Slot,
    /// All members.
    #[n(3)]
    pub members: BTreeMap<MemberId, ConfiguredMember>,
    /// The operation that created it; zeros for the genesis.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub operation: OperationId,
    /// The member that this configuration removed from the previous one, if any.
    #[n(5)]
    pub removed: Option<(MemberId, String)>,
}

impl Configuration {
    /// The voters, in the order of their ids.
    pub fn voters(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.members.iter().filter(|(_, m)| m.voter).map(|(&id, _)| id)
    }

    /// Whether `member` is a voter.
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|m| m.voter)
    }

    /// Number of voters that make a quorum: a majority.
    pub fn quorum(&self) -> usize {
        let majority = self.voters().count() / 2 + 1;
        inject!(QuorumMinusOne, return majority - 1);
        majority
    }

    /// Whether the voters among `members` are a quorum. Learners and non-members do not count.
    pub fn has_quorum(&self, members: &BTreeSet<MemberId>) -> bool {
        let counted = |m: &ConfiguredMember| {
            inject!(LearnerVotes, return true);
            m.voter
        };
        self.members.iter().filter(|(id, m)| counted(m) && members.contains(id)).count() >= self.quorum()
    }
}
