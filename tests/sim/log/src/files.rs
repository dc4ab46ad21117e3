//! History files in memory, and what tasks and searches read from them.
//!
//! This takes the place of the crate `synod-files`. It stores and finds entries, and decides nothing.

use crate::terms::HASHER;
use bytes::Bytes;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::rc::Rc;
use synod_log::deletion::Tombstones;
use synod_log::history::{
    Content, FileFormat, History, HistoryFile, Layout, Range, Source, Storage, StreamSummary,
};
use synod_log::query::{TermHash, TermHasher, TermQuery};
use synod_log::queues::Postings;
use synod_log::reads::{FirstMatch, RemoteStreams};
use synod_log::value::{Entry, LogEntry};
use synod_log::{Digest, Index, SystemState, Time, reads};
use xxhash_rust::xxh3::Xxh3;

/// What each entry takes from the budget of a condition's first search, so that some searches need a second one.
const FIRST_SEARCH_COST: usize = 64;
/// The number of candidates after which a lookup of postings ends early.
const LOOKUP_CANDIDATES: usize = 6;

#[derive(Debug)]
struct IndexedEntry {
    logged: LogEntry,
    terms: Vec<TermHash>,
}

impl IndexedEntry {
    fn matches(&self, query: &TermQuery) -> bool {
        query.matches_terms(&self.terms)
    }
}

/// The entries of one file, or those of all chosen slots, with their postings.
#[derive(Debug, Default)]
pub struct Segment {
    entries: BTreeMap<Index, IndexedEntry>,
    postings: BTreeSet<(TermHash, Index)>,
    tombstones: Vec<Index>,
}

impl Segment {
    /// Adds an entry after all others.
    pub fn push(&mut self, index: Index, logged: LogEntry) {
        let terms = Vec::from_iter(logged.entry.terms(HASHER));
        self.postings.extend(terms.iter().map(|term| (*term, index)));
        if logged.entry.is_tombstone() {
            self.tombstones.push(index);
        }
        self.entries.insert(index, IndexedEntry { logged, terms });
    }

    fn within(&self, range: Range) -> impl DoubleEndedIterator<Item = (&Index, &IndexedEntry)> {
        self.entries.range(range.after.next()..range.through.max(range.after).next())
    }
}

/// History files by their digests.
pub type Files = BTreeMap<Digest, Rc<Segment>>;

/// A file or a slot that a member does not have.
#[derive(Debug)]
pub struct Missing;

/// A member's slots and files, as a seal or a rewrite uses them.
#[derive(Debug)]
pub struct TaskStorage<'a> {
    slots: &'a Segment,
    trimmed: Index,
    files: &'a Files,
    /// A fault: this payload replaces those of the entries that are written.
    pub wrong_payload: Option<Bytes>,
    written: RefCell<Files>,
}

impl<'a> TaskStorage<'a> {
    /// Returns the storage of a member with this state, which has only the `slots` after its trim point.
    pub fn new(slots: &'a Segment, files: &'a Files, state: &SystemState) -> TaskStorage<'a> {
        let trimmed = state.trimming().base.index;
        TaskStorage { slots, trimmed, files, wrong_payload: None, written: RefCell::default() }
    }

    /// The files that were written.
    pub fn into_written(self) -> Files {
        self.written.into_inner()
    }
}

impl Storage for TaskStorage<'_> {
    type Error = Missing;

    fn entries(&self, source: Source<'_>) -> impl Iterator<Item = Result<(Index, LogEntry), Missing>> {
        let (segment, range) = match source {
            Source::File(file) => (self.files.get(&file.digest).map(Rc::as_ref), file.range()),
            Source::Slots(range) => ((range.after >= self.trimmed).then_some(self.slots), range),
        };
        let Some(segment) = segment else { return vec![Err(Missing)].into_iter() };
        let entries = segment.within(range).map(|(index, entry)| Ok((*index, entry.logged.clone())));
        Vec::from_iter(entries).into_iter()
    }

    fn streams(
        &self,
        file: &HistoryFile,
        from: &str,
    ) -> impl Iterator<Item = Result<StreamSummary, Missing>> {
        let Some(segment) = self.files.get(&file.digest) else { return vec![Err(Missing)].into_iter() };
        let mut streams = BTreeMap::new();
        for (&last, IndexedEntry { logged, .. }) in &segment.entries {
            for tag in logged.entry.tags().filter(|tag| *tag >= from) {
                let empty = || StreamSummary { tag: tag.into(), entries: 0, last, tombstone: Index(0) };
                let stream = streams.entry(tag).or_insert_with(empty);
                stream.last = last;
                if logged.entry.is_tombstone() {
                    stream.tombstone = last;
                } else {
                    stream.entries += 1;
                }
            }
        }
        Vec::from_iter(streams.into_values().map(Ok)).into_iter()
    }

    fn write(
        &self,
        range: Range,
        _: FileFormat,
        _: TermHasher,
        entries: impl Iterator<Item = Result<(Index, LogEntry), Missing>>,
    ) -> Result<(Content, Layout), Missing> {
        let mut file = Segment::default();
        let mut hash = Xxh3::with_seed(range.after.0 << 32 | range.through.0);
        for read in entries {
            let (index, mut logged) = read?;
            if let Some(wrong) = &self.wrong_payload {
                logged.entry.payload = wrong.clone();
            }
            hash.update(&index.0.to_le_bytes());
            hash.update(&logged.entry.payload);
            hash.update(logged.entry.encoded_fields());
            file.push(index, logged);
        }
        let mut digest = Digest([0; 32]);
        digest.0[..16].copy_from_slice(&hash.digest128().to_le_bytes());
        let length = 100 + 10 * file.entries.len() as u64;
        self.written.borrow_mut().insert(digest, Rc::new(file));
        Ok((Content { length, digest }, Layout::default()))
    }
}

