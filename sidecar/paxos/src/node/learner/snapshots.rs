//! Snapshots: taken at snapshot points, fetched by a member that is behind the trim, installed in one step (docs:
//! design/protocol.md, "Snapshots, checkpoints, trim").
//!
//! All members take snapshots at the same slots, so a snapshot has the same bytes everywhere and an
//! interrupted fetch may continue from another member. A member serves the snapshot that its log begins with,
//! so the receiver can then learn every slot that is not trimmed.

use super::catch_up_rate::RateLimiter;
use super::window::{CatchUpRequest, ReceiveWindow};
use crate::io::{Notice, Output};
use crate::log::{DecodeError, SnapshotPoint, SystemState, limits};
use crate::messages::{SnapshotChunk, SnapshotRequest, Window};
use crate::node::Node;
use crate::node::shared::Shared;
use crate::storage::{Gated, Write};
use crate::types::{Instant, MemberId, Slot};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

/// Number of heartbeat intervals after which an unused snapshot is dropped from memory.
const CACHE_IDLE_HEARTBEATS: u32 = 20;
/// How often each peer is asked for a damaged snapshot.
const REPAIR_ROUNDS: usize = 3;

/// The snapshots of this disk, and the one that is being fetched. However many there are, at most one is kept
/// in memory, while it is served (docs: reference/reliability.md, "Bounds").
#[derive(Debug, Default, Clone)]
pub(crate) struct Snapshots {
    /// Snapshots that are on disk or being written, with their digests if known.
    held: BTreeMap<Slot, Option<u128>>,
    /// The newest snapshot that is on disk.
    durable: Slot,
    loaded: Option<CachedSnapshot>,
    /// The snapshot that is being read from disk, and the offset that each waiting member asked for.
    reading: Option<(Slot, BTreeMap<MemberId, u64>)>,
    repair: Option<Repair>,
    fetch: Option<Fetch>,
    window: ReceiveWindow,
}

/// The snapshot in memory.
#[derive(Debug, Clone)]
struct CachedSnapshot {
    slot: Slot,
    digest: u128,
    state: Bytes,
    idle: u32,
}

/// A damaged snapshot that is being fetched from a peer, since all members have the same bytes for the same
/// slot.
#[derive(Debug, Clone)]
struct Repair {
    slot: Slot,
    bytes: Vec<u8>,
    requested_at: Instant,
    /// Number of requests since the last received part.
    tries: usize,
    /// Number of complete copies that were not the right bytes.
    bad_copies: usize,
}

/// The consecutive parts of one snapshot from its first byte on. All but the last are on disk or being
/// written.
#[derive(Debug, Clone)]
struct Fetch {
    parts: Vec<SnapshotChunk>,
    /// When the next part was requested, and since when no part arrived; both since this start.
    requested_at: Option<Instant>,
    since: Option<Instant>,
}

impl Fetch {
    fn slot(&self) -> Slot {
        self.parts.last().map_or(Slot(0), |part| part.slot)
    }

    /// Whether a part belongs to the same snapshot.
    fn is_same_snapshot(&self, part: &SnapshotChunk) -> bool {
        self.parts.last().is_some_and(|last| part.is_same_snapshot(last))
    }

    /// The offset of the next part.
    fn end(&self) -> u64 {
        self.parts.last().map_or(0, SnapshotChunk::end)
    }

    fn bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(usize::try_from(self.end()).unwrap_or(0));
        self.parts.iter().for_each(|part| bytes.extend_from_slice(&part.bytes));
        bytes.into()
    }
}

impl Snapshots {
    /// Takes the contents of a disk: its snapshots, and the parts of one that was being fetched.
    pub(crate) fn new(held: BTreeMap<Slot, Bytes>, parts: Vec<SnapshotChunk>) -> Snapshots {
        let durable = held.last_key_value().map_or(Slot(0), |(slot, _)| *slot);
        let fetch = (!parts.is_empty()).then_some(Fetch { parts, requested_at: None, since: None });
        // A snapshot without bytes is only listed: it was not read.
        let digest = |state: Bytes| (!state.is_empty()).then(|| xxh3_128(&state));
        let held = held.into_iter().map(|(slot, state)| (slot, digest(state))).collect();
        Snapshots { held, durable, fetch, ..Snapshots::default() }
    }

