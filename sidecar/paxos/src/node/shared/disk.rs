//! The core's side of the persist-before-send gate: pending writes, the messages that wait for them, and the
//! state that is written along with them.

use crate::bounds::Bounds;
use crate::log::SystemState;
use crate::messages::{Accepted, Counters};
use crate::storage::{DurableState, Gated, Write, WriteBatch};
use crate::types::{Ballot, Instant, MemberId, Slot, WriteCounter};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

/// The system state is added to a write at most once per this number of applied slots. A start applies the
/// slots since then again, from their records.
const SYSTEM_WRITE_INTERVAL_SLOTS: u64 = 256;
/// The system state is written at least once per this number of slots, however large it is.
const SYSTEM_AT_LEAST_EVERY: u64 = 8_192;

/// A write that took longer was an outage of the disk, and says nothing about the next one.
const MAX_WRITE_TIME: Duration = Duration::from_secs(10);

/// Memory of a waiting record beside its value, and of a waiting batch of writes, in units of
/// [`crate::bounds::ITEM_BYTES`]. Together they are the 2 KiB that were measured for a slot with one small entry.
pub(crate) const RECORD_ITEMS: usize = 8;
const BATCH_ITEMS: usize = 24;

/// The data that is held in memory until its writes are durable.
#[derive(Clone, Copy, Debug, Default)]
struct Backlog {
    /// Bytes of values.
    values: usize,
    /// Bytes of encoded system states and snapshots.
    states: usize,
    /// Overhead of batches, records and applied entries, in units of [`crate::bounds::ITEM_BYTES`].
    items: usize,
}

/// The writes that were issued to the disk, and those that are known to be durable.
#[derive(Debug)]
pub(crate) struct Disk {
    writes: Vec<Write>,
    gated: Vec<Gated>,
    /// Slots to acknowledge with the next write, so that each leader gets a single message.
    accepted: Vec<(MemberId, Ballot, Slot)>,
    dirty_peers: BTreeMap<MemberId, Counters>,
    next_sequence: u64,
    completed_sequence: u64,
    written: WriteCounter,
    durable_written: WriteCounter,
    /// Whether the next write that counts begins a generation; see [`WriteCounter::ceiling`].
    begins_generation: bool,
    /// Chosen watermarks: the last one issued, and the last durable one.
    chosen_issued: Slot,
    chosen_durable: Slot,
    issued_watermarks: Vec<(u64, Slot)>,
    system_issued: Slot,
    /// Whether the system state has a change, such as a configuration or leadership, that should go with the
    /// next write.
    system_changed: bool,
    /// Size of the system state when it was last written, and bytes of values written since.
    system_bytes: usize,
    value_bytes: usize,
    /// What is not durable: in total, the part that is not issued yet, and that of each unfinished write.
    backlog: Backlog,
    unissued: Backlog,
    in_flight: VecDeque<(u64, Backlog)>,
    /// Size of the last system state or snapshot that was written.
    state_bytes: usize,
    /// Since when a write is unfinished without any other completing.
    waiting_since: Option<Instant>,
    /// See [`Disk::write_time`].
    write_time: Duration,
    /// Heartbeat intervals since the last write.
    idle_beats: u32,
    /// Whether the member is about to stop, so that a pending watermark must not wait for other writes.
    closing: bool,
}

impl Disk {
    pub(crate) fn new(state: &DurableState) -> Disk {
        Disk {
            writes: Vec::new(),
            gated: Vec::new(),
            accepted: Vec::new(),
            dirty_peers: BTreeMap::new(),
            next_sequence: 1,
            completed_sequence: 0,
            written: state.written,
            durable_written: state.written,
            // The previous process may have stored a configuration before its writes counted.
            begins_generation: true,
            chosen_issued: state.chosen_through,
            chosen_durable: state.chosen_through,
            issued_watermarks: Vec::new(),
            system_issued: state.applied,
            system_changed: false,
            backlog: Backlog::default(),
            unissued: Backlog::default(),
            state_bytes: 0,
            in_flight: VecDeque::new(),
            waiting_since: None,
            write_time: Duration::ZERO,
            system_bytes: state.system.len(),
            value_bytes: 0,
            idle_beats: 0,
            closing: false,
        }
    }

    /// The write counter as it is on disk, which messages carry.
    pub(crate) fn durable_write_counter(&self) -> WriteCounter {
        self.durable_written
    }

    /// The end of the prefix that is on disk and durably known to be chosen.
    pub(crate) fn durable_chosen_through(&self) -> Slot {
        self.chosen_durable
    }

    /// Whether no write is in progress; batches are formed only then (docs: design/performance.md, "Techniques", 1).
    pub(crate) fn is_idle(&self) -> bool {
        self.completed_sequence + 1 == self.next_sequence
    }

