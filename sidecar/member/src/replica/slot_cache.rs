//! Unsealed slots from which single entries were read, as loads of streams do. Without it, each such read would verify and
//! decode a whole batch. A log whose readers only scan leaves it empty.

use crate::storage::{LogReader, StorageError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use synod_files::history::MemoryBlock;
use synod_log::Index;
use synod_log::value::LogEntry;

/// Approximate memory of a block beside its content.
const OVERHEAD_BYTES: usize = 96;
/// A slot with fewer entries is read about as quickly from the disk.
const MIN_ENTRIES: usize = 8;

#[derive(Debug, Default)]
struct State {
    /// By their last index.
    blocks: BTreeMap<Index, MemoryBlock>,
    bytes: usize,
    /// Size above which the oldest blocks are evicted.
    max_bytes: usize,
    /// The last index that was trimmed or evicted. Older slots are not compressed again.
    floor: Index,
}

impl State {
    fn evict(&mut self) {
        while let Some(oldest) = self.blocks.first_entry()
            && (self.bytes > self.max_bytes || *oldest.key() <= self.floor)
        {
            self.floor = self.floor.max(*oldest.key());
            self.bytes -= oldest.remove().bytes() + OVERHEAD_BYTES;
        }
    }
}

/// The cached slots of one log. Applied slots never change, so nothing is invalidated.
#[derive(Debug)]
pub(crate) struct SlotCache(Mutex<State>);

impl SlotCache {
    pub(crate) fn new(max_bytes: usize) -> SlotCache {
        SlotCache(Mutex::new(State { max_bytes, ..State::default() }))
    }

    /// [`LogReader::entries_at`], through the cache. Blocks.
    pub(crate) fn entries_at(
        &self,
        reader: &LogReader,
        indexes: &[Index],
        bytes: usize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let (mut found, mut left) = (Vec::new(), bytes.max(1));
        while left > 0 && found.len() < indexes.len() {
            let rest = &indexes[found.len()..];
            let mut more = self.block(rest[0]).map(|block| block.entries_at(rest)).unwrap_or_default();
            if more.is_empty() {
                let missing = 1 + rest[1..].iter().take_while(|index| self.block(**index).is_none()).count();
                more = match reader
                    .entries_at(&rest[..missing], left, |first, entries| self.insert(first, entries))
                {
                    // Return what can be read first; the next call reports the error.
                    Err(_) if !found.is_empty() => break,
                    read => read?,
                };
            }
            found.extend(more.into_iter().take_while(|logged| {
                let has_room = left > 0;
                left = left.saturating_sub(logged.entry.size());
                has_room
            }));
        }
        Ok(found)
    }

    fn block(&self, index: Index) -> Option<MemoryBlock> {
        let state = self.0.lock();
        state
            .blocks
            .range(index..)
            .next()
            .map(|(_, block)| block)
            .filter(|block| block.first <= index)
            .cloned()
    }

    /// Adds all entries of the slot that begins at `first`.
    fn insert(&self, first: Index, entries: &[LogEntry]) {
        if entries.len() < MIN_ENTRIES || first <= self.0.lock().floor {
            return;
        }
        let blocks = MemoryBlock::compress(first, entries).unwrap_or_default();
        let mut state = self.0.lock();
        for block in blocks {
            state.bytes += block.bytes() + OVERHEAD_BYTES;
            let replaced = state.blocks.insert(block.last, block);
            state.bytes -= replaced.map_or(0, |block| block.bytes() + OVERHEAD_BYTES);
        }
        state.evict();
    }

    /// Drops the slots up to this index.
    pub(crate) fn trim(&self, through: Index) {
        let mut state = self.0.lock();
        state.floor = state.floor.max(through);
        state.evict();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::sync::Arc;
    use synod_log::Time;
    use synod_log::value::Entry;

    /// Its payload does not compress.
    const MAX_BYTES: usize = 24 << 20;

    fn entry(bytes: usize) -> LogEntry {
        let mut payload = vec![0; bytes];
        ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut payload).unwrap();
        let mut entry =
            Entry::from(Bytes::from(payload)).with_tags("paid", &[format!("order:{bytes}")]).unwrap();
        entry.grant = bytes.is_multiple_of(3).then(|| Arc::new("shop".to_owned()));
        LogEntry { time: Some(Time(9)), entry }
    }

    #[test]
    fn entries_are_returned_unchanged() {
        let (cache, slot) = (SlotCache::new(MAX_BYTES), Vec::from_iter((0..200).map(entry)));
        cache.insert(Index(10), &slot);
        let get = |index| cache.block(index).unwrap().entries_at(&[index, Index(210), index]);
        assert_eq!(Vec::from_iter((10..210).map(Index).flat_map(get)), slot);
        assert!(cache.block(Index(9)).is_none() && cache.block(Index(210)).is_none());
    }

    #[test]
    fn oldest_and_trimmed_slots_are_dropped() {
        let (cache, slot) = (SlotCache::new(MAX_BYTES), vec![entry(MAX_BYTES / 30); 10]);
        let cached =
            || Vec::from_iter([1, 11, 21].into_iter().filter(|index| cache.block(Index(*index)).is_some()));
        [11, 11, 1, 21].into_iter().for_each(|first| cache.insert(Index(first), &slot));
        assert_eq!(cached(), [11, 21]);
        cache.trim(Index(20));
        cache.insert(Index(1), &slot);
        assert_eq!(cached(), [21]);
    }
}
