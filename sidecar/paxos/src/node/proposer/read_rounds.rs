//! The leader's side of linearizable reads: a heartbeat round confirms the read points of all reads that arrived before
//! it began (ReadIndex; docs: design/protocol.md, "Leases and reads"). Where the leader and one follower are a quorum, that
//! follower's request is its own confirmation, and needs no round.

use super::Proposer;
use crate::log::Configuration;
use crate::messages::{ReadPoint, ReadPointRequest};
use crate::node::Node;
use crate::node::shared::latency::UNPACED_REQUESTS;
use crate::types::{Instant, MemberId, RequestId, Slot};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

/// The most requests that wait for a round, beside one for each member. It is reached only while no round confirms any.
const MAX_QUEUED_READS: usize = 4_096;

/// A requester that waits for a read point at the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// A request for the leader's own reads.
    Own(RequestId),
    /// The request of a follower.
    Peer(MemberId, RequestId),
}

impl Reader {
    fn peer(self) -> Option<MemberId> {
        match self {
            Reader::Own(_) => None,
            Reader::Peer(member, _) => Some(member),
        }
    }
}

/// Reads that wait at a leader: the first heartbeat that may confirm each, and its read point.
#[derive(Debug, Default)]
pub(crate) struct LeaderReads(VecDeque<(u64, Slot, Reader)>);

impl LeaderReads {
    /// Removes the reads that the heartbeat `confirmed` confirms, as far as their points are chosen. A follower takes a
    /// read point as a watermark.
    fn take_confirmed(&mut self, confirmed: u64, chosen_through: Slot) -> Vec<(Slot, Reader)> {
        inject!(OpenSlotAsWatermark, chosen_through = Slot(u64::MAX));
        let mut ready = Vec::new();
        while let Some((_, point, reader)) =
            self.0.pop_front_if(|(first, point, _)| *first <= confirmed && *point <= chosen_through)
        {
            ready.push((point, reader));
        }
        ready
    }

    /// Whether a read needs a heartbeat after the one numbered `newest`.
    fn needs_round(&self, newest: u64) -> bool {
        self.0.back().is_some_and(|(first, _, _)| *first > newest)
    }

    /// Whether other reads wait for a heartbeat that has been sent.
    fn is_round_in_flight(&self, confirmed: u64, newest: u64) -> bool {
        confirmed < newest && self.0.front().is_some_and(|(first, _, _)| *first <= newest)
    }
}

impl Proposer {
    /// Whether this leader knows everything that is chosen. Before its LeaderStart is applied, it may lack appends that an earlier
    /// leader has acknowledged.
    pub(crate) fn can_serve_reads(&self) -> bool {
        inject!(ReadBeforeStart, return true);
        self.is_serving()
    }

    /// The slot that covers everything that any member may have acknowledged. A follower acknowledges an announced slot
    /// before this leader knows that it is chosen.
    pub(crate) fn read_point(&self, chosen_through: Slot) -> Slot {
        inject!(ReadPointIgnoresAnnouncement, return chosen_through);
        chosen_through.max(self.announced)
    }

    pub(crate) fn queue_read(&mut self, point: Slot, reader: Reader) {
        debug_assert!(self.can_serve_reads());
        // The responses to an earlier heartbeat do not prove that this member still led when the read arrived.
        let first = self.sequence + 1;
        inject!(ReadJoinsOlderRound, first = self.sequence);
        let queue = &mut self.reads.0;
        if queue.len() >= MAX_QUEUED_READS
            && let Some(oldest) = queue.iter().position(|(_, _, queued)| queued.peer() == reader.peer())
        {
            // The response to a member's later request also serves the reads of this one.
            queue.remove(oldest);
        }
        debug_assert!(queue.back().is_none_or(|(last, _, _)| *last <= first), "reads are ordered by round");
        queue.push_back((first, point, reader));
    }

    /// The newest heartbeat that a quorum has answered under this ballot; this member counts as answering its
    /// own.
    fn confirmed_round(&self, me: MemberId, configuration: &Configuration) -> u64 {
        if configuration.quorum() == 1 && configuration.is_voter(me) {
            // A single voter confirms every round by itself.
            return u64::MAX;
        }
        let last_answered = |voter: MemberId| {
            if voter == me {
                return self.sequence;
            }
            self.progress.get(&voter).map_or(0, |peer| peer.sequence)
        };
        let mut sequences: Vec<u64> = configuration.voters().map(last_answered).collect();
        // Newest first: of three voters at the rounds 9, 7 and 4, a quorum has reached round 7.
        sequences.sort_unstable_by(|a, b| b.cmp(a));
        sequences.get(configuration.quorum() - 1).copied().unwrap_or(0)
    }
}

