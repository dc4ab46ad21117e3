//! A leader whose disk delays its appends transfers leadership to a member with a faster one (docs: protocol.md,
//! "Leadership transfer").

use crate::io::Notice;
use crate::node::Node;
use crate::types::{Instant, MemberId};
use alloc::collections::BTreeSet;
use core::time::Duration;

/// Number of election timeouts after which the time lost is evaluated.
const WINDOW_TIMEOUTS: u32 = 10;

/// Measures how long commands waited only for this leader's own disk. The next batch is formed once
/// that disk is idle, although the other voters may have been able to choose it long before.
#[derive(Debug)]
pub(crate) struct DiskMonitor {
    /// The start of the current measurement window.
    window_start: Instant,
    lost: Duration,
    /// Since when everything proposed is chosen, by the votes of these members, while the disk still writes.
    blocked_since: Option<(Instant, BTreeSet<MemberId>)>,
    /// The members whose votes last chose a slot before this disk had it.
    faster: BTreeSet<MemberId>,
    /// Earlier transfer targets that did not take over, and so cannot lead now.
    tried: BTreeSet<MemberId>,
}

impl DiskMonitor {
    pub(crate) fn new(now: Instant) -> DiskMonitor {
        DiskMonitor {
            window_start: now,
            lost: Duration::ZERO,
            blocked_since: None,
            faster: BTreeSet::new(),
            tried: BTreeSet::new(),
        }
    }

    /// Records that everything proposed is chosen while this disk still writes.
    pub(crate) fn note_chosen_before_sync(&mut self, now: Instant, votes: BTreeSet<MemberId>) {
        self.blocked_since.get_or_insert((now, votes));
    }

    /// Records that the disk is idle. The time counts only if commands waited for it.
    fn note_idle(&mut self, now: Instant, commands_wait: bool) {
        let Some((since, votes)) = self.blocked_since.take() else { return };
        if commands_wait {
            self.lost += now.since(since);
            self.faster = votes;
        }
    }

    /// Whether commands waited for this disk alone for three quarters of the time, so that other voters are at
    /// least four times as fast. `None` until the measurement window has ended.
    fn check(&mut self, now: Instant, timeout: Duration) -> Option<bool> {
        let span = now.since(self.window_start);
        if span < timeout * WINDOW_TIMEOUTS {
            return None;
        }
        self.window_start = now;
        Some(core::mem::take(&mut self.lost) * 4 >= span * 3)
    }
}

impl Node {
    /// Records that a write has completed.
    pub(crate) fn note_write_completed(&mut self, now: Instant) {
        if let Some(proposer) = self.proposer.as_mut().filter(|_| self.shared.disk.is_idle()) {
            proposer.disk_monitor.note_idle(now, !proposer.queue.is_empty());
        }
    }

    /// Transfers leadership if this member's disk slows down the log. The successor is one of those that were
    /// faster, so leadership does not return to a slow disk, and has space for appends.
    pub(crate) fn transfer_if_disk_slow(&mut self, now: Instant) {
        let timeout = self.shared.settings().timeout;
        let transferring = self.is_transferring();
        let Some(proposer) = self.proposer.as_mut().filter(|p| p.is_serving() && !transferring) else {
            return;
        };
        if proposer.disk_monitor.check(now, timeout) != Some(true) || mutant!(SlowDiskKept) {
            return;
        }
        let (ballot, mut faster) = (proposer.ballot, core::mem::take(&mut proposer.disk_monitor.faster));
        faster.retain(|m| {
            !proposer.disk_monitor.tried.contains(m) && !self.shared.space.full_peers.contains(m)
        });
        if let Some(to) = self.best_successor(|member| faster.contains(&member)) {
            if let Some(proposer) = self.proposer.as_mut() {
                proposer.disk_monitor.tried.insert(to);
            }
            self.shared.emit_notice(Notice::DiskSlow { ballot, to });
            self.begin_leader_transfer(now, Some(to), None);
        }
    }
}
