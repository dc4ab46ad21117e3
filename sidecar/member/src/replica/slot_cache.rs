//! Unsealed slots from which single entries were read, as loads of streams do. Without it, each such read would verify and
//! decode a whole batch. A log whose readers only scan leaves it empty.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use synod_log::state_machine::grants::Owner;
use synod_log::value::{Entry, LogEntry};
use synod_log::{Index, Time};

/// Size above which the oldest slots are evicted, in bytes. It holds most entries between two seals.
const MAX_BYTES: usize = 40 << 20;
/// Approximate memory of a slot or a grant beside its content.
const OVERHEAD_BYTES: usize = 128;

/// The entries of a slot in one buffer, which takes less than half of the memory of decoded ones.
#[derive(Debug)]
struct PackedSlot {
    time: Option<Time>,
    content: Vec<u8>,
    /// The start of each entry's fields and payload, and the end of the last entry.
    offsets: Vec<u32>,
    /// The grant of the entries from each position on.
    grants: Vec<(usize, Owner)>,
}

impl PackedSlot {
    fn new(entries: &[LogEntry]) -> PackedSlot {
        let parts =
            || entries.iter().flat_map(|logged| [logged.entry.encoded_fields(), &logged.entry.payload[..]]);
        let mut content = Vec::with_capacity(parts().map(<[u8]>::len).sum());
        let mut offsets = Vec::with_capacity(2 * entries.len() + 1);
        for part in parts().chain([&[][..]]) {
            offsets.push(content.len() as u32);
            content.extend_from_slice(part);
        }
        let mut grants = Vec::<(usize, Owner)>::new();
        for (position, LogEntry { entry, .. }) in entries.iter().enumerate() {
            if grants.last().is_none_or(|(_, grant)| *grant != entry.grant) {
                grants.push((position, entry.grant.clone()));
            }
        }
        PackedSlot { time: entries.first().and_then(|logged| logged.time), content, offsets, grants }
    }

    fn memory(&self) -> usize {
        self.content.len() + size_of_val(&self.offsets[..]) + OVERHEAD_BYTES * (1 + self.grants.len())
    }

    fn get(&self, position: usize) -> Option<LogEntry> {
        let offsets: &[u32; 3] = self.offsets.get(position.checked_mul(2)?..)?.first_chunk()?;
        let [start, middle, end] = offsets.map(|offset| offset as usize);
        let mut payload = Bytes::copy_from_slice(&self.content[start..end]);
        let fields = payload.split_to(middle - start);
        let (_, grant) = &self.grants[self.grants.partition_point(|(first, _)| *first <= position) - 1];
        Some(LogEntry { time: self.time, entry: Entry::from_parts(payload, fields, grant.clone()).ok()? })
    }
}

#[derive(Debug, Default)]
struct State {
    /// By their first index.
    slots: BTreeMap<Index, PackedSlot>,
    bytes: usize,
    /// No slot that begins up to this index is kept.
    trimmed: Index,
}

impl State {
    fn evict(&mut self) {
        while let Some(oldest) = self.slots.first_entry()
            && (self.bytes > MAX_BYTES || *oldest.key() <= self.trimmed)
        {
            self.bytes -= oldest.remove().memory();
        }
    }
}

/// The cached slots of one log. Applied slots never change, so nothing is invalidated.
#[derive(Debug, Default)]
pub(crate) struct SlotCache(Mutex<State>);

impl SlotCache {
    pub(crate) fn get(&self, index: Index) -> Option<LogEntry> {
        let state = self.0.lock();
        let (first, slot) = state.slots.range(..=index).next_back()?;
        slot.get(usize::try_from(index.0 - first.0).ok()?)
    }

    /// Adds all entries of the slot that begins at `first`.
    pub(crate) fn insert(&self, first: Index, entries: &[LogEntry]) {
        let slot = PackedSlot::new(entries);
        let mut state = self.0.lock();
        state.bytes += slot.memory();
        let replaced = state.slots.insert(first, slot);
        state.bytes -= replaced.map_or(0, |slot| slot.memory());
        state.evict();
    }

    /// Drops the slots up to this index.
    pub(crate) fn trim(&self, through: Index) {
        let mut state = self.0.lock();
        state.trimmed = state.trimmed.max(through);
        state.evict();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn entry(bytes: usize, tags: &[String], grant: Option<&str>) -> LogEntry {
        let mut entry = Entry::from(Bytes::from(vec![7; bytes])).with_tags("", tags).unwrap();
        entry.grant = grant.map(|name| Arc::new(name.to_owned()));
        LogEntry { time: Some(Time(9)), entry }
    }

    #[test]
    fn entries_are_returned_unchanged() {
        let (cache, tags) = (SlotCache::default(), ["order:1".to_owned()]);
        let slot = [
            entry(3, &tags, Some("a")),
            entry(0, &[], Some("a")),
            entry(0, &tags, None),
            entry(5, &[], Some("b")),
        ];
        cache.insert(Index(10), &slot);
        assert_eq!(Vec::from_iter((10..14).map(|index| cache.get(Index(index)).unwrap())), slot);
        assert_eq!([9, 14, 15, u64::MAX].map(|index| cache.get(Index(index))), [const { None }; 4]);
    }

    #[test]
    fn oldest_and_trimmed_slots_are_dropped() {
        let (cache, slot) = (SlotCache::default(), [entry(MAX_BYTES / 3, &[], None)]);
        let cached = || Vec::from_iter((1..=3).filter(|index| cache.get(Index(*index)).is_some()));
        [2, 2, 1, 3].into_iter().for_each(|first| cache.insert(Index(first), &slot));
        assert_eq!(cached(), [2, 3]);
        cache.trim(Index(2));
        cache.insert(Index(1), &slot);
        assert_eq!(cached(), [3]);
    }
}
