//! Forwarded calls: sent in order, bounded in bytes, taken once.

use super::{ABANDONED_BYTES, Appends, InFlight, Node, Stage};
use crate::io::Rejection;
use crate::limits::{ITEM_BYTES, REQUEST_ITEMS};
use crate::messages::{Forward, ForwardOutcome, ForwardReply};
use crate::node::batches::QueuedCommand;
use crate::node::shared::Shared;
use crate::state_machine::Reply;
use crate::types::{Ballot, Incarnation, Instant, MemberId, RequestId};
use crate::value::{Command, Origin};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// Maximum number of a peer's forwarded calls that are kept until earlier ones arrive, and maximum size of
/// each.
const MAX_OUT_OF_ORDER: usize = 64;
const MAX_OUT_OF_ORDER_BYTES: usize = 64 << 10;

/// A peer's forwarded calls at the leader, which are taken in order, each once.
#[derive(Debug, Default)]
pub(in crate::node) struct ReceivedForwards {
    through: u64,
    /// Calls that arrived before an earlier one. Only few and small ones are kept; the others are sent again.
    out_of_order: BTreeMap<u64, (RequestId, Bytes)>,
}

impl Appends {
    /// Sends a call to the leader.
    pub(super) fn forward(&mut self, shared: &mut Shared, now: Instant, request: RequestId, leader: Ballot) {
        if self.forwarded.is_none_or(|(ballot, _)| ballot != leader) {
            // Calls that were forwarded under another ballot are settled by its successor's LeaderStart.
            (self.abandoned, self.abandoned_bytes) = (BTreeMap::new(), 0);
            self.abandoned_sequences.clear();
            (self.in_flight, self.in_flight_bytes) = (VecDeque::new(), 0);
        }
        if self.abandoned_bytes + self.abandoned.len() * REQUEST_ITEMS * ITEM_BYTES > ABANDONED_BYTES {
            return self.complete(shared, request, Err(Rejection::Backpressure));
        }
        let Some(own) = self.commands.get_mut(&request) else { return };
        let sequence = match self.forwarded {
            Some((ballot, sequence)) if ballot == leader => sequence + 1,
            _ => 1,
        };
        self.forwarded = Some((leader, sequence));
        own.stage = Stage::Forwarded { ballot: leader, sequence };
        let command = own.command.encode();
        self.in_flight.push_back(InFlight { sequence, bytes: command.len(), sent: now });
        self.in_flight_bytes += command.len();
        shared.send(leader.member, Forward { request, ballot: leader, sequence, command });
    }

    /// Resends calls on a timer, once the slowest link would have delivered them.
    pub(in crate::node) fn resend_late(&mut self, shared: &mut Shared, now: Instant, leader: Option<Ballot>) {
        let timeout = shared.settings().heartbeat * 4 + shared.bounds.transit(self.in_flight_bytes);
        self.resend(shared, now, leader, timeout);
    }

    /// Resends all calls on a new connection to the leader, which has nothing in flight.
    pub(in crate::node) fn resend_all(&mut self, shared: &mut Shared, now: Instant, leader: Option<Ballot>) {
        self.resend(shared, now, leader, Duration::ZERO);
    }

    /// Resends, in order, the calls that were forwarded under the leader's ballot at least `timeout` ago and
    /// that it is not known to have taken. Their sequence numbers ensure that the leader takes each only
    /// once.
    fn resend(&mut self, shared: &mut Shared, now: Instant, leader: Option<Ballot>, timeout: Duration) {
        let Some(leader) = leader.filter(|b| b.member != shared.me) else { return };
        if self.forwarded.is_none_or(|(ballot, _)| ballot != leader) {
            return;
        }
        let mut late = BTreeSet::new();
        for command in self.in_flight.iter_mut().filter(|command| now.since(command.sent) >= timeout) {
            command.sent = now;
            late.insert(command.sequence);
        }
        if late.is_empty() {
            return;
        }
        let mut again: Vec<(u64, RequestId, Bytes)> = Vec::new();
        let abandoned = self.abandoned.iter().filter(|(sequence, _)| late.contains(sequence));
        again.extend(abandoned.map(|(sequence, (request, command))| (*sequence, *request, command.clone())));
        for (request, own) in &self.commands {
            if let Stage::Forwarded { ballot, sequence } = own.stage
                && ballot == leader
                && late.contains(&sequence)
            {
                again.push((sequence, *request, own.command.encode()));
            }
        }
        again.sort_unstable_by_key(|(sequence, _, _)| *sequence);
        for (sequence, request, command) in again {
            shared.send(leader.member, Forward { request, ballot: leader, sequence, command });
        }
    }

