//! Retention: what the leader may trim, and when it proposes snapshot points and trims (docs: design/protocol.md, "Snapshots,
//! checkpoints, trim").

use super::Proposer;
use super::heartbeat::PeerProgress;
use crate::log::{Operation, SnapshotPoint, SystemState, Value};
use crate::node::Node;
use crate::node::shared::Shared;
use crate::types::{Ballot, Instant, MemberId, Slot};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

/// A member that catches up delays the trim until the log holds this many times its retention, or the distance
/// between seals.
const MAX_RETENTION_FACTOR: u32 = 2;

/// What a leader proposes for retention, one entry at a time: a snapshot point, a trim, or an empty batch.
#[derive(Debug, Default)]
pub(crate) struct Housekeeping {
    /// Waits to be proposed.
    due: Option<Value>,
    /// The slot of the last entry. Until it is applied, the next one cannot be determined.
    last: Slot,
    /// Whether the due clock had priority at the last turn.
    was_clock: bool,
    /// The entries of [`Node::skip_log_time`] that wait to be proposed.
    skips: VecDeque<Value>,
}

impl Housekeeping {
    /// Takes the entry that waits, which may no longer be due: see [`TrimContext::is_still_due`].
    pub(crate) fn take(&mut self) -> Option<Value> {
        self.due.take().or_else(|| self.skips.pop_front())
    }

    pub(crate) fn note_proposed(&mut self, slot: Slot) {
        self.last = slot;
    }
}

/// What a leader knows about the members' progress when it decides on a trim.
pub(crate) struct TrimContext<'a> {
    pub(crate) progress: &'a BTreeMap<MemberId, PeerProgress>,
    /// The newest snapshot point whose snapshot is on this member's own disk.
    pub(crate) own_snapshot: Slot,
}

impl TrimContext<'_> {
    /// The latest snapshot point to which the log may be trimmed: the state no longer needs its slots, a quorum has its
    /// snapshot, and no member is catching up from before it.
    fn due_trim(&self, shared: &Shared) -> Option<SnapshotPoint> {
        let system = shared.state();
        system.trimming().points.iter().copied().rfind(|point| {
            system.is_trim_due(point)
                && self.has_snapshot_on_quorum(shared, point.slot)
                && !self.is_needed_for_catch_up(shared, point)
        })
    }

    /// The trim or snapshot point that is due. A trim comes first, because it frees space.
    fn due_value(&self, shared: &Shared, ballot: Ballot) -> Option<Value> {
        if let Some(forced) = due_forced_trim(shared, ballot) {
            return Some(forced);
        }
        if let Some(point) = self.due_trim(shared) {
            return Some(Value::Trim { through: point.slot });
        }
        shared.state().is_snapshot_point_due(shared.space.size).then_some(Value::SnapshotPoint)
    }

    /// Whether a snapshot point or trim is still due when it is proposed. A lagging member may have reported since it
    /// was decided.
    pub(crate) fn is_still_due(&self, shared: &Shared, value: &Value) -> bool {
        match value {
            Value::Trim { through } => self.due_trim(shared).is_some_and(|point| point.slot >= *through),
            _ => true,
        }
    }

    /// Whether a quorum of the newest configuration has a snapshot at or after `slot` on disk.
    fn has_snapshot_on_quorum(&self, shared: &Shared, slot: Slot) -> bool {
        let mut holding = BTreeSet::new();
        for (member, peer) in self.progress {
            if peer.snapshot_through >= slot {
                holding.insert(*member);
            }
        }
        if self.own_snapshot >= slot {
            holding.insert(shared.me);
        }
        shared.state().configurations().latest().has_quorum(&holding)
    }

    /// Whether a connected member still needs slots up to `point` to catch up. This delays the trim, within
    /// bounds.
    fn is_needed_for_catch_up(&self, shared: &Shared, point: &SnapshotPoint) -> bool {
        let system = shared.state();
        let longest = system.seal_distance(shared.space.size) * u64::from(MAX_RETENTION_FACTOR);
        let is_long_sealed =
            point.slot <= system.history().sealed_point.slot && system.bytes_after(point) >= longest;
        inject!(TrimDuringTransfer, return false);
        // One slow member must not fill the disks of the others. Beyond these bounds it needs a snapshot.
        if is_long_sealed || system.exceeds_retention(point, MAX_RETENTION_FACTOR) {
            return false;
        }
        system.configurations().latest().members.keys().any(|member| {
            let is_connected_peer = *member != shared.me && shared.connected.contains(member);
            is_connected_peer
                && self.progress.get(member).is_some_and(|peer| peer.chosen_through < point.slot)
        })
    }
}

