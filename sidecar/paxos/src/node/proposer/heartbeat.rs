//! A leader's heartbeats, and what it learns from the responses (docs: design/protocol.md, "Election under partial
//! connectivity", "Leases and reads").

use super::stall::WRITE_TIME_FACTOR;
use crate::messages::{ChainPoint, Heartbeat, HeartbeatReply, Nack};
use crate::node::Node;
use crate::node::acceptor::lease;
use crate::types::{Instant, MemberId, Slot, Time};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

/// A response to a heartbeat counts for this many election timeouts after the heartbeat. A later one comes from a peer that
/// was paused, and proves nothing about the present.
const RESPONSE_TIMEOUTS: u32 = 4;

/// What a leader knows about one peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerProgress {
    /// When its last response arrived.
    last_response: Option<Instant>,
    /// The highest sequence number of an answered heartbeat.
    pub(crate) sequence: u64,
    pub(crate) chosen_through: Slot,
    pub(crate) durable_through: Slot,
    round: Option<CatchUpRound>,
    /// How long its last catch-up round took.
    last_round: Duration,
    /// Whether that was less than an election timeout, beyond what its link and its disk need for one batch.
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
    /// Whether it has responded to a heartbeat. Until then, the following fields are unknown.
    pub(crate) has_reported: bool,
    /// The fields of the same names in its last [`HeartbeatReply`].
    pub(crate) write_time: Duration,
    pub(crate) write_pending: Duration,
    pub(crate) is_window_full: bool,
    pub(crate) gave_up_leadership: bool,
    pub(crate) is_stopping: bool,
}

/// A peer's attempt to store the prefix that was chosen at one moment.
#[derive(Clone, Copy, Debug)]
struct CatchUpRound {
    began: Instant,
    /// The end of that prefix.
    target: Slot,
    /// The longest limit for the round so far.
    limit: Duration,
}

impl PeerProgress {
    pub(crate) fn note_response(&mut self, at: Instant) {
        self.last_response = self.last_response.max(Some(at));
    }

    pub(crate) fn time_since_response(&self, now: Instant) -> Option<core::time::Duration> {
        self.last_response.map(|at| now.since(at))
    }

    pub(crate) fn responded_within(&self, now: Instant, span: core::time::Duration) -> bool {
        self.time_since_response(now).is_some_and(|silent| silent < span)
    }

    /// How long the peer takes to store what is chosen; `None` before its first response to a heartbeat.
    pub(crate) fn lag(&self, now: Instant) -> Option<Duration> {
        Some(now.since(self.round?.began).max(self.last_round))
    }

    /// Updates the catch-up rounds, see docs: design/protocol.md, "Configurations", learners. A round succeeds if
    /// the peer reaches, in less than `limit`, the prefix that was chosen when the round began.
    fn note_durable(&mut self, now: Instant, durable: Slot, chosen: Slot, limit: Duration) {
        self.durable_through = self.durable_through.max(durable);
        let next_round = CatchUpRound { began: now, target: chosen, limit };
        let Some(round) = &mut self.round else {
            self.round = Some(next_round);
            return;
        };
        round.limit = round.limit.max(limit);
        let took = now.since(round.began);
        if self.durable_through >= round.target {
            (self.caught_up, self.last_round) = (took < round.limit, took);
            *round = next_round;
        } else if took >= round.limit {
            self.caught_up = false;
        }
    }
}

/// Unanswered heartbeats by sequence number: when each was sent, and the lease that it asked for.
pub(crate) type SentHeartbeats = BTreeMap<u64, (Instant, Duration)>;

impl Node {
    pub(crate) fn handle_proposer_timeout(&mut self, now: Instant) {
        if self.proposer.is_none() {
            return;
        }
        if self.is_leading() {
            let is_stuck = self.check_recovery_stuck(now);
            if let Some(why) = self.check_leader_health(now, is_stuck) {
                self.step_down(why);
                self.reset_election_timer(now);
                if is_stuck || !self.record_repair.slots().is_empty() {
                    // This member would meet the same obstacle again, so let another one campaign first.
                    self.election.deadline = self.election.deadline.after(self.shared.settings().timeout * 2);
                }
                return;
            }
            self.check_stall(now);
            self.transfer_if_disk_slow(now);
            self.transfer_if_links_slow(now);
            self.check_space(now);
            self.send_heartbeats(now);
            self.send_retirements();
        }
        self.resend_unanswered(now);
    }

