//! A leader's heartbeats, and what it learns from the responses (docs: protocol.md, "Election under partial
//! connectivity", "Leases and reads").

use crate::messages::{ChainPoint, Heartbeat, HeartbeatReply, Nack};
use crate::node::Node;
use crate::node::acceptor::lease;
use crate::types::{Instant, MemberId, Slot, Time};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

/// What a leader knows about one peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerProgress {
    /// The later of two times: when the newest answered heartbeat was sent, and when any other response arrived.
    last_response: Option<Instant>,
    /// The highest sequence number of an answered heartbeat.
    pub(crate) sequence: u64,
    pub(crate) chosen_through: Slot,
    pub(crate) durable_through: Slot,
    /// The current catch-up round: when it began, and the end of the prefix that it must reach.
    round: Option<(Instant, Slot)>,
    /// Whether its last catch-up round took less than an election timeout.
    pub(crate) caught_up: bool,
    /// When its lease expires, by this member's clock.
    pub(crate) lease_until: Instant,
    /// The newest snapshot point whose snapshot is on its disk.
    pub(crate) snapshot_through: Slot,
    /// The chain in its last response.
    pub(crate) chain: Option<ChainPoint>,
    /// The newest format level that it can read; 0 until it has answered.
    pub(crate) format_level: u32,
    /// The load that it reported.
    pub(crate) load: u64,
    /// The wall-clock time that it reported, and when that heartbeat was sent.
    pub(crate) wall: Option<(Time, Instant)>,
}

impl PeerProgress {
    pub(crate) fn note_response(&mut self, at: Instant) {
        self.last_response = self.last_response.max(Some(at));
    }

    pub(crate) fn time_since_response(&self, now: Instant) -> Option<core::time::Duration> {
        self.last_response.map(|at| now.since(at))
    }

    fn responded_within(&self, now: Instant, span: core::time::Duration) -> bool {
        self.time_since_response(now).is_some_and(|silent| silent < span)
    }

    /// Updates the catch-up rounds, see docs: protocol.md, "Configurations", learners. A round succeeds if
    /// the peer reaches, in less than an election timeout, the prefix that was chosen when the round began.
    fn note_durable(&mut self, now: Instant, durable: Slot, chosen: Slot, timeout: core::time::Duration) {
        self.durable_through = self.durable_through.max(durable);
        match self.round {
            Some((began, target)) if self.durable_through >= target => {
                self.caught_up = now.since(began) < timeout;
                self.round = Some((now, chosen));
            }
            Some((began, _)) => {
                if now.since(began) >= timeout {
                    self.caught_up = false;
                }
            }
            None => self.round = Some((now, chosen)),
        }
    }
}

/// Unanswered heartbeats by sequence number: when each was sent, and the lease that it asked for.
pub(crate) type SentHeartbeats = BTreeMap<u64, (Instant, Duration)>;

impl Node {
    pub(crate) fn tick_proposer(&mut self, now: Instant) {
        if self.proposer.is_none() {
            return;
        }
        if self.proposer.as_ref().is_some_and(|p| p.is_leading()) {
            let timeout = self.shared.settings().timeout;
            let is_stuck = self.check_recovery_stuck(now);
            let why = if !self.quorum_responded_within(now, timeout) {
                Some("no responses from a quorum")
            } else if self.shared.disk.is_stalled(now, timeout) {
                Some("its disk does not respond")
            } else if is_stuck {
                Some("it cannot read what others accepted")
            } else {
                self.row_repair
                    .check_step_down(&self.shared, now)
                    .then_some("one of its rows is damaged, and no peer could supply it")
            };
            if let Some(why) = why {
                self.step_down(why);
                self.reset_election_timer(now);
                if is_stuck || !self.row_repair.slots().is_empty() {
                    // Let another member lead.
                    self.election.deadline = self.election.deadline.after(timeout * 2);
                }
                return;
            }
            self.transfer_if_disk_slow(now);
            self.tick_space(now);
            self.send_heartbeats(now);
            self.send_retirements();
        }
        self.resend_unanswered(now);
    }

    /// All members that get heartbeats: those of the newest configuration and of the one in force, and
    /// removed members that are connected.
    fn heartbeat_targets(&self) -> Vec<MemberId> {
        let configurations = self.shared.state().configurations();
        let mut all: BTreeSet<MemberId> = configurations.latest().members.keys().copied().collect();
        all.extend(configurations.at(self.shared.chosen_through.next()).members.keys());
        all.extend(self.shared.connected.iter().filter(|m| configurations.removed().contains_key(m)));
        all.remove(&self.shared.me);
        all.into_iter().collect()
    }

