//! Retention: what the leader may trim, and when it proposes marks and trims (docs: protocol.md, "Snapshots,
//! checkpoints, trim").

use super::Node;
use super::heartbeat::PeerProgress;
use super::proposer::Proposer;
use super::shared::Shared;
use crate::settings::Retention;
use crate::system::{Mark, SystemState};
use crate::types::{Instant, MemberId, Slot};
use crate::value::{Fields, Value};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

/// Number of marks over the retained entries or bytes, approximately.
const PARTS: u64 = 8;
/// Number of marks over the whole log, approximately, if there is no retention or one that is larger than the
/// disk. With them, a lower retention can free space at once.
const PARTS_OF_ALL: u64 = 3;
/// Minimum distance between such marks, in bytes as [`weight`] counts them.
const LEAST_APART: u64 = 64 << 20;
/// On a small volume that distance is one part in this many of its size.
const VOLUME_PARTS: u64 = 16;
/// Approximate size that a slot adds to the log beside its entries, in bytes.
const SLOT_BYTES: u64 = 128;
/// Approximate size that an entry adds to the log beside its payload, in bytes.
const ENTRY_BYTES: u64 = 32;
/// Number of marks, and of empty batches in an idle log, over a retention by age. So an entry is deleted at
/// the latest when it is three such parts older than the retention.
const AGE_PARTS: u32 = 8;
/// Minimum time between two such batches.
const LEAST_PAUSE: Duration = Duration::from_secs(1);
/// A member that catches up delays the trim until the log holds this many times its retention.
const TIMEOUT: u64 = 2;

/// What a leader proposes for retention, one entry at a time: a mark, a trim, or an empty batch.
#[derive(Debug, Default)]
pub(super) struct Housekeeping {
    /// Waits to be proposed.
    due: Option<Value>,
    /// The slot of the last entry. Until it is applied, the next one cannot be determined.
    last: Slot,
}

impl Housekeeping {
    /// Takes the entry that waits, which may no longer be due: see [`Holders::still_allow`].
    pub(super) fn take(&mut self) -> Option<Value> {
        self.due.take()
    }

    pub(super) fn note_proposed(&mut self, slot: Slot) {
        self.last = slot;
    }
}

/// What a leader knows about the members' progress when it decides on a trim.
pub(super) struct Holders<'a> {
    pub(super) progress: &'a BTreeMap<MemberId, PeerProgress>,
    /// The newest mark whose snapshot is on this member's own disk.
    pub(super) own_snapshot: Slot,
}

impl Holders<'_> {
    /// The latest mark to which the log may be trimmed, considering retention, the slowest consumer, durable
    /// snapshots on a quorum, and members that are catching up.
    fn due_trim(&self, shared: &Shared) -> Option<Mark> {
        let system = shared.state();
        let beyond = |mark: &&Mark| is_beyond(system, mark, 1);
        let limit = system.trim_limit();
        let consumed = |mark: &&Mark| limit >= mark.index || mutant!(TrimPastConsumer);
        let mut marks = system.marks.iter().filter(beyond).filter(consumed);
        marks
            .rfind(|mark| self.is_held_by_a_quorum(shared, mark.slot) && !self.is_pinned(shared, mark))
            .copied()
    }

    /// Whether a mark or trim is still due when it is proposed. A lagging member may have reported since it
    /// was decided.
    pub(super) fn still_allow(&self, shared: &Shared, value: &Value) -> bool {
        match value {
            Value::Trim { through } => self.due_trim(shared).is_some_and(|mark| mark.slot >= *through),
            _ => true,
        }
    }

    /// Whether a quorum of the newest configuration has a snapshot at or after `slot` on disk.
    fn is_held_by_a_quorum(&self, shared: &Shared, slot: Slot) -> bool {
        let mut holding: BTreeSet<MemberId> =
            self.progress.iter().filter(|(_, p)| p.snapshot_through >= slot).map(|(m, _)| *m).collect();
        if self.own_snapshot >= slot {
            holding.insert(shared.me);
        }
        shared.state().configurations.latest().has_quorum(&holding)
    }

    /// Whether a connected member still needs slots up to `mark` to catch up. This delays the trim, within
    /// bounds.
    fn is_pinned(&self, shared: &Shared, mark: &Mark) -> bool {
        if mutant!(TrimDuringTransfer) || is_beyond(shared.state(), mark, TIMEOUT) {
            return false;
        }
        let members = shared.state().configurations.latest().members.keys();
        members.filter(|m| **m != shared.me && shared.connected.contains(m)).any(|member| {
            let progress = self.progress.get(member);
            progress.is_some_and(|p| p.chosen_through < mark.slot)
        })
    }
}

