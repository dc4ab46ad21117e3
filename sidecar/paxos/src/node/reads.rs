//! Linearizable reads: all waiting reads share one heartbeat round (ReadIndex; docs: protocol.md, "Leases and
//! reads").
//!
//! A read never joins a round that began before it arrived. At the leader it waits for a heartbeat with a
//! higher number than any sent so far. At a follower it waits for a request that is sent after the read
//! arrived.

use super::Node;
use super::proposer::Proposer;
use super::shared::Shared;
use crate::configuration::Configuration;
use crate::io::{Consistency, Output, Rejection};
use crate::messages::{ReadPoint, ReadPointRequest};
use crate::status::MemberState;
use crate::types::{Ballot, Incarnation, Instant, MemberId, RequestId, Slot};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

/// Reads of this member's own clients.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Reads that wait for the next request to the leader.
    queued: BTreeSet<RequestId>,
    /// The current request to the leader: its id, when it was sent, and under which ballot. `outstanding_reads` are its
    /// reads.
    outstanding: Option<(RequestId, Instant, Ballot)>,
    outstanding_reads: BTreeSet<RequestId>,
    /// Reads that wait until their read point is applied, in the order of the points and by request.
    ready_at: BTreeSet<(Slot, RequestId)>,
    points: BTreeMap<RequestId, Slot>,
    last_request: u64,
    /// Number of read points that were answered under a lease, without a heartbeat round.
    under_lease: u64,
    /// The newest read point and when it was requested, for reads of bounded staleness.
    known: Option<(Slot, Instant)>,
}

impl Reads {
    /// Request ids include the incarnation, so that a late response to an earlier one matches no request.
    pub(super) fn new(incarnation: Incarnation) -> Reads {
        Reads { last_request: if mutant!(NamesReused) { 0 } else { incarnation.0 << 40 }, ..Reads::default() }
    }

