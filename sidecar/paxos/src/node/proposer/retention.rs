//! Retention: what the leader may trim, and when it proposes snapshot points and trims (docs: protocol.md, "Snapshots,
//! checkpoints, trim").

use super::Proposer;
use super::heartbeat::PeerProgress;
use crate::node::Node;
use crate::node::shared::Shared;
use crate::types::{Ballot, Instant, MemberId, Slot};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;
use synod_log::settings::Retention;
use synod_log::state_machine::{SnapshotPoint, SystemState};
use synod_log::value::{Fields, Operation, Value};

/// Number of snapshot points over the retained entries or bytes, approximately.
const POINTS_PER_RETENTION: u64 = 8;
/// Number of snapshot points over the whole log, approximately, while its trim is held back.
const POINTS_PER_WHOLE_LOG: u64 = 3;
/// Minimum distance between points without entries between them, in bytes. A point and its trim take space themselves, and
/// must not make the next point due.
const MIN_EMPTY_DISTANCE_BYTES: u64 = 64 << 10;
/// Number of snapshot points, and of empty batches in an idle log, over a retention by age. So an entry is deleted at
/// the latest when it is three such parts older than the retention.
const POINTS_PER_MAX_AGE: u32 = 8;
/// Minimum time between two such batches.
const MIN_BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time between them. A new leader may be unable to count the time since the last batch, so this bounds what a
/// change of the leader loses.
const MAX_BATCH_INTERVAL: Duration = Duration::from_secs(60);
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
    /// The latest snapshot point to which the log may be trimmed, considering history, retention, the slowest consumer, the
    /// archive, durable snapshots on a quorum, and members that are catching up.
    fn due_trim(&self, shared: &Shared) -> Option<SnapshotPoint> {
        let system = shared.state();
        let is_unneeded = |point: &&SnapshotPoint| {
            (point.slot <= system.history.sealed_point.slot || system.exceeds_retention(point, 1))
                && system.may_trim(point)
        };
        let archived = |point: &&SnapshotPoint| !system.is_held(point.slot);
        let mut snapshot_points = system.trimming.points.iter().filter(is_unneeded).filter(archived);
        snapshot_points
            .rfind(|point| {
                self.has_snapshot_on_quorum(shared, point.slot) && !self.is_needed_for_catch_up(shared, point)
            })
            .copied()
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
        let mut holding: BTreeSet<MemberId> =
            self.progress.iter().filter(|(_, p)| p.snapshot_through >= slot).map(|(m, _)| *m).collect();
        if self.own_snapshot >= slot {
            holding.insert(shared.me);
        }
        shared.state().configurations.latest().has_quorum(&holding)
    }

    /// Whether a connected member still needs slots up to `point` to catch up. This delays the trim, within
    /// bounds.
    fn is_needed_for_catch_up(&self, shared: &Shared, point: &SnapshotPoint) -> bool {
        let system = shared.state();
        let longest = system.seal_distance(shared.space.size) * u64::from(MAX_RETENTION_FACTOR);
        let is_long_sealed =
            point.slot <= system.history.sealed_point.slot && log_bytes_after(system, point) >= longest;
        if mutant!(TrimDuringTransfer)
            || is_long_sealed
            || system.exceeds_retention(point, MAX_RETENTION_FACTOR)
        {
            return false;
        }
        let members = shared.state().configurations.latest().members.keys();
        members.filter(|m| **m != shared.me && shared.connected.contains(m)).any(|member| {
            let progress = self.progress.get(member);
            progress.is_some_and(|p| p.chosen_through < point.slot)
        })
    }
}

/// Approximate size of the log after a snapshot point, in bytes.
fn log_bytes_after(system: &SystemState, point: &SnapshotPoint) -> u64 {
    system.stored_bytes - point.stored_bytes
}

/// Whether a snapshot point is due. `volume` is the size of the leader's volume in bytes, or 0 if that is unknown.
///
/// Snapshot points by retention stop at half of the limit, if the trim is held back. The other half is for points by
/// size: each is half as far again from the start of the log as the one before, so they last until the log is far
/// larger than its volume (docs: decisions/0108).
fn is_snapshot_point_due(system: &SystemState, volume: u64) -> bool {
    let many = system.trimming.points.len() >= synod_log::limits::SNAPSHOT_POINTS / 2;
    if system.trimming.points.len() >= synod_log::limits::SNAPSHOT_POINTS
        || many && mutant!(SnapshotPointsUsedUp)
    {
        return false;
    }
    let last = system.trimming.points.last().copied().unwrap_or(system.trimming.base);
    let distance = log_bytes_after(system, &last);
    let is_empty = system.last_index == last.index && distance < MIN_EMPTY_DISTANCE_BYTES;
    let by_size =
        if many { log_bytes_after(system, &system.trimming.base) / POINTS_PER_WHOLE_LOG } else { 0 };
    let seal_distance = system.seal_distance(volume);
    let is_small_volume = seal_distance < system.settings.seal_bytes;
    if (is_small_volume || !is_empty) && distance >= seal_distance.max(by_size)
        || !many && system.does_history_need_point(&last)
    {
        return true;
    }
    if many || is_empty {
        return false;
    }
    let Retention { entries, bytes, age } = system.settings.retention;
    entries.is_some_and(|n| system.last_index.0 - last.index.0 >= (n / POINTS_PER_RETENTION).max(1))
        || bytes.is_some_and(|n| distance >= (n / POINTS_PER_RETENTION).max(1))
        || age.is_some_and(|n| system.log_time.saturating_sub(last.log_time) >= n / POINTS_PER_MAX_AGE)
}