    /// Bytes of the snapshots in memory, without the one that is being fetched.
    pub(crate) fn bytes(&self) -> usize {
        let loaded = self.loaded.as_ref().map_or(0, |loaded| loaded.state.len());
        loaded + self.repair.as_ref().map_or(0, |repair| repair.bytes.len())
    }

    pub(crate) fn durable_through(&self) -> Slot {
        self.durable
    }

    /// Writes a snapshot of the system state at a snapshot point that was just applied.
    pub(crate) fn take(&mut self, shared: &mut Shared, slot: Slot) {
        debug_assert_eq!(slot, shared.chosen_through, "the state is that of the snapshot point");
        let Some(system) = &shared.system else { return };
        let state = system.encode();
        let digest = Some(xxh3_128(&state));
        if self.held.get(&slot) == Some(&digest) {
            // The snapshot point is applied again after a start; its snapshot is already on disk.
            return;
        }
        self.held.insert(slot, digest);
        shared.disk.write(Write::Snapshot { slot, state });
        shared.disk.defer_until_durable(Gated::Snapshot(slot));
    }

    /// Heals a snapshot that the driver found damaged on the disk: from memory, whose bytes were checked when
    /// they were read, or else from a peer, which has the same bytes.
    pub(crate) fn handle_damaged(&mut self, shared: &mut Shared, now: Instant, slot: Slot) {
        let Some(&digest) = self.held.get(&slot) else { return };
        if slot < shared.trim_through {
            return;
        }
        if let Some(loaded) = &self.loaded
            && loaded.slot == slot
            && digest.is_none_or(|digest| digest == loaded.digest)
        {
            let state = loaded.state.clone();
            shared.emit_notice(Notice::DamagedSnapshot { slot, healed: true });
            return shared.disk.write(Write::Snapshot { slot, state });
        }
        if self.repair.is_none() {
            self.repair =
                Some(Repair { slot, bytes: Vec::new(), requested_at: now, tries: 0, bad_copies: 0 });
            self.request_repair(shared, now);
        }
    }

    /// Asks the next peer for the missing part of a damaged snapshot.
    fn request_repair(&mut self, shared: &mut Shared, now: Instant) {
        let Some(repair) = &mut self.repair else { return };
        let (slot, offset, turn) = (repair.slot, repair.bytes.len() as u64, repair.tries + repair.bad_copies);
        let peers = shared.connected.len();
        let is_exhausted =
            repair.tries >= peers * REPAIR_ROUNDS || repair.bad_copies >= peers * REPAIR_ROUNDS;
        (repair.requested_at, repair.tries) = (now, repair.tries + 1);
        if is_exhausted || slot < shared.trim_through {
            self.repair = None;
            return shared.emit_notice(Notice::DamagedSnapshot { slot, healed: false });
        }
        debug_assert!(peers > 0, "without peers the attempts are exhausted at once");
        if let Some(to) = shared.connected.iter().nth(turn % peers).copied() {
            shared.send(to, SnapshotRequest { slot, offset, window: Window::default() });
        }
    }

    /// Handles a part of a snapshot that is damaged on this disk.
    fn handle_repair_part(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        from: MemberId,
        part: &SnapshotChunk,
    ) {
        let SnapshotChunk { total, offset, ref bytes, .. } = *part;
        let Some(repair) = &mut self.repair else { return };
        let slot = repair.slot;
        if offset != repair.bytes.len() as u64 || total > limits::SNAPSHOT_BYTES || bytes.is_empty() {
            return;
        }
        repair.bytes.extend_from_slice(bytes);
        (repair.requested_at, repair.tries) = (now, 0);
        let end = repair.bytes.len() as u64;
        if end < total {
            self.window.note_part(now, bytes.len());
            let window = self.window.acknowledge(shared, now, from);
            return shared.send(from, SnapshotRequest { slot, offset: end, window });
        }
        let state: Bytes = core::mem::take(&mut repair.bytes).into();
        let digest = xxh3_128(&state);
        // The digest is unknown if this process has never read the snapshot intact.
        let known = self.held.get(&slot).copied().flatten();
        let is_valid = known.is_none_or(|known| known == digest)
            && SystemState::decode(state.clone()).is_ok_and(|system| system.applied() == slot);
        if !is_valid {
            repair.bad_copies += 1;
            return self.request_repair(shared, now);
        }
        self.repair = None;
        self.held.insert(slot, Some(digest));
        shared.emit_notice(Notice::DamagedSnapshot { slot, healed: true });
        shared.disk.write(Write::Snapshot { slot, state });
    }

