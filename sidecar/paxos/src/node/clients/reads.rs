//! Linearizable reads: all waiting reads share one heartbeat round (ReadIndex; docs: design/protocol.md, "Leases and
//! reads").
//!
//! A read never joins a round that began before it arrived. At the leader it waits for a heartbeat with a
//! higher number than any sent so far. At a follower it waits for a request that is sent after the read
//! arrived. Several requests and rounds may be in flight, so that a read does not wait for a distant response that cannot
//! serve it.

use crate::io::{Consistency, Output, Rejection};
use crate::messages::{ReadPoint, ReadPointRequest, Watermark};
use crate::node::Node;
use crate::node::proposer::read_rounds::Reader;
use crate::node::shared::Shared;
use crate::node::shared::latency::UNPACED_REQUESTS;
use crate::status::MemberState;
use crate::types::{Ballot, Incarnation, Instant, MemberId, RequestId, Slot};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most requests for a read point that are remembered. A later response also serves the reads of a forgotten one.
const MAX_REQUESTS: usize = 256;

/// A request for a read point.
#[derive(Clone, Copy, Debug)]
struct PointRequest {
    id: RequestId,
    sent: Instant,
    /// The ballot of the leader that was asked.
    ballot: Ballot,
}

/// A read point, with the ballot of the leader that named it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Point {
    ballot: Ballot,
    slot: Slot,
}

impl Point {
    /// Whether this member has applied all that the point covers. The slot may be one that was only announced, and that a
    /// later leader's idle log never reaches. But the LeaderStart of that leader follows everything that was acknowledged.
    fn is_applied(self, shared: &Shared) -> bool {
        inject!(ReadWaitsForVoidSlot, return self.slot <= shared.chosen_through);
        self.slot <= shared.chosen_through || self.ballot < shared.state().highest_ballot()
    }
}

/// Reads of this member's own clients.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Reads that wait for a read point, in the order of the first request that may serve each, and by read.
    waiting: BTreeSet<(RequestId, RequestId)>,
    first_requests: BTreeMap<RequestId, RequestId>,
    /// The unanswered requests, oldest first. A retry is a new request, and the earlier ones stay valid.
    outstanding: VecDeque<PointRequest>,
    /// The last request that was rejected.
    rejected: Option<PointRequest>,
    /// When a request or a round is due that waits for [`Shared::pipelining_interval`].
    pub(crate) deadline: Option<Instant>,
    /// Reads that wait until their read point is applied, in the order of the points and by request.
    ready_at: BTreeSet<(Point, RequestId)>,
    points: BTreeMap<RequestId, Point>,
    last_request: u64,
    /// Number of read points that were answered under a lease, without a heartbeat round.
    pub(crate) under_lease: u64,
    /// The newest read point and when it was requested, for reads of bounded staleness.
    known: Option<(Point, Instant)>,
    /// The newest earlier point that was applied. It serves while `known` waits for a vote, which a hung disk never gives.
    known_applied: Option<(Point, Instant)>,
}

impl Reads {
    /// Request ids include the incarnation, so that a late response to an earlier one matches no request.
    pub(crate) fn new(incarnation: Incarnation) -> Reads {
        let last_request = incarnation.0 << 40;
        inject!(RequestIdsReused, last_request = 0);
        Reads { last_request, ..Reads::default() }
    }

    fn add(&mut self, shared: &mut Shared, now: Instant, request: RequestId, consistency: Consistency) {
        if let Consistency::StaleBounded(bound) = consistency
            && let Some((point, requested_at)) = self.newest_applied_point(shared)
            && now.since(requested_at) <= bound
        {
            // The leader read this point after it was requested. Only this member's clock is needed to tell
            // how long ago that was.
            self.wait_for(point, request);
            return self.complete_ready(shared);
        }
        // A request that is already in flight may return a point from before this read arrived.
        let next_request = RequestId(self.last_request + 1);
        self.waiting.insert((next_request, request));
        self.first_requests.insert(request, next_request);
    }

