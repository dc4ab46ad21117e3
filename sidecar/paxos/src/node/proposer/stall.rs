//! A leader is healthy if its work makes progress, and not merely if its heartbeats are answered (docs: design/protocol.md, "Slow
//! disks and networks").
//!
//! Both checks compare with the other voters. If all are equally slow, another leader would help nobody.

use crate::io::Notice;
use crate::node::Node;
use crate::types::{Instant, Slot};
use alloc::vec::Vec;
use core::time::Duration;

/// A write may take this many times as long as the slowest recent one: some writes need several syncs, and a write first
/// waits for the one in progress.
pub(crate) const WRITE_TIME_FACTOR: u32 = 3;
/// Number of election timeouts that a slot may stay unchosen, beyond the time that links and disks explain.
const STALL_TIMEOUTS: u32 = 2;

/// Watches the oldest slot in flight.
#[derive(Debug, Default)]
pub(crate) struct StallMonitor {
    /// That slot, its size in bytes, and since when it is the oldest.
    oldest: Option<(Slot, usize, Instant)>,
    /// Whether it is overdue. The leader then claims no quorum, so that its followers elect another.
    pub(crate) is_stalled: bool,
}

impl Node {
    /// The write times of the other voters that respond and take Accepts, ascending. A write in progress counts as long as it
    /// has taken so far.
    fn write_times_of_other_voters(&self, now: Instant) -> Vec<Duration> {
        let Some(proposer) = &self.proposer else { return Vec::new() };
        let timeout = self.shared.settings().timeout;
        let mut times = Vec::new();
        for voter in self.shared.current_configuration().voters() {
            if let Some(peer) = proposer.progress.get(&voter)
                && peer.responded_within(now, timeout)
                && peer.has_reported
                && !peer.is_window_full
            {
                times.push(peer.write_time.max(peer.write_pending));
            }
        }
        times.sort_unstable();
        times
    }

    fn quorum_size(&self) -> usize {
        self.shared.current_configuration().quorum()
    }

    /// Whether this leader's disk hangs, while the other voters are a quorum whose disks work.
    pub(crate) fn is_own_disk_stalled(&self, now: Instant) -> bool {
        let timeout = self.shared.settings().timeout;
        if !self.shared.disk.is_stalled(now, timeout) {
            return false;
        }
        let others = self.write_times_of_other_voters(now);
        let Some(quorum_write_time) = others.get(self.quorum_size().saturating_sub(1)) else { return false };
        self.shared.disk.is_stalled(now, timeout + WRITE_TIME_FACTOR * *quorum_write_time)
    }

    /// How long the oldest slot in flight may take if it has `bytes`. `None` if the voters that could vote are no quorum.
    fn commit_timeout(&self, now: Instant, bytes: usize) -> Option<Duration> {
        let (others, quorum) = (self.write_times_of_other_voters(now), self.quorum_size());
        if others.is_empty() || others.len() + 1 < quorum {
            return None;
        }
        // The slot waits for the slowest disk of the fastest quorum.
        let needed_others = quorum.min(others.len());
        let mut write_time = others[needed_others - 1];
        if others.len() < quorum {
            // The others are no quorum without this member, so its own disk counts too.
            write_time = write_time.max(self.shared.disk.write_pending(now));
        }
        let network = 2 * self.shared.latency.longest_round_trip() + self.shared.transit_time(bytes);
        Some(STALL_TIMEOUTS * self.shared.settings().timeout + network + WRITE_TIME_FACTOR * write_time)
    }

    /// Decides once per heartbeat interval whether replication has stalled. The leader does not step down: it continues if
    /// the slot is chosen before another member has taken over.
    pub(crate) fn check_stall(&mut self, now: Instant) {
        let Some(proposer) = self.proposer.as_mut() else { return };
        let oldest = proposer.in_flight.first_key_value().map(|(slot, flight)| (*slot, flight.bytes));
        let monitor = &mut proposer.stall_monitor;
        match monitor.oldest {
            Some((slot, bytes, since)) if oldest == Some((slot, bytes)) => {
                let is_overdue =
                    self.commit_timeout(now, bytes).is_some_and(|timeout| now.since(since) >= timeout);
                let Some(proposer) = self.proposer.as_mut() else { return };
                let was_stalled = core::mem::replace(&mut proposer.stall_monitor.is_stalled, is_overdue);
                if is_overdue && !was_stalled {
                    self.shared.emit_notice(Notice::Stalled { slot });
                }
            }
            previous => {
                monitor.oldest = oldest.map(|(slot, bytes)| (slot, bytes, now));
                if core::mem::take(&mut monitor.is_stalled) {
                    // The slot was only slow.
                    self.shared.latency.note_transit_timeout();
                } else if let Some((_, bytes, since)) = previous {
                    self.shared.note_transit(bytes, now.since(since));
                }
            }
        }
    }
}
