//! The bounds and the reductions of a search.

use std::collections::BTreeMap;
use synod_paxos::MemberId;

/// The member that crashes in a search of recovery.
pub(crate) const RECOVERING: MemberId = MemberId(2);

/// The bounds of a search: which events are allowed, and how often.
#[derive(Clone, Debug)]
pub struct Bounds {
    /// How often each member's election timeout may pass.
    pub timeouts: BTreeMap<MemberId, u8>,
    /// Total number of crashes.
    pub crashes: u8,
    /// Accepts for higher slots are lost.
    pub slots: u64,
    /// Whether a member may process further input while it has unfinished writes.
    pub slow_disks: bool,
    /// Whether Nacks are delivered.
    pub nacks: bool,
    /// The active reductions.
    pub reductions: Reductions,
    /// Whether member 1 may ask to promote member 3.
    pub promote: bool,
    /// Whether recovery is searched: a crash may lose the end of the WAL, handshakes and heartbeats are messages like any
    /// other, and all messages have their true counters.
    pub recovery: bool,
    /// Number of heartbeat intervals that may pass at member 1 while it leads.
    pub heartbeats: u8,
}

/// Reductions make a search smaller and hide nothing (docs of the crate, "Reductions").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reductions {
    /// Discard messages that can no longer have an effect.
    pub mail: bool,
    /// Once no more crashes are possible, make a member's writes durable before the next event.
    pub writes: bool,
    /// Treat states as equal that differ only in traces which no rule of agreement reads.
    pub traces: bool,
    /// Treat members that will not propose again only as acceptors.
    pub quiet: bool,
}

impl Reductions {
    /// All reductions.
    pub const ALL: Reductions = Reductions { mail: true, writes: true, traces: true, quiet: true };
    /// No reductions.
    pub const NONE: Reductions = Reductions { mail: false, writes: false, traces: false, quiet: false };
}
