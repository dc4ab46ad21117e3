//! The core's view of itself, for status calls and metrics.

use crate::log::Settings;
use crate::types::{Ballot, ClusterId, Digest, Incarnation, Index, MemberId, Slot};
pub use crate::types::{MemberState, Role};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
pub use synod_types::Cause;

/// What this member knows about another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The other member.
    pub member: MemberId,
    /// The highest incarnation that was seen.
    pub incarnation: Incarnation,
    /// Whether a connection is open.
    pub connected: bool,
    /// At the leader: the end of the prefix that the peer holds durably.
    pub durable_through: Slot,
    /// At the leader: time since the peer's last message.
    pub silent: Option<Duration>,
    /// At the leader: whether the peer is within one window of the leader's own prefix.
    pub caught_up: bool,
    /// The recent round-trip time; `None` while it is not connected, or has answered no ping.
    pub round_trip: Option<Duration>,
    /// Number of entries that this member has applied and the peer has not, by the peer's last ping.
    pub lag_entries: Option<u64>,
    /// The leader that the peer hears, by a ping of the last three election timeouts.
    pub leader: Option<Ballot>,
    /// At the leader: how long the peer takes to store what is chosen. It grows without bound while the peer falls behind.
    pub lag: Option<Duration>,
    /// At the leader: whether the peer recently gave up leadership because of its disk or its links.
    pub gave_up_leadership: bool,
}

/// A removed member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedMember {
    /// The removed member.
    pub member: MemberId,
    /// Its name.
    pub name: String,
    /// The version of the configuration without it.
    pub version: u64,
    /// Known at the leader: whether its vote is no longer needed.
    pub retired: bool,
}

/// The state of the core at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub member: MemberId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Its state.
    pub state: MemberState,
    /// Its cluster, once known.
    pub cluster: Option<ClusterId>,
    /// The digest of its genesis, once known.
    pub genesis: Option<Digest>,
    /// Its role.
    pub role: Role,
    /// The highest ballot that it has promised.
    pub promised: Ballot,
    /// The ballot of the leader that it follows, or its own if it leads.
    pub leader: Option<Ballot>,
    /// See [`crate::Node::unreachable_leader`].
    pub unreachable_leader: Option<MemberId>,
    /// The slot of the newest applied LeaderStart.
    pub fencing_epoch: Slot,
    /// How often the cluster was recovered from a lost quorum. Fencing epochs are ordered by (recoveries,
    /// slot).
    pub recoveries: u32,
    /// Every slot up to this one may be deleted.
    pub trim_through: Slot,
    /// Every slot up to this one is chosen and known here. Invariant: `trim <= applied <= chosen_through`.
    pub chosen_through: Slot,
    /// The end of the prefix that is on disk and is durably known to be chosen.
    pub durable_through: Slot,
    /// Every slot up to this one is applied.
    pub applied: Slot,
    /// The last application index.
    pub last_index: Index,
    /// The first application index that the log still has: 1, or the one after the trimmed entries.
    pub first_index: Index,
    /// An estimate of the log time that a batch would have now. The applied state has only that of the newest batch, which on
    /// an idle log may be long ago. Members may differ in it, so it serves only to display times.
    pub present_log_time: Duration,
    /// The settings in force, once a genesis is known.
    pub settings: Option<Settings>,
    /// At the leader: whether it holds a lease, so that reads need no heartbeat round.
    pub lease: bool,
    /// Number of read points that this leader answered under a lease since it started.
    pub reads_under_lease: u64,
    /// The newest snapshot point whose snapshot is on disk.
    pub snapshot_through: Slot,
    /// Number of sessions, remembered commands and idempotency keys.
    pub session_rows: usize,
    /// Number of snapshot points: slots at which every member takes a snapshot, kept until the log is trimmed past them.
    pub snapshot_points: usize,
    /// The chain at the last applied slot.
    pub chain: u128,
    /// Damaged records of this disk that are not healed yet, ascending.
    pub damaged: Vec<Slot>,
    /// Whether this member has caught up with a leader since it started.
    pub caught_up_once: bool,
    /// Whether the newest configuration governs the next slot, and the leader needs no voter that it has demoted.
    pub is_configuration_in_force: bool,
    /// Other members.
    pub peers: Vec<PeerStatus>,
    /// Removed members that the state still lists.
    pub removed: Vec<RemovedMember>,
    /// Number of appends that were taken and are not answered yet.
    pub waiting_appends: usize,
    /// Bytes of values that wait to be written to this disk: at most [`crate::bounds::ACCEPT_BACKLOG_BYTES`],
    /// plus the window of catch-up.
    pub unwritten_bytes: usize,
    /// Whether the disk has completed no write for five seconds more than its recent writes explain.
    pub disk_hangs: bool,
    /// While the end of this member's WAL is undecided: the absent voters, with their names.
    pub undecided: Option<Vec<(MemberId, String)>>,
}