    fn newest_applied_point(&self, shared: &Shared) -> Option<(Point, Instant)> {
        self.known.filter(|(point, _)| point.is_applied(shared)).or(self.known_applied)
    }

    /// When to ask `leader` for a read point; `None` if no read waits.
    fn next_request_due(&self, shared: &Shared, now: Instant, leader: Ballot) -> Option<Instant> {
        let (needed, _) = self.waiting.last()?;
        let is_own = leader.member == shared.me;
        let round_trip = shared.latency.round_trip(leader.member);
        let Some(newest) = self.outstanding.back().filter(|newest| newest.ballot == leader) else {
            // A leader rejects requests until its LeaderStart is applied, which takes seconds on slow disks.
            return match self.rejected {
                Some(rejected) if rejected.ballot == leader => {
                    Some(rejected.sent.after(shared.pipelining_interval(round_trip)))
                }
                _ => Some(now),
            };
        };
        if newest.id < *needed {
            // A read has arrived since the newest request, and needs another one.
            if self.outstanding.len() < UNPACED_REQUESTS {
                return Some(now);
            }
            return Some(newest.sent.after(shared.pipelining_interval(round_trip)));
        }
        // The leader needs a round trip of its own before it responds. This member's own request cannot be lost.
        (!is_own).then(|| newest.sent.after(shared.response_timeout(leader.member, 0) + 2 * round_trip))
    }

    /// Begins a request to the leader, for all reads that have arrived.
    fn begin_request(&mut self, now: Instant, leader: Ballot) -> RequestId {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        if self.outstanding.len() == MAX_REQUESTS {
            // Keep the oldest ones, whose responses are the next to arrive.
            self.outstanding.remove(MAX_REQUESTS / 2);
        }
        self.outstanding.push_back(PointRequest { id, sent: now, ballot: leader });
        debug_assert!(self.outstanding.len() <= MAX_REQUESTS);
        id
    }

    /// Makes the reads that arrived before the request `id` was sent wait until `slot`, which the leader under
    /// `ballot` has named, is applied.
    pub(crate) fn note_read_point(&mut self, shared: &mut Shared, id: RequestId, ballot: Ballot, slot: Slot) {
        let point = Point { ballot, slot };
        self.known_applied = self.newest_applied_point(shared);
        while let Some(request) = self.outstanding.pop_front_if(|request| request.id <= id) {
            self.known = Some((point, request.sent));
        }
        while let Some(&(first_request, read)) = self.waiting.first()
            && first_request <= id
        {
            self.waiting.pop_first();
            self.first_requests.remove(&read);
            self.wait_for(point, read);
        }
        self.complete_ready(shared);
    }

    /// Makes the core wake up at `due`, or earlier.
    pub(crate) fn wake_at(&mut self, due: Instant) {
        self.deadline = Some(self.deadline.map_or(due, |deadline| deadline.min(due)));
    }

    fn wait_for(&mut self, point: Point, request: RequestId) {
        self.ready_at.insert((point, request));
        self.points.insert(request, point);
    }

    /// Answers the reads whose read point is applied.
    pub(crate) fn complete_ready(&mut self, shared: &mut Shared) {
        // While this log differs from the leader's, it may be the wrong one.
        let has_diverged = shared.chains.has_diverged();
        inject!(ChainNotCompared, has_diverged = false);
        if has_diverged {
            return;
        }
        let index = shared.last_index();
        while let Some(&(point, request)) = self.ready_at.first()
            && point.is_applied(shared)
        {
            self.ready_at.pop_first();
            self.points.remove(&request);
            shared.output(Output::ReadReady { request, outcome: Ok(index) });
        }
    }

