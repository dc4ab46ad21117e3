//! A leader whose disk holds up its appends hands over to a member with a faster one (docs: protocol.md,
//! "Hand-over").

use super::Node;
use crate::io::Notice;
use crate::types::{Instant, MemberId};
use alloc::collections::BTreeSet;
use core::time::Duration;

/// Number of election timeouts after which the time lost is judged.
const WINDOW: u32 = 10;

/// The time in which calls waited at this leader for nothing but its own disk. The next batch is formed once
/// that disk is idle, although the other voters may have been able to choose it long before.
#[derive(Debug)]
pub(super) struct OwnDisk {
    /// When the time lost was last judged.
    judged: Instant,
    lost: Duration,
    /// Since when everything proposed is chosen, by the votes of these members, while the disk still writes.
    alone: Option<(Instant, BTreeSet<MemberId>)>,
    /// The members whose votes last chose a slot before this disk had it.
    faster: BTreeSet<MemberId>,
    /// Members that were to take over, and have not: they cannot lead now.
    asked: BTreeSet<MemberId>,
}

impl OwnDisk {
    pub(super) fn new(now: Instant) -> OwnDisk {
        OwnDisk {
            judged: now,
            lost: Duration::ZERO,
            alone: None,
            faster: BTreeSet::new(),
            asked: BTreeSet::new(),
        }
    }

    /// Records that everything proposed is chosen while this disk still writes.
    pub(super) fn note_chosen_without(&mut self, now: Instant, votes: BTreeSet<MemberId>) {
        self.alone.get_or_insert((now, votes));
    }

    /// Records that the disk is idle. The time counts only if calls waited for it.
    fn note_idle(&mut self, now: Instant, calls_wait: bool) {
        let Some((since, votes)) = self.alone.take() else { return };
        if calls_wait {
            self.lost += now.since(since);
            self.faster = votes;
        }
    }

    /// Whether calls waited for this disk alone for three quarters of the time, so that other voters are at
    /// least four times as fast. `None` until the time to judge has come.
    fn judge(&mut self, now: Instant, timeout: Duration) -> Option<bool> {
        let span = now.since(self.judged);
        if span < timeout * WINDOW {
            return None;
        }
        self.judged = now;
        Some(core::mem::take(&mut self.lost) * 4 >= span * 3)
    }
}

impl Node {
    /// Records that a write has completed.
    pub(super) fn note_own_disk(&mut self, now: Instant) {
        if let Some(proposer) = self.proposer.as_mut().filter(|_| self.shared.disk.is_idle()) {
            proposer.own_disk.note_idle(now, !proposer.queue.is_empty());
        }
    }

    /// Hands leadership over if this member's disk holds up the log. The successor is one of those that were
    /// faster, so leadership does not return to a slow disk, and has space for appends.
    pub(super) fn leave_slow_disk(&mut self, now: Instant) {
        let timeout = self.shared.settings().timeout;
        let transferring = self.is_transferring();
        let Some(proposer) = self.proposer.as_mut().filter(|p| p.is_serving() && !transferring) else {
            return;
        };
        if proposer.own_disk.judge(now, timeout) != Some(true) || mutant!(SlowDiskKept) {
            return;
        }
        let (ballot, mut faster) = (proposer.ballot, core::mem::take(&mut proposer.own_disk.faster));
        faster.retain(|m| !proposer.own_disk.asked.contains(m) && !self.shared.space.full_peers.contains(m));
        if let Some(to) = self.best_successor(|member| faster.contains(&member)) {
            if let Some(proposer) = self.proposer.as_mut() {
                proposer.own_disk.asked.insert(to);
            }
            self.shared.notice(Notice::DiskSlow { ballot, to });
            self.begin_leader_transfer(now, Some(to), None);
        }
    }
}
