//! The handshake, with which a member finds out whether its disk was restored from an old copy.

use super::Lineage;
use crate::types::{Digest, Incarnation, MemberId, Slot, WriteCounter};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

/// A member's durable counters, as the member reports them or a peer remembers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Counters {
    /// Number of starts.
    pub incarnation: Incarnation,
    /// The write counter.
    pub written: WriteCounter,
}

/// Asks which counters the receiver remembers of the sender; the first message on each connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Echoed in the response, so that a response to an earlier incarnation is not taken for this one's.
    pub nonce: u64,
    /// The digest of the sender's genesis.
    pub genesis: Digest,
    /// Whether the sender knows only the digest and asks for the full genesis.
    pub needs_genesis: bool,
    /// The sender's chosen prefix; `None` without a genesis.
    pub lineage: Option<Box<Lineage>>,
}

/// The response to [`Hello`]. With nonce 0 it only reports counters: to a sender whose messages are dropped, or from a
/// member that is no longer active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The nonce of the [`Hello`].
    pub nonce: u64,
    /// The highest counters that the sender remembers of the receiver; zeros if it never heard from it.
    pub remembered: Counters,
    /// The highest counters that the sender remembers of each member.
    pub gossip: Vec<(MemberId, Counters)>,
    /// The digest of the sender's genesis.
    pub genesis: Digest,
    /// The encoded genesis, if the receiver asked for it.
    pub full_genesis: Option<Bytes>,
    /// The end of the sender's chosen prefix.
    pub chosen_through: Slot,
    /// The longest prefix that both members have, by the [`Hello`].
    pub lineage: Option<Box<Lineage>>,
}
