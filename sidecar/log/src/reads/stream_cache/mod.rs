//! The states of recently loaded streams, in the encoding in which they are sent (docs: design/storage.md, "The stream cache").
//!
//! ```text
//!   load --> get --hit--> the response
//!             | miss
//!           reserve --> the read from the disk --> fill          apply --> extends the stream, or ends its reservation
//! ```
//!
//! The cache sees every applied entry, so a hit is the state at the last applied index. What else can change a stream is in
//! [`History`], with which each hit is compared. So no rule or floor has to visit the cached streams. A deletion removes only
//! the streams that share an entry with its own.

mod recent_loads;
mod reservation;
mod stream;

pub use reservation::LoadedPage;
pub use stream::{CachedStream, EncodedPage, Encoder};

use crate::life_cycle::history::History;
use crate::model::conditions::{Condition, IndexCheck, StateCheck};
use crate::model::entry::{Entry, LogEntry, SystemEntryKind};
use crate::model::footprint::Footprint;
use crate::model::terms::{TermHash, TermHasher, erased_digests};
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::{Index, Time};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use recent_loads::RecentLoads;
use reservation::Reservation;
use xxhash_rust::xxh3::xxh3_64;

/// The cache counts as full when it has less free memory than this, which is room for about two pages.
const MIN_FREE_BYTES: usize = 640 << 10;
/// The most bytes that apply copies for one entry, into all its streams together.
const MAX_COPY_BYTES: usize = 64 << 10;
/// An entry with more tags takes its streams out of the cache. Each copy encodes all tags, so their cost grows with the square.
const MAX_COPIES: usize = 8;
/// Approximate memory of a record beside its name and its entries.
const RECORD_OVERHEAD: usize = 256;
/// The cache remembers one miss, and the version that one load has found, for this many bytes of its size.
const BYTES_PER_MISS: usize = 4_096;
/// The most recently used records that one eviction passes over, which bounds its time.
const MAX_SECOND_CHANCES: usize = 64;
/// An append lists at most this many tombstones that would change its cached state. With more, any deletion while the append is
/// in flight makes the member search the stream.
const MAX_LISTED_TOMBSTONES: usize = 32;

#[derive(Debug)]
enum Content {
    /// A load is reading the stream.
    Reserved(Reservation),
    Filled(CachedStream),
}

#[derive(Debug)]
struct Record {
    tag: String,
    generation: u64,
    /// Whether it had a hit since the eviction last passed it.
    was_used: bool,
    content: Content,
}

impl Record {
    fn bytes(&self) -> usize {
        RECORD_OVERHEAD + self.tag.len() + self.content_bytes()
    }

    fn content_bytes(&self) -> usize {
        match &self.content {
            Content::Reserved(reservation) => reservation.bytes(),
            Content::Filled(stream) => stream.bytes(),
        }
    }
}

/// A bounded cache of stream states. Every `history` must be that of the last applied entry, or later.
#[derive(Debug)]
pub struct StreamCache {
    /// By the term of the tag. Terms can collide, so each use compares the name. Unlike a hash table, a tree never pauses to grow.
    records: BTreeMap<TermHash, Box<Record>>,
    /// Each term of a tombstone with a record that it would change.
    dependents: BTreeSet<(TermHash, TermHash)>,
    /// The last deletion that was applied.
    last_deletion: Index,
    /// `None` while the log's terms or the meaning of its rules may still change.
    hasher: Option<TermHasher>,
    through: Index,
    /// Records of other generations are out of date. Freeing them all at once would stall apply.
    generation: u64,
    bytes: usize,
    max_bytes: usize,
    /// Where the next eviction begins (the CLOCK algorithm).
    hand: TermHash,
    /// A direct-mapped set of recent misses; empty until the cache is full.
    recent_misses: Vec<u64>,
    misses: u64,
    recent_loads: RecentLoads,
    encode: Encoder,
}