    /// Records how many of this member's forwarded calls the leader under `ballot` has taken.
    pub(in crate::node) fn note_forwards_taken(
        &mut self,
        shared: &Shared,
        ballot: Ballot,
        taken: Option<(Incarnation, u64)>,
    ) {
        let own = taken.filter(|(incarnation, _)| *incarnation == shared.incarnation);
        if let Some((_, through)) = own
            && self.forwarded.is_some_and(|(under, _)| under == ballot)
        {
            self.note_taken(through);
        }
    }

    /// Handles the leader's response to a forwarded call.
    pub(in crate::node) fn handle_forward_reply(
        &mut self,
        shared: &mut Shared,
        reply: ForwardReply,
        leader: Option<Ballot>,
    ) {
        let ForwardReply { request, incarnation, ballot: under, outcome } = reply;
        if incarnation != shared.incarnation {
            return;
        }
        if self.forwarded.is_some_and(|(ballot, _)| ballot == under) {
            self.note_request_taken(request);
        }
        let Some(Stage::Forwarded { ballot, .. }) = self.commands.get(&request).map(|own| own.stage) else {
            return;
        };
        let outcome = match outcome {
            ForwardOutcome::Appended { first, last, duplicate } => {
                Ok(Reply::Appended { first, last, duplicate })
            }
            ForwardOutcome::SessionOpened(session) => Ok(Reply::SessionOpened(session)),
            ForwardOutcome::UnexpectedIndex { tail } => Err(Rejection::UnexpectedIndex { tail }),
            ForwardOutcome::Rejected(_) if ballot != under => return,
            ForwardOutcome::Rejected(_) if leader == Some(ballot) && shared.space.quorum_full => {
                Err(Rejection::QuorumFull)
            }
            // The leader's queue is full: the call was not proposed.
            ForwardOutcome::Rejected(_) if leader == Some(ballot) => Err(Rejection::Backpressure),
            // The call was not proposed, so it waits for the next leader.
            ForwardOutcome::Rejected(_) => return self.requeue(request),
        };
        self.complete(shared, request, outcome);
    }
}

impl Node {
    /// Sequence number of the last forwarded call that this leader took from a peer, with the peer's
    /// incarnation.
    pub(in crate::node) fn forwards_taken(&self, peer: MemberId) -> Option<(Incarnation, u64)> {
        let incarnation = self.peers.of(peer).incarnation;
        let taken = self.proposer.as_ref()?.taken.get(&(peer, incarnation))?;
        Some((incarnation, taken.through))
    }

    /// Handles a call that a peer forwarded. A call is taken once, under the ballot that it was meant for.
    /// Duplicates, calls after a gap and calls that arrive after the leadership ended are not taken. They are
    /// not answered either, because an earlier copy may have been proposed.
    pub(in crate::node) fn handle_forward(&mut self, from: MemberId, forward: Forward) {
        let Forward { request, ballot, sequence, command } = forward;
        let incarnation = self.peers.of(from).incarnation;
        let leads = self.proposer.as_ref().is_some_and(|p| p.ballot == ballot && p.is_leading());
        let Some(proposer) = self.proposer.as_mut().filter(|_| leads) else { return };
        let taken = proposer.taken.entry((from, incarnation)).or_default();
        if sequence > taken.through + 1
            && taken.out_of_order.len() < MAX_OUT_OF_ORDER
            && command.len() <= MAX_OUT_OF_ORDER_BYTES
        {
            taken.out_of_order.insert(sequence, (request, command.clone()));
        }
        if sequence != taken.through + 1 && !mutant!(ForwardTakenTwice) {
            return;
        }
        taken.through = sequence;
        let mut commands = Vec::from([(request, command)]);
        while let Some(next) = taken.out_of_order.remove(&(taken.through + 1)) {
            taken.through += 1;
            commands.push(next);
        }
        for (request, command) in commands {
            self.take_forwarded(Origin { member: from, incarnation, request }, ballot, command);
        }
    }

    fn take_forwarded(&mut self, origin: Origin, ballot: Ballot, command: Bytes) {
        let decoded = Command::decode(command).ok().filter(|command| command.origin == origin);
        if !decoded.is_some_and(|command| self.enqueue(QueuedCommand { command, forwarded: true })) {
            self.reject_forward(origin, ballot, "the leader's queue is full");
        }
    }

    /// Rejects a forwarded call that was taken and not proposed, so that nothing was appended.
    pub(super) fn reject_forward(&mut self, origin: Origin, ballot: Ballot, why: &str) {
        let Origin { member, incarnation, request } = origin;
        let outcome = ForwardOutcome::Rejected(String::from(why));
        self.shared.send(member, ForwardReply { request, incarnation, ballot, outcome });
    }
}
