//! The sender's side of forwarded commands: in order, bounded in bytes, and resent until the leader has them.

use super::{Appends, InFlight, Stage};
use crate::io::Rejection;
use crate::log::Reply;
use crate::messages::{Forward, ForwardOutcome, ForwardReply, ForwardsTaken};
use crate::node::shared::Shared;
use crate::types::{Ballot, Instant, RequestId};
use alloc::collections::VecDeque;
use bytes::Bytes;
use core::time::Duration;

/// The timeout of a forwarded command doubles at most this often. A new connection resends at once.
const MAX_DOUBLINGS: u32 = 3;

/// Watches the oldest forwarded command that the leader has not taken.
#[derive(Debug)]
pub(super) struct ResendTimer {
    /// Its ballot and sequence number.
    oldest: (Ballot, u64),
    /// Since when it is the oldest, and how often it has timed out.
    since: Instant,
    timeouts: u32,
}

impl Default for ResendTimer {
    fn default() -> ResendTimer {
        ResendTimer { oldest: (Ballot::ZERO, 0), since: Instant(0), timeouts: 0 }
    }
}

impl Appends {
    /// Sends a command to the leader.
    pub(crate) fn forward(&mut self, shared: &mut Shared, now: Instant, request: RequestId, leader: Ballot) {
        debug_assert_ne!(leader.member, shared.me, "a leader queues its own commands");
        if !self.is_forwarding_under(leader) {
            // Commands that were forwarded under another ballot are settled by its successor's LeaderStart.
            (self.in_flight, self.in_flight_bytes, self.in_flight_commands) = (VecDeque::new(), 0, 0);
        }
        let Some(own) = self.groups.get_mut(&request) else { return };
        let sequence = match self.forwarded {
            Some((ballot, sequence)) if ballot == leader => sequence + 1,
            _ => 1,
        };
        self.forwarded = Some((leader, sequence));
        own.stage = Stage::Forwarded { ballot: leader, sequence };
        let (command, commands) = (own.group.encode(), own.requests.len());
        self.in_flight.push_back(InFlight { request, sequence, bytes: command.len(), commands, sent: now });
        self.in_flight_commands += commands;
        self.in_flight_bytes += command.len();
        shared.send(leader.member, Forward { request, ballot: leader, sequence, command });
    }

    /// Resends commands on a timer, if the leader has taken none in the time that the link needs.
    pub(crate) fn resend_overdue(&mut self, shared: &mut Shared, now: Instant, leader: Option<Ballot>) {
        let (Some(ballot), Some(oldest)) = (leader, self.in_flight.front()) else { return };
        let timer = &mut self.resend_timer;
        if timer.oldest != (ballot, oldest.sequence) {
            // The commands before it have been taken, so the link makes progress.
            *timer = ResendTimer { oldest: (ballot, oldest.sequence), since: now, timeouts: 0 };
        }
        let response_time = shared.response_timeout(ballot.member, 0) * (1 << timer.timeouts);
        let timeout = response_time + shared.transit_time(self.in_flight_bytes);
        if now.since(timer.since.max(oldest.sent)) >= timeout {
            timer.timeouts = (timer.timeouts + 1).min(MAX_DOUBLINGS);
            self.resend(shared, now, leader, timeout);
        }
    }

    /// Resends all commands on a new connection to the leader, which has nothing in flight.
    pub(crate) fn resend_all(&mut self, shared: &mut Shared, now: Instant, leader: Option<Ballot>) {
        self.resend(shared, now, leader, Duration::ZERO);
    }

    /// Resends, in order, the commands that were forwarded under the leader's ballot at least `timeout` ago and
    /// that it is not known to have taken. Their sequence numbers ensure that the leader takes each only
    /// once.
    fn resend(&mut self, shared: &mut Shared, now: Instant, leader: Option<Ballot>, timeout: Duration) {
        let Some(leader) = leader else { return };
        // A second leader gets a command only once the log has settled it: both might propose it.
        if leader.member == shared.me || !self.is_forwarding_under(leader) {
            return;
        }
        for late in self.in_flight.iter_mut().filter(|command| now.since(command.sent) >= timeout) {
            let InFlight { request, sequence, .. } = *late;
            late.sent = now;
            let stage = Stage::Forwarded { ballot: leader, sequence };
            let command = match self.groups.get(&request).filter(|own| own.stage == stage) {
                Some(own) => own.group.encode(),
                // Its client has given up, perhaps because the link loses large messages. An empty command closes the gap in
                // the sequence numbers, and the leader rejects it.
                None => {
                    inject!(CancelledForwardBlocks, continue);
                    inject!(CancelledForwardKeepsItsSize, {
                        let command = alloc::vec![0; late.bytes].into();
                        shared.send(leader.member, Forward { request, ballot: leader, sequence, command });
                        continue;
                    });
                    self.in_flight_bytes -= core::mem::take(&mut late.bytes);
                    Bytes::new()
                }
            };
            shared.send(leader.member, Forward { request, ballot: leader, sequence, command });
        }
    }

    /// Records how many of this member's forwarded commands the leader under `ballot` has taken.
    pub(crate) fn note_forwards_accepted(
        &mut self,
        shared: &Shared,
        ballot: Ballot,
        taken: Option<ForwardsTaken>,
    ) {
        let Some(ForwardsTaken { incarnation, through }) = taken else { return };
        // Sequence numbers start over with each process and with each ballot.
        if incarnation == shared.incarnation && self.is_forwarding_under(ballot) {
            self.note_accepted_through(through);
        }
    }

    /// Handles the leader's response to a forwarded command.
    pub(crate) fn handle_forward_reply(
        &mut self,
        shared: &mut Shared,
        reply: ForwardReply,
        leader: Option<Ballot>,
    ) {
        let ForwardReply { request, incarnation, ballot: under, outcome } = reply;
        if incarnation != shared.incarnation {
            return;
        }
        if self.is_forwarding_under(under) {
            self.note_request_accepted(request);
        }
        let Some(own) = self.groups.get_mut(&request) else { return };
        let Stage::Forwarded { ballot, .. } = own.stage else { return };
        let is_returned = outcome == ForwardOutcome::Returned;
        inject!(ReturnedCommandFails, is_returned = false);
        match outcome {
            ForwardOutcome::Appended { first, last, duplicate } if own.requests.len() == 1 => {
                self.complete(shared, request, [Ok(Reply::Appended { first, last, duplicate })]);
            }
            ForwardOutcome::Appended { first, last, .. } => {
                if let Some(replies) = own.group.split_range(first, last) {
                    self.complete(shared, request, replies.into_iter().map(Ok));
                }
            }
            ForwardOutcome::SessionOpened(session) => {
                self.complete(shared, request, [Ok(Reply::SessionOpened(session))]);
            }
            // A late rejection by an earlier leader says nothing about the attempt in progress.
            ForwardOutcome::Rejected(_) | ForwardOutcome::Returned if ballot != under => {}
            // The group waits for the next leader. A reply has no sequence number, so if the group were forwarded under
            // this ballot again, a copy of this reply could be taken for the reply to that attempt.
            ForwardOutcome::Rejected(_) | ForwardOutcome::Returned
                if is_returned || leader > Some(ballot) =>
            {
                own.stage = Stage::Returned(ballot);
            }
            // The leader has no space for the group, on the disks or in its queue.
            ForwardOutcome::Rejected(_) | ForwardOutcome::Returned => {
                let why =
                    if shared.space.quorum_full { Rejection::QuorumFull } else { Rejection::Backpressure };
                self.reject(shared, request, &why);
            }
        }
    }
}