    pub(super) fn under_lease(&self) -> u64 {
        self.under_lease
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
    fn retry(&mut self) {
        self.outstanding = None;
        self.last_request += 1;
        let mut reads = core::mem::take(&mut self.outstanding_reads);
        reads.extend(core::mem::take(&mut self.queued));
        self.queued = reads;
    }

    /// Retries a request whose leader has changed, or that is unanswered for too long.
    pub(super) fn beat(&mut self, shared: &Shared, now: Instant, leader: Option<Ballot>) {
        let Some((_, sent, ballot)) = self.outstanding else { return };
        let timeout = shared.settings().heartbeat * 3;
        if leader != Some(ballot) || (ballot.member != shared.me && now.since(sent) >= timeout) {
            self.retry();
        }
    }

    pub(super) fn handle_read_point(&mut self, shared: &mut Shared, reply: ReadPoint) {
        if self.outstanding.is_none_or(|(outstanding, _, _)| outstanding != reply.request) {
            return;
        }
        match reply.slot {
            Some(slot) => self.note_point(shared, slot),
            None => self.retry(),
        }
    }

    /// Makes the reads of the answered request wait until `point` is applied.
    fn note_point(&mut self, shared: &mut Shared, point: Slot) {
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
    pub(super) fn complete_ready(&mut self, shared: &mut Shared) {
        if shared.chains.differs() && !mutant!(ChainNotCompared) {
            return;
        }
        let index = shared.system.as_ref().map(|s| s.last_index).unwrap_or_default();
        while let Some(&(point, request)) = self.ready_at.first()
            && point <= shared.chosen_through
        {
            self.ready_at.pop_first();
            self.points.remove(&request);
            shared.output(Output::ReadReady { request, outcome: Ok(index) });
        }
    }

    /// Drops a read that its client cancelled.
    pub(super) fn cancel(&mut self, shared: &mut Shared, request: RequestId, leader: Option<Ballot>) {
        let found = self.queued.remove(&request)
            || self.outstanding_reads.remove(&request)
            || self.points.remove(&request).is_some_and(|point| self.ready_at.remove(&(point, request)));
        if found {
            let rejection = if leader.is_some() { Rejection::NotConfirmed } else { Rejection::NoLeader };
            shared.output(Output::ReadReady { request, outcome: Err(rejection) });
        }
    }

    /// Answers all reads, because this member is no longer active.
    pub(super) fn reject_all(&mut self, shared: &mut Shared, lifecycle: &MemberState) {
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

/// What waits for a read point at a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reader {
    /// The leader's own reads.
    Own,
    /// The request of a follower.
    Peer(MemberId, RequestId),
}

/// Reads that wait at a leader: the first heartbeat that may confirm each, and its read point.
#[derive(Debug, Default)]
pub(super) struct LeaderReads(VecDeque<(u64, Slot, Reader)>);

impl LeaderReads {
    /// Removes the reads that the heartbeat `confirmed` confirms.
    fn take_confirmed(&mut self, confirmed: u64) -> Vec<(Slot, Reader)> {
        let mut ready = Vec::new();
        while let Some((_, point, reader)) = self.0.pop_front_if(|(first, _, _)| *first <= confirmed) {
            ready.push((point, reader));
        }
        ready
    }

    /// Whether to start a round: a read needs a heartbeat after `newest`, and no round for other reads is in flight.
    fn want_round(&self, confirmed: u64, newest: u64) -> bool {
        let wants = self.0.front().is_some_and(|(first, _, _)| *first > newest);
        let in_flight = confirmed < newest && self.0.iter().any(|(first, _, _)| *first <= newest);
        wants && !in_flight
    }
}

impl Proposer {
    fn queue_read(&mut self, point: Slot, reader: Reader) {
        let first = self.sequence + u64::from(!mutant!(ReadJoinsOlderRound));
        self.reads.0.push_back((first, point, reader));
    }

    /// The newest heartbeat that a quorum has answered under this ballot; this member counts as answering its
    /// own.
    fn confirmed_round(&self, me: MemberId, configuration: &Configuration) -> u64 {
        if configuration.quorum() == 1 && configuration.is_voter(me) {
            // A single voter confirms every round by itself.
            return u64::MAX;
        }
        let mut sequences: Vec<u64> = configuration
            .voters()
            .map(|voter| match self.progress.get(&voter) {
                _ if voter == me => self.sequence,
                progress => progress.map_or(0, |p| p.sequence),
            })
            .collect();
        sequences.sort_unstable_by(|a, b| b.cmp(a));
        sequences.get(configuration.quorum() - 1).copied().unwrap_or(0)
    }
}

impl Node {
    pub(super) fn handle_read(&mut self, now: Instant, request: RequestId, consistency: Consistency) {
        if !self.is_active() {
            let why = Rejection::NotActive(self.lifecycle.clone());
            return self.shared.output(Output::ReadReady { request, outcome: Err(why) });
        }
        self.reads.add(&mut self.shared, now, request, consistency);
    }

    /// Sends waiting reads to the leader: all that have arrived share one request or round.
    pub(super) fn drive_reads(&mut self, now: Instant) {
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
            self.reads.note_point(&mut self.shared, point);
        } else {
            proposer.queue_read(point, Reader::Own);
        }
    }

    /// Answers a follower's request for a read point. There is none before this leader's LeaderStart is
    /// applied: until then the leader does not know everything that is chosen.
    pub(super) fn handle_read_point_request(
        &mut self,
        now: Instant,
        from: MemberId,
        ReadPointRequest { request, ballot }: ReadPointRequest,
    ) {
        let leased = self.has_lease(now) && !self.is_chain_disputed();
        let point = self.shared.chosen_through;
        let ready = |p: &&mut Proposer| p.ballot == ballot && (p.is_serving() || mutant!(ReadBeforeStart));
        match self.proposer.as_mut().filter(ready) {
            None => self.shared.send(from, ReadPoint { request, slot: None, chain: None }),
            Some(_) if leased => {
                self.reads.under_lease += 1;
                self.send_read_point(from, request, point);
            }
            Some(proposer) => {
                proposer.queue_read(point, Reader::Peer(from, request));
                self.confirm_reads(now);
            }
        }
    }

    /// Answers reads whose round a quorum has confirmed, and starts the next round if needed.
    fn confirm_reads(&mut self, now: Instant) {
        let Some(proposer) = self.proposer.as_mut().filter(|p| !p.reads.0.is_empty()) else { return };
        let Some(system) = &self.shared.system else { return };
        let configuration = system.configurations.at(self.shared.chosen_through.next());
        let confirmed = proposer.confirmed_round(self.shared.me, configuration);
        // While chains differ, this leader's log may be the wrong one.
        let disputed = proposer.diverged_since.is_some();
        let ready = if disputed { Vec::new() } else { proposer.reads.take_confirmed(confirmed) };
        if proposer.reads.want_round(confirmed, proposer.sequence) {
            self.send_heartbeats(now);
        }
        for (point, reader) in ready {
            match reader {
                Reader::Own => self.reads.note_point(&mut self.shared, point),
                Reader::Peer(to, request) => self.send_read_point(to, request, point),
            }
        }
    }

    /// Returns the reads of an ended leadership: its own ones ask the next leader, and followers are rejected
    /// so that they do the same.
    pub(super) fn reject_leader_reads(&mut self, LeaderReads(waiting): LeaderReads) {
        let peers: BTreeSet<(MemberId, RequestId)> = waiting
            .into_iter()
            .filter_map(|(_, _, reader)| match reader {
                Reader::Peer(to, request) => Some((to, request)),
                Reader::Own => None,
            })
            .collect();
        for (to, request) in peers {
            self.shared.send(to, ReadPoint { request, slot: None, chain: None });
        }
        if self.reads.outstanding.is_some_and(|(_, _, ballot)| ballot.member == self.shared.me) {
            self.reads.retry();
        }
    }
}