impl Node {
    /// Answers a follower's request for a read point. There is none before this leader's LeaderStart is
    /// applied: until then the leader does not know everything that is chosen.
    pub(crate) fn handle_read_point_request(
        &mut self,
        now: Instant,
        from: MemberId,
        ReadPointRequest { request, ballot, confirms }: ReadPointRequest,
    ) {
        let is_ready = |proposer: &&Proposer| proposer.ballot == ballot && proposer.can_serve_reads();
        let Some(proposer) = self.proposer.as_ref().filter(is_ready) else {
            return self.shared.send(from, ReadPoint::rejection(request));
        };
        let point = proposer.read_point(self.shared.chosen_through);
        if !self.is_chain_disputed() {
            // Only a sender that confirms knows how to wait for a point that is not chosen.
            if self.has_lease(now) && (confirms || point == self.shared.chosen_through) {
                self.reads.under_lease += 1;
                return self.send_read_point(from, request, point);
            }
            // Each of the two was still at this ballot after the reads arrived, and every phase 1 includes one of them. So
            // no higher ballot had chosen anything by then.
            if confirms && self.shared.is_quorum_with(from) {
                return self.send_read_point(from, request, point);
            }
        }
        if let Some(proposer) = &mut self.proposer {
            proposer.queue_read(point, Reader::Peer(from, request));
        }
        self.confirm_reads(now);
    }

    /// Sends a read point: its chosen part with this leader's chain there, and the announced vote beyond that.
    fn send_read_point(&mut self, to: MemberId, request: RequestId, point: Slot) {
        let slot = point.min(self.shared.chosen_through);
        inject!(OpenSlotAsWatermark, slot = point);
        let voted_through = (point > slot).then_some(point);
        if let (Some(open), Some(pipeline)) = (voted_through, self.pipeline_mut(to)) {
            pipeline.watermarks.note_awaited(open);
        }
        let chain = self.shared.chains.at(slot);
        self.shared.send(to, ReadPoint { request, slot: Some(slot), chain, voted_through });
    }

    /// Answers reads whose round a quorum has confirmed, and starts the next round if needed.
    pub(crate) fn confirm_reads(&mut self, now: Instant) {
        let Some(proposer) = &mut self.proposer else { return };
        if proposer.reads.0.is_empty() {
            return;
        }
        let Some(system) = &self.shared.system else { return };
        let configuration = system.configurations().at(self.shared.chosen_through.next());
        let confirmed = proposer.confirmed_round(self.shared.me, configuration);
        // While chains differ, this leader's log may be the wrong one.
        let disputed = proposer.diverged_since.is_some();
        let (ballot, chosen_through) = (proposer.ballot, self.shared.chosen_through);
        let ready =
            if disputed { Vec::new() } else { proposer.reads.take_confirmed(confirmed, chosen_through) };
        if proposer.reads.needs_round(proposer.sequence) {
            let is_busy = proposer.reads.is_round_in_flight(confirmed, proposer.sequence)
                && proposer.sequence - confirmed >= UNPACED_REQUESTS as u64;
            // While several rounds are in flight, the next one waits a little, so that more reads share it.
            let mut due = now;
            if (disputed || is_busy)
                && let Some((_, (last_sent, _))) = proposer.sent.last_key_value()
            {
                let interval = self.shared.pipelining_interval(self.shared.latency.longest_round_trip());
                due = last_sent.after(interval);
            }
            if due > now {
                self.reads.wake_at(due);
            } else {
                self.send_heartbeats(now);
            }
        }
        for (point, reader) in ready {
            match reader {
                Reader::Own(request) => self.reads.note_read_point(&mut self.shared, request, ballot, point),
                Reader::Peer(to, request) => self.send_read_point(to, request, point),
            }
        }
    }

    /// Returns the reads of an ended leadership: its own ones ask the next leader, and followers are rejected
    /// so that they do the same.
    pub(crate) fn reject_leader_reads(&mut self, LeaderReads(waiting): LeaderReads) {
        let mut peers = BTreeSet::new();
        for (_, _, reader) in waiting {
            if let Reader::Peer(to, request) = reader {
                peers.insert((to, request));
            }
        }
        for (to, request) in peers {
            self.shared.send(to, ReadPoint::rejection(request));
        }
    }
}