/// How long the log may be without a batch, if anything waits for log time: entries that are retained by age, a consumer
/// or session that expires, keys in their deduplication window, a lock, or a job's lease or delay (docs: settings.md, "Log time").
fn longest_pause(system: &SystemState) -> Option<Duration> {
    // Log time stands still, so no batch would end the wait.
    if system.is_demoted() {
        return None;
    }
    let age = system.settings.retention.age.filter(|_| system.last_index != system.history.manifest.floor());
    let keys = Some(system.settings.deduplication_window)
        .filter(|window| system.keys.has_recent(system.log_time, *window));
    let sessions = (system.sessions.open_session_count() > 0).then_some(system.settings.limits.session_idle);
    let due = system.queues.next_due().into_iter().chain(system.locks.next_expiry()).min();
    let job = due.map(|due| due.saturating_sub(system.log_time));
    let span = [
        age,
        system.consumers.shortest_expiry(),
        system.hold_timer(),
        system.history_timer(),
        keys,
        sessions,
        job,
    ]
    .into_iter()
    .flatten()
    .min();
    let periodic = span.map(|span| (span / POINTS_PER_MAX_AGE).clamp(MIN_BATCH_INTERVAL, MAX_BATCH_INTERVAL));
    periodic.into_iter().chain(job).min()
}

/// The batch that tells the state where the log begins, if a recovery or restore began it at a snapshot to which it was not
/// trimmed yet. In any other log, a serving leader has applied every trim.
fn due_forced_trim(shared: &Shared, ballot: Ballot) -> Option<Value> {
    let system = shared.state();
    let point = system.trimming.point_at(shared.trim_through)?;
    Some(Value::internal_batch(ballot, [Operation::ForceTrim(point.slot)]))
}

impl Proposer {
    /// The time by which the next batch advances log time: that since the last one. A leader that saw no earlier leader's
    /// batch applied counts from its own start, since no clock measured the time before it.
    ///
    /// Where a consumer may expire, a log with a leader has a batch for each part of the expiry. More time than that
    /// was an outage, in which the consumer's owner could not move it (docs: decisions/0041).
    pub(crate) fn advance_log_time(&mut self, now: Instant, system: &SystemState) -> Duration {
        let passed =
            self.last_batch_at.replace(now).map_or(Duration::ZERO, |last_batch_at| now.since(last_batch_at));
        let expiry = system.consumers.shortest_expiry();
        expiry.map_or(passed, |expiry| passed.min(2 * (expiry / POINTS_PER_MAX_AGE).max(MIN_BATCH_INTERVAL)))
    }

    /// Returns an empty batch if one is due: log time advances only with batches.
    fn take_due_empty_batch(&mut self, now: Instant, system: &SystemState) -> Option<Value> {
        let pause = longest_pause(system)?;
        if !self.queue.is_empty()
            || self.last_batch_at.is_some_and(|last_batch_at| now.since(last_batch_at) < pause)
        {
            return None;
        }
        let advance = self.advance_log_time(now, system);
        Some(Value::Batch { ballot: self.ballot, advance, fields: Fields::NONE, commands: Vec::new() })
    }
}

impl Node {
    /// Proposes a batch that advances log time by `advance`, if this member leads. Only a dev cluster may call it: leases and
    /// locks end early (docs: decisions/0175).
    pub fn skip_log_time(&mut self, advance: Duration) {
        let Some(proposer) = self.proposer.as_mut().filter(|p| p.is_serving()) else { return };
        let system = self.shared.state();
        let (points, skips) = (&system.trimming.points, &mut proposer.housekeeping.skips);
        // An entry is as old as the next snapshot point.
        if system.last_index > points.last().unwrap_or(&system.trimming.base).index
            && points.len() + skips.len() < synod_log::limits::SNAPSHOT_POINTS / 2
        {
            skips.push_back(Value::SnapshotPoint);
        }
        skips.push_back(Value::Batch {
            ballot: proposer.ballot,
            advance,
            fields: Fields::NONE,
            commands: Vec::new(),
        });
    }

    /// Decides once per heartbeat interval whether a snapshot point or trim is due, one at a time. It is proposed in
    /// one of the next slots, even if the window is never empty.
    pub(crate) fn tick_retention(&mut self, now: Instant) {
        let clock = self.due_clock_batch(now);
        let Some(proposer) = self.proposer.as_mut().filter(|p| p.is_serving()) else { return };
        if proposer.housekeeping.due.is_some() || self.shared.chosen_through < proposer.housekeeping.last {
            return;
        }
        let system = self.shared.state();
        let context =
            TrimContext { progress: &proposer.progress, own_snapshot: self.snapshots.durable_through() };
        let due = due_forced_trim(&self.shared, proposer.ballot);
        let due =
            due.or_else(|| context.due_trim(&self.shared).map(|point| Value::Trim { through: point.slot }));
        let due = due.or_else(|| {
            is_snapshot_point_due(system, self.shared.space.size).then_some(Value::SnapshotPoint)
        });
        // The due clock goes first at every other turn, so that nothing starves.
        let urgent = clock.clone().filter(|_| !proposer.housekeeping.was_clock);
        proposer.housekeeping.was_clock = urgent.is_some();
        proposer.housekeeping.due =
            urgent.or(due).or_else(|| proposer.take_due_empty_batch(now, system)).or(clock);
    }
}