fn overlap(one: Range, other: Range) -> Range {
    Range { after: one.after.max(other.after), through: one.through.min(other.through) }
}

/// The log as one member stores it: the files of a manifest, and the slots after them.
#[derive(Debug)]
pub struct LogView<'a> {
    history: &'a History,
    parts: Vec<(&'a Segment, Range)>,
    through: Index,
    tombstones: OnceCell<Tombstones>,
    /// Whether a search for a condition pays [`FIRST_SEARCH_COST`].
    pub(crate) is_first_search: bool,
}

impl<'a> LogView<'a> {
    /// Returns the log of a member with this state; `None` if it lacks a file.
    pub fn of(slots: &'a Segment, files: &'a Files, state: &'a SystemState) -> Option<LogView<'a>> {
        LogView::new(slots, files, state.history(), state.last_index())
    }

    pub(crate) fn new(
        slots: &'a Segment,
        files: &'a Files,
        history: &'a History,
        through: Index,
    ) -> Option<LogView<'a>> {
        let manifest = &history.manifest;
        let mut parts = Vec::with_capacity(manifest.files.len() + 1);
        for file in &manifest.files {
            parts.push((files.get(&file.digest)?.as_ref(), file.range()));
        }
        parts.push((slots, Range { after: manifest.sealed_through, through }));
        Some(LogView { history, parts, through, tombstones: OnceCell::new(), is_first_search: false })
    }

    /// The same storage, for a search that ends at an earlier index.
    pub fn through_index(&self, through: Index) -> LogView<'a> {
        LogView { through, parts: self.parts.clone(), tombstones: OnceCell::new(), ..*self }
    }

    fn get(&self, index: Index) -> Option<&'a IndexedEntry> {
        let (segment, _) = self.parts.iter().find(|(_, range)| range.contains(index))?;
        segment.entries.get(&index)
    }

    fn after(&self, after: Index) -> impl DoubleEndedIterator<Item = (&Index, &IndexedEntry)> {
        let wanted = Range { after, through: self.through };
        self.parts.iter().flat_map(move |(segment, range)| segment.within(overlap(*range, wanted)))
    }

    /// The entry as it is stored, even if a deletion hides it.
    pub fn stored(&self, index: Index) -> Option<&'a Entry> {
        Some(&self.get(index)?.logged.entry)
    }

    /// The entry as a reader gets it.
    pub(crate) fn visible(&self, index: Index) -> Option<Entry> {
        self.tombstones().view(index, self.stored(index)?.clone())
    }

    pub(crate) fn time_of(&self, index: Index) -> Option<Time> {
        self.get(index)?.logged.time
    }

    pub(crate) fn has_term(&self, index: Index, term: TermHash) -> bool {
        self.get(index).is_some_and(|entry| entry.terms.contains(&term))
    }

    /// The stored entries in `range` that have this term, ascending.
    fn postings(&self, term: TermHash, range: Range) -> impl DoubleEndedIterator<Item = Index> {
        let parts = self.parts.iter().map(move |(segment, part)| (segment, overlap(*part, range)));
        parts.filter(|(_, part)| part.after < part.through).flat_map(move |(segment, part)| {
            segment.postings.range((term, part.after.next())..=(term, part.through)).map(|(_, index)| *index)
        })
    }

    /// All stored entries after an index that match a query with at least one item.
    pub fn all_matches(&self, query: &TermQuery, after: Index) -> Vec<Index> {
        let leading = query.items.iter().flat_map(|item| item.tags.get(..1).unwrap_or(&item.types));
        let candidates = BTreeSet::from_iter(
            leading.flat_map(|term| self.postings(*term, Range { after, through: self.through })),
        );
        candidates
            .into_iter()
            .filter(|index| self.get(*index).is_some_and(|entry| entry.matches(query)))
            .collect()
    }

    /// The last entry of a stream that a reader gets, which may be a tombstone.
    pub(crate) fn last_of_stream(&self, tag: &str) -> Option<(Index, Entry)> {
        let term = HASHER.tag(tag);
        let mut candidates = self.after(Index(0)).rev().filter(|(_, entry)| entry.terms.contains(&term));
        candidates.find_map(|(index, _)| Some((*index, self.visible(*index)?)))
    }

    /// The pending deletions. They are derived from the stored entries, as after a restart.
    pub fn tombstones(&self) -> &Tombstones {
        self.tombstones.get_or_init(|| {
            let mut table = Tombstones::default();
            for (segment, range) in &self.parts {
                for index in segment.tombstones.iter().filter(|index| range.contains(**index)) {
                    table.add(*index, &segment.entries[index].logged.entry);
                }
            }
            table.prune(self.history.manifest.purged_through);
            table
        })
    }
}

