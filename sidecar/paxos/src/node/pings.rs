//! Pings between all members, and what a member concludes from them (docs: design/protocol.md, "Slow disks and networks").

use super::Node;
use crate::messages::{Ping, Pong};
use crate::types::{Instant, MemberId};
use core::time::Duration;

impl Node {
    /// Pings each connected peer once per election timeout.
    pub(crate) fn send_pings(&mut self, now: Instant) {
        let Some(system) = &self.shared.system else { return };
        let last_index = system.last_index();
        let interval = self.shared.settings().timeout;
        let due = self.shared.latency.take_due_pings(now, interval);
        if due.is_empty() {
            return;
        }
        let is_working = self.has_recent_leader(now) || self.has_responsive_quorum(now);
        let leader = self.election.leader.filter(|_| is_working);
        let ping = Ping { sent: now, last_index, leader, commit_time: self.shared.commit_time() };
        for peer in due {
            self.shared.send(peer, ping);
        }
    }

    pub(crate) fn handle_ping(&mut self, now: Instant, from: MemberId, ping: Ping) {
        let lag_entries = self.shared.state().last_index().0.saturating_sub(ping.last_index.0);
        self.shared.latency.note_ping(now, from, ping, lag_entries);
        self.shared.send(from, Pong { sent: ping.sent });
    }

    /// Updates [`Node::commit_latency`]. It assumes the slowest member, since the quorum may come to need it.
    pub(crate) fn estimate_commit_latency(&mut self) {
        let latency = &self.shared.latency;
        let reported = latency.reports().filter_map(|report| report.commit_time).max().unwrap_or_default();
        let own = self.shared.commit_time().unwrap_or(self.shared.disk.write_time());
        let forwarding =
            self.election.leader.map_or(Duration::ZERO, |leader| latency.round_trip(leader.member));
        let heartbeat = self.shared.settings().heartbeat;
        let intervals = (own.max(reported) + forwarding).as_nanos() / heartbeat.as_nanos().max(1);
        self.shared.latency.commit = heartbeat.saturating_mul(u32::try_from(intervals).unwrap_or(u32::MAX));
    }

    /// How long a command takes at this member without load, by the measured round trips and writes. It is rounded down to
    /// heartbeat intervals, so it rarely changes, and is zero on a LAN with fast disks.
    pub fn commit_latency(&self) -> Duration {
        self.shared.latency.commit
    }

    /// The leader, if there is one and this member has no working link to it. Requests then fail here, and succeed at other
    /// members.
    pub fn unreachable_leader(&self) -> Option<MemberId> {
        let me = self.shared.me;
        if let Some(leader) = self.election.leader {
            let is_reachable = leader.member == me || self.shared.connected.contains(&leader.member);
            return (!is_reachable).then_some(leader.member);
        }
        // A peer still names a dead leader for one timeout. Only what it says after that proves that the leader lives.
        let timeout = self.shared.settings().timeout;
        let silent_since = self.election.last_contact.after(2 * timeout);
        let mut newest = None;
        for report in self.shared.latency.reports() {
            if report.received >= silent_since && self.clock.since(report.received) < 3 * timeout {
                newest = newest.max(report.leader);
            }
        }
        let leader = newest?;
        // This member would reject a leader below its promise, even over a working link.
        (leader >= self.promised && leader.member != me).then_some(leader.member)
    }
}