    /// Drops an unused snapshot from memory, and asks the next peer if one does not answer.
    pub(crate) fn handle_timeout(&mut self, shared: &mut Shared, now: Instant) {
        if let Some(loaded) = &mut self.loaded {
            loaded.idle += 1;
        }
        self.loaded.take_if(|loaded| loaded.idle >= CACHE_IDLE_HEARTBEATS);
        let Some(repair) = &self.repair else { return };
        // The next part may be as large as what has arrived, up to a whole chunk.
        let received = repair.bytes.len().min(shared.bounds.chunk);
        let timeout = shared.settings().heartbeat * 3
            + 2 * shared.latency.longest_round_trip()
            + shared.transit_time(received);
        if now.since(repair.requested_at) >= timeout {
            self.request_repair(shared, now);
        }
    }

    /// A snapshot was read from the disk: sends the waiting members their parts.
    pub(crate) fn handle_read(
        &mut self,
        shared: &mut Shared,
        rate_limiter: &mut RateLimiter,
        now: Instant,
        slot: Slot,
        state: Option<Bytes>,
    ) {
        let Some((_, waiting)) = self.reading.take_if(|(reading, _)| *reading == slot) else { return };
        // If the read has failed, or a trim has deleted the snapshot meanwhile, the members time out and ask again.
        let Some(state) = state else { return };
        let Some(held) = self.held.get_mut(&slot) else { return };
        let digest = xxh3_128(&state);
        if *held.get_or_insert(digest) != digest {
            return self.handle_damaged(shared, now, slot);
        }
        self.loaded = Some(CachedSnapshot { slot, digest, state, idle: 0 });
        for (member, offset) in waiting {
            let request = SnapshotRequest { slot, offset, window: Window::default() };
            self.send_part(shared, rate_limiter, now, member, request);
        }
    }

    pub(crate) fn note_durable(&mut self, slot: Slot) {
        self.durable = self.durable.max(slot);
    }

    /// Applies a trim to `point`. This member deletes only what its own snapshot covers.
    pub(crate) fn trim(&mut self, shared: &mut Shared, point: SnapshotPoint) {
        if point.slot <= shared.trim_through || !self.held.contains_key(&point.slot) {
            return;
        }
        shared.trim_through = point.slot;
        self.held.retain(|slot, _| *slot >= point.slot);
        shared.disk.write(Write::Trim { through: point.slot });
        // A start can no longer apply the deleted slots again, so the same write must have a state that is past them.
        shared.disk.note_system_changed();
        shared.output(Output::Trimmed { slot: point.slot, index: point.index });
    }

    /// Asks for a snapshot, one at a time, because `from` cannot serve the log from this member's position. A
    /// fetch without progress for two election timeouts is dropped, since no member may have the rest of that
    /// snapshot any more.
    pub(crate) fn request(&mut self, shared: &mut Shared, now: Instant, from: MemberId) {
        let last_part = self.fetch.as_ref().and_then(|fetch| fetch.parts.last());
        let part_bytes = last_part.map_or(0, |part| part.bytes.len());
        let timeout = shared.response_timeout(from, part_bytes);
        let limit = shared.settings().timeout * 2 + timeout;
        self.fetch.take_if(|fetch| fetch.since.is_some_and(|since| now.since(since) >= limit));
        let (slot, offset) = match &mut self.fetch {
            Some(Fetch { requested_at: Some(requested_at), .. }) if now.since(*requested_at) < timeout => {
                return;
            }
            Some(fetch) => {
                if fetch.requested_at.replace(now).is_some() {
                    shared.note_overdue(part_bytes);
                }
                fetch.since.get_or_insert(now);
                (fetch.slot(), fetch.end())
            }
            // Slot 0 asks for whichever snapshot the peer's log begins with.
            None => (Slot(0), 0),
        };
        shared.send(from, SnapshotRequest { slot, offset, window: Window::default() });
    }