/// The batch that tells the state where the log begins, if a recovery or restore began it at a snapshot to which it was not
/// trimmed yet. In any other log, a serving leader has applied every trim.
fn due_forced_trim(shared: &Shared, ballot: Ballot) -> Option<Value> {
    let system = shared.state();
    let point = system.trimming().point_at(shared.trim_through)?;
    Some(Value::internal_batch(ballot, [Operation::ForceTrim(point.slot)]))
}

impl Proposer {
    /// The time by which the next batch advances log time: that since the last one. A leader that saw no earlier leader's
    /// batch applied counts from its own start, since no clock measured the time before it.
    pub(crate) fn log_time_advance(&self, now: Instant, system: &SystemState) -> Duration {
        let passed = self.last_batch_at.map_or(Duration::ZERO, |last_batch_at| now.since(last_batch_at));
        system.limit_time_advance(passed)
    }

    /// Returns an empty batch if one is due: log time advances only with batches.
    fn take_due_empty_batch(&mut self, now: Instant, system: &SystemState) -> Option<Value> {
        let pause = system.longest_pause()?;
        let has_recent_batch = self.last_batch_at.is_some_and(|formed| now.since(formed) < pause);
        // A waiting command will advance log time with its own batch.
        if has_recent_batch || !self.queue.is_empty() {
            return None;
        }
        let advance = self.log_time_advance(now, system);
        self.last_batch_at = Some(now);
        Some(Value::Batch { ballot: self.ballot, advance, time: None, commands: Vec::new() })
    }
}

impl Node {
    /// Proposes a batch that advances log time by `advance`, if this member leads. Only a dev cluster may call it: clients'
    /// leases end early (docs: design/state.md, "Time in a dev cluster").
    pub fn skip_log_time(&mut self, advance: Duration) {
        let Some(proposer) = &mut self.proposer else { return };
        if !proposer.is_serving() {
            return;
        }
        let system = self.shared.state();
        let (points, skips) = (&system.trimming().points, &mut proposer.housekeeping.skips);
        // An entry is as old as the next snapshot point.
        let last_point = points.last().unwrap_or(&system.trimming().base);
        let has_room = points.len() + skips.len() < crate::log::limits::SNAPSHOT_POINTS / 2;
        if system.last_index() > last_point.index && has_room {
            skips.push_back(Value::SnapshotPoint);
        }
        skips.push_back(Value::Batch { ballot: proposer.ballot, advance, time: None, commands: Vec::new() });
    }

    /// Decides once per heartbeat interval whether a snapshot point or trim is due, one at a time. It is proposed in
    /// one of the next slots, even if the window is never empty.
    pub(crate) fn handle_retention_timeout(&mut self, now: Instant) {
        let clock = self.due_clock_batch(now);
        let Some(proposer) = &mut self.proposer else { return };
        if !proposer.is_serving() {
            return;
        }
        if proposer.housekeeping.due.is_some() || self.shared.chosen_through < proposer.housekeeping.last {
            return;
        }
        let system = self.shared.state();
        let context =
            TrimContext { progress: &proposer.progress, own_snapshot: self.snapshots.durable_through() };
        let retention = context.due_value(&self.shared, proposer.ballot);
        // The due clock goes first at every other turn, so that nothing starves.
        let is_clocks_turn = clock.is_some() && !proposer.housekeeping.was_clock;
        proposer.housekeeping.was_clock = is_clocks_turn;
        proposer.housekeeping.due = if is_clocks_turn {
            clock
        } else if retention.is_some() {
            retention
        } else {
            proposer.take_due_empty_batch(now, system).or(clock)
        };
    }
}
