//! The state of one cached stream, and what can make it out of date.

use crate::entry::LogEntry;
use crate::history::History;
use crate::retention::Floor;
use crate::types::Index;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

/// Appends the encoding of an entry to a buffer. The encodings of several entries are sent one after the other.
pub type Encoder = fn(Index, &LogEntry, &mut Vec<u8>);

/// All entries of a stream's state, encoded.
#[derive(Debug, Default)]
pub struct CachedStream {
    /// It may begin with entries that `keepLast` has dropped.
    encoded: Vec<u8>,
    /// Each entry's index, and the offset of its encoding.
    offsets: VecDeque<(Index, usize)>,
    /// The rules under which it was read: see `Removals::rules_changed_at`.
    rules: u64,
    /// The first index of each type that has a floor.
    expiring_types: Vec<(String, Index)>,
    /// Set if an entry is in another stream too. A deletion after this index may have changed that entry.
    shared_since: Option<Index>,
}

impl CachedStream {
    /// The stream with this state, which was read under `history` with the deletions up to `through`.
    pub fn new(
        entries: &[(Index, LogEntry)],
        history: &History,
        through: Index,
        encode: Encoder,
    ) -> CachedStream {
        let mut stream = CachedStream { rules: history.removals.rules_changed_at, ..CachedStream::default() };
        stream.encoded.reserve_exact(entries.iter().map(|(_, logged)| encoded_size(logged)).sum());
        stream.offsets.reserve_exact(entries.len() + 1);
        for (index, logged) in entries {
            stream.push(*index, logged, history, encode);
        }
        stream.shared_since = stream.shared_since.and(Some(through));
        stream
    }

    /// The index of its last entry; 0 if it has none.
    pub fn version(&self) -> Index {
        self.offsets.back().map_or(Index(0), |(index, _)| *index)
    }

    /// The number of its entries from this index on, and their encoding.
    pub fn entries_from(&self, from: Index) -> (usize, &[u8]) {
        let skipped = self.offsets.partition_point(|(index, _)| *index < from);
        let start = self.offsets.get(skipped).map_or(self.encoded.len(), |(_, offset)| *offset);
        (self.offsets.len() - skipped, &self.encoded[start..])
    }

    /// Whether an entry may have other tags, which not every reader of this stream may see.
    pub fn is_shared(&self) -> bool {
        self.shared_since.is_some()
    }

    /// See [`History::state_token`].
    pub fn state_token(&self, tag: &str, history: &History, through: Index) -> Option<u64> {
        let types = self.expiring_types.iter().map(|(name, index)| (name.as_str(), *index));
        history.token_of_types(tag, types, self.is_shared(), through)
    }

    /// Whether nothing has changed the stream but its own new entries. Once false, it stays false.
    pub(super) fn is_current(&self, tag: &str, history: &History) -> bool {
        let floors = &history.removals.floors;
        let has_other_rules = self.rules != history.removals.rules_changed_at;
        inject!(CacheMissesRules, has_other_rules = false);
        let may_be_redacted = self.shared_since.is_some_and(|since| history.deletions.last > since);
        inject!(CacheMissesDeletions, may_be_redacted = false);
        let has_expired_entry =
            self.offsets.front().is_some_and(|(first, _)| *first <= floors.stream_floor(tag))
                || self.expiring_types.iter().any(|(name, first)| *first <= floors.type_floor_in(tag, name));
        inject!(CacheMissesExpiry, has_expired_entry = false);
        !has_other_rules && !may_be_redacted && !has_expired_entry
    }

    /// Adds an entry that was just applied, and drops those that `keepLast` no longer keeps.
    pub(super) fn extend(
        &mut self,
        tag: &str,
        index: Index,
        logged: &LogEntry,
        history: &History,
        encode: Encoder,
    ) {
        let keep_last = history.removals.floors.of_stream(tag).and_then(Floor::keep_last);
        inject!(CacheIgnoresKeepLast, keep_last = keep_last.filter(|_| false));
        if !self.offsets.is_empty() && keep_last.is_some_and(|count| self.offsets.len() as u64 >= count) {
            self.drop_first();
        }
        // A vector would double, and leave a quarter of the cache unused.
        let needed = encoded_size(logged);
        if self.encoded.capacity() - self.encoded.len() < needed {
            self.encoded.reserve_exact(needed + self.encoded.len() / 4);
        }
        self.push(index, logged, history, encode);
    }

    fn push(&mut self, index: Index, logged: &LogEntry, history: &History, encode: Encoder) {
        debug_assert!(index > self.version(), "the entries of a stream are in order");
        self.offsets.push_back((index, self.encoded.len()));
        encode(index, logged, &mut self.encoded);
        if logged.entry.is_shared() {
            self.shared_since.get_or_insert(index);
        }
        let floors = &history.removals.floors.types;
        if !floors.is_empty()
            && let Some(name) = logged.entry.event_type().filter(|name| floors.contains_key(*name))
            && !self.expiring_types.iter().any(|(known, _)| known == name)
        {
            self.expiring_types.push((name.into(), index));
        }
    }

    fn drop_first(&mut self) {
        self.offsets.pop_front();
        let dropped = self.offsets.front().map_or(self.encoded.len(), |(_, offset)| *offset);
        // Moving the rest for each entry would let a long stream stall apply.
        if dropped >= self.encoded.len() / 4 {
            self.encoded.drain(..dropped);
            self.offsets.iter_mut().for_each(|(_, offset)| *offset -= dropped);
        }
    }

    /// Its memory on the heap, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let types: usize = self.expiring_types.iter().map(|(name, _)| name.len() + 128).sum();
        self.encoded.capacity() + self.offsets.capacity() * size_of::<(Index, usize)>() + types
    }
}

/// An estimate, with the entry's index, time and framing.
fn encoded_size(logged: &LogEntry) -> usize {
    logged.entry.size() + logged.entry.grant.as_ref().map_or(0, |grant| grant.len()) + 32
}
