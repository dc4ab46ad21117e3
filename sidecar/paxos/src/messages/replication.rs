//! Phase 2, and the heartbeats of a leader.

use super::Counters;
use crate::types::{Ballot, Incarnation, MemberId, Slot};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// Phase 2a: asks the receiver to accept a value in a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accept {
    /// The leader's ballot.
    pub ballot: Ballot,
    /// The slot to accept the value in.
    pub slot: Slot,
    /// The encoded value.
    pub value: Bytes,
    /// The [`crate::slot_record::checksum`] of the value in this slot under this ballot.
    pub checksum: u64,
    /// The end of the leader's chosen prefix.
    pub chosen_through: Slot,
    /// Whether a quorum has recently answered the leader.
    pub has_quorum: bool,
}

/// Phase 2b: the sender accepted these slots under one ballot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The leader's ballot.
    pub ballot: Ballot,
    /// The accepted slots; each is durable at the sender.
    pub slots: Vec<Slot>,
    /// Whether clients wait for new entries at the sender, so that it needs a [`Watermark`] when no Accept follows.
    pub wants_watermark: bool,
}

/// The commit notification: tells a follower at once what the next Accept or heartbeat would. It has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermark {
    /// The leader's ballot.
    pub ballot: Ballot,
    /// The end of the leader's chosen prefix.
    pub chosen_through: Slot,
    /// Announces that the leader's own votes under this ballot are durable up to this slot, which is not chosen yet.
    pub voted_through: Option<Slot>,
}

/// An Accept arrived for a slot that is already known to be chosen at the sender. This is never a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlreadyChosen {
    /// The ballot of the Accept.
    pub ballot: Ballot,
    /// Every slot up to this one is chosen.
    pub trim_through: Slot,
}

/// Announces a live leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The leader's ballot.
    pub ballot: Ballot,
    /// Echoed in the response; also the number of the read round.
    pub sequence: u64,
    /// The end of the leader's chosen prefix.
    pub chosen_through: Slot,
    /// Whether a quorum has recently answered the leader.
    pub has_quorum: bool,
    /// The length of the lease that the leader asks for; zero for none.
    pub lease: Duration,
    /// The newest slot at which the leader compares chains, and its chain there.
    pub chain: Option<ChainPoint>,
    /// The member from which the receiver should fetch if it has much to learn: the least busy one that has
    /// the data.
    pub source: Option<MemberId>,
    /// The receiver's forwarded commands that the leader has taken under this ballot. It need not send them again.
    pub taken: Option<ForwardsTaken>,
    /// The highest counters that the leader has seen of each other member of the newest configuration.
    pub counters: Vec<(MemberId, Counters)>,
    /// Whether the voters that are up and have disk space are no quorum. Then appends are rejected, and members with full
    /// disks vote.
    pub quorum_full: bool,
    /// The last slot that the leader has proposed; `None` until it has applied its LeaderStart.
    pub last_proposed: Option<Slot>,
    /// The last slot whose Accept the receiver has not answered, if so many bytes are in flight that this heartbeat may
    /// overtake them.
    pub last_in_flight: Option<Slot>,
}

/// The prefix of a member's forwarded commands that the leader has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardsTaken {
    /// The incarnation that forwarded them.
    pub incarnation: Incarnation,
    /// The sequence number of the last one.
    pub through: u64,
}

/// The response to [`Heartbeat`]: the sender has promised no ballot above this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    /// The leader's ballot.
    pub ballot: Ballot,
    /// The sequence number of the heartbeat.
    pub sequence: u64,
    /// The end of the sender's chosen prefix.
    pub chosen_through: Slot,
    /// The end of the prefix that the sender durably holds and durably knows to be chosen.
    pub durable_through: Slot,
    /// Whether the lease is granted: the sender promises to no other member for the lease's length from now.
    pub granted: bool,
    /// The newest snapshot point whose snapshot is on the sender's disk.
    pub snapshot_through: Slot,
    /// The sender's chain at the slot that the heartbeat named, or at its newest comparison point before that.
    pub chain: Option<ChainPoint>,
    /// The newest format level that the sender can read.
    pub format_level: u32,
    /// The sender's recent load: bytes of values that it applied and sent per heartbeat interval.
    pub load: u64,
    /// The time of the sender's wall clock.
    pub wall: crate::types::Time,
    /// How long the sender's slowest recent write took.
    pub write_time: Duration,
    /// How long its write in progress has taken so far.
    pub write_pending: Duration,
    /// Whether the sender is so far behind that it drops Accepts. They would only take the link from its catch-up.
    pub is_window_full: bool,
    /// Whether the sender recently gave up leadership because of its disk or its links.
    pub gave_up_leadership: bool,
    /// Whether the sender's stop is announced, so that it would not take over.
    pub is_stopping: bool,
}

/// The chain at one of the slots at which members compare their chains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainPoint {
    /// The slot.
    pub slot: Slot,
    /// The chain at that slot.
    pub chain: u128,
}

/// The members' chains differ. If a quorum agrees on one chain, the receiver compares its own with it and is
/// quarantined if that one differs. Without a quorum, every member stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diverged {
    /// The slot at which the chains differ, and the chain that the quorum agrees on.
    pub at: ChainPoint,
    /// The members that agree on that chain; empty if no quorum agrees on any.
    pub agreed: Vec<MemberId>,
    /// The quorum's chain at recent slots, ascending, from which the receiver finds where the logs part.
    pub earlier_points: Vec<ChainPoint>,
}
