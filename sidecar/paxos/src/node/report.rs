//! Reports on the state of the core.

use super::Node;
use super::proposer::stall::WRITE_TIME_FACTOR;
use crate::log::Genesis;
use crate::status::{MemberState, PeerStatus, RemovedMember, Role, Status};
use crate::types::{Ballot, Index, Instant, MemberId, Slot};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// A disk is reported as hanging if a write takes this much longer than its recent ones explain.
const DISK_HANG_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// The state of the core, for status calls and metrics.
    pub fn status(&self, now: Instant) -> Status {
        let system = self.shared.system.as_ref();
        let hang_timeout = DISK_HANG_TIMEOUT + WRITE_TIME_FACTOR * self.shared.disk.write_time();
        Status {
            member: self.shared.me,
            incarnation: self.shared.incarnation,
            state: self.lifecycle.clone(),
            cluster: self.shared.cluster,
            genesis: self.cluster_identity().map(|(_, digest)| digest),
            role: self.role(),
            promised: self.promised,
            leader: self.election.leader,
            unreachable_leader: self.unreachable_leader(),
            fencing_epoch: system.map_or(Slot(0), |system| system.fencing_epoch()),
            recoveries: system.map_or(0, |system| system.recoveries()),
            trim_through: self.shared.trim_through,
            chosen_through: self.shared.chosen_through,
            durable_through: self.shared.disk.durable_chosen_through(),
            applied: system.map_or(Slot(0), |system| system.applied()),
            last_index: self.shared.last_index(),
            first_index: self.first_index(),
            present_log_time: self.present_log_time(now),
            settings: system.map(|system| *system.settings()),
            lease: self.proposer.is_some() && self.has_lease(now),
            reads_under_lease: self.reads.under_lease,
            snapshot_through: self.snapshots.durable_through(),
            session_rows: system.map_or(0, |system| system.sessions().records()),
            snapshot_points: system.map_or(0, |system| system.trimming().points.len()),
            chain: system.map_or(0, |system| system.chain().head),
            caught_up_once: self.catch_up.has_ever_caught_up() || self.is_serving(),
            damaged: self.record_repair.slots().union(self.records.damaged_slots()).copied().collect(),
            is_configuration_in_force: system
                .is_some_and(|system| self.is_in_force(system.configurations().latest())),
            peers: self.peer_statuses(now),
            removed: self.removed_members(),
            waiting_appends: self.appends.len(),
            unwritten_bytes: self.shared.disk.backlog_bytes(),
            disk_hangs: self.shared.disk.is_stalled(now, hang_timeout),
            undecided: self.awaited_voters(),
        }
    }

    /// See [`Status::present_log_time`].
    fn present_log_time(&self, now: Instant) -> Duration {
        let Some(system) = &self.shared.system else { return Duration::ZERO };
        let idle = now.since(self.log_time_seen.unwrap_or(self.started_at));
        system.log_time().saturating_add(system.limit_time_advance(idle))
    }

    /// The index after the last one that the default retention has removed, or that this member cannot read yet.
    pub fn first_index(&self) -> Index {
        let first_in_slots = self.first_slot_index();
        let Some(system) = &self.shared.system else { return first_in_slots };
        let manifest = &system.history().manifest;
        // History extends the readable log only if no entries are missing between it and the slots.
        if first_in_slots > manifest.sealed_through.next() {
            return first_in_slots;
        }
        manifest.last_expired_by_default.next()
    }

    /// The first index whose record this member has not deleted.
    pub fn first_slot_index(&self) -> Index {
        let Some(system) = &self.shared.system else { return Index(1) };
        // An installed snapshot is at a snapshot point; the trim to it is applied a few slots later.
        let point = system.trimming().point_at(self.shared.trim_through);
        point.map_or(system.trimming().base.index, |point| point.index).next()
    }

    /// The genesis of this member's cluster, once it is known.
    pub fn genesis(&self) -> Option<&Genesis> {
        self.genesis.as_ref()
    }

    /// The end of the prefix that is on disk and durably known to be chosen. Cheaper than [`Node::status`].
    pub fn durable_through(&self) -> Slot {
        self.shared.disk.durable_chosen_through()
    }

    /// Bytes of values that wait for this disk. Cheaper than [`Node::status`].
    pub fn unwritten_bytes(&self) -> usize {
        self.shared.disk.backlog_bytes()
    }

    /// Bytes of this disk's snapshots in memory: at most one, plus one that is being healed.
    pub fn snapshot_bytes(&self) -> usize {
        self.snapshots.bytes()
    }

    /// The ballot of the known leader. Cheaper than [`Node::status`].
    pub fn leader(&self) -> Option<Ballot> {
        self.election.leader
    }

    /// The member's state. Cheaper than [`Node::status`].
    pub fn member_state(&self) -> &MemberState {
        &self.lifecycle
    }

    /// The highest promised ballot. Cheaper than [`Node::status`].
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// The ballot of this member's vote in `slot`. Votes are in memory only for slots above the applied one.
    pub fn vote(&self, slot: Slot) -> Option<Ballot> {
        self.records.get(slot).map(|record| record.ballot)
    }

    /// The member's role in its configuration. Cheaper than [`Node::status`].
    pub fn role(&self) -> Role {
        let (Some(system), MemberState::Active) = (&self.shared.system, &self.lifecycle) else {
            return Role::None;
        };
        match &self.proposer {
            Some(proposer) if proposer.is_serving() => return Role::Leader,
            Some(_) => return Role::Candidate,
            None => {}
        }
        match self.shared.current_configuration().members.get(&self.shared.me) {
            Some(member) if member.voter => Role::Follower,
            Some(_) => Role::Learner,
            // The configuration that adds this member is not in force yet.
            None if system.configurations().latest().members.contains_key(&self.shared.me) => Role::Learner,
            None => Role::None,
        }
    }

    fn peer_statuses(&self, now: Instant) -> Vec<PeerStatus> {
        let mut members: BTreeSet<MemberId> = self.peers.members().collect();
        if let Some(system) = &self.shared.system {
            members.extend(system.configurations().latest().members.keys());
        }
        members.remove(&self.shared.me);
        members.into_iter().map(|member| self.peer_status(now, member)).collect()
    }

    fn peer_status(&self, now: Instant, member: MemberId) -> PeerStatus {
        let ping = self.shared.latency.report(member);
        let recent_ping = ping.filter(|ping| now.since(ping.received) < 3 * self.shared.settings().timeout);
        let mut status = PeerStatus {
            member,
            incarnation: self.peers.of(member).incarnation,
            connected: self.shared.connected.contains(&member),
            round_trip: self.shared.latency.measured_round_trip(member),
            lag_entries: ping.map(|ping| ping.lag_entries),
            leader: recent_ping.and_then(|ping| ping.leader),
            durable_through: Slot(0),
            silent: None,
            caught_up: false,
            lag: None,
            gave_up_leadership: false,
        };
        // Only a leader follows the progress of its peers.
        let Some(leader) = self.leading_proposer() else { return status };
        // A peer that has answered no heartbeat has lagged for the whole leadership.
        status.lag = Some(now.since(leader.since));
        let Some(peer) = leader.progress.get(&member) else { return status };
        PeerStatus {
            durable_through: peer.durable_through,
            silent: peer.time_since_response(now),
            caught_up: peer.caught_up && self.shared.state().history().is_fetched_by(member),
            lag: peer.lag(now).or(status.lag),
            gave_up_leadership: peer.gave_up_leadership,
            ..status
        }
    }

    fn removed_members(&self) -> Vec<RemovedMember> {
        let Some(system) = &self.shared.system else { return Vec::new() };
        let mut removed = Vec::new();
        for configuration in system.configurations().all() {
            let Some((member, name)) = &configuration.removed else { continue };
            removed.push(RemovedMember {
                member: *member,
                name: name.clone(),
                version: configuration.version,
                retired: self.can_retire(configuration),
            });
        }
        removed
    }
}