impl StreamCache {
    /// An empty cache of at most `max_bytes`.
    pub fn new(max_bytes: usize, encode: Encoder) -> StreamCache {
        StreamCache {
            records: BTreeMap::new(),
            dependents: BTreeSet::new(),
            last_deletion: Index(0),
            hasher: None,
            through: Index(0),
            generation: 0,
            bytes: 0,
            max_bytes,
            hand: TermHash(0),
            recent_misses: Vec::new(),
            misses: 0,
            recent_loads: RecentLoads::new(max_bytes / BYTES_PER_MISS),
            encode,
        }
    }

    /// The last applied index, at which a hit is its stream's state.
    pub fn through(&self) -> Index {
        self.through
    }

    /// Approximate memory in use, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Forgets all streams, and continues after this index: at a start, or after a snapshot.
    pub fn reset(&mut self, through: Index) {
        inject!(CacheSurvivesSnapshot, self.generation = self.generation.wrapping_sub(1));
        self.generation = self.generation.wrapping_add(1);
        self.through = through;
    }

    /// Takes the next applied entries.
    pub fn apply(&mut self, entries: &[Entry], time: Option<Time>, history: &History) {
        let first = self.through.next();
        self.through = self.through.plus(entries.len() as u64);
        let Some(hasher) = self.hasher.filter(|_| !self.records.is_empty()) else { return };
        for (index, entry) in (first.0..).map(Index).zip(entries) {
            for tag in entry.tag_bytes() {
                self.apply_to_record(hasher, tag, (index, time, entry), history);
            }
            if entry.system_kind().is_some_and(SystemEntryKind::is_deletion) {
                self.last_deletion = index;
                entry.for_each_term(hasher, |term| self.remove_dependents(term));
            }
            // A restore erases streams of which it knows only the digest.
            if entry.system_kind() == Some(SystemEntryKind::Erase)
                && entry.tags().flat_map(erased_digests).count() > 1
            {
                self.reset(self.through);
            }
        }
        self.evict();
    }

    fn remove_dependents(&mut self, tombstone: TermHash) {
        inject!(CacheMissesDeletions, return);
        let range = (tombstone, TermHash(0))..=(tombstone, TermHash(u64::MAX));
        inject!(
            DeletionEmptiesCache,
            range = (TermHash(0), TermHash(0))..=(TermHash(u64::MAX), TermHash(u64::MAX))
        );
        for (_, record) in Vec::from_iter(self.dependents.range(range).copied()) {
            self.remove(record);
        }
    }

    fn apply_to_record(
        &mut self,
        hasher: TermHasher,
        tag: &[u8],
        (index, time, entry): (Index, Option<Time>, &Entry),
        history: &History,
    ) {
        let (term, max_stream_bytes) = (hasher.tag(tag), self.max_stream_bytes());
        let Some(record) = self.records.get_mut(&term).filter(|record| record.tag.as_bytes() == tag) else {
            return;
        };
        let Content::Filled(stream) = &mut record.content else {
            // The load that has reserved the record may lack this entry.
            inject!(FillRacesWithApply, return);
            return self.remove(term);
        };
        let copies = entry.tag_bytes().count();
        let is_too_large = copies > MAX_COPIES
            || entry.size() * copies > MAX_COPY_BYTES
            || stream.bytes() + entry.size() > max_stream_bytes;
        if entry.system_kind().is_some() || is_too_large || record.generation != self.generation {
            return self.remove(term);
        }
        self.bytes -= stream.bytes();
        stream.extend(&record.tag, index, &LogEntry { time, entry: entry.clone() }, history, self.encode);
        for dependency in entry.foreign_tombstones(&record.tag, hasher) {
            if let Err(position) = stream.dependencies.binary_search(&dependency) {
                stream.dependencies.insert(position, dependency);
                self.dependents.insert((dependency, term));
            }
        }
        self.bytes += stream.bytes();
    }

