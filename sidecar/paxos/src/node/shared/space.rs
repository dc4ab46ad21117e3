//! Decisions about full disks: when appends are rejected, who leads, and what a member without space stores (docs:
//! design/storage.md, "A full disk"; design/storage.md, "Full disks").
//!
//! None of this affects safety: a member may drop any message, and vote in any slot.

use crate::bounds::Bounds;
use crate::io::Notice;
use crate::log::{Operation, Value};
use crate::node::Node;
use crate::slot_record::SlotRecord;
use crate::space::{DiskFull, SpaceEvent, SpaceLevel, Volume};
use crate::types::{Instant, MemberId, Slot};
use alloc::collections::BTreeSet;

/// Minimum time between two attempts to transfer leadership away from a full disk, in election timeouts. An attempt
/// blocks proposals for up to one, including those that would free space.
const TRANSFER_INTERVAL: u32 = 3;
/// A member that is out of space may use one part in this many of its free space to catch up.
const CATCH_UP_SPACE_DIVISOR: u64 = 4;
/// Disk space of a record beside its value, in units of [`crate::bounds::ITEM_BYTES`].
const RECORD_ITEMS: usize = 4;

/// What a member knows about free space.
#[derive(Debug, Default)]
pub(crate) struct Space {
    level: SpaceLevel,
    /// Size of this member's volume in bytes; 0 if it is unknown.
    pub(crate) size: u64,
    /// Peers whose disks are too full for appends.
    pub(crate) full_peers: BTreeSet<MemberId>,
    /// Whether the voters that are up and have space are no quorum. The leader decides it, and its heartbeats carry it.
    pub(crate) quorum_full: bool,
    /// While spent: bytes of records that may still be stored to catch up.
    budget: u64,
    /// While spent: a slot whose Accept was dropped and that the leader had not seen chosen, and when that was.
    dropped: Option<(Slot, Instant)>,
    /// The last attempt to transfer leadership: when, and to whom.
    transfer: Option<(Instant, MemberId)>,
}

impl Space {
    pub(crate) fn note_volume(&mut self, Volume { level, free, size }: Volume) {
        if level != self.level {
            (self.budget, self.dropped) = (free / CATCH_UP_SPACE_DIVISOR, None);
        }
        (self.level, self.size) = (level, size);
    }

    /// Whether half of this member's reserve is used.
    pub(crate) fn is_spent(&self) -> bool {
        self.level == SpaceLevel::Spent
    }

    /// Whether a leader has no space for this operation. An append that frees space may use the first half of the reserve.
    pub(crate) fn rejects(&self, operation: &Operation) -> bool {
        self.quorum_full
            && operation.as_append().is_some_and(|append| !append.frees_space() || self.is_spent())
    }

    /// Takes the space for a learnt record from the budget. Returns false if too little is left.
    fn try_consume_budget(&mut self, record: &SlotRecord, bounds: &Bounds) -> bool {
        let cost = (record.value.len() + RECORD_ITEMS * bounds.item) as u64;
        if cost > self.budget {
            return false;
        }
        self.budget -= cost;
        true
    }
}

/// Whether a record carries entries of clients. Trims, snapshot points and configurations are needed on a full disk, too.
fn has_entries(record: &SlotRecord) -> bool {
    match Value::decode(record.value.clone()) {
        Ok(Value::Batch { commands, .. }) => {
            commands.iter().any(|command| command.operation.as_append().is_some())
        }
        // The acceptor decides about a value that cannot be decoded.
        Ok(_) | Err(_) => false,
    }
}

impl Node {
    /// Why this member's clients must not append now; `None` if they may. The driver checks it before it passes an
    /// append on.
    pub fn disk_full(&self) -> Option<DiskFull> {
        let space = &self.shared.space;
        if space.level >= SpaceLevel::Full {
            return Some(DiskFull::Own);
        }
        let leader = self.election.leader?.member;
        if space.quorum_full {
            return Some(DiskFull::Quorum);
        }
        space.full_peers.contains(&leader).then_some(DiskFull::Leader)
    }

    /// Whether this member's disk is full while the leader and a quorum have space, so that other members accept appends.
    pub fn is_full_alone(&self) -> bool {
        let space = &self.shared.space;
        let has_space = |leader: MemberId| leader != self.shared.me && !space.full_peers.contains(&leader);
        space.level >= SpaceLevel::Full
            && !space.quorum_full
            && self.election.leader.is_some_and(|leader| has_space(leader.member))
    }

