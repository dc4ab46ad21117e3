//! The window of a transfer of slot records or of a snapshot (docs: design/protocol.md, "Slow disks and networks").
//!
//! The sender streams parts, and the receiver acknowledges each by a request for what follows it. The receiver allows as many
//! bytes in flight as it has received in the last two round trips and three heartbeat intervals. So the window grows until it
//! fills the link, and little more than a round trip of data waits in queues, however narrow the link is. The heartbeat
//! intervals bridge the pauses of a process with a CPU limit, which its pings do not see.

use crate::messages::{LearnRequest, SnapshotRequest, Window};
use crate::node::shared::Shared;
use crate::types::{Instant, MemberId, Slot};
use alloc::collections::VecDeque;

/// The most parts that a window counts, however small they are.
const MAX_PARTS: usize = 1_024;

/// The receiver's side.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceiveWindow {
    /// When recent parts arrived, and their sizes in bytes.
    arrivals: VecDeque<(Instant, usize)>,
    /// The position at which the transfer was last restarted because of a missing part.
    restarted_at: Option<u64>,
    /// Whether a part was discarded after that restart. The sender counts it as in flight, and does not send it again.
    has_discarded: bool,
}

impl ReceiveWindow {
    pub(crate) fn note_part(&mut self, now: Instant, bytes: usize) {
        if self.arrivals.len() == MAX_PARTS {
            self.arrivals.pop_front();
        }
        self.arrivals.push_back((now, bytes));
    }

    /// The window for a request that acknowledges the parts of `source` so far.
    pub(crate) fn acknowledge(&mut self, shared: &Shared, now: Instant, source: MemberId) -> Window {
        if core::mem::take(&mut self.has_discarded) {
            // An acknowledgement could leave the sender's window full, and both sides would wait for a timeout.
            return Window::default();
        }
        let span = shared.response_timeout(source, 0);
        while self.arrivals.pop_front_if(|(arrived, _)| now.since(*arrived) >= span).is_some() {}
        let bytes: usize = self.arrivals.iter().map(|(_, bytes)| bytes).sum();
        // What is in flight will wait for the disk too.
        let room = shared.bounds.learn_backlog.saturating_sub(shared.disk.memory_bytes(&shared.bounds));
        Window { bytes: bytes.min(room).min(shared.bounds.pipeline), acknowledges: true }
    }

    /// Records that a part beyond `position` has arrived, so that an earlier one is lost. Returns whether to restart the
    /// transfer: the other parts in flight show the same gap.
    pub(crate) fn note_gap(&mut self, position: u64) -> bool {
        self.arrivals.clear();
        self.has_discarded = self.restarted_at.replace(position) == Some(position);
        !self.has_discarded
    }
}

/// A request of a member that catches up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatchUpRequest {
    SlotRecords(LearnRequest),
    Snapshot(SnapshotRequest),
}

impl CatchUpRequest {
    /// The first slot or byte that is requested.
    fn position(self) -> u64 {
        match self {
            CatchUpRequest::SlotRecords(records) => records.from.0,
            CatchUpRequest::Snapshot(part) => part.offset,
        }
    }

    fn at(self, position: u64) -> CatchUpRequest {
        match self {
            CatchUpRequest::SlotRecords(records) => {
                CatchUpRequest::SlotRecords(LearnRequest { from: Slot(position), ..records })
            }
            CatchUpRequest::Snapshot(part) => {
                CatchUpRequest::Snapshot(SnapshotRequest { offset: position, ..part })
            }
        }
    }

    pub(crate) fn window(self) -> Window {
        match self {
            CatchUpRequest::SlotRecords(records) => records.window,
            CatchUpRequest::Snapshot(part) => part.window,
        }
    }

    /// Whether both ask for records, or for the same snapshot.
    fn has_same_object(self, other: CatchUpRequest) -> bool {
        match (self, other) {
            (CatchUpRequest::SlotRecords(_), CatchUpRequest::SlotRecords(_)) => true,
            (CatchUpRequest::Snapshot(part), CatchUpRequest::Snapshot(other)) => part.slot == other.slot,
            (CatchUpRequest::SlotRecords(_) | CatchUpRequest::Snapshot(_), _) => false,
        }
    }
}

/// The sender's side: one transfer to one member.
#[derive(Debug)]
pub(crate) struct Transfer {
    /// The newest request, moved to the position of the next part to send.
    next: CatchUpRequest,
    /// The position that the receiver has reached.
    acknowledged: u64,
    /// The parts after it that were sent: the position at which each ends, and its size in bytes.
    in_flight: VecDeque<(u64, usize)>,
    /// Until when the first of them may be in transit on a slow link.
    in_transit_until: Instant,
}

impl Transfer {
    pub(crate) fn new(request: CatchUpRequest) -> Transfer {
        let acknowledged = request.position();
        Transfer { next: request, acknowledged, in_flight: VecDeque::new(), in_transit_until: Instant(0) }
    }

    /// Continues this transfer with a request that acknowledges some of its parts. Returns false for any other request.
    pub(crate) fn try_continue(&mut self, request: CatchUpRequest) -> bool {
        let position = request.position();
        if !request.window().acknowledges
            || !self.next.has_same_object(request)
            || position < self.acknowledged
        {
            return false;
        }
        self.acknowledged = position;
        while self.in_flight.pop_front_if(|(end, _)| *end <= position).is_some() {}
        // The receiver may be ahead of what was sent, if it has got slots from elsewhere.
        self.next = request.at(position.max(self.next.position()));
        true
    }

    /// Whether a request asks again for a part that may still be in transit. If later parts were sent, the receiver may have seen
    /// one of them instead, and then needs the transfer to start over.
    pub(crate) fn is_repeated_by(&self, now: Instant, request: CatchUpRequest) -> bool {
        let is_same_start = self.next.has_same_object(request) && request.position() == self.acknowledged;
        is_same_start && self.in_flight.len() == 1 && now < self.in_transit_until
    }

    /// Records that the part for `request` was sent, and ends at the position `end`.
    pub(crate) fn note_sent(&mut self, request: CatchUpRequest, end: u64, bytes: usize, until: Instant) {
        if !self.next.has_same_object(request) || request.position() != self.next.position() {
            // The receiver moved on while the part was read.
            return;
        }
        if self.in_flight.is_empty() {
            self.in_transit_until = until;
        }
        self.in_flight.push_back((end, bytes));
        self.next = self.next.at(end);
    }

    /// The request for the next part, if the window has room for it. `limit` is this member's own bound in bytes.
    pub(crate) fn next_part(&self, limit: usize) -> Option<CatchUpRequest> {
        // One part is always allowed. That starts a transfer, whose first window is empty.
        if self.in_flight.is_empty() {
            return Some(self.next);
        }
        let bytes: usize = self.in_flight.iter().map(|(_, bytes)| bytes).sum();
        let has_room = bytes < self.next.window().bytes.min(limit) && self.in_flight.len() < MAX_PARTS;
        let is_complete =
            matches!(self.next, CatchUpRequest::SlotRecords(records) if records.from > records.through);
        (has_room && !is_complete).then_some(self.next)
    }
}
