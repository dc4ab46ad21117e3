//! Indexes a range of entries in memory.
//!
//! Adding an entry only appends to a few arrays and hash tables, so it allocates nothing once they have grown. The distinct
//! terms and names are sorted when the tables are written, which also makes the output independent of the order of the hashes.

use crate::history::merge::Source;
use crate::history::records::{BlockRecord, LastEntry, NameKind, TimeRecord, TombstoneRecord};
use crate::history::table::Record;
use crate::history::table_set::RecordSet;
use crate::search::Posting;
use hashbrown::HashTable;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use synod_log::Index;
use synod_log::history::StreamSummary;
use synod_log::value::LogEntry;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The unsorted content of a [`TableSet`](crate::history::table_set::TableSet).
#[derive(Default)]
pub(crate) struct TableBuilder {
    pub(crate) blocks: Vec<BlockRecord>,
    pub(crate) postings: PostingLists,
    streams: Dictionary,
    types: Dictionary,
    times: Vec<TimeRecord>,
    tombstones: Vec<TombstoneRecord>,
    tombstone_bytes: usize,
}

impl std::fmt::Debug for TableBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TableBuilder({} bytes)", self.bytes())
    }
}

impl TableBuilder {
    /// Adds the time and the names of the next entry. The caller adds its postings, because it may need the terms too.
    pub(crate) fn add_entry(&mut self, index: Index, logged: &LogEntry) {
        match self.times.last_mut() {
            Some(record) if record.time == logged.time => record.last = index,
            _ => self.times.push(TimeRecord { last: index, time: logged.time }),
        }
        let entry = &logged.entry;
        if !entry.has_fields() {
            return;
        }
        let marker = entry.system_kind().filter(|marker| marker.is_tombstone());
        if let Some(marker) = marker {
            let record = TombstoneRecord { index, marker, tag: entry.tags().collect() };
            self.tombstone_bytes += record.memory();
            self.tombstones.push(record);
        }
        for tag in entry.tags() {
            self.streams.add(tag, index, marker.is_some());
        }
        if let Some(name) = entry.event_type() {
            self.types.add(name, index, marker.is_some());
        }
    }

    pub(crate) fn dictionary(&self, kind: NameKind) -> &Dictionary {
        match kind {
            NameKind::Stream => &self.streams,
            NameKind::Type => &self.types,
        }
    }

    /// The time of the first entry from this index on.
    pub(crate) fn time_from(&self, index: Index) -> Option<TimeRecord> {
        self.times.get(self.times.partition_point(|record| record.last < index)).copied()
    }

    /// Approximate memory in use, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let lists = size_of_val(&self.blocks[..]) + size_of_val(&self.times[..]) + self.tombstone_bytes;
        lists + self.postings.bytes() + self.streams.bytes() + self.types.bytes()
    }

    /// Moves what is to be spilled into a builder of its own. The names stay if they take at most `max_name_bytes`: most of them would
    /// be in the next spill again, and each would be sorted, written and merged once for every spill.
    pub(crate) fn take_spill(&mut self, max_name_bytes: usize) -> TableBuilder {
        let mut spill = std::mem::take(self);
        if spill.streams.bytes() + spill.types.bytes() <= max_name_bytes {
            self.streams = std::mem::take(&mut spill.streams);
            self.types = std::mem::take(&mut spill.types);
        }
        spill
    }

    /// The records of each table, in order.
    pub(crate) fn records(&self) -> RecordSet<'_> {
        fn in_order<T: Record>(records: &[T]) -> Source<'_, T> {
            Box::new(records.iter().cloned().map(Ok))
        }
        RecordSet {
            blocks: in_order(&self.blocks),
            postings: Box::new(self.postings.sorted().map(Ok)),
            streams: Box::new(self.streams.sorted().map(Ok)),
            types: Box::new(self.types.sorted().map(Ok)),
            times: in_order(&self.times),
            tombstones: in_order(&self.tombstones),
        }
    }
}

/// For each term, the ascending indexes of its entries.
///
/// All lists are slices of one array. A list has room for a power of two of indexes, and moves to the end of the array when
/// that is used up. Unlike a linked list it can be bisected, and it takes less than four times the space of its indexes.
pub(crate) struct PostingLists {
    lists: HashTable<PostingList>,
    indexes: Vec<u64>,
    count: usize,
    /// Random, because the terms of timers are hashed without a key, and clients choose due times.
    seed: u64,
}

#[derive(Clone, Copy)]
struct PostingList {
    term: u64,
    start: u32,
    length: u32,
}

impl PostingList {
    fn positions(self) -> Range<usize> {
        self.start as usize..(self.start + self.length) as usize
    }
}

impl Default for PostingLists {
    fn default() -> PostingLists {
        PostingLists {
            lists: HashTable::new(),
            indexes: Vec::new(),
            count: 0,
            seed: RandomState::new().hash_one(0),
        }
    }
}

fn hash_term(term: u64, seed: u64) -> u64 {
    xxh3_64_with_seed(&term.to_le_bytes(), seed)
}