/// Approximate size of the log after a mark, in bytes.
fn weight(system: &SystemState, mark: &Mark) -> u64 {
    let entries = system.last_index.0 - mark.index.0;
    let slots = system.applied.0 - mark.slot.0;
    system.payload_bytes - mark.payload_bytes + entries * ENTRY_BYTES + slots * SLOT_BYTES
}

/// Whether the log after `mark` exceeds `times` its retention.
fn is_beyond(system: &SystemState, mark: &Mark, times: u64) -> bool {
    let Retention { entries, bytes, age } = system.settings.retention;
    let times_age = u32::try_from(times).unwrap_or(u32::MAX);
    entries.is_some_and(|n| system.last_index.0 - mark.index.0 >= n.saturating_mul(times))
        || bytes.is_some_and(|n| system.payload_bytes - mark.payload_bytes >= n.saturating_mul(times))
        || age.is_some_and(|n: Duration| {
            system.log_time.saturating_sub(mark.log_time) >= n.saturating_mul(times_age)
        })
}

/// Whether a mark is due. `volume` is the size of the leader's volume in bytes, or 0 if that is unknown.
///
/// Marks by retention stop at half of the limit, if the trim is held back. The other half is for marks by size: each is half
/// as far again from the start of the log as the one before, so they last until the log is far larger than its volume
/// (docs: decisions/0108).
fn is_mark_due(system: &SystemState, volume: u64) -> bool {
    let many = system.marks.len() >= crate::limits::MARKS / 2;
    if system.marks.len() >= crate::limits::MARKS || many && mutant!(MarksUsedUp) {
        return false;
    }
    let last = system.marks.last().copied().unwrap_or(system.trim);
    let least = if volume == 0 { LEAST_APART } else { LEAST_APART.min(volume / VOLUME_PARTS) };
    if weight(system, &last) >= least.max(weight(system, &system.trim) / PARTS_OF_ALL) {
        return true;
    }
    if many || system.last_index == last.index {
        return false;
    }
    let Retention { entries, bytes, age } = system.settings.retention;
    entries.is_some_and(|n| system.last_index.0 - last.index.0 >= (n / PARTS).max(1))
        || bytes.is_some_and(|n| system.payload_bytes - last.payload_bytes >= (n / PARTS).max(1))
        || age.is_some_and(|n| system.log_time.saturating_sub(last.log_time) >= n / AGE_PARTS)
}

impl Proposer {
    /// The time by which the next batch advances log time: that since the last one. A leader that saw no earlier leader's
    /// batch applied adds nothing, since no clock measured the time before it.
    ///
    /// Where a consumer may expire, a log that is led has a batch for each part of the expiry. More time than that was an outage,
    /// in which the consumer's owner could not move it (docs: decisions/0041).
    pub(super) fn advance(&mut self, now: Instant, system: &SystemState) -> Duration {
        let passed = self.stamped.replace(now).map_or(Duration::ZERO, |stamped| now.since(stamped));
        let expiry = system.consumer_expiry.values().map(|(expiry, _)| *expiry).min();
        expiry.map_or(passed, |expiry| passed.min(2 * (expiry / AGE_PARTS).max(LEAST_PAUSE)))
    }

    /// Returns an empty batch if one is due. Log time advances only with batches, so an idle log needs one
    /// now and then if entries are retained by age, as long as there are any to delete, or if a consumer
    /// expires.
    fn due_stamp(&mut self, now: Instant, system: &SystemState) -> Option<Value> {
        let age = system.settings.retention.age.filter(|_| system.last_index != system.trim.index);
        let expiry = system.consumer_expiry.values().map(|(expiry, _)| *expiry).min();
        let span = age.into_iter().chain(expiry).min()?;
        let pause = (span / AGE_PARTS).max(LEAST_PAUSE);
        if !self.queue.is_empty() || self.stamped.is_some_and(|stamped| now.since(stamped) < pause) {
            return None;
        }
        let advance = self.advance(now, system);
        Some(Value::Batch { ballot: self.ballot, advance, fields: Fields::NONE, calls: Vec::new() })
    }
}

impl Node {
    /// Decides once per heartbeat interval whether a mark or trim is due, one at a time. It is proposed in
    /// one of the next slots, even if the window is never empty.
    pub(super) fn beat_retention(&mut self, now: Instant) {
        let Some(proposer) = self.proposer.as_mut().filter(|p| p.is_serving()) else { return };
        if proposer.housekeeping.due.is_some() || self.shared.chosen_through < proposer.housekeeping.last {
            return;
        }
        let system = self.shared.state();
        let holders =
            Holders { progress: &proposer.progress, own_snapshot: self.snapshots.durable_through() };
        let due = holders.due_trim(&self.shared).map(|mark| Value::Trim { through: mark.slot });
        let due = due.or_else(|| is_mark_due(system, self.shared.space.size).then_some(Value::Mark));
        proposer.housekeeping.due = due.or_else(|| proposer.due_stamp(now, system));
    }
}
