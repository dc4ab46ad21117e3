//! The state of one cached stream, and what can make it out of date.

use crate::life_cycle::history::History;
use crate::life_cycle::retention::Floor;
use crate::model::entry::LogEntry;
use crate::model::range::Range;
use crate::model::terms::{TermHash, TermHasher};
use crate::types::Index;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

/// Appends the encoding of an entry to a buffer. The encodings of several entries are sent one after the other.
pub type Encoder = fn(Index, &LogEntry, &mut Vec<u8>);

/// Approximate memory of a dependency, in its stream and in the cache's index.
const DEPENDENCY_BYTES: usize = 48;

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
    /// The terms of the other streams' tombstones that would change one of its entries, ascending.
    pub(super) dependencies: Vec<TermHash>,
    /// The last deletion that has changed one.
    pub(super) changed_by: Index,
    /// The index at which it was read from the log. Since then it has only grown.
    pub(super) read_at: Index,
}

/// Consecutive entries of a [`CachedStream`].
#[derive(Debug)]
pub struct EncodedPage<'a> {
    /// Their encoding.
    pub encoded: &'a [u8],
    /// The index of the last one, if the range has more entries.
    pub cut_at: Option<Index>,
}

impl CachedStream {
    /// The stream with this state, which was read under `history`.
    pub fn new(
        tag: &str,
        entries: &[(Index, LogEntry)],
        history: &History,
        hasher: TermHasher,
        encode: Encoder,
    ) -> CachedStream {
        let mut stream = CachedStream { rules: history.removals.rules_changed_at, ..CachedStream::default() };
        stream.encoded.reserve_exact(entries.iter().map(|(_, logged)| encoded_size(logged)).sum());
        stream.offsets.reserve_exact(entries.len() + 1);
        for (index, logged) in entries {
            stream.push(*index, logged, history, encode);
            stream.changed_by = stream.changed_by.max(logged.entry.changed_by());
            stream.dependencies.extend(logged.entry.foreign_tombstones(tag, hasher));
        }
        stream.dependencies.sort_unstable();
        stream.dependencies.dedup();
        stream.dependencies.shrink_to_fit();
        stream
    }

    /// The index of its last entry; 0 if it has none.
    pub fn version(&self) -> Index {
        self.offsets.back().map_or(Index(0), |(index, _)| *index)
    }

    /// The number of its entries, and their encoding.
    pub fn entries(&self) -> (usize, &[u8]) {
        (self.offsets.len(), &self.encoded[self.offset_of(0)..])
    }

    /// The first entries in `range`: at most `max_entries`, and no more than `max_bytes` unless the first has more.
    pub fn page(&self, range: Range, max_entries: usize, max_bytes: usize) -> EncodedPage<'_> {
        let (first, end) = (self.count_through(range.after), self.count_through(range.through));
        let start = self.offset_of(first);
        if first >= end {
            return EncodedPage { encoded: &[], cut_at: None };
        }
        let byte_limit = start.saturating_add(max_bytes);
        let mut cut = end.min(first.saturating_add(max_entries));
        if self.offset_of(cut) > byte_limit {
            // The last entry that begins within the limit does not end within it.
            cut = self.offsets.partition_point(|(_, offset)| *offset <= byte_limit) - 1;
        }
        let cut = cut.max(first + 1);
        EncodedPage {
            encoded: &self.encoded[start..self.offset_of(cut)],
            cut_at: (cut < end).then(|| self.offsets[cut - 1].0),
        }
    }

    /// The number of its entries up to this index.
    fn count_through(&self, through: Index) -> usize {
        self.offsets.partition_point(|(index, _)| *index <= through)
    }

    /// Where the encoding of the entry at this position begins, or else where that of the last one ends.
    fn offset_of(&self, position: usize) -> usize {
        self.offsets.get(position).map_or(self.encoded.len(), |(_, offset)| *offset)
    }

    /// The token for a reader that got `token` with the state at `seen`, if that state is the beginning of this one.
    ///
    /// Every change other than a new entry takes a stream out of the cache. So it is enough that the stream was cached by then.
    pub fn continued_token(&self, tag: &str, history: &History, token: u64, seen: Index) -> Option<u64> {
        let was_cached = self.read_at <= seen;
        inject!(CacheContinuesOlderCopy, was_cached = true);
        history.continued_token(token, self.state_token(tag, history)?).filter(|_| was_cached)
    }

    /// Whether an entry may have other tags, which not every reader of this stream may see.
    pub fn is_shared(&self) -> bool {
        !self.dependencies.is_empty()
    }

    /// See [`History::state_token`].
    pub fn state_token(&self, tag: &str, history: &History) -> Option<u64> {
        let types = self.expiring_types.iter().map(|(name, index)| (name.as_str(), *index));
        history.token_of_types(tag, types, self.is_shared())
    }

    /// Whether nothing has changed the stream but its own new entries. Once false, it stays false.
    pub(super) fn is_current(&self, tag: &str, history: &History) -> bool {
        let floors = &history.removals.floors;
        let has_other_rules = self.rules != history.removals.rules_changed_at;
        inject!(CacheMissesRules, has_other_rules = false);
        let has_expired_entry =
            self.offsets.front().is_some_and(|(first, _)| *first <= floors.stream_floor(tag))
                || self.expiring_types.iter().any(|(name, first)| *first <= floors.type_floor_in(tag, name));
        inject!(CacheMissesExpiry, has_expired_entry = false);
        !has_other_rules && !has_expired_entry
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
        self.make_room(encoded_size(logged));
        self.push(index, logged, history, encode);
    }

    /// Whether both were read under the same rules.
    pub(super) fn has_rules_of(&self, other: &CachedStream) -> bool {
        self.rules == other.rules
    }

    /// Adds the entries of a later page that follow its own.
    pub(super) fn append(&mut self, page: CachedStream) {
        let first = page.count_through(self.version());
        let (start, end) = (page.offset_of(first), self.encoded.len());
        self.make_room(page.encoded.len() - start);
        self.encoded.extend_from_slice(&page.encoded[start..]);
        self.offsets
            .extend(page.offsets.range(first..).map(|(index, offset)| (*index, end + offset - start)));
        for (name, index) in page.expiring_types {
            if !self.expiring_types.iter().any(|(known, _)| *known == name) {
                self.expiring_types.push((name, index));
            }
        }
        self.dependencies.extend(page.dependencies);
        self.dependencies.sort_unstable();
        self.dependencies.dedup();
        self.changed_by = self.changed_by.max(page.changed_by);
    }

    /// A vector would double, and leave a quarter of the cache unused.
    fn make_room(&mut self, needed: usize) {
        if self.encoded.capacity() - self.encoded.len() < needed {
            self.encoded.reserve_exact(needed + self.encoded.len() / 4);
        }
    }

    fn push(&mut self, index: Index, logged: &LogEntry, history: &History, encode: Encoder) {
        debug_assert!(index > self.version(), "the entries of a stream are in order");
        self.offsets.push_back((index, self.encoded.len()));
        encode(index, logged, &mut self.encoded);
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
        self.encoded.capacity()
            + self.offsets.capacity() * size_of::<(Index, usize)>()
            + types
            + self.dependencies.len() * DEPENDENCY_BYTES
    }
}

/// An estimate, with the entry's index, time and framing.
fn encoded_size(logged: &LogEntry) -> usize {
    logged.entry.size() + logged.entry.grant.as_ref().map_or(0, |grant| grant.len()) + 32
}
