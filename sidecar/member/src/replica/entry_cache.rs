//! The most recently applied entries, in memory: for subscribers at the tail, and for slots that are chosen
//! and applied here before their slot records are durable here.
//!
//! Invariant: the cache ends at the last applied index, and every slot before its first one is durable and
//! known to be chosen on disk. So each index is in the cache or can be read from the disk.

use super::entry_messages::encode_entry;
use super::files::applied::AppliedHistory;
use super::memory_budget::MemoryBudget;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use synod_log::query::TermHasher;
use synod_log::reads::stream_cache::StreamCache;
use synod_log::state_machine::SystemState;
use synod_log::value::{Entry, LogEntry};
use synod_paxos::{Applied, Index, Slot, Time};
use tokio::sync::watch;

/// The memory of a cached entry, in bytes.
fn memory_bytes(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.size()
}

/// How far this member has applied the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Every slot up to this one is applied.
    pub slot: Slot,
    /// The last applied index.
    pub index: Index,
    /// The first index of the whole log that has a type, a tag or an indexed key; 0 if there is none.
    pub first_tagged: Index,
    /// No later entry up to `index` has one.
    pub last_tagged: Index,
    /// No entry up to `index` has a later time; `None` if that is unknown.
    pub time: Option<Time>,
}

impl Position {
    /// The position at `slot` and `index`, where `system` is the state there or later.
    pub(crate) fn new(slot: Slot, index: Index, system: Option<&SystemState>) -> Position {
        let (first, last) = system.map(|system| system.conflicts().indexed_range()).unwrap_or_default();
        let time = system.map(SystemState::entry_time);
        match first <= index {
            true => Position { slot, index, first_tagged: first, last_tagged: last.min(index), time },
            false => Position { slot, index, time, ..Position::default() },
        }
    }
}

#[derive(Debug)]
struct Batch {
    slot: Slot,
    first: Index,
    time: Option<Time>,
    entries: Vec<Entry>,
}

#[derive(Debug, Default)]
struct CacheState {
    batches: VecDeque<Batch>,
    bytes: usize,
}

/// The recently applied entries, shared between the driver, which writes, and the readers.
#[derive(Debug)]
pub struct EntryCache {
    state: Mutex<CacheState>,
    position: watch::Sender<Position>,
    /// The last index that was trimmed from this member's log.
    trimmed: AtomicU64,
    /// The system's time when the member opened its volume.
    pub(crate) opened_at: Time,
    /// Set before `position` includes an entry.
    pub(crate) hasher: OnceLock<TermHasher>,
    /// Never older than `position`.
    pub(crate) history: AppliedHistory,
    /// The memory above which the oldest durable slots are evicted, in bytes.
    max_bytes: usize,
    /// The states of streams at `position`. Neither that nor `history` advances while this is locked.
    pub(crate) streams: Mutex<StreamCache>,
}

impl EntryCache {
    /// An empty cache that starts after the position that the disk had applied; the slots begin at `first`.
    pub fn new(position: Position, first: Index, budget: MemoryBudget) -> EntryCache {
        let mut streams = StreamCache::new(budget.streams(), encode_entry);
        streams.reset(position.index);
        EntryCache {
            state: Mutex::default(),
            position: watch::Sender::new(position),
            trimmed: AtomicU64::new(first.previous().0),
            opened_at: synod_net::runtime::clock::system_time(),
            hasher: OnceLock::new(),
            history: AppliedHistory::default(),
            max_bytes: budget.recent_entries(),
            streams: Mutex::new(streams),
        }
    }

    /// The applied position, and its changes from now on.
    pub fn watch(&self) -> watch::Receiver<Position> {
        self.position.subscribe()
    }

    /// The position now.
    pub fn position(&self) -> Position {
        *self.position.borrow()
    }

