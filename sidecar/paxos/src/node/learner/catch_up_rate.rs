//! Serving members that catch up: at a limited rate while appends continue, otherwise as fast as possible (docs:
//! protocol.md, "Snapshots, checkpoints, trim": rate-limited, off the leader where possible, each retry is
//! faster).

use crate::bounds::Bounds;
use crate::messages::{LearnRequest, SnapshotRequest};
use crate::node::Node;
use crate::node::shared::Shared;
use crate::types::{Instant, MemberId, Slot};
use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

/// Number of heartbeat intervals without an append after which appends count as stopped.
const IDLE_HEARTBEATS: u32 = 2;
/// How far serving may run ahead of its rate, to make up for late timers.
const MAX_BURST: Duration = Duration::from_millis(20);
/// Maximum number of retries that double the rate.
const MAX_DOUBLINGS: u32 = 8;

/// A request of a member that catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatchUpRequest {
    Rows(LearnRequest),
    Snapshot(SnapshotRequest),
}

impl CatchUpRequest {
    /// Whether both requests begin at the same position.
    fn has_same_start(self, other: CatchUpRequest) -> bool {
        match (self, other) {
            (CatchUpRequest::Rows(rows), CatchUpRequest::Rows(other)) => rows.from == other.from,
            (CatchUpRequest::Snapshot(part), CatchUpRequest::Snapshot(other)) => part == other,
            (CatchUpRequest::Rows(_) | CatchUpRequest::Snapshot(_), _) => false,
        }
    }
}

/// This member's load, and the members that wait to be served.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    /// The time until which the rate budget is spent (a virtual-time token bucket); the next request is served after it.
    charged_until: Instant,
    /// Waiting requests in order of arrival, at most one per member.
    waiting: VecDeque<(MemberId, CatchUpRequest)>,
    /// Bytes of appends: applied since the last heartbeat interval began, and the recent average per
    /// interval.
    appended: u64,
    appends: u64,
    /// Bytes of values applied since the last heartbeat interval began.
    applied: u64,
    /// Recent average of bytes of values applied and sent per interval.
    load: u64,
    /// Heartbeat intervals since an append was applied.
    quiet_beats: u32,
    /// The last request that was served to each member, and until when the response may be in transit on a slow
    /// link. A duplicate before that is ignored.
    served: BTreeMap<MemberId, (CatchUpRequest, Instant)>,
    /// Maximum size of a part, if a simulation set one.
    max_part_bytes: Option<usize>,
}

impl RateLimiter {
    /// Recent average of bytes of values applied and sent per heartbeat interval.
    pub(crate) fn load(&self) -> u64 {
        self.load
    }

    /// Whether this member has recently applied appends.
    fn is_busy(&self) -> bool {
        self.quiet_beats < IDLE_HEARTBEATS
    }

    pub(crate) fn note_applied(&mut self, bytes: usize, appends: bool) {
        self.applied += bytes as u64;
        if appends {
            self.appended += bytes as u64;
            self.quiet_beats = 0;
        }
    }

    /// Ends a heartbeat interval, in which `sent` bytes of values were sent.
    pub(crate) fn end_heartbeat_interval(&mut self, sent: u64) {
        self.appends = self.appends.midpoint(core::mem::take(&mut self.appended));
        self.load = self.load.midpoint(core::mem::take(&mut self.applied) + sent);
        self.quiet_beats = self.quiet_beats.saturating_add(1);
    }

