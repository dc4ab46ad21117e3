//! Measured round trips, and the timeouts that follow them (docs: design/protocol.md, "Slow disks and networks").
//!
//! No rule of safety reads these values. A wrong one makes a member wait too long, or repeat a request too early.

use super::Shared;
use crate::messages::{Ping, Pong};
use crate::types::{Ballot, Instant, MemberId};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

/// This many requests or rounds for reads may be in flight before [`Shared::pipelining_interval`] applies. With only one, a
/// read on a LAN would often wait for a response that cannot serve it.
pub(crate) const UNPACED_REQUESTS: usize = 4;

/// The round trip is the median of this many samples, so that one late response changes nothing.
const SAMPLES: usize = 3;
/// A longer sample measures a pause of a process, and not a link.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(10);
/// The allowance for large messages doubles at most this often: to links of 16 KiB/s.
const MAX_TRANSIT_DOUBLINGS: u32 = 5;

/// What is known about a connected peer.
#[derive(Debug)]
struct PeerLink {
    connected_at: Instant,
    pinged_at: Option<Instant>,
    /// The newest round trips, oldest first.
    samples: VecDeque<Duration>,
    /// Their median.
    round_trip: Option<Duration>,
    report: Option<PeerReport>,
}

/// The last ping of a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerReport {
    pub(crate) received: Instant,
    pub(crate) leader: Option<Ballot>,
    pub(crate) commit_time: Option<Duration>,
    /// Number of entries that the peer lacked when the ping arrived.
    pub(crate) lag_entries: u64,
}

/// The measurements of this member's links.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    links: BTreeMap<MemberId, PeerLink>,
    /// How often the allowance for large messages is doubled, because they took longer than it.
    transit_doublings: u32,
    /// See [`crate::Node::commit_latency`].
    pub(crate) commit: Duration,
}

impl Latency {
    pub(crate) fn note_connected(&mut self, now: Instant, member: MemberId) {
        let link = PeerLink {
            connected_at: now,
            pinged_at: None,
            samples: VecDeque::new(),
            round_trip: None,
            report: None,
        };
        self.links.insert(member, link);
    }

    pub(crate) fn note_disconnected(&mut self, member: MemberId) {
        self.links.remove(&member);
    }

    /// Returns the peers whose ping is due, and takes them as pinged. That is once per `interval`. A new connection is pinged
    /// at each call until it has a sample, since the peer's connection for the response may open later.
    pub(crate) fn take_due_pings(&mut self, now: Instant, interval: Duration) -> Vec<MemberId> {
        let mut due = Vec::new();
        for (member, link) in &mut self.links {
            let is_new = link.round_trip.is_none() && now.since(link.connected_at) < interval;
            if is_new || link.pinged_at.is_none_or(|pinged_at| now.since(pinged_at) >= interval) {
                link.pinged_at = Some(now);
                due.push(*member);
            }
        }
        due
    }

    pub(crate) fn note_ping(&mut self, now: Instant, from: MemberId, ping: Ping, lag_entries: u64) {
        if let Some(link) = self.links.get_mut(&from) {
            let Ping { leader, commit_time, .. } = ping;
            let commit_time = commit_time.map(|time| time.min(2 * MAX_ROUND_TRIP));
            link.report = Some(PeerReport { received: now, leader, commit_time, lag_entries });
        }
    }

    pub(crate) fn note_pong(&mut self, now: Instant, from: MemberId, Pong { sent }: Pong) {
        let Some(link) = self.links.get_mut(&from) else { return };
        if sent < link.connected_at || sent > now {
            // It answers a ping of an earlier connection, or of an earlier process with another clock.
            return;
        }
        if link.samples.len() == SAMPLES {
            link.samples.pop_front();
        }
        link.samples.push_back(now.since(sent).min(MAX_ROUND_TRIP));
        let mut sorted = Vec::from_iter(link.samples.iter().copied());
        sorted.sort_unstable();
        link.round_trip = sorted.get(sorted.len() / 2).copied();
    }

    /// The round trip to a peer; `None` if it is not connected, or has answered no ping.
    pub(crate) fn measured_round_trip(&self, member: MemberId) -> Option<Duration> {
        self.links.get(&member)?.round_trip
    }

    /// The round trip to a peer; zero if it is unknown.
    pub(crate) fn round_trip(&self, member: MemberId) -> Duration {
        self.measured_round_trip(member).unwrap_or_default()
    }

    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.links.values().filter_map(|link| link.round_trip).max().unwrap_or_default()
    }

    pub(crate) fn report(&self, member: MemberId) -> Option<PeerReport> {
        self.links.get(&member)?.report
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = PeerReport> {
        self.links.values().filter_map(|link| link.report)
    }

    /// Records that a large message has not arrived within its allowance.
    pub(crate) fn note_transit_timeout(&mut self) {
        self.transit_doublings = (self.transit_doublings + 1).min(MAX_TRANSIT_DOUBLINGS);
    }
}

impl Shared {
    /// How long `bytes` of values may take on a link.
    pub(crate) fn transit_time(&self, bytes: usize) -> Duration {
        self.bounds.max_transit_time(bytes) * (1 << self.latency.transit_doublings)
    }

    /// Records that a message with about `bytes` of values has not arrived in time.
    pub(crate) fn note_overdue(&mut self, bytes: usize) {
        if !self.transit_time(bytes).is_zero() {
            self.latency.note_transit_timeout();
        }
    }

    /// Records how long `bytes` of values took. The allowance shrinks only if half of it would have been ample, so a link
    /// that stays slow keeps it.
    pub(crate) fn note_transit(&mut self, bytes: usize, took: Duration) {
        if self.latency.transit_doublings > 0 && took * 4 < self.transit_time(bytes) {
            self.latency.transit_doublings -= 1;
        }
    }

    /// How long to wait for a response of `peer` that needs no write, if it or its request has `bytes` of values.
    pub(crate) fn response_timeout(&self, peer: MemberId, bytes: usize) -> Duration {
        3 * self.settings().heartbeat + 2 * self.latency.round_trip(peer) + self.transit_time(bytes)
    }

    /// The least time between two requests or rounds for reads while [`UNPACED_REQUESTS`] are in flight. It adds a
    /// thirty-second of a round trip to the average read. On a LAN the next response comes sooner.
    pub(crate) fn pipelining_interval(&self, round_trip: Duration) -> Duration {
        (round_trip / 16).max(self.settings().heartbeat / 20)
    }

    /// The round trip to the nearest quorum of voters; `None` if this member reaches none.
    pub(crate) fn quorum_round_trip(&self) -> Option<Duration> {
        let configuration = self.system.as_ref()?.configurations().at(self.chosen_through.next());
        let mut round_trips = Vec::new();
        for voter in configuration.voters() {
            if voter == self.me {
                round_trips.push(Duration::ZERO);
            } else if let Some(measured) = self.latency.measured_round_trip(voter) {
                round_trips.push(measured);
            }
        }
        round_trips.sort_unstable();
        round_trips.get(configuration.quorum().checked_sub(1)?).copied()
    }

    /// See [`Ping::commit_time`].
    pub(crate) fn commit_time(&self) -> Option<Duration> {
        Some(self.quorum_round_trip()? + self.disk.write_time())
    }
}