    /// Continues after a snapshot that replaced the log up to `position`, which contains all cached entries.
    pub(crate) fn install(&self, position: Position) {
        let mut streams = self.streams.lock();
        streams.reset(position.index);
        *self.state.lock() = CacheState::default();
        self.trimmed.store(position.index.0, Ordering::Release);
        self.position.send_replace(position);
    }

    /// Takes the history of a state whose entries were not applied here.
    pub(crate) fn reset_history(&self, system: Option<&SystemState>) {
        if let Some(system) = system {
            self.publish_hasher(system);
            let mut streams = self.streams.lock();
            streams.reset(self.position().index);
            streams.enable_for(system);
            self.history.reset(system.history());
        }
    }

    fn publish_hasher(&self, system: &SystemState) {
        if let Some(hasher) = system.final_hasher() {
            self.hasher.get_or_init(|| hasher);
        }
    }

    /// Records that the log was trimmed through `index`.
    pub(crate) fn trim(&self, index: Index) {
        self.trimmed.fetch_max(index.0, Ordering::Release);
    }

    /// The index after the last one that the default retention has removed.
    pub(crate) fn first_index(&self) -> Index {
        self.history.read().history.manifest.last_expired_by_default.next()
    }

    /// The first index that is read from the slots, and that the tag index covers.
    pub(crate) fn first_unsealed(&self) -> Index {
        self.history.read().history.manifest.sealed_through.next().max(self.first_slot_index())
    }

    /// The first index that the slots have.
    pub(crate) fn first_slot_index(&self) -> Index {
        Index(self.trimmed.load(Ordering::Acquire)).next()
    }

    /// Adds applied slots, then moves the position, so that a reader that sees an index can read it.
    pub(crate) fn extend(&self, applied: &mut Vec<Applied>, system: Option<&SystemState>) {
        let Some(last) = applied.last() else { return };
        let slot = last.slot;
        let mut streams = self.streams.lock();
        if let Some(system) = system {
            self.publish_hasher(system);
            self.history.advance(system.history(), applied);
            streams.enable_for(system);
            for slot in applied.iter() {
                streams.apply(&slot.entries, slot.time, system.history());
            }
        }
        let mut index = self.position().index;
        {
            let mut state = self.state.lock();
            for Applied { slot, first, time, mut entries, skipped } in
                applied.drain(..).filter(|a| !a.entries.is_empty())
            {
                assert!(first == index.next(), "applied {first:?} behind {index:?}");
                if !skipped.is_empty() {
                    // The entries share a buffer with those of rejected appends, which the bounds do not count.
                    entries = entries.iter().map(Entry::copied).collect();
                }
                index = index.plus(entries.len() as u64);
                state.bytes += entries.iter().map(memory_bytes).sum::<usize>();
                state.batches.push_back(Batch { slot, first, time, entries });
            }
        }
        let (former, mut position) = (self.position(), Position::new(slot, index, system));
        // The positions of readers contain the time, and must not change while the log has no new entry.
        if index == former.index {
            position.time = former.time;
        }
        self.position.send_replace(position);
    }

    /// Whether the cache has this applied entry.
    pub(crate) fn contains(&self, index: Index) -> bool {
        self.state.lock().batches.front().is_some_and(|oldest| oldest.first <= index)
    }