    /// When the next waiting request is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.waiting.is_empty()).then_some(self.charged_until)
    }

    /// Queues a request. Returns false if it repeats one whose response may still be in transit.
    fn add(&mut self, now: Instant, to: MemberId, request: CatchUpRequest) -> bool {
        if self.served.get(&to).is_some_and(|(last, until)| last.has_same_start(request) && now < *until) {
            return false;
        }
        // A retry replaces the first request.
        match self.waiting.iter_mut().find(|(member, _)| *member == to) {
            Some((_, waiting)) => *waiting = request,
            None => self.waiting.push_back((to, request)),
        }
        true
    }

    /// Removes the next request that may be served now.
    fn pop_due_request(&mut self, now: Instant) -> Option<(MemberId, CatchUpRequest)> {
        if self.is_busy() && self.charged_until > now {
            return None;
        }
        self.waiting.pop_front()
    }

    /// Records that `bytes` of the response to `request` were sent.
    pub(crate) fn note_served(
        &mut self,
        bounds: &Bounds,
        now: Instant,
        to: MemberId,
        request: CatchUpRequest,
        bytes: usize,
    ) {
        if bytes > 0 {
            self.served.insert(to, (request, now.after(bounds.max_transit_time(bytes))));
        }
    }

    /// Forgets what was sent to `member`, because its connection is new or broken.
    pub(crate) fn forget_served(&mut self, member: MemberId) {
        self.served.remove(&member);
    }

    /// Maximum size of a part, in bytes.
    pub(crate) fn max_part_bytes(&self, bounds: &Bounds) -> usize {
        let bytes = if self.is_busy() { bounds.small_chunk } else { bounds.chunk };
        self.max_part_bytes.map_or(bytes, |max_part_bytes| bytes.min(max_part_bytes))
    }

    /// Charges `bytes` that were served against the rate, which delays the next request.
    pub(crate) fn charge(&mut self, shared: &Shared, now: Instant, bytes: usize, retries: u32) {
        if !self.is_busy() {
            return;
        }
        let beat = shared.settings().heartbeat;
        let beats = 1_000_000_000 / u64::try_from(beat.as_nanos()).unwrap_or(u64::MAX).max(1);
        let appends = self.appends.saturating_mul(beats.max(1));
        let rate = shared.bounds.learn_rate.saturating_add(appends.saturating_mul(2));
        let rate = rate.saturating_mul(1 << retries.min(MAX_DOUBLINGS));
        let cost = (bytes as u64).saturating_mul(1_000_000_000) / rate;
        let from = self.charged_until.max(Instant(now.0.saturating_sub(MAX_BURST.as_nanos() as u64)));
        self.charged_until = from.after(Duration::from_nanos(cost));
    }
}

impl Node {
    /// Serves a request now, or queues it.
    pub(crate) fn serve_or_enqueue(&mut self, now: Instant, to: MemberId, request: CatchUpRequest) {
        if self.rate_limiter.add(now, to, request) {
            self.serve_due_requests(now);
        }
    }

    /// Serves the waiting requests that are due.
    pub(crate) fn serve_due_requests(&mut self, now: Instant) {
        while let Some((to, request)) = self.rate_limiter.pop_due_request(now) {
            match request {
                CatchUpRequest::Rows(request) => {
                    let bytes = self.rate_limiter.max_part_bytes(&self.shared.bounds);
                    self.views.open_learn_view(&mut self.shared, now, bytes, to, request);
                }
                CatchUpRequest::Snapshot(request) => {
                    self.snapshots.send_part(&mut self.shared, &mut self.rate_limiter, now, to, request);
                }
            }
            if self.rate_limiter.is_busy() && matches!(request, CatchUpRequest::Rows(_)) {
                // Its cost is known only after its rows are read.
                break;
            }
        }
    }

    /// Limits parts to `bytes`, at least 1: for simulations, whose small snapshots would never need two
    /// parts.
    pub fn set_max_part_bytes(&mut self, bytes: usize) {
        self.rate_limiter.max_part_bytes = Some(bytes.max(1));
    }

    /// Returns the member that a follower far behind should ask: the least busy of those with nearly the
    /// whole log. It is never this leader, which is busier than any of them.
    pub(crate) fn catch_up_source_for(&self, now: Instant, member: MemberId) -> Option<MemberId> {
        let (proposer, shared) = (self.proposer.as_ref()?, &self.shared);
        let alpha = shared.state().configurations().alpha();
        let behind = proposer.progress.get(&member).map_or(Slot(0), |progress| progress.chosen_through);
        if behind.0 + alpha >= shared.chosen_through.0 {
            return None;
        }
        let timeout = shared.settings().timeout / 2;
        let others = proposer.progress.iter().filter(|(other, progress)| {
            **other != member
                && shared.connected.contains(other)
                && progress.durable_through.0 + alpha >= shared.chosen_through.0
                && progress.time_since_response(now).is_some_and(|silent| silent < timeout)
        });
        others.min_by_key(|(other, progress)| (progress.load, **other)).map(|(other, _)| *other)
    }
}
