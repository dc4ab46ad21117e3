//! Serving members that catch up: at a limited rate while appends continue, otherwise as fast as possible (docs:
//! design/protocol.md, "Snapshots, checkpoints, trim": rate-limited, off the leader where possible, each retry is
//! faster).

use super::window::{CatchUpRequest, Transfer};
use crate::bounds::Bounds;
use crate::node::Node;
use crate::node::shared::Shared;
use crate::types::{Instant, MemberId, Slot};
use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

/// Number of heartbeat intervals without an append after which appends count as stopped.
const IDLE_HEARTBEATS: u32 = 2;
/// How far serving may run ahead of its rate, to make up for late timers.
const MAX_BURST: Duration = Duration::from_millis(20);
const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// Maximum number of retries that double the rate.
const MAX_DOUBLINGS: u32 = 8;

/// This member's load, and the members that wait to be served.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    /// The time until which the rate budget is spent (a virtual-time token bucket); the next request is served after it.
    charged_until: Instant,
    /// The members that wait for their next part, in order of arrival, each at most once.
    waiting: VecDeque<MemberId>,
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
    /// The last transfer to each member.
    transfers: BTreeMap<MemberId, Transfer>,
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

    /// Starts or continues the transfer to a member. A request for what may still be in transit is ignored.
    fn add(&mut self, now: Instant, to: MemberId, request: CatchUpRequest) {
        let transfer = self.transfers.entry(to).or_insert_with(|| Transfer::new(request));
        if !transfer.try_continue(request) {
            if transfer.is_repeated_by(now, request) {
                return;
            }
            *transfer = Transfer::new(request);
        }
        self.enqueue(to);
    }

    fn enqueue(&mut self, member: MemberId) {
        if !self.waiting.contains(&member) {
            self.waiting.push_back(member);
        }
    }

    /// Removes the next part that may be served now. A member whose window is full waits again after its next request.
    fn pop_due_request(&mut self, bounds: &Bounds, now: Instant) -> Option<(MemberId, CatchUpRequest)> {
        while !self.is_busy() || self.charged_until <= now {
            let to = self.waiting.pop_front()?;
            if let Some(transfer) = self.transfers.get(&to)
                && let Some(request) = transfer.next_part(bounds.pipeline)
            {
                return Some((to, request));
            }
        }
        None
    }

    /// Records that a part of `bytes` was sent for `request`, and that it ends at the slot or byte `end`.
    pub(crate) fn note_served(
        &mut self,
        shared: &Shared,
        now: Instant,
        to: MemberId,
        request: CatchUpRequest,
        (end, bytes): (u64, usize),
    ) {
        // An empty part is not acknowledged, so it is not in flight.
        if bytes == 0 {
            return;
        }
        let Some(transfer) = self.transfers.get_mut(&to) else { return };
        transfer.note_sent(request, end, bytes, now.after(shared.transit_time(bytes)));
        if transfer.next_part(shared.bounds.pipeline).is_some() {
            self.enqueue(to);
        }
    }

    /// Forgets what was sent to `member`, because its connection is new or broken.
    pub(crate) fn forget_served(&mut self, member: MemberId) {
        self.transfers.remove(&member);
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
        let cost_nanos =
            (bytes as u64).saturating_mul(NANOS_PER_SECOND) / self.bytes_per_second(shared, retries);
        // Time in which nothing was served is credited only up to one burst.
        let earliest_start = Instant(now.0.saturating_sub(MAX_BURST.as_nanos() as u64));
        let start = self.charged_until.max(earliest_start);
        self.charged_until = start.after(Duration::from_nanos(cost_nanos));
    }

    /// The rate at which a member is served while appends continue.
    fn bytes_per_second(&self, shared: &Shared, retries: u32) -> u64 {
        let interval_nanos = u64::try_from(shared.settings().heartbeat.as_nanos()).unwrap_or(u64::MAX);
        let intervals_per_second = NANOS_PER_SECOND / interval_nanos.max(1);
        let append_rate = self.appends.saturating_mul(intervals_per_second.max(1));
        // The member catches up only if it learns faster than the log grows.
        let rate = shared.bounds.learn_rate.saturating_add(append_rate.saturating_mul(2));
        rate.saturating_mul(1 << retries.min(MAX_DOUBLINGS))
    }
}

impl Node {
    /// Serves a request now, or queues it.
    pub(crate) fn serve_or_enqueue(&mut self, now: Instant, to: MemberId, request: CatchUpRequest) {
        self.rate_limiter.add(now, to, request);
        self.serve_due_requests(now);
    }

    /// Serves the waiting requests that are due.
    pub(crate) fn serve_due_requests(&mut self, now: Instant) {
        while let Some((to, request)) = self.rate_limiter.pop_due_request(&self.shared.bounds, now) {
            match request {
                // The part that is being read continues the transfer.
                CatchUpRequest::SlotRecords(_) if self.views.is_serving_learn(to) => continue,
                CatchUpRequest::SlotRecords(request) => {
                    let bytes = self.rate_limiter.max_part_bytes(&self.shared.bounds);
                    self.views.open_learn_view(&mut self.shared, now, bytes, to, request);
                }
                CatchUpRequest::Snapshot(request) => {
                    self.snapshots.send_part(&mut self.shared, &mut self.rate_limiter, now, to, request);
                }
            }
            if self.rate_limiter.is_busy() && matches!(request, CatchUpRequest::SlotRecords(_)) {
                // Its cost is known only after its records are read.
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
        let is_near_end = |slot: Slot| slot.0 + alpha >= shared.chosen_through.0;
        let position = proposer.progress.get(&member).map_or(Slot(0), |peer| peer.chosen_through);
        if is_near_end(position) {
            return None;
        }
        let timeout = shared.settings().timeout / 2;
        let sources = proposer.progress.iter().filter(|(id, peer)| {
            let is_alive = shared.connected.contains(id) && peer.responded_within(now, timeout);
            // A source serves from its disk, so only its durable prefix counts.
            **id != member && is_alive && is_near_end(peer.durable_through)
        });
        let (least_busy, _) = sources.min_by_key(|(id, peer)| (peer.load, **id))?;
        Some(*least_busy)
    }
}