    /// Serves a part of the snapshot that this member's log begins with. If the requested one is gone, it
    /// sends the beginning of the current one.
    pub(crate) fn send_part(
        &mut self,
        shared: &mut Shared,
        rate_limiter: &mut RateLimiter,
        now: Instant,
        to: MemberId,
        request: SnapshotRequest,
    ) {
        let SnapshotRequest { slot, offset, .. } = request;
        // Only a member whose own copy is damaged asks for another snapshot.
        let is_repair = slot > shared.trim_through && self.held.contains_key(&slot);
        let serves = if is_repair { slot } else { shared.trim_through };
        let offset = if slot == serves { offset } else { 0 };
        if !self.held.contains_key(&serves) {
            return;
        }
        let loaded = self.loaded.as_mut().filter(|loaded| loaded.slot == serves);
        let Some(CachedSnapshot { digest, state, idle, .. }) = loaded else {
            return self.read(shared, serves, to, offset);
        };
        *idle = 0;
        let (digest, state) = (*digest, state.clone());
        let begin = usize::try_from(offset).unwrap_or(usize::MAX).min(state.len());
        let end = begin.saturating_add(rate_limiter.max_part_bytes(&shared.bounds)).min(state.len());
        if begin == end {
            // The parts in flight complete the snapshot.
            return;
        }
        let chunk = SnapshotChunk {
            slot: serves,
            total: state.len() as u64,
            digest,
            offset: begin as u64,
            bytes: state.slice(begin..end),
        };
        shared.send(to, chunk);
        if slot == serves || slot == Slot(0) {
            rate_limiter.note_served(
                shared,
                now,
                to,
                CatchUpRequest::Snapshot(request),
                (end as u64, end - begin),
            );
        } else {
            // The requested snapshot is gone. The receiver's next request starts a transfer of this one.
            rate_limiter.forget_served(to);
        }
        rate_limiter.charge(shared, now, end - begin, 0);
    }

    /// Reads a snapshot from the disk, one at a time. A member that waits for another one has to ask again.
    fn read(&mut self, shared: &mut Shared, slot: Slot, to: MemberId, offset: u64) {
        let begins = self.reading.is_none();
        let (of, waiting) = self.reading.get_or_insert((slot, BTreeMap::new()));
        if *of != slot {
            return;
        }
        waiting.insert(to, offset);
        if begins {
            // Drop the last snapshot from memory before the next is read.
            self.loaded = None;
            shared.output(Output::ReadSnapshot { slot });
        }
    }

    /// Handles a part of a snapshot. Each is acknowledged by the next request. Returns the whole
    /// snapshot when this was its last part, and the digest matches.
    fn handle_part(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        from: MemberId,
        part: SnapshotChunk,
    ) -> Option<Bytes> {
        let SnapshotChunk { slot, total, digest, offset, .. } = part;
        if self.repair.as_ref().is_some_and(|repair| repair.slot == slot) {
            self.handle_repair_part(shared, now, from, &part);
            return None;
        }
        if slot <= shared.chosen_through || total > limits::SNAPSHOT_BYTES {
            self.fetch.take_if(|fetch| fetch.slot() == slot);
            return None;
        }
        if part.bytes.is_empty() {
            return None;
        }
        if let Some(fetch) = &self.fetch
            && fetch.is_same_snapshot(&part)
            && offset > fetch.end()
        {
            // An earlier part is lost, so the transfer starts again from the gap.
            if self.window.note_gap(fetch.end()) {
                shared.send(from, SnapshotRequest { slot, offset: fetch.end(), window: Window::default() });
            }
            return None;
        }
        let begins = offset == 0;
        let next = match &mut self.fetch {
            Some(fetch) if fetch.parts.last().is_some_and(|last| part.directly_follows(last)) => fetch,
            // A newer snapshot replaces the one that is being fetched. Parts of an older one and duplicates are late.
            Some(fetch) if !begins || fetch.slot() > slot || fetch.is_same_snapshot(&part) => return None,
            None if !begins => return None,
            other => other.insert(Fetch { parts: Vec::new(), requested_at: None, since: None }),
        };
        if part.end() > total {
            return None;
        }
        let end = part.end();
        next.parts.push(part.clone());
        // Each lost part doubles the timeout, which would otherwise grow for the rest of a long transfer.
        if let Some(requested_at) = next.requested_at {
            shared.note_transit(part.bytes.len(), now.since(requested_at));
        }
        (next.requested_at, next.since) = (Some(now), Some(now));
        if end < total {
            self.window.note_part(now, part.bytes.len());
            let window = self.window.acknowledge(shared, now, from);
            // Parts are stored, so that the fetch can resume after a restart.
            shared.disk.write(Write::SnapshotPart(part));
            shared.send(from, SnapshotRequest { slot, offset: end, window });
            return None;
        }
        let state = self.fetch.take()?.bytes();
        if xxh3_128(&state) == digest {
            return Some(state);
        }
        // Use nothing of it: it is fetched again from another member.
        shared.emit_notice(Notice::Damaged { slot, from: Some(from) });
        None
    }