    /// Whether this member drops entries for lack of space. A proposer needs every value.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.shared.space.level == SpaceLevel::Spent && self.proposer.is_none()
    }

    /// Whether this member votes for a proposal, as far as its window and its free space decide. `chosen` is the end of
    /// the leader's chosen prefix.
    ///
    /// A member that is out of space votes for entries only if the quorum needs it. Then it also votes beyond
    /// its window, since it has no space to catch up; its free space bounds the number of such votes.
    pub(crate) fn has_space_for_vote(&mut self, now: Instant, record: &SlotRecord, chosen: Slot) -> bool {
        let in_window = record.slot <= self.shared.chosen_through.plus(self.shared.accept_window());
        if !self.is_out_of_space() {
            return in_window || self.records.has_room_for(record, &self.shared.bounds);
        }
        // A repeated vote takes no space, and a slot without entries may be the one that frees some.
        if self.records.has_vote_for(record) || (in_window && !has_entries(record)) {
            return true;
        }
        let timeout = self.shared.settings().timeout;
        let space = &mut self.shared.space;
        // The leader cannot see every reason why a voter does not vote. So a
        // proposal that is not chosen within an election timeout also shows that this member is needed.
        let (oldest_dropped, since) = match space.dropped {
            Some((slot, since)) if slot > chosen => (slot.min(record.slot), since),
            _ => (record.slot, now),
        };
        space.dropped = Some((oldest_dropped, since));
        let is_overdue = now.since(since) >= timeout;
        inject!(AbsentVoterHasSpace, is_overdue = false);
        space.quorum_full || is_overdue
    }

    /// Whether this member stores a learnt record, as far as its free space decides. A member that is out of
    /// space closes a small gap if the others need it: so it applies trims and takes snapshots, and can lead.
    pub(crate) fn has_space_to_learn(&mut self, record: &SlotRecord) -> bool {
        if !self.is_out_of_space() || !has_entries(record) {
            return true;
        }
        let needed = self.shared.space.quorum_full || self.election.leader.is_none();
        needed && self.shared.space.try_consume_budget(record, &self.shared.bounds)
    }

    /// A peer's log begins after `through`, so a trim to that snapshot point is chosen. A member that is out
    /// of space carries it out at once: it has no space for the entries that precede the trim in the log.
    pub(crate) fn note_peer_trimmed(&mut self, through: Slot) {
        inject!(SpentMemberIgnoresTrims, return);
        if !self.is_out_of_space() {
            return;
        }
        let point = self.shared.state().trimming().point_at(through);
        if let Some(point) = point {
            self.snapshots.trim(&mut self.shared, point);
        }
    }

    /// Decides at a leader, once per heartbeat interval, whether a quorum has space and whether another member should lead.
    pub(crate) fn check_space(&mut self, now: Instant) {
        let quorum_full = self.quorum_needs_full_disks(now);
        if core::mem::replace(&mut self.shared.space.quorum_full, quorum_full) != quorum_full {
            let event = if quorum_full { SpaceEvent::QuorumFull } else { SpaceEvent::QuorumHasSpace };
            self.shared.emit_notice(Notice::Space(event));
        }
        if self.shared.space.level >= SpaceLevel::Full && !quorum_full {
            self.transfer_from_full_disk(now);
        }
    }

    /// Whether a quorum is up only if voters with full disks are counted.
    fn quorum_needs_full_disks(&self, now: Instant) -> bool {
        let (shared, space) = (&self.shared, &self.shared.space);
        let Some(proposer) = &self.proposer else { return false };
        let mut full: BTreeSet<MemberId> = space.full_peers.clone();
        if space.level >= SpaceLevel::Full {
            full.insert(shared.me);
        }
        if full.is_empty() {
            return false;
        }
        let timeout = shared.settings().timeout;
        // A new leader does not know yet who keeps up.
        let is_new = now.since(proposer.since) < timeout + 2 * shared.latency.commit;
        let is_up = |member: &MemberId| {
            inject!(AbsentVoterHasSpace, return true);
            if *member == shared.me {
                return true;
            }
            let keeps_up = proposer
                .progress
                .get(member)
                .is_some_and(|peer| peer.caught_up && peer.responded_within(now, timeout));
            shared.connected.contains(member) && (is_new || keeps_up)
        };
        shared.state().configurations().from(shared.chosen_through.next()).any(|configuration| {
            let mut up: BTreeSet<MemberId> =
                configuration.voters().filter(|voter| !full.contains(voter) && is_up(voter)).collect();
            let has_space = configuration.has_quorum(&up);
            // If the full disks do not complete a quorum either, the log lacks members and not space.
            up.extend(&full);
            !has_space && configuration.has_quorum(&up)
        })
    }

    /// Transfers leadership to a voter that has space and keeps up; after a failed attempt, to another one if there is one.
    fn transfer_from_full_disk(&mut self, now: Instant) {
        let Some(proposer) = self.serving_proposer() else { return };
        let space = &self.shared.space;
        let interval = self.shared.settings().timeout * TRANSFER_INTERVAL;
        if self.is_transferring() || space.transfer.is_some_and(|(at, _)| now.since(at) < interval) {
            return;
        }
        let can_lead =
            |member: MemberId| !space.full_peers.contains(&member) && proposer.is_caught_up(member);
        let last = space.transfer.map(|(_, to)| to);
        let other = self.best_successor(|member| can_lead(member) && Some(member) != last);
        let Some(to) = other.or_else(|| self.best_successor(can_lead)) else { return };
        self.shared.space.transfer = Some((now, to));
        self.shared.emit_notice(Notice::Space(SpaceEvent::Transfer(to)));
        self.begin_leader_transfer(now, Some(to), None);
    }
}
