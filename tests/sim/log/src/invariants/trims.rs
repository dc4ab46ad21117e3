//! The log is trimmed only to a slot whose snapshot a quorum has on disk. The trim waits for a connected
//! member that is catching up, until the log exceeds twice its retention.

use crate::member::Member;
use crate::random::nanos;
use crate::violation::{Violation, violation};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::SystemState;
use synod_log::retention::SnapshotPoint;
use synod_log::value::Value;
use synod_paxos::messages::HeartbeatReply;
use synod_paxos::{Ballot, MemberId, Message, Slot, SlotRecord};

/// A trim waits for a lagging member until the log holds this many times its retention.
const MAX_RETENTION_FACTOR: u64 = 2;

/// The progress that followers have reported to leaders.
#[derive(Debug, Default)]
pub struct Trims {
    reported: BTreeMap<(Ballot, MemberId), Slot>,
    /// The newest snapshot that each follower reported to have on disk.
    reported_snapshots: BTreeMap<MemberId, Slot>,
    connected: BTreeSet<(MemberId, MemberId)>,
    /// The end of the checked trims, by ballot.
    seen: BTreeMap<Ballot, Slot>,
    /// The size of each volume in bytes, or 0. A small one is sealed more often.
    volume: u64,
}

impl Trims {
    /// Returns the checker for members with volumes of this size.
    pub fn new(volume: Option<u64>) -> Trims {
        Trims { volume: volume.unwrap_or(0), ..Trims::default() }
    }

    /// Records that one end of a connection sees it open or break.
    pub fn connection(&mut self, at: MemberId, peer: MemberId, is_up: bool) {
        match is_up {
            true => self.connected.insert((at, peer)),
            false => self.connected.remove(&(at, peer)),
        };
    }

    /// The members to which this one has a connection.
    pub(crate) fn peers_of(&self, member: MemberId) -> impl Iterator<Item = MemberId> {
        self.connected.range((member, MemberId(0))..=(member, MemberId(u64::MAX))).map(|(_, peer)| *peer)
    }

    /// Records the start of a process, which has no connections yet.
    pub fn on_start(&mut self, member: MemberId) {
        self.connected.retain(|(at, _)| *at != member);
    }

    /// Records a response that is delivered to a leader.
    pub fn on_delivered(&mut self, from: MemberId, message: &Message) {
        if let Message::HeartbeatReply(HeartbeatReply { ballot, chosen_through, snapshot_through, .. }) =
            message
        {
            let snapshot = self.reported_snapshots.entry(from).or_default();
            *snapshot = (*snapshot).max(*snapshot_through);
            let reported = self.reported.entry((*ballot, from)).or_default();
            *reported = (*reported).max(*chosen_through);
        }
    }

    /// Checks a trim when its leader proposes it, which is when it writes the record. Disks of members in `forgetful` have
    /// lost acknowledged data; what these members reported earlier was true as far as anyone could know.
    ///
    /// # Errors
    /// Returns a violation if too few members have the snapshot, or if the trim should have waited.
    pub fn check_proposal(
        &mut self,
        leader: MemberId,
        members: &BTreeMap<MemberId, Member>,
        forgetful: &BTreeSet<MemberId>,
        record: &SlotRecord,
    ) -> Result<(), Violation> {
        let SlotRecord { slot, ballot, value, .. } = record;
        if ballot.member != leader || value.len() > 16 {
            return Ok(());
        }
        let Ok(Value::Trim { through }) = Value::decode(value.clone()) else { return Ok(()) };
        let seen = self.seen.entry(*ballot).or_default();
        let node = members.get(&leader).and_then(|m| m.node.as_ref());
        let Some(system) = node.and_then(|node| node.system()) else { return Ok(()) };
        // A trim of an earlier leader is only proposed again.
        let serves = system.newest_leader().is_some_and(|(_, newest)| newest == *ballot);
        if *slot <= *seen || !serves {
            return Ok(());
        }
        *seen = *slot;
        let Some(point) = system.trimming().point_at(through) else {
            return Ok(());
        };
        let newest = system.configurations().latest();
        let has = |id: &MemberId| {
            let state = members.get(id).map(|m| m.disk.state());
            let reported = || forgetful.contains(id) && self.reported_snapshots.get(id) >= Some(&through);
            state.is_some_and(|s| s.snapshots.last_key_value().is_some_and(|(held, _)| *held >= through))
                || reported()
        };
        let holding: BTreeSet<MemberId> = newest.members.keys().copied().filter(has).collect();
        if !newest.has_quorum(&holding) {
            let evidence = format!("{leader:?} trims to {through:?}, only {holding:?} have a snapshot there");
            return violation("trims rest on a quorum's snapshots", evidence);
        }
        if has_waited_long_enough(system, &point, self.volume) {
            return Ok(());
        }
        let lags = |id: &&MemberId| {
            self.connected.contains(&(leader, **id))
                && self.reported.get(&(*ballot, **id)).is_some_and(|reported| *reported < through)
        };
        match newest.members.keys().find(lags) {
            Some(behind) => violation(
                "trims wait for lagging members",
                format!(
                    "{leader:?} trims to {through:?} under {ballot:?}, {behind:?} is behind and connected"
                ),
            ),
            None => Ok(()),
        }
    }
}

/// Whether the log after `point` is so long that a trim no longer waits for a lagging member.
fn has_waited_long_enough(system: &SystemState, point: &SnapshotPoint, volume: u64) -> bool {
    let settings = system.settings();
    let exceeds =
        |found: u64, limit: Option<u64>| limit.is_some_and(|limit| found / MAX_RETENTION_FACTOR >= limit);
    let is_sealed = point.slot <= system.history().sealed_point.slot;
    exceeds(system.last_index().0 - point.index.0, settings.retention.entries)
        || exceeds(nanos(system.log_time() - point.log_time), settings.retention.age.map(nanos))
        || exceeds(
            system.stored_bytes() - point.stored_bytes,
            is_sealed.then_some(system.seal_distance(volume)),
        )
}
