//! An administrator's commands, and their results.

use crate::log::{Change, Configuration, Genesis, OperationId};
use crate::types::{ClusterId, Digest, MemberId};

/// A command of an administrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// Form a cluster.
    Initialize(Genesis),
    /// Wait to be added to a cluster.
    Join {
        /// The cluster to join.
        cluster: ClusterId,
        /// The digest of its genesis.
        digest: Digest,
    },
    /// Change the membership.
    Change {
        /// The cluster that the command is meant for; any other rejects it.
        cluster: ClusterId,
        /// The configuration version that the change is based on.
        expected_version: u64,
        /// Identifies the change, so that a retry gets the outcome of the first attempt.
        operation: OperationId,
        /// The change to make.
        change: Change,
    },
    /// Transfer leadership. Only the leader can do so, except that a member which is to lead itself asks the
    /// leader for it.
    TransferLeader {
        /// The cluster that the command is meant for; any other rejects it.
        cluster: ClusterId,
        /// The next leader; `None` chooses the most caught-up voter.
        to: Option<MemberId>,
    },
    /// The pod is about to stop: transfer leadership if this member leads. Do not campaign for two minutes,
    /// or until no leader was heard for four election timeouts.
    PrepareStop,
}

/// The result of an [`AdminCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminOutcome {
    /// Initialize: the genesis with this digest is on disk.
    Initialized(Digest),
    /// Join: the cluster to join is on disk.
    Joined,
    /// A membership change was chosen and applied at this member.
    Changed {
        /// The configuration that the change created.
        configuration: Configuration,
        /// Whether it governs the next slot.
        in_force: bool,
        /// Only for a removal: whether the removed member's vote is no longer needed.
        retired: bool,
    },
    /// This member leads now.
    Transferred(MemberId),
    /// PrepareStop: this member does not lead, and does not campaign.
    StopPrepared,
}