    /// Returns why this leader must step down, if it must.
    fn check_leader_health(&mut self, now: Instant, is_recovery_stuck: bool) -> Option<&'static str> {
        if !self.quorum_responded_within(now, self.shared.settings().timeout) {
            return Some("no responses from a quorum");
        }
        if self.is_own_disk_stalled(now) {
            self.election.abdication.begin(now);
            return Some("its disk does not respond");
        }
        if is_recovery_stuck {
            return Some("it cannot read what others accepted");
        }
        if self.record_repair.check_step_down(&self.shared, now) {
            return Some("one of its records is damaged, and no peer could supply it");
        }
        None
    }

    /// All members that get heartbeats: those of the newest configuration and of the one in force, and
    /// removed members that are connected.
    fn heartbeat_targets(&self) -> Vec<MemberId> {
        let configurations = self.shared.state().configurations();
        let mut all: BTreeSet<MemberId> = configurations.latest().members.keys().copied().collect();
        all.extend(configurations.at(self.shared.chosen_through.next()).members.keys());
        all.extend(
            self.shared.connected.iter().filter(|member| configurations.removed().contains_key(member)),
        );
        all.remove(&self.shared.me);
        all.into_iter().collect()
    }

    pub(crate) fn send_heartbeats(&mut self, now: Instant) {
        let has_quorum = self.has_responsive_quorum(now);
        let targets = self.heartbeat_targets();
        let chosen_through = self.shared.chosen_through;
        let timeout = self.shared.settings().timeout * RESPONSE_TIMEOUTS;
        let chain = self.chain_point_to_compare(now);
        let counters = self.member_counters();
        let quorum_full = self.shared.space.quorum_full;
        let last_proposed = self.last_proposed_slot();
        let Some(proposer) = self.proposer.as_mut() else { return };
        proposer.sequence += 1;
        let (ballot, sequence) = (proposer.ballot, proposer.sequence);
        let lease = match proposer.stall_monitor.is_stalled {
            // A lease would keep the followers from electing another leader.
            true => Duration::ZERO,
            false => self.leases.requested_duration(&self.shared, ballot),
        };
        proposer.sent.insert(sequence, (now, lease));
        // Reads start thousands of rounds a second, so only the expired ones are visited.
        while proposer.sent.first_key_value().is_some_and(|(_, (sent, _))| now.since(*sent) > timeout) {
            proposer.sent.pop_first();
        }
        for to in targets {
            let source = self.catch_up_source_for(now, to);
            let taken = self.last_accepted_forward(to);
            let counters = counters.clone();
            let last_in_flight = self.last_accept_in_flight(to);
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
                last_in_flight,
            };
            self.shared.send(to, beat);
        }
    }

    pub(crate) fn handle_heartbeat(&mut self, now: Instant, from: MemberId, beat: Heartbeat) {
        let ballot = beat.ballot;
        if ballot.member != from {
            return;
        }
        // The counters come first: they may show that this disk is an old copy, which must not respond.
        let counters = beat.counters.as_slice();
        inject!(HeartbeatCountersIgnored, counters = &counters[..0]);
        self.record_gossiped_counters(from, counters);
        if !self.is_active() {
            self.catch_up.note_source(beat.source);
            self.catch_up.note_chosen(from, beat.chosen_through);
            return self.check_leader_while_inactive(&beat);
        }
        if ballot < self.promised {
            return self.shared.send(from, Nack { ballot, promised: self.promised });
        }
        self.catch_up.note_source(beat.source);
        self.note_leader_contact(now, ballot, beat.has_quorum);
        self.catch_up.note_in_transit(now, beat.last_in_flight);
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
            write_time: self.shared.disk.write_time(),
            write_pending: self.shared.disk.write_pending(now),
            is_window_full: self.is_window_full(beat.chosen_through),
            gave_up_leadership: self.election.abdication.is_recent(now),
            is_stopping: self.is_campaign_banned(now),
        };
        self.shared.send(from, reply);
    }

    /// Whether the Accepts of a leader whose chosen prefix ends at `chosen` would soon be dropped. The other half of the
    /// window is for those that are in flight. A member that is out of space has its own rule for votes.
    fn is_window_full(&self, chosen: Slot) -> bool {
        let (shared, bounds) = (&self.shared, &self.shared.bounds);
        let is_far_behind = chosen >= shared.chosen_through.plus(shared.accept_window());
        is_far_behind && 2 * self.records.memory_bytes(bounds) >= bounds.pipeline && !self.is_out_of_space()
    }

    /// How long a catch-up round of a peer may take. Beside the election timeout, it needs the time to receive a batch, to
    /// write it, and to write that it is chosen.
    fn catch_up_round_limit(&self, peer: MemberId, write_time: Duration) -> Duration {
        let bytes = self.unanswered_accept_bytes(peer).min(2 * self.shared.bounds.chunk);
        let network = 2 * self.shared.latency.round_trip(peer) + self.shared.transit_time(bytes);
        self.shared.settings().timeout + network + WRITE_TIME_FACTOR * write_time
    }

    pub(crate) fn handle_heartbeat_reply(&mut self, now: Instant, from: MemberId, reply: HeartbeatReply) {
        let (limit, chosen) = (self.catch_up_round_limit(from, reply.write_time), self.shared.chosen_through);
        let drift = self.shared.state().settings().clock_drift_percent;
        let Some(proposer) = &mut self.proposer else { return };
        if proposer.ballot != reply.ballot {
            return;
        }
        let sent = proposer.sent.get(&reply.sequence).copied();
        let progress = proposer.progress.entry(from).or_default();
        if let Some((sent, lease)) = sent {
            progress.note_response(now);
            progress.wall = Some((reply.wall, sent));
            if reply.granted {
                // A lease counts from when the heartbeat was sent, since a late response proves no more than that.
                let from = sent;
                inject!(LeaseFromReceipt, from = now);
                progress.lease_until =
                    progress.lease_until.max(from.after(lease::effective_duration(lease, drift)));
            }
        }
        // Responses may arrive out of order, so positions only advance.
        progress.sequence = progress.sequence.max(reply.sequence);
        progress.chosen_through = progress.chosen_through.max(reply.chosen_through);
        progress.snapshot_through = progress.snapshot_through.max(reply.snapshot_through);
        progress.format_level = reply.format_level;
        progress.has_reported = true;
        progress.load = reply.load;
        progress.chain = reply.chain;
        (progress.write_time, progress.write_pending) = (reply.write_time, reply.write_pending);
        progress.is_window_full = reply.is_window_full;
        progress.gave_up_leadership = reply.gave_up_leadership;
        progress.is_stopping = reply.is_stopping;
        progress.note_durable(now, reply.durable_through, chosen, limit);
        self.note_replicated_through(now, from, reply.chosen_through);
        self.catch_up.note_chosen(from, reply.chosen_through);
        if let Some(point) = reply.chain {
            self.compare_chains(now, point);
        }
    }

    fn quorum_responded_within(&self, now: Instant, span: core::time::Duration) -> bool {
        let Some(proposer) = &self.proposer else { return false };
        let mut responders = proposer.members_with(|peer| peer.responded_within(now, span));
        responders.insert(self.shared.me);
        self.shared.current_configuration().has_quorum(&responders)
    }

    /// Whether heartbeats and Accepts claim a quorum. This becomes false well before the leader steps down, and
    /// while replication is stalled.
    pub(crate) fn has_responsive_quorum(&self, now: Instant) -> bool {
        let Some(proposer) = self.leading_proposer() else { return false };
        !proposer.stall_monitor.is_stalled
            && self.quorum_responded_within(now, self.shared.settings().timeout / 2)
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