    pub(crate) fn send_heartbeats(&mut self, now: Instant) {
        let has_quorum = self.has_responsive_quorum(now);
        let targets = self.heartbeat_targets();
        let chosen_through = self.shared.chosen_through;
        let timeout = self.shared.settings().timeout;
        let chain = self.chain_point_to_compare(now);
        let counters = self.member_counters();
        let quorum_full = self.shared.space.quorum_full;
        let last_proposed = self.last_proposed_slot();
        let Some(proposer) = self.proposer.as_mut() else { return };
        proposer.sequence += 1;
        let (ballot, sequence) = (proposer.ballot, proposer.sequence);
        let lease = self.leases.requested_duration(&self.shared, ballot);
        proposer.sent.insert(sequence, (now, lease));
        // Reads start thousands of rounds a second, so only the expired ones are visited.
        while proposer.sent.first_key_value().is_some_and(|(_, (sent, _))| now.since(*sent) > timeout) {
            proposer.sent.pop_first();
        }
        for to in targets {
            let source = self.catch_up_source_for(now, to);
            let taken = self.last_accepted_forward(to);
            let counters = counters.clone();
            let beat = Heartbeat {
                ballot,
                sequence,
                chosen_through,
                has_quorum,
                lease,
                chain,
                source,
                taken,
                counters,
                quorum_full,
                last_proposed,
            };
            self.shared.send(to, beat);
        }
    }

    pub(crate) fn handle_heartbeat(&mut self, now: Instant, from: MemberId, beat: Heartbeat) {
        let ballot = beat.ballot;
        if ballot.member != from {
            return;
        }
        if !mutant!(HeartbeatCountersIgnored) {
            self.record_gossiped_counters(from, &beat.counters);
        }
        if !self.is_active() {
            self.catch_up.note_source(beat.source);
            return self.catch_up.note_chosen(from, beat.chosen_through);
        }
        if ballot < self.promised {
            return self.shared.send(from, Nack { ballot, promised: self.promised });
        }
        self.catch_up.note_source(beat.source);
        self.note_leader_contact(now, ballot, beat.has_quorum);
        self.note_recovery_target(&beat);
        if self.election.leader == Some(ballot) {
            self.shared.space.quorum_full = beat.quorum_full;
        }
        self.appends.note_forwards_accepted(&self.shared, ballot, beat.taken);
        self.note_chosen_by_leader(ballot, beat.chosen_through);
        if let Some(point) = beat.chain {
            self.check_leader_chain(point);
        }
        let granted = self.leases.grant(&mut self.shared, now, ballot, beat.lease);
        let reply = HeartbeatReply {
            ballot,
            sequence: beat.sequence,
            chosen_through: self.shared.chosen_through,
            durable_through: self.shared.disk.durable_chosen_through(),
            granted,
            snapshot_through: self.snapshots.durable_through(),
            chain: self.chain_point_for(beat.chain),
            format_level: self.readable_level,
            load: self.rate_limiter.load(),
            wall: self.wall,
        };
        self.shared.send(from, reply);
    }

    pub(crate) fn handle_heartbeat_reply(&mut self, now: Instant, from: MemberId, reply: HeartbeatReply) {
        let (timeout, chosen) = (self.shared.settings().timeout, self.shared.chosen_through);
        let drift = self.shared.state().settings().clock_drift_percent;
        let Some(proposer) = self.proposer.as_mut().filter(|p| p.ballot == reply.ballot) else { return };
        // Contact counts from when the heartbeat was sent, since a late response proves no more than that. The
        // same applies to a lease.
        let sent = proposer.sent.get(&reply.sequence).copied();
        let progress = proposer.progress.entry(from).or_default();
        if let Some((sent, lease)) = sent {
            progress.note_response(sent);
            progress.wall = Some((reply.wall, sent));
            if reply.granted {
                let from = sent;
                inject!(LeaseFromReceipt, from = now);
                progress.lease_until =
                    progress.lease_until.max(from.after(lease::effective_duration(lease, drift)));
            }
        }
        progress.sequence = progress.sequence.max(reply.sequence);
        progress.chosen_through = progress.chosen_through.max(reply.chosen_through);
        progress.snapshot_through = progress.snapshot_through.max(reply.snapshot_through);
        progress.format_level = reply.format_level;
        progress.load = reply.load;
        progress.chain = reply.chain;
        progress.note_durable(now, reply.durable_through, chosen, timeout);
        self.note_replicated_through(now, from, reply.chosen_through);
        self.catch_up.note_chosen(from, reply.chosen_through);
        if let Some(point) = reply.chain {
            self.compare_chains(now, point);
        }
    }

    fn quorum_responded_within(&self, now: Instant, span: core::time::Duration) -> bool {
        let Some(proposer) = &self.proposer else { return false };
        let mut responders: BTreeSet<MemberId> = proposer
            .progress
            .iter()
            .filter(|(_, p)| p.responded_within(now, span))
            .map(|(m, _)| *m)
            .collect();
        responders.insert(self.shared.me);
        self.shared.state().configurations().at(self.shared.chosen_through.next()).has_quorum(&responders)
    }

    /// Whether heartbeats and Accepts claim a quorum. This becomes false well before the leader steps down.
    pub(crate) fn has_responsive_quorum(&self, now: Instant) -> bool {
        let leading = self.proposer.as_ref().is_some_and(|p| p.is_leading());
        leading && self.quorum_responded_within(now, self.shared.settings().timeout / 2)
    }

    /// Records that this member's own watermark is durable; the leader counts it like those of its peers.
    pub(crate) fn note_own_durable(&mut self, slot: Slot) {
        let me = self.shared.me;
        if let Some(proposer) = self.proposer.as_mut() {
            let own = proposer.progress.entry(me).or_default();
            own.durable_through = own.durable_through.max(slot);
            own.caught_up = true;
        }
    }
}