    /// The stream's state at [`StreamCache::through`], if it is cached and a load of it would succeed.
    pub fn get(&mut self, tag: &str, history: &History) -> Option<&CachedStream> {
        let hasher = self.hasher.filter(|_| history.min_state_index() <= self.through)?;
        let record = self.records.get_mut(&hasher.tag(tag))?;
        let Content::Filled(stream) = &record.content else { return None };
        let is_hit = record.tag == tag
            && record.generation == self.generation
            && stream.is_current(tag, history)
            && !is_truncated(tag, history, hasher);
        record.was_used = is_hit;
        is_hit.then_some(stream)
    }

    /// Announces a load after a miss. Returns whether the cache wants its result, for which the load must read the log at least
    /// up to [`StreamCache::through`].
    pub fn reserve(&mut self, tag: &str) -> bool {
        let Some(term) = self.hasher.map(|hasher| hasher.tag(tag)) else { return false };
        match self.records.get(&term) {
            Some(record) if self.reserved_since(record, tag).is_some() => return true,
            Some(_) => self.remove(term),
            None => {
                if !self.admits(term) {
                    return false;
                }
            }
        }
        let content = Content::Reserved(Reservation::new(self.through));
        let record = Record { tag: tag.into(), generation: self.generation, was_used: false, content };
        self.bytes += record.bytes();
        self.records.insert(term, Box::new(record));
        self.evict();
        true
    }

    /// Whether the cache waits for the pages of this stream.
    pub fn is_reserved(&self, tag: &str) -> bool {
        let record = self.hasher.and_then(|hasher| self.records.get(&hasher.tag(tag)));
        record.is_some_and(|record| self.reserved_since(record, tag).is_some())
    }

    /// Takes a page of a reserved stream, unless the stream has changed since the load. The last page makes it a cached stream.
    pub fn fill(&mut self, tag: &str, page: LoadedPage) {
        let Some(term) = self.hasher.map(|hasher| hasher.tag(tag)) else { return };
        let since = self.records.get(&term).and_then(|record| self.reserved_since(record, tag));
        let is_unchanged = since.is_some_and(|since| (since..=self.through).contains(&page.read_at));
        let max_stream_bytes = self.max_stream_bytes();
        let Some(record) = self.records.get_mut(&term).filter(|_| is_unchanged) else { return };
        let Content::Reserved(reservation) = &mut record.content else { return };
        self.bytes -= reservation.bytes();
        if let Some(stream) = reservation.add(page, self.last_deletion) {
            self.dependents.extend(stream.dependencies.iter().map(|dependency| (*dependency, term)));
            record.content = Content::Filled(stream);
        }
        self.bytes += record.content_bytes();
        if record.content_bytes() > max_stream_bytes {
            self.remove(term);
        }
        self.evict();
    }

    /// Remembers the version that a load of a whole stream has found at `through`, for the append that may follow. An empty stream is
    /// not remembered, because only its name, and no version, tells it from another with the same term.
    pub fn note_load(&mut self, tag: &str, version: Index, through: Index, history: &History) {
        if let Some(hasher) = self.hasher.filter(|_| version > Index(0)) {
            self.recent_loads.record(hasher.tag(tag), version, through, history);
        }
    }