/// Converts a position in an array of a builder, which is written long before that overflows.
fn narrow(position: usize) -> u32 {
    assert!(position <= i32::MAX as usize, "a table builder has outgrown its positions");
    position as u32
}

impl PostingLists {
    /// Adds a posting, unless it repeats the last one of its term: two names of an entry may have one hash.
    ///
    /// # Panics
    /// If the term has a later posting.
    pub(crate) fn add(&mut self, Posting { term, index }: Posting) {
        let PostingLists { lists, indexes, count, seed } = self;
        let hash = hash_term(term, *seed);
        let Some(list) = lists.find_mut(hash, |list| list.term == term) else {
            let list = PostingList { term, start: narrow(indexes.len()), length: 1 };
            lists.insert_unique(hash, list, |list| hash_term(list.term, *seed));
            indexes.push(index);
            *count += 1;
            return;
        };
        let last = indexes[list.positions().end - 1];
        assert!(last <= index, "a posting of entry {index} after one of entry {last}");
        if last == index {
            return;
        }
        if list.length.is_power_of_two() {
            let start = indexes.len();
            indexes.extend_from_within(list.positions());
            indexes.resize(start + 2 * list.length as usize, 0);
            list.start = narrow(start);
        }
        indexes[list.positions().end] = index;
        list.length += 1;
        *count += 1;
    }

    /// The number of postings.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// The indexes of a term's entries, ascending.
    pub(crate) fn of_term(&self, term: u64) -> &[u64] {
        match self.lists.find(hash_term(term, self.seed), |list| list.term == term) {
            Some(list) => &self.indexes[list.positions()],
            None => &[],
        }
    }

    /// All postings, in any order.
    pub(crate) fn unsorted(&self) -> impl Iterator<Item = Posting> {
        self.lists.iter().flat_map(|list| self.postings_of(*list))
    }

    /// All postings, by term and then by index.
    fn sorted(&self) -> impl Iterator<Item = Posting> {
        let mut lists = Vec::from_iter(self.lists.iter().copied());
        lists.sort_unstable_by_key(|list| list.term);
        lists.into_iter().flat_map(|list| self.postings_of(list))
    }

    fn postings_of(&self, list: PostingList) -> impl Iterator<Item = Posting> {
        self.indexes[list.positions()].iter().map(move |&index| Posting { term: list.term, index })
    }

    fn bytes(&self) -> usize {
        self.lists.allocation_size() + size_of_val(&self.indexes[..])
    }
}

/// Each distinct name once, with a summary of its entries.
#[derive(Default)]
pub(crate) struct Dictionary {
    /// All names, concatenated.
    text: String,
    /// In the order of their first entries.
    names: Vec<Name>,
    /// Positions in `names`.
    by_hash: HashTable<u32>,
    /// Keyed, because clients choose the names.
    hasher: RandomState,
}

struct Name {
    start: u32,
    end: u32,
    /// Kept so that the hash table grows without hashing the names again.
    hash: u64,
    /// The number of entries that are not tombstones.
    entries: u64,
    last: Index,
    tombstone: Index,
}

impl Name {
    fn text<'a>(&self, all: &'a str) -> &'a str {
        &all[self.start as usize..self.end as usize]
    }
}

impl Dictionary {
    /// The number of names.
    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    /// The name that was added at this position, with its last entry.
    pub(crate) fn get(&self, position: usize) -> (&str, LastEntry) {
        let name = &self.names[position];
        (name.text(&self.text), LastEntry::without_time(name.last, name.tombstone))
    }

    fn add(&mut self, name: &str, index: Index, is_tombstone: bool) {
        let position = self.find_or_insert(name);
        let known = &mut self.names[position];
        known.last = index;
        if is_tombstone {
            known.tombstone = index;
        } else {
            known.entries += 1;
        }
    }

    fn find_or_insert(&mut self, name: &str) -> usize {
        let Dictionary { text, names, by_hash, hasher } = self;
        let hash = hasher.hash_one(name);
        if let Some(position) = by_hash.find(hash, |position| names[*position as usize].text(text) == name) {
            return *position as usize;
        }
        let (position, start) = (names.len(), narrow(text.len()));
        text.push_str(name);
        let end = narrow(text.len());
        names.push(Name { start, end, hash, entries: 0, last: Index(0), tombstone: Index(0) });
        by_hash.insert_unique(hash, narrow(position), |position| names[*position as usize].hash);
        position
    }

    fn sorted(&self) -> impl Iterator<Item = StreamSummary> {
        let mut names = Vec::from_iter(self.names.iter().map(|name| (name.text(&self.text), name)));
        names.sort_unstable_by_key(|(text, _)| *text);
        names.into_iter().map(|(text, name)| StreamSummary {
            tag: text.to_owned(),
            entries: name.entries,
            last: name.last,
            tombstone: name.tombstone,
        })
    }

    fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&self.names[..]) + self.by_hash.allocation_size()
    }
}
