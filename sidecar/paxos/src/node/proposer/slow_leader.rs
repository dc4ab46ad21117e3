//! A leader whose disk or links delay its appends transfers leadership to a faster member (docs: design/protocol.md,
//! "Leadership transfer").

use crate::io::Notice;
use crate::node::Node;
use crate::types::{Instant, MemberId};
use alloc::collections::BTreeSet;
use core::time::Duration;

/// Number of election timeouts after which the time lost is evaluated.
const WINDOW_TIMEOUTS: u32 = 10;

/// Another member must be this many times as fast to be worth a transfer.
const MIN_SPEEDUP: u32 = 4;
/// A round trip to a quorum of fewer heartbeat intervals is no reason for a transfer, so a leader stays in a distant zone
/// that its users prefer.
const SLOW_LINK_HEARTBEATS: u32 = 2;
/// How long a member counts as unfit to lead after it first gave up, and how often that doubles: to about a day.
const ABDICATION_TIME: Duration = Duration::from_secs(600);
const MAX_ABDICATION_DOUBLINGS: u32 = 7;

/// Remembers that this member gave up leadership. Only as a leader can it find out whether the cause is gone, and each attempt
/// may disturb the log, so the attempts back off.
#[derive(Debug, Default)]
pub(crate) struct Abdication {
    /// Until when the last one counts, and how long it does.
    last: Option<(Instant, Duration)>,
}

impl Abdication {
    pub(crate) fn begin(&mut self, now: Instant) {
        let span = match self.last {
            Some((until, span)) if now < until => span,
            // The cause came back soon.
            Some((until, span)) if now.since(until) < span => {
                (2 * span).min(ABDICATION_TIME * (1 << MAX_ABDICATION_DOUBLINGS))
            }
            _ => ABDICATION_TIME,
        };
        self.last = Some((now.after(span), span));
    }

    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        self.last.is_some_and(|(until, _)| now < until)
    }
}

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
        if let Some(proposer) = &mut self.proposer
            && self.shared.disk.is_idle()
        {
            proposer.disk_monitor.note_idle(now, !proposer.queue.is_empty());
        }
    }

    /// Transfers leadership if this member's disk slows down the log. The successor is one of those that were
    /// faster, so leadership does not return to a slow disk, and has space for appends.
    pub(crate) fn transfer_if_disk_slow(&mut self, now: Instant) {
        let timeout = self.shared.settings().timeout;
        if !self.is_serving() || self.is_transferring() {
            return;
        }
        let Some(proposer) = &mut self.proposer else { return };
        let monitor = &mut proposer.disk_monitor;
        if monitor.check(now, timeout) != Some(true) {
            return;
        }
        inject!(SlowDiskKept, return);
        let mut faster = core::mem::take(&mut monitor.faster);
        faster.retain(|member| {
            !monitor.tried.contains(member) && !self.shared.space.full_peers.contains(member)
        });
        let Some(to) = self.best_successor(|member| faster.contains(&member)) else { return };
        let Some(proposer) = &mut self.proposer else { return };
        proposer.disk_monitor.tried.insert(to);
        self.shared.emit_notice(Notice::DiskSlow { ballot: proposer.ballot, to });
        self.election.abdication.begin(now);
        self.begin_leader_transfer(now, Some(to), None);
    }

    /// Transfers leadership if another voter has been much closer to a quorum for a whole measurement window.
    pub(crate) fn transfer_if_links_slow(&mut self, now: Instant) {
        let successor = if self.is_transferring() { None } else { self.closer_voter() };
        let window = self.shared.settings().timeout * WINDOW_TIMEOUTS;
        let Some(proposer) = &mut self.proposer else { return };
        if !proposer.is_serving() {
            return;
        }
        let Some(to) = successor else {
            proposer.distant_since = None;
            return;
        };
        if now.since(*proposer.distant_since.get_or_insert(now)) < window {
            return;
        }
        proposer.disk_monitor.tried.insert(to);
        self.shared.emit_notice(Notice::LinksSlow { ballot: proposer.ballot, to });
        self.election.abdication.begin(now);
        self.begin_leader_transfer(now, Some(to), None);
    }

    /// A voter that can lead and would commit much faster than this member, if this member is far from a quorum.
    fn closer_voter(&self) -> Option<MemberId> {
        let (shared, proposer) = (&self.shared, self.proposer.as_ref()?);
        if shared.quorum_round_trip()? < shared.settings().heartbeat * SLOW_LINK_HEARTBEATS {
            return None;
        }
        let own = shared.commit_time()?;
        self.best_successor(|member| {
            let Some(report) = shared.latency.report(member) else { return false };
            let Some(peer) = proposer.progress.get(&member) else { return false };
            let is_much_faster =
                report.commit_time.is_some_and(|commit_time| commit_time * MIN_SPEEDUP <= own);
            let has_failed_before = peer.gave_up_leadership || proposer.disk_monitor.tried.contains(&member);
            let has_space = !shared.space.full_peers.contains(&member);
            is_much_faster && peer.caught_up && has_space && !has_failed_before
        })
    }
}