impl reads::Source for LogView<'_> {
    fn hasher(&self) -> TermHasher {
        HASHER
    }

    fn through(&self) -> Index {
        self.through
    }

    fn history(&self) -> &History {
        self.history
    }

    fn last_matches(&self, query: &TermQuery, range: Range, limit: usize) -> Result<Vec<Index>, Infallible> {
        let newest_first = self.all_matches(query, range.after).into_iter().rev();
        Ok(newest_first.filter(|index| range.contains(*index)).take(limit).collect())
    }

    fn remote_streams(&self, category: &str, range: Range) -> Result<RemoteStreams, Infallible> {
        let (file, whole) =
            self.parts.iter().find(|(_, part)| part.contains(range.after.next())).expect("a remote file");
        let mut last_entries = BTreeMap::new();
        for (index, IndexedEntry { logged, .. }) in &file.entries {
            for tag in logged.entry.tags().filter(|tag| synod_log::query::category_of(tag) == Some(category))
            {
                last_entries.insert(tag, (*index, logged.entry.is_tombstone()));
            }
        }
        last_entries.retain(|_, (index, is_tombstone)| range.contains(*index) && !*is_tombstone);
        Ok((last_entries.into_iter().map(|(tag, (index, _))| (index, tag.into())).collect(), whole.through))
    }

    fn first_match(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, Infallible> {
        for (index, entry) in self.after(after) {
            if entry.matches(query) {
                return Ok(FirstMatch::Found(*index));
            }
            if self.is_first_search && entry.logged.entry.tags().next().is_some() {
                let Some(rest) = budget.checked_sub(FIRST_SEARCH_COST) else {
                    return Ok(FirstMatch::Exhausted);
                };
                *budget = rest;
            }
        }
        Ok(FirstMatch::Clear)
    }

    fn entry(&self, index: Index) -> Result<Option<Entry>, Infallible> {
        Ok(self.stored(index).cloned())
    }

    /// A search examines evicted entries in another way, which must give the same results.
    fn is_remote(&self, index: Index) -> bool {
        index.0.is_multiple_of(2)
            && self.history.manifest.files.iter().any(|file| file.range().contains(index))
    }

    fn view_at(&self, index: Index, entry: Entry, through: Index) -> Option<Entry> {
        self.tombstones().view_at(index, entry, through)
    }
}

impl Postings for LogView<'_> {
    type Error = Infallible;

    fn find(&self, query: &TermQuery, range: Range, limit: usize) -> Result<(Vec<Index>, Index), Infallible> {
        let mut candidates = BTreeSet::new();
        let postings = |term| self.postings(term, range).take(LOOKUP_CANDIDATES + 1);
        for item in &query.items {
            // A match has every tag of the item, and one of its types. As in the real index, the rarest tag leads, or a search
            // of the timing wheel could never tell that a bucket is empty.
            if item.tags.iter().any(|tag| postings(*tag).next().is_none()) {
                continue;
            }
            let rarest = item.tags.iter().min_by_key(|tag| postings(**tag).count());
            for term in rarest.map_or(&item.types[..], std::slice::from_ref) {
                candidates.extend(postings(*term));
            }
        }
        let mut found = Vec::new();
        for (examined, index) in candidates.into_iter().enumerate() {
            if examined == LOOKUP_CANDIDATES || found.len() == limit {
                return Ok((found, index.previous()));
            }
            if self.get(index).is_some_and(|entry| entry.matches(query)) {
                found.push(index);
            }
        }
        Ok((found, range.through))
    }
}
