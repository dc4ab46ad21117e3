//! Pings, with which each member measures its round trip to every other.

use crate::types::{Ballot, Index, Instant};
use core::time::Duration;

/// Asks for a [`Pong`], and describes its sender. Nothing that members must agree on depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ping {
    /// The time by the sender's monotonic clock; echoed in the response.
    pub sent: Instant,
    /// The last index that the sender has applied.
    pub last_index: Index,
    /// The leader that the sender hears, or its own ballot if it leads.
    pub leader: Option<Ballot>,
    /// How long the sender would take to commit a batch as the leader: a round trip to a quorum, and a write. `None` if it
    /// reaches no quorum.
    pub commit_time: Option<Duration>,
}

/// The response to [`Ping`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pong {
    /// The `sent` of the [`Ping`].
    pub sent: Instant,
}