    /// Whether the cache exceeds its share of the memory budget.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.state.lock().bytes > self.max_bytes
    }

    /// Evicts the oldest slots down to three quarters of that share, but none above `durable`.
    pub(crate) fn evict(&self, durable: Slot) {
        let mut state = self.state.lock();
        while state.bytes > self.max_bytes / 4 * 3 {
            match state.batches.front() {
                Some(batch) if batch.slot <= durable => {}
                _ => break,
            }
            if let Some(batch) = state.batches.pop_front() {
                state.bytes -= batch.entries.iter().map(memory_bytes).sum::<usize>();
            }
        }
    }

    /// Returns entries `from ..= through`: at most `entries` of them and about `bytes`, but at least one. If
    /// `from` is not in the cache, the error is the last index that must be read from the disk.
    pub fn entries(
        &self,
        range: RangeInclusive<Index>,
        entries: usize,
        bytes: usize,
    ) -> Result<Vec<LogEntry>, Index> {
        let (from, through) = range.into_inner();
        let state = self.state.lock();
        let first = match state.batches.front() {
            Some(batch) => batch.first,
            None => return Err(through),
        };
        if from < first {
            return Err(first.previous().min(through));
        }
        let at = state.batches.partition_point(|batch| batch.first <= from).saturating_sub(1);
        let mut found = Vec::new();
        let mut total = 0;
        for batch in state.batches.iter().skip(at) {
            let skip = usize::try_from(from.0.saturating_sub(batch.first.0)).unwrap_or(usize::MAX);
            for entry in batch.entries.iter().skip(skip) {
                if found.len() as u64 > through.0.saturating_sub(from.0)
                    || found.len() >= entries
                    || total >= bytes
                {
                    return Ok(found);
                }
                total += entry.size();
                found.push(LogEntry { time: batch.time, entry: entry.clone() });
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn applied(slot: u64, first: u64, count: usize, size: usize) -> Applied {
        let entries = (0..count).map(|_| Bytes::from(vec![7; size]).into()).collect();
        let (slot, first, time) = (Slot(slot), Index(first), Some(Time(1)));
        Applied { slot, first, time, entries, skipped: Vec::new() }
    }

    fn span(from: u64, through: u64) -> RangeInclusive<Index> {
        Index(from)..=Index(through)
    }

    #[test]
    fn index_is_in_the_cache_or_on_the_disk() {
        let cache =
            EntryCache::new(Position::new(Slot(3), Index(10), None), Index(1), MemoryBudget::default());
        assert_eq!(cache.entries(span(4, 10), 9, 99), Err(Index(10)));
        cache.extend(&mut vec![applied(4, 11, 2, 1), applied(5, 13, 0, 0), applied(6, 13, 3, 1)], None);
        assert_eq!(cache.position(), Position::new(Slot(6), Index(15), None));
        assert_eq!(cache.entries(span(4, 15), 9, 99), Err(Index(10)));
        assert_eq!(cache.entries(span(11, 15), 9, 99).unwrap().len(), 5);
        assert_eq!(cache.entries(span(12, 13), 9, 99).unwrap().len(), 2);
        assert_eq!(cache.entries(span(12, 15), 3, 99).unwrap().len(), 3);
        assert_eq!(cache.entries(span(12, 15), 9, 2).unwrap().len(), 2);
    }

    #[test]
    fn small_entry_does_not_keep_rejected_appends_in_memory() {
        let cache = EntryCache::new(Position::default(), Index(1), MemoryBudget::default());
        let batch = Bytes::from(vec![7; 1 << 20]);
        let entries = vec![batch.slice(..1).into()];
        cache.extend(&mut vec![Applied { entries, skipped: vec![1], ..applied(1, 1, 0, 0) }], None);
        assert!(batch.is_unique());
        assert_eq!(cache.entries(span(1, 1), 1, 1).unwrap()[0].entry.payload, batch.slice(..1));
    }

    #[test]
    fn only_durable_slots_are_evicted() {
        let cache = EntryCache::new(Position::default(), Index(1), MemoryBudget::default());
        let mut all = (0..6).map(|i| applied(i + 1, 4 * i + 1, 4, 1 << 20)).collect();
        cache.extend(&mut all, None);
        assert!(cache.is_over_limit());
        cache.evict(Slot(2));
        assert!(cache.is_over_limit());
        assert_eq!(cache.entries(span(1, 24), 1, 1), Err(Index(8)));
        cache.evict(Slot(6));
        assert!(!cache.is_over_limit());
        assert_eq!(cache.position().index, Index(24));
    }
}