    /// Checks the accounting of memory.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        const PART: &str = "stream cache";
        let bytes: usize = self.records.values().map(|record| record.bytes()).sum();
        ensure!(PART, bytes == self.bytes, "its records have {bytes} bytes, not {}", self.bytes);
        ensure_le!(PART, self.bytes, self.max_bytes);
        Ok(())
    }

    fn reserved_since(&self, record: &Record, tag: &str) -> Option<Index> {
        let Content::Reserved(reservation) = &record.content else { return None };
        (record.tag == tag && record.generation == self.generation).then_some(reservation.since)
    }

    /// One stream must not evict all others.
    fn max_stream_bytes(&self) -> usize {
        self.max_bytes / 8
    }

    /// A full cache admits a stream only if it has missed recently, so that a job that loads every stream once evicts nothing.
    fn admits(&mut self, term: TermHash) -> bool {
        if self.bytes + MIN_FREE_BYTES.min(self.max_bytes / 4) <= self.max_bytes {
            return true;
        }
        let length = self.max_bytes / BYTES_PER_MISS + 1;
        self.recent_misses.resize(length, 0);
        let position = term.0 as usize % length;
        if self.recent_misses[position] == term.0 {
            return true;
        }
        // Only about half of the misses are recorded. Otherwise two streams that are loaded in turn, and share a position, would
        // keep each other out forever.
        self.misses = self.misses.wrapping_add(1);
        if xxh3_64(&self.misses.to_le_bytes()) & 1 == 0 {
            self.recent_misses[position] = term.0;
        }
        false
    }

    fn remove(&mut self, term: TermHash) {
        let Some(record) = self.records.remove(&term) else { return };
        self.bytes -= record.bytes();
        if let Content::Filled(stream) = record.content {
            for dependency in stream.dependencies {
                self.dependents.remove(&(dependency, term));
            }
        }
    }

    fn evict(&mut self) {
        let mut second_chances = 0;
        while self.bytes > self.max_bytes {
            let Some((&term, record)) = self.records.range_mut(self.hand..).next() else {
                self.hand = TermHash(0);
                continue;
            };
            self.hand = TermHash(term.0.wrapping_add(1));
            if core::mem::take(&mut record.was_used) && second_chances < MAX_SECOND_CHANCES {
                second_chances += 1;
            } else {
                self.remove(term);
                second_chances = 0;
            }
        }
    }

    /// Begins to cache streams if there is a `hasher`, which the log has once it has had a leader.
    pub(crate) fn enable(&mut self, hasher: Option<TermHasher>) {
        self.hasher = hasher;
    }

    /// The check that a search of the tag index would give for `condition`, which expects a version of the stream `tag`; `None` unless
    /// the stream is cached or was just loaded.
    pub(crate) fn version_check(
        &mut self,
        tag: &str,
        condition: &Condition,
        history: &History,
    ) -> Option<IndexCheck> {
        let expected = condition.after;
        let Some(version) = self.get(tag, history).map(CachedStream::version) else {
            return self.check_by_recent_load(tag, condition, history);
        };
        // A higher version is one that this member has yet to apply, or one of a stream that has ended. The search tells which.
        (expected <= version).then(|| IndexCheck {
            change_count: history.change_count(),
            through: self.through,
            conflict: (expected < version).then_some(version),
        })
    }

    fn check_by_recent_load(
        &self,
        tag: &str,
        condition: &Condition,
        history: &History,
    ) -> Option<IndexCheck> {
        // After a deletion, the stream is searched in any case, for what that has changed.
        if StateCheck::is_needed(history, condition) {
            return None;
        }
        self.recent_loads.check(self.hasher?.tag(tag), condition.after, self.through, history)
    }

    /// What deletions have done to the stream `tag` since the client of `condition` has read it; `None` if no deletion can have changed
    /// it, or if the cache does not have the expected version.
    pub(crate) fn state_check(
        &mut self,
        tag: &str,
        condition: &Condition,
        history: &History,
    ) -> Option<StateCheck> {
        if !StateCheck::is_needed(history, condition) {
            return None;
        }
        let through = self.through;
        let stream = self.get(tag, history).filter(|stream| stream.version() == condition.after)?;
        let is_short = stream.dependencies.len() <= MAX_LISTED_TOMBSTONES;
        let tombstones =
            if is_short { stream.dependencies.clone() } else { Vec::from([TermHash::TOMBSTONE]) };
        Some(StateCheck { through, is_changed: stream.changed_by > condition.state_index, tombstones })
    }
}

/// Whether the default retention or a loss may take entries of the stream. Its load then fails.
fn is_truncated(tag: &str, history: &History, hasher: TermHasher) -> bool {
    inject!(CacheMissesTruncation, return false);
    history.removals.floors.is_truncated(tag)
        || history.manifest.last_expired_by_default > Index(0)
            && history.missing_match(&Footprint::of_stream(tag, hasher)) > Index(0)
}