    /// Whether everything that was written is durable.
    pub(crate) fn is_fully_durable(&self) -> bool {
        self.writes.is_empty() && self.is_idle()
    }

    /// Bytes of values that wait for the disk.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.backlog.values
    }

    /// Approximate memory that is held until the disk has finished its writes, in bytes.
    pub(crate) fn memory_bytes(&self, bounds: &Bounds) -> usize {
        if self.is_fully_durable() {
            return 0;
        }
        self.backlog.values + self.backlog.items * bounds.item + self.excess_state_bytes()
    }

    /// Bytes of the system states and snapshots that wait for the disk, beyond two. A healthy disk has two in flight at
    /// times, and they may be larger than any bound: counting them would make all followers drop Accepts at once.
    pub(crate) fn excess_state_bytes(&self) -> usize {
        self.backlog.states.saturating_sub(2 * self.state_bytes)
    }

    /// Counts the entries of an applied slot. The driver keeps them in memory until the next write is durable.
    pub(crate) fn note_applied(&mut self, entries: usize) {
        self.count(Backlog { items: entries, ..Backlog::default() });
    }

    fn count(&mut self, more: Backlog) {
        for sum in [&mut self.backlog, &mut self.unissued] {
            sum.values += more.values;
            sum.states += more.states;
            sum.items += more.items;
        }
    }

    /// Whether the disk hangs: a write has been in progress for `span`, and none completed.
    pub(crate) fn is_stalled(&self, now: Instant, span: Duration) -> bool {
        self.waiting_since.is_some_and(|since| now.since(since) >= span)
    }

    /// How long the slowest recent write took. It rises at once, and each faster write takes an eighth off.
    pub(crate) fn write_time(&self) -> Duration {
        self.write_time
    }

    /// How long the write in progress has taken so far.
    pub(crate) fn write_pending(&self, now: Instant) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Limits the watermark to the records that could be loaded. A damaged record ends that prefix early until it
    /// is healed.
    pub(crate) fn note_loaded(&mut self, chosen: Slot) {
        self.chosen_durable = self.chosen_durable.min(chosen);
        self.chosen_issued = self.chosen_issued.min(chosen);
    }

    /// Records that a snapshot replaced the log up to `slot`.
    pub(crate) fn note_installed(&mut self, slot: Slot) {
        (self.chosen_issued, self.system_issued) = (slot, slot);
    }

    pub(crate) fn close(&mut self) {
        self.closing = true;
    }

    pub(crate) fn note_heartbeat_interval(&mut self) {
        self.idle_beats += 1;
    }

    pub(crate) fn note_system_changed(&mut self) {
        self.system_changed = true;
    }

    /// Records the counters of a peer, which are written with the next write.
    pub(crate) fn note_peer(&mut self, member: MemberId, counters: Counters) {
        self.dirty_peers.insert(member, counters);
    }

    /// Protects everything written so far from a lost WAL tail: the storage keeps the next write twice, and peers that
    /// hear of it quarantine any disk without it, even an undecided one.
    pub(crate) fn begin_generation(&mut self) {
        self.begins_generation = true;
    }

    pub(crate) fn write(&mut self, write: Write) {
        if !write.may_be_lost_with_tail() {
            self.begin_generation();
        }
        match &write {
            Write::Record(record) => {
                self.value_bytes += record.value.len();
                self.count(Backlog { values: record.value.len(), states: 0, items: RECORD_ITEMS });
            }
            Write::System { state, .. } | Write::Snapshot { state, .. } | Write::Install { state, .. } => {
                self.state_bytes = state.len();
                self.count(Backlog { states: state.len(), ..Backlog::default() });
            }
            _ => {}
        }
        self.writes.push(write);
    }

    /// Lets `gated` wait until all writes so far are durable.
    pub(crate) fn defer_until_durable(&mut self, gated: Gated) {
        self.gated.push(gated);
    }

    /// Queues an Accepted for the next write, together with others for the same leader.
    pub(crate) fn defer_accepted(&mut self, leader: MemberId, ballot: Ballot, slot: Slot) {
        self.accepted.push((leader, ballot, slot));
    }

    /// Returns the pending writes, which are now in progress. The chosen watermark and peers' counters are added to
    /// them. Those are written alone only after a whole heartbeat interval without a write, so that the disks of
    /// an idle cluster also record them, and before a clean stop. `counts` says whether the handshake is passed.
    pub(crate) fn flush(
        &mut self,
        now: Instant,
        chosen_through: Slot,
        system: Option<&SystemState>,
        counts: bool,
    ) -> Option<WriteBatch> {
        let is_state_stale = chosen_through > self.chosen_issued || self.system_changed;
        let has_metadata = is_state_stale || !self.dirty_peers.is_empty();
        // Two beginnings of an interval enclose a whole one.
        let has_been_idle = self.idle_beats >= 2 && self.is_idle();
        let is_metadata_due = has_metadata && (self.closing || has_been_idle);
        let has_writes = !self.writes.is_empty() || is_metadata_due;
        // A message without a write of its own still needs a batch, which completes after all earlier ones.
        if !has_writes && self.gated.is_empty() && self.accepted.is_empty() {
            return None;
        }
        self.coalesce_accepted();
        if has_writes {
            // Peers' counters alone do not raise this member's, or idle members would keep each other writing.
            let is_own = is_state_stale || !self.writes.is_empty();
            self.piggyback_metadata(chosen_through, system);
            // A member that is not active yet must show the counter with which its disk started. Its
            // writes in the meantime must not hide that the disk was restored from an old copy.
            inject!(RecoveryCounts, counts = true);
            if is_own && counts {
                self.raise_write_counter();
            }
            self.idle_beats = 0;
        }
        self.waiting_since.get_or_insert(now);
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.count(Backlog { items: BATCH_ITEMS, ..Backlog::default() });
        self.in_flight.push_back((sequence, core::mem::take(&mut self.unissued)));
        if has_writes {
            self.issued_watermarks.push((sequence, self.chosen_issued));
        }
        Some(WriteBatch {
            sequence,
            written: self.written,
            writes: core::mem::take(&mut self.writes),
            gated: core::mem::take(&mut self.gated),
        })
    }

    fn raise_write_counter(&mut self) {
        if core::mem::take(&mut self.begins_generation) {
            self.written = self.written.ceiling();
        }
        self.written = self.written.next();
    }

    /// Turns the pending votes into one Accepted for each leader and ballot.
    fn coalesce_accepted(&mut self) {
        let mut accepted = core::mem::take(&mut self.accepted);
        accepted.sort_unstable();
        accepted.dedup();
        for run in accepted.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
            let (leader, ballot, _) = run[0];
            let slots = run.iter().map(|(_, _, slot)| *slot).collect();
            self.gated.push(Gated::Send(leader, Accepted { ballot, slots, wants_watermark: false }.into()));
        }
        // Keep the allocation for the next write.
        accepted.clear();
        self.accepted = accepted;
    }

    fn piggyback_metadata(&mut self, chosen_through: Slot, system: Option<&SystemState>) {
        if chosen_through > self.chosen_issued {
            self.chosen_issued = chosen_through;
            self.writes.push(Write::ChosenThrough(chosen_through));
        }
        // A large state is written less often, to keep its cost in proportion to that of the values. A start
        // then applies more slots again, up to a bound.
        let behind = chosen_through.0.saturating_sub(self.system_issued.0);
        let is_worthwhile = self.value_bytes >= 2 * self.system_bytes;
        let due = behind >= SYSTEM_WRITE_INTERVAL_SLOTS && (is_worthwhile || behind >= SYSTEM_AT_LEAST_EVERY);
        if (due || self.system_changed)
            && let Some(system) = system
        {
            let state = system.encode();
            (self.system_bytes, self.value_bytes) = (state.len(), 0);
            let write = Write::System { applied: system.applied(), state };
            self.system_issued = system.applied();
            self.system_changed = false;
            self.write(write);
        }
        for (member, counters) in core::mem::take(&mut self.dirty_peers) {
            self.writes.push(Write::Peer { member, counters });
        }
    }

    /// Records that every write up to `through` is durable. Returns the chosen watermark if a newer one is.
    pub(crate) fn complete(&mut self, now: Instant, through: u64, written: WriteCounter) -> Option<Slot> {
        assert!(
            through > self.completed_sequence && through < self.next_sequence,
            "completion {through} outside {}..{}",
            self.completed_sequence,
            self.next_sequence
        );
        self.completed_sequence = through;
        while let Some((_, done)) = self.in_flight.pop_front_if(|(sequence, _)| *sequence <= through) {
            self.backlog.values -= done.values;
            self.backlog.states -= done.states;
            self.backlog.items -= done.items;
        }
        debug_assert_eq!(self.in_flight.is_empty(), self.is_idle());
        debug_assert!(
            !self.is_idle() || self.backlog.values == self.unissued.values,
            "the backlog has leaked"
        );
        self.durable_written = written;
        let took = self.write_pending(now).min(MAX_WRITE_TIME);
        self.waiting_since = (!self.is_idle()).then_some(now);
        let done = self.issued_watermarks.partition_point(|(sequence, _)| *sequence <= through);
        let (_, newest) = self.issued_watermarks.drain(..done).next_back()?;
        // Only batches with writes get here: the others need no sync.
        self.write_time = took.max(self.write_time - self.write_time / 8);
        self.chosen_durable = newest;
        Some(newest)
    }
}
