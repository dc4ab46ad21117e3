//! What a node does with each input: every message goes to the part of the node that handles it.

use super::Node;
use super::learner::window::CatchUpRequest;
use crate::io::{AdminCommand, Input, Output, Rejection};
use crate::messages::{Incoming, Message};
use crate::storage::{Completed, Gated};
use crate::types::{Instant, MemberId, RequestId};

impl Node {
    /// Processes one input.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.clock = self.clock.max(now);
        if self.halted {
            return self.reject_while_halted(input);
        }
        match input {
            Input::Timeout => self.handle_timeout(now),
            Input::Message(incoming) => self.handle_incoming(now, incoming),
            Input::ListedPeers(members) => self.note_listed_peers(members),
            Input::PeerConnected(member) => self.handle_connected(now, member),
            Input::PeerDisconnected(member) => {
                self.shared.connected.remove(&member);
                self.shared.latency.note_disconnected(member);
                self.views.close_promises_to(&mut self.shared, member);
                self.rate_limiter.forget_served(member);
                self.catch_up.note_disconnected(member);
            }
            Input::PeerGone { member, incarnation } => self.handle_peer_gone(now, member, incarnation),
            Input::Persisted(completed) => self.handle_persisted(now, completed),
            Input::ViewRecords { view, records, end } => self.handle_view_records(now, view, records, end),
            Input::Damaged(slot) => self.handle_damaged(slot),
            // A member that has stopped ignores its peers, so it cannot fetch a copy.
            Input::DamagedSnapshot(_) if self.has_stopped() => {}
            Input::DamagedSnapshot(slot) => self.snapshots.handle_damaged(&mut self.shared, now, slot),
            Input::SnapshotRead { slot, state } => {
                self.snapshots.handle_read(&mut self.shared, &mut self.rate_limiter, now, slot, state);
            }
            Input::FullDisks(members) => self.shared.space.full_peers = members,
            Input::Volume(volume) => self.shared.space.note_volume(volume),
            Input::Command { request, operation } => self.handle_commands(now, [(request, operation)]),
            Input::Group(commands) => self.handle_commands(now, commands),
            Input::Cancel(request) => self.handle_cancel(request),
            Input::Read { request, consistency } => self.handle_read(now, request, consistency),
            Input::Admin { request, command } => self.handle_admin(now, request, command),
        }
    }

    fn handle_connected(&mut self, now: Instant, member: MemberId) {
        if member == self.shared.me {
            return;
        }
        self.shared.connected.insert(member);
        self.shared.latency.note_connected(now, member);
        self.election.evidence.withdraw(member);
        // Whatever was in flight on the previous connection is lost, so every transfer to this peer starts over.
        self.views.close_promises_to(&mut self.shared, member);
        self.rate_limiter.forget_served(member);
        self.send_hello(member);
        if let Some(proposer) = &mut self.proposer {
            // The peer may have restarted, and then knows only recent chains. Let the next heartbeat pick a new point.
            if proposer.diverged_since.is_none() {
                proposer.probe = None;
            }
            self.resend_to(now, member);
        }
        if self.election.leader.is_some_and(|ballot| ballot.member == member) {
            self.appends.resend_all(&mut self.shared, now, self.election.leader);
        }
    }

    /// Checks the envelope, then passes the message to the module that handles it.
    fn handle_incoming(&mut self, now: Instant, incoming: Incoming) {
        let Incoming { cluster, from, counters, to, message } = incoming;
        if Some(cluster) != self.shared.cluster || to != self.shared.me || from == self.shared.me {
            return;
        }
        if self.has_stopped() {
            if matches!(message, Message::Hello(_)) {
                self.handle_hello_while_inactive(from);
            }
            return;
        }
        if self.is_from_foreign_log(from, &message) || !self.note_counters(from, counters, &message) {
            return;
        }
        match message {
            Message::Hello(hello) => return self.handle_hello(from, hello),
            Message::Welcome(welcome) => return self.handle_welcome(from, welcome),
            _ if self.shared.system.is_none() => return,
            _ => {}
        }
        if self.is_rejected_sender(from, &message) {
            return self.send_chosen_position(from);
        }
        if matches!(message, Message::PreVote { .. } | Message::Heartbeat { .. }) {
            self.note_voter_contact(from);
        }
        self.dispatch_message(now, from, message);
    }

    /// Passes the message to the module that handles it.
    fn dispatch_message(&mut self, now: Instant, from: MemberId, message: Message) {
        match message {
            // These need no genesis, so they are answered before.
            Message::Hello(_) | Message::Welcome(_) => {}
            // The timer repeats the request until the lease has expired.
            Message::Busy(_) => {}
            Message::PreVote(pre_vote) => self.handle_pre_vote(now, from, pre_vote),
            Message::PreVoteReply(reply) => self.handle_pre_vote_reply(now, from, reply),
            Message::Prepare(prepare) => self.handle_prepare(now, from, prepare),
            Message::Promise(promise) => self.handle_promise(now, from, promise),
            Message::PromiseMore(more) => self.handle_promise_more(now, from, more),
            Message::Nack(nack) => self.handle_nack(now, nack),
            Message::Accept(accept) => self.handle_accept(now, from, accept),
            Message::Accepted(accepted) => {
                self.note_watermark_wish(from, &accepted);
                self.handle_accepted(now, from, accepted.ballot, &accepted.slots);
            }
            Message::Watermark(watermark) => self.handle_watermark(from, watermark),
            Message::AlreadyChosen(chosen) => self.handle_already_chosen(now, from, chosen),
            Message::Heartbeat(heartbeat) => self.handle_heartbeat(now, from, heartbeat),
            Message::HeartbeatReply(reply) => self.handle_heartbeat_reply(now, from, reply),
            Message::LearnRequest(request) => self.handle_learn_request(now, from, request),
            Message::Learned(learned) => self.handle_learned(now, from, learned),
            Message::SnapshotRequest(request) => {
                self.serve_or_enqueue(now, from, CatchUpRequest::Snapshot(request))
            }
            Message::SnapshotChunk(chunk) => self.handle_snapshot_chunk(now, from, chunk),
            Message::Diverged(diverged) => self.handle_diverged(from, diverged),
            Message::Forward(forward) => self.handle_forward(from, forward),
            Message::ForwardReply(reply) => {
                self.appends.handle_forward_reply(&mut self.shared, reply, self.election.leader);
            }
            Message::ReadPointRequest(request) => self.handle_read_point_request(now, from, request),
            Message::ReadPoint(point) => {
                let point = self.verify_read_point(point);
                self.handle_read_point(from, point);
            }
            Message::LeaderTransfer(leader_transfer) => {
                self.handle_leader_transfer(now, from, leader_transfer)
            }
            Message::Ping(ping) => self.handle_ping(now, from, ping),
            Message::Pong(pong) => self.shared.latency.note_pong(now, from, pong),
            Message::Retire(retire) => self.handle_retire(retire),
        }
    }

    /// Writes are durable: releases, in order, what waited for them.
    fn handle_persisted(&mut self, now: Instant, completed: Completed) {
        let Completed { through, written, gated } = completed;
        if let Some(chosen) = self.shared.disk.complete(now, through, written) {
            self.note_own_durable(chosen);
        }
        for gated in gated {
            self.release_gated(now, gated);
        }
        self.learn_from_vote_pairs();
        self.note_write_completed(now);
        self.continue_catch_up(now);
    }

    fn release_gated(&mut self, now: Instant, gated: Gated) {
        match gated {
            Gated::Send(to, mut message) => {
                if let Message::Accepted(accepted) = &mut message {
                    accepted.wants_watermark = self.has_tail_readers;
                    self.vote_pairs.note_own_votes(accepted);
                }
                self.shared.emit(to, message);
            }
            Gated::Promise { to, ballot, from, chosen } => {
                self.note_promise_durable(now, ballot);
                self.open_promise_view(now, to, ballot, from, chosen)
            }
            Gated::OwnPromise(ballot) => {
                self.note_promise_durable(now, ballot);
                self.handle_own_promise(now, ballot)
            }
            Gated::OwnVote(ballot, slot) => {
                self.note_own_vote_durable(ballot, slot);
                self.handle_accepted(now, self.shared.me, ballot, &[slot]);
            }
            Gated::Snapshot(slot) => self.snapshots.note_durable(slot),
            Gated::Lease(span) => self.leases.note_durable(span),
            Gated::Decided => self.finish_wal_recovery(),
            Gated::Admin(request, outcome) => {
                self.shared.output(Output::AdminReply { request, outcome: Ok(outcome) });
            }
        }
    }

    fn handle_admin(&mut self, now: Instant, request: RequestId, command: AdminCommand) {
        match command {
            AdminCommand::Initialize(genesis) => self.initialize(request, genesis),
            AdminCommand::Join { cluster, digest } => self.join(request, cluster, digest),
            AdminCommand::Change { cluster, expected_version, operation, change } => {
                self.change(now, request, cluster, expected_version, operation, change);
            }
            AdminCommand::TransferLeader { cluster, to } => self.transfer_leader(now, request, cluster, to),
            AdminCommand::PrepareStop => self.prepare_stop(now, request),
        }
    }

    /// Rejects every request after a halt.
    fn reject_while_halted(&mut self, input: Input) {
        let why = || Rejection::NotActive(self.lifecycle.clone());
        match input {
            Input::Command { request, .. } => {
                self.shared.output(Output::CommandReply { request, outcome: Err(why()) });
            }
            Input::Group(commands) => {
                for (request, _) in commands {
                    self.shared.output(Output::CommandReply { request, outcome: Err(why()) });
                }
            }
            Input::Read { request, .. } => {
                self.shared.output(Output::ReadReady { request, outcome: Err(why()) })
            }
            Input::Admin { request, .. } => {
                self.shared.output(Output::AdminReply { request, outcome: Err(why()) });
            }
            Input::Timeout
            | Input::Message(_)
            | Input::ListedPeers(_)
            | Input::PeerConnected(_)
            | Input::PeerDisconnected(_)
            | Input::PeerGone { .. }
            | Input::Persisted(_)
            | Input::ViewRecords { .. }
            | Input::Damaged(_)
            | Input::DamagedSnapshot(_)
            | Input::FullDisks(_)
            | Input::Volume(_)
            | Input::SnapshotRead { .. }
            | Input::Cancel(_) => {}
        }
    }
}