    /// Records that the snapshot at `slot` replaced all others.
    fn note_installed(&mut self, slot: Slot, state: &Bytes) {
        self.held = BTreeMap::from([(slot, Some(xxh3_128(state)))]);
        self.loaded = None;
    }
}

impl Node {
    pub(crate) fn handle_snapshot_chunk(&mut self, now: Instant, from: MemberId, part: SnapshotChunk) {
        let slot = part.slot;
        let Some(state) = self.snapshots.handle_part(&mut self.shared, now, from, part) else { return };
        match SystemState::decode(state.clone()) {
            Ok(system) if system.applied() == slot => {
                if self.check_snapshot_lineage(from, &system) {
                    self.install(from, system, state);
                }
            }
            // A newer version has written it, and every other member would send the same bytes.
            Err(DecodeError::UnknownField | DecodeError::Unknown { .. }) => {
                self.halt_at_undecodable_value(slot)
            }
            Ok(_) | Err(_) => self.shared.emit_notice(Notice::Damaged { slot, from: Some(from) }),
        }
    }

    /// Makes the snapshot the system state. The promised ballot, records above its slot, identity and
    /// incarnation do not change.
    fn install(&mut self, from: MemberId, mut system: SystemState, state: Bytes) {
        let slot = system.applied();
        debug_assert!(slot > self.shared.chosen_through, "a snapshot never takes the log back");
        // A leader must not continue if a snapshot goes past what it knows to be chosen.
        self.step_down("a snapshot shows that the log advanced without this leader");
        inject!(SnapshotWithoutSessions, *system.tamper().sessions = Default::default());
        inject!(SnapshotWithoutConfiguration, system.tamper().configurations.forget_pending(slot));
        inject!(SessionOutcomeLost, system.tamper().sessions.drop_one_outcome());
        let (index, highest_ballot) = (system.last_index(), system.highest_ballot());
        // The snapshot's log time corresponds to now: it includes the time that passed here since the last
        // batch.
        self.log_time_seen = Some(self.clock);
        (self.shared.chosen_through, self.shared.trim_through) = (slot, slot);
        self.shared.system = Some(system);
        self.shared.record_chain();
        self.records.note_installed(slot);
        inject!(InstallLowersPromised, {
            self.promised = crate::types::Ballot::ZERO;
            self.shared.disk.write(Write::Promised(self.promised));
        });
        self.snapshots.note_installed(slot, &state);
        self.shared.disk.write(Write::Install { slot, state });
        self.shared.disk.defer_until_durable(Gated::Snapshot(slot));
        self.shared.disk.note_installed(slot);
        self.catch_up.note_progress();
        self.catch_up.note_installed();
        self.shared.emit_notice(Notice::Installed { slot, from });
        self.shared.output(Output::Installed { slot, index });
        self.appends.note_installed(&mut self.shared, highest_ballot);
        self.reads.complete_ready(&mut self.shared);
        self.advance();
    }
}
