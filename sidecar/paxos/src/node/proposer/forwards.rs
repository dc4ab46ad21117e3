//! The leader's side of forwarded commands: each is taken once, in the order of its sequence number.

use super::batches::QueuedGroup;
use crate::log::Origin;
use crate::messages::{Forward, ForwardOutcome, ForwardReply, ForwardsTaken};
use crate::node::Node;
use crate::node::group::Group;
use crate::types::{Ballot, MemberId, RequestId};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// Maximum number of a peer's forwarded commands that are kept until earlier ones arrive, and maximum size of
/// each.
const MAX_OUT_OF_ORDER: usize = 64;
const MAX_OUT_OF_ORDER_BYTES: usize = 64 << 10;

/// A peer's forwarded commands at the leader, which are taken in order, each once.
#[derive(Debug, Default)]
pub(crate) struct ReceivedForwards {
    through: u64,
    /// Commands that arrived before an earlier one. Only few and small ones are kept; the others are sent again.
    out_of_order: BTreeMap<u64, (RequestId, Bytes)>,
}

impl Node {
    /// Sequence number of the last forwarded command that this leader took from a peer, with the peer's
    /// incarnation.
    pub(crate) fn last_accepted_forward(&self, peer: MemberId) -> Option<ForwardsTaken> {
        let incarnation = self.peers.of(peer).incarnation;
        let taken = self.proposer.as_ref()?.taken.get(&(peer, incarnation))?;
        Some(ForwardsTaken { incarnation, through: taken.through })
    }

    /// Handles a command that a peer forwarded. A command is taken once, under the ballot that it was meant for.
    /// Duplicates, commands after a gap and commands that arrive after the leadership ended are not taken. They are
    /// not answered either, because an earlier copy may have been proposed.
    pub(crate) fn handle_forward(&mut self, from: MemberId, forward: Forward) {
        let Forward { request, ballot, sequence, command } = forward;
        let incarnation = self.peers.of(from).incarnation;
        let Some(proposer) = &mut self.proposer else { return };
        if proposer.ballot != ballot || !proposer.is_leading() {
            return;
        }
        let taken = proposer.taken.entry((from, incarnation)).or_default();
        let expected = taken.through + 1;
        let can_wait = taken.out_of_order.len() < MAX_OUT_OF_ORDER && command.len() <= MAX_OUT_OF_ORDER_BYTES;
        if sequence > expected && can_wait {
            taken.out_of_order.insert(sequence, (request, command.clone()));
        }
        inject!(ForwardTakenTwice, expected = sequence);
        if sequence != expected {
            return;
        }
        taken.through = sequence;
        let mut commands = Vec::from([(request, command)]);
        // This command may have closed a gap.
        while let Some(next) = taken.out_of_order.remove(&(taken.through + 1)) {
            taken.through += 1;
            commands.push(next);
        }
        for (request, command) in commands {
            self.accept_forwarded_command(Origin { member: from, incarnation, request }, ballot, command);
        }
    }

    fn accept_forwarded_command(&mut self, origin: Origin, ballot: Ballot, command: Bytes) {
        let is_queued = match Group::decode(command) {
            // The origin decides who gets the response, so a peer may forward only its own commands.
            Ok(group) if group.origin() == origin => self.enqueue(QueuedGroup { group, forwarded: true }),
            _ => false,
        };
        if !is_queued {
            self.reject_forward(origin, ballot, "the leader's queue is full");
        }
    }

    /// Rejects a forwarded command that was taken and not proposed, so that nothing was appended.
    pub(crate) fn reject_forward(&mut self, origin: Origin, ballot: Ballot, why: &str) {
        let Origin { member, incarnation, request } = origin;
        let outcome = ForwardOutcome::Rejected(String::from(why));
        self.shared.send(member, ForwardReply { request, incarnation, ballot, outcome });
    }
}