    /// Removes a read, whether it waits for its read point or for the apply. Returns false if there is no such read.
    fn remove(&mut self, request: RequestId) -> bool {
        if let Some(first_request) = self.first_requests.remove(&request)
            && self.waiting.remove(&(first_request, request))
        {
            return true;
        }
        let Some(point) = self.points.remove(&request) else { return false };
        self.ready_at.remove(&(point, request))
    }

    /// Drops a read that its client cancelled.
    pub(crate) fn cancel(&mut self, shared: &mut Shared, request: RequestId, leader: Option<Ballot>) {
        if self.remove(request) {
            let rejection = if leader.is_some() { Rejection::NotConfirmed } else { Rejection::NoLeader };
            shared.output(Output::ReadReady { request, outcome: Err(rejection) });
        }
    }

    /// Answers all reads, because this member is no longer active.
    pub(crate) fn reject_all(&mut self, shared: &mut Shared, lifecycle: &MemberState) {
        let mut all: BTreeSet<RequestId> = core::mem::take(&mut self.first_requests).into_keys().collect();
        self.waiting.clear();
        all.extend(core::mem::take(&mut self.points).into_keys());
        self.ready_at.clear();
        self.outstanding.clear();
        for request in all {
            let outcome = Err(Rejection::NotActive(lifecycle.clone()));
            shared.output(Output::ReadReady { request, outcome });
        }
    }
}

impl Node {
    pub(crate) fn handle_read(&mut self, now: Instant, request: RequestId, consistency: Consistency) {
        if !self.is_active() {
            let why = Rejection::NotActive(self.lifecycle.clone());
            return self.shared.output(Output::ReadReady { request, outcome: Err(why) });
        }
        self.reads.add(&mut self.shared, now, request, consistency);
    }

    pub(crate) fn handle_read_point(&mut self, from: MemberId, reply: ReadPoint) {
        let is_answered =
            |request: &PointRequest| request.id == reply.request && request.ballot.member == from;
        let Some(position) = self.reads.outstanding.iter().position(is_answered) else { return };
        let ballot = self.reads.outstanding[position].ballot;
        let Some(slot) = reply.slot else {
            self.reads.rejected = self.reads.outstanding.remove(position);
            return;
        };
        let voted_through = reply.voted_through;
        self.reads.note_read_point(&mut self.shared, reply.request, ballot, voted_through.unwrap_or(slot));
        // A leader answers only under the requested ballot, with the end of its chosen prefix. Without a heartbeat
        // round, nothing else has brought that here.
        self.handle_watermark(from, Watermark { ballot, chosen_through: slot, voted_through });
    }

    /// Sends waiting reads to the leader: all that have arrived share one request or round.
    pub(crate) fn drive_reads(&mut self, now: Instant) {
        self.reads.deadline = None;
        if let Some(leader) = self.election.leader
            && let Some(due) = self.reads.next_request_due(&self.shared, now, leader)
        {
            if due <= now {
                self.request_read_point(now, leader);
            } else {
                self.reads.wake_at(due);
            }
        }
        self.confirm_reads(now);
    }

    fn request_read_point(&mut self, now: Instant, leader: Ballot) {
        if leader.member != self.shared.me {
            let request = self.reads.begin_request(now, leader);
            let confirms = self.is_active() && self.promised <= leader;
            return self.shared.send(leader.member, ReadPointRequest { request, ballot: leader, confirms });
        }
        let leased = self.has_lease(now) && !self.is_chain_disputed();
        let Some(proposer) = &mut self.proposer else { return };
        if !proposer.can_serve_reads() {
            return;
        }
        let request = self.reads.begin_request(now, leader);
        let point = proposer.read_point(self.shared.chosen_through);
        if leased {
            // The lease was checked after the reads arrived, so no other leader can have got anything chosen
            // by now.
            self.reads.under_lease += 1;
            self.reads.note_read_point(&mut self.shared, request, leader, point);
        } else {
            proposer.queue_read(point, Reader::Own(request));
        }
    }
}
