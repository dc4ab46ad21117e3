//! Linearizable reads: all waiting reads share one heartbeat round (ReadIndex; docs: protocol.md, "Leases and
//! reads").
//!
//! A read never joins a round that began before it arrived. At the leader it waits for a heartbeat with a
//! higher number than any sent so far. At a follower it waits for a request that is sent after the read
//! arrived.

use crate::io::{Consistency, Output, Rejection};
use crate::messages::{ReadPoint, ReadPointRequest, Watermark};
use crate::node::Node;
use crate::node::proposer::Proposer;
use crate::node::proposer::read_rounds::Reader;
use crate::node::shared::Shared;
use crate::status::MemberState;
use crate::types::{Ballot, Incarnation, Instant, MemberId, RequestId, Slot};
use alloc::collections::{BTreeMap, BTreeSet};

/// Reads of this member's own clients.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Reads that wait for the next request to the leader.
    queued: BTreeSet<RequestId>,
    /// The current request to the leader: its id, when it was sent, and under which ballot. `outstanding_reads` are its
    /// reads.
    pub(crate) outstanding: Option<(RequestId, Instant, Ballot)>,
    outstanding_reads: BTreeSet<RequestId>,
    /// Reads that wait until their read point is applied, in the order of the points and by request.
    ready_at: BTreeSet<(Slot, RequestId)>,
    points: BTreeMap<RequestId, Slot>,
    last_request: u64,
    /// Number of read points that were answered under a lease, without a heartbeat round.
    pub(crate) under_lease: u64,
    /// The newest read point and when it was requested, for reads of bounded staleness.
    known: Option<(Slot, Instant)>,
}

impl Reads {
    /// Request ids include the incarnation, so that a late response to an earlier one matches no request.
    pub(crate) fn new(incarnation: Incarnation) -> Reads {
        Reads {
            last_request: if mutant!(RequestIdsReused) { 0 } else { incarnation.0 << 40 },
            ..Reads::default()
        }
    }

    fn add(&mut self, shared: &mut Shared, now: Instant, request: RequestId, consistency: Consistency) {
        if let (Consistency::StaleBounded(bound), Some((point, outstanding))) = (consistency, self.known)
            && now.since(outstanding) <= bound
            && point <= shared.chosen_through
        {
            // The leader read this point after it was requested. Only this member's clock is needed to tell
            // how long ago that was.
            self.wait_for(point, request);
            return self.complete_ready(shared);
        }
        self.queued.insert(request);
    }

    /// Begins a request to the leader, for all reads that have arrived.
    fn begin_request(&mut self, now: Instant, leader: Ballot) -> RequestId {
        self.last_request += 1;
        let request = RequestId(self.last_request);
        self.outstanding_reads.append(&mut self.queued);
        self.outstanding = Some((request, now, leader));
        request
    }

    /// Puts the reads of a rejected or lost request into the next one.
    pub(crate) fn retry(&mut self) {
        self.outstanding = None;
        self.last_request += 1;
        let mut reads = core::mem::take(&mut self.outstanding_reads);
        reads.extend(core::mem::take(&mut self.queued));
        self.queued = reads;
    }

    /// Retries a request whose leader has changed, or that is unanswered for too long.
    pub(crate) fn retry_if_stale(&mut self, shared: &Shared, now: Instant, leader: Option<Ballot>) {
        let Some((_, sent, ballot)) = self.outstanding else { return };
        let timeout = shared.settings().heartbeat * 3;
        if leader != Some(ballot) || (ballot.member != shared.me && now.since(sent) >= timeout) {
            self.retry();
        }
    }

    /// Makes the reads of the answered request wait until `point` is applied.
    pub(crate) fn note_read_point(&mut self, shared: &mut Shared, point: Slot) {
        if let Some((_, outstanding, _)) = self.outstanding.take() {
            self.known = Some((point, outstanding));
        }
        for request in core::mem::take(&mut self.outstanding_reads) {
            self.wait_for(point, request);
        }
        self.complete_ready(shared);
    }

    fn wait_for(&mut self, point: Slot, request: RequestId) {
        self.ready_at.insert((point, request));
        self.points.insert(request, point);
    }

    /// Answers the reads whose read point is applied.
    pub(crate) fn complete_ready(&mut self, shared: &mut Shared) {
        if shared.chains.has_diverged() && !mutant!(ChainNotCompared) {
            return;
        }
        let index = shared.system.as_ref().map(|s| s.last_index()).unwrap_or_default();
        while let Some(&(point, request)) = self.ready_at.first()
            && point <= shared.chosen_through
        {
            self.ready_at.pop_first();
            self.points.remove(&request);
            shared.output(Output::ReadReady { request, outcome: Ok(index) });
        }
    }

    /// Drops a read that its client cancelled.
    pub(crate) fn cancel(&mut self, shared: &mut Shared, request: RequestId, leader: Option<Ballot>) {
        let found = self.queued.remove(&request)
            || self.outstanding_reads.remove(&request)
            || self.points.remove(&request).is_some_and(|point| self.ready_at.remove(&(point, request)));
        if found {
            let rejection = if leader.is_some() { Rejection::NotConfirmed } else { Rejection::NoLeader };
            shared.output(Output::ReadReady { request, outcome: Err(rejection) });
        }
    }

    /// Answers all reads, because this member is no longer active.
    pub(crate) fn reject_all(&mut self, shared: &mut Shared, lifecycle: &MemberState) {
        let mut all = core::mem::take(&mut self.queued);
        all.append(&mut self.outstanding_reads);
        all.extend(core::mem::take(&mut self.points).into_keys());
        self.ready_at.clear();
        self.outstanding = None;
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
        let Some((_, _, ballot)) = self.reads.outstanding.filter(|(request, _, _)| *request == reply.request)
        else {
            return;
        };
        let Some(slot) = reply.slot else { return self.reads.retry() };
        self.reads.note_read_point(&mut self.shared, slot);
        // A leader answers only under the requested ballot, with the end of its chosen prefix. Under a lease, no heartbeat
        // round has brought that here.
        self.handle_watermark(from, Watermark { ballot, chosen_through: slot });
    }

    /// Sends waiting reads to the leader: all that have arrived share one request or round.
    pub(crate) fn drive_reads(&mut self, now: Instant) {
        if self.reads.outstanding.is_none() && !self.reads.queued.is_empty() {
            self.request_read_point(now);
        }
        self.confirm_reads(now);
    }

    fn request_read_point(&mut self, now: Instant) {
        let Some(leader) = self.election.leader else { return };
        if leader.member != self.shared.me {
            let request = self.reads.begin_request(now, leader);
            return self.shared.send(leader.member, ReadPointRequest { request, ballot: leader });
        }
        let leased = self.has_lease(now) && !self.is_chain_disputed();
        let ready = |p: &&mut Proposer| p.is_serving() || mutant!(ReadBeforeStart);
        let Some(proposer) = self.proposer.as_mut().filter(ready) else { return };
        self.reads.begin_request(now, leader);
        let point = self.shared.chosen_through;
        if leased {
            // The lease was checked after the reads arrived, so no other leader can have got anything chosen
            // by now.
            self.reads.under_lease += 1;
            self.reads.note_read_point(&mut self.shared, point);
        } else {
            proposer.queue_read(point, Reader::Own);
        }
    }
}
