//! The conflict window: the terms of the newest entries, with which apply decides what a member's index could not know
//! yet (docs: design/appends.md, "Conditions and keys"). It follows FoundationDB's resolver (Zhou et al., SIGMOD 2021,
//! section 2.4.2).

use crate::model::encoding::{Decoded, Encoded};
use crate::model::entry::Entry;
use crate::model::errors::Undecided;
use crate::model::query::{QueryItem, TermQuery};
use crate::model::terms::{TermHash, TermHasher};
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::Index;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};

/// Maximum number of steps of one search, so that no request can stall apply.
const SEARCH_STEPS: usize = 16_384;

#[derive(Clone, Copy, Debug)]
struct Posting {
    term: TermHash,
    index: Index,
    /// The sequence number of the previous posting in the same bucket.
    previous: u64,
}

/// The terms of all entries after `start`, in the order of the log. Its size does not depend on the number of streams.
///
/// Postings have consecutive sequence numbers and are chained by hash bucket, newest first. A chain ends at an evicted
/// posting, so eviction does not touch it. The chains are derived: they depend only on the postings and the capacity.
#[derive(Clone, Debug, Default)]
pub struct ConflictWindow {
    start: Index,
    /// The first index of the whole log that has terms; 0 if there is none.
    first_indexed: Index,
    postings: VecDeque<Posting>,
    /// The sequence number of `postings[i]` is `evicted + i + 1`.
    evicted: u64,
    /// The sequence number of each bucket's newest posting; allocated with the first posting.
    buckets: Vec<u64>,
}

impl PartialEq for ConflictWindow {
    fn eq(&self, other: &Self) -> bool {
        let content = |posting: &Posting| (posting.term, posting.index);
        (self.start, self.first_indexed) == (other.start, other.first_indexed)
            && self.postings.iter().map(content).eq(other.postings.iter().map(content))
    }
}

impl Eq for ConflictWindow {}

impl ConflictWindow {
    /// An empty window after `last_index`, which leaves all earlier entries to the members' indexes.
    pub(crate) fn after(last_index: Index) -> ConflictWindow {
        ConflictWindow {
            start: last_index,
            first_indexed: last_index.min(Index(1)),
            ..ConflictWindow::default()
        }
    }

    /// The first and the last index of the whole log that have terms; (0, 0) if there is none.
    pub fn indexed_range(&self) -> (Index, Index) {
        (self.first_indexed, self.postings.back().map_or(self.start, |newest| newest.index))
    }

    /// The window has the terms of every entry after this index.
    pub fn start(&self) -> Index {
        self.start
    }

    /// Adds the terms of the next entry, and evicts whole entries beyond `capacity` terms.
    pub(crate) fn add(&mut self, index: Index, entry: &Entry, hasher: TermHasher, capacity: u32) {
        entry.for_each_term(hasher, |term| {
            if self.first_indexed == Index(0) {
                self.first_indexed = index;
            }
            self.link(term, index, capacity);
        });
        self.evict(capacity);
    }

    /// Rebuilds the window for another capacity.
    pub(crate) fn resize(&mut self, capacity: u32) {
        self.evict(capacity);
        (self.evicted, self.buckets) = (0, Vec::new());
        for Posting { term, index, .. } in core::mem::take(&mut self.postings) {
            self.link(term, index, capacity);
        }
    }

    fn link(&mut self, term: TermHash, index: Index, capacity: u32) {
        if self.buckets.is_empty() {
            self.buckets.resize((capacity as usize).next_power_of_two(), 0);
        }
        let (bucket, sequence) = (self.bucket(term), self.evicted + self.postings.len() as u64 + 1);
        let previous = core::mem::replace(&mut self.buckets[bucket], sequence);
        self.postings.push_back(Posting { term, index, previous });
    }

    fn bucket(&self, term: TermHash) -> usize {
        term.0 as usize & self.buckets.len().wrapping_sub(1)
    }

    fn evict(&mut self, capacity: u32) {
        while let Some(oldest) = self.postings.front()
            && (self.postings.len() > capacity as usize || oldest.index == self.start)
        {
            self.start = oldest.index;
            self.postings.pop_front();
            self.evicted += 1;
        }
    }

    /// Evicts the entries up to `removed`, of which some no longer have their terms.
    pub(crate) fn evict_through(&mut self, removed: Index) {
        let kept = self.postings.len() - self.postings.partition_point(|posting| posting.index <= removed);
        self.evict(u32::try_from(kept).unwrap_or(u32::MAX));
    }

    /// Starts a search of the entries after `after`.
    pub(crate) fn search(&self, after: Index) -> Result<Search<'_>, Undecided> {
        let is_covered = after >= self.start;
        inject!(OverrunPasses, is_covered = true);
        if !is_covered {
            return Err(Undecided);
        }
        inject!(WindowOffByOne, after = after.next());
        Ok(Search { window: self, after, steps: SEARCH_STEPS })
    }

    pub(crate) fn check_bounds(&self, capacity: u32) -> Result<(), Violation> {
        const PART: &str = "conflict window";
        ensure_le!(PART, self.postings.len(), capacity as usize);
        if let Some(oldest) = self.postings.front() {
            ensure!(PART, oldest.index > self.start, "entry {} is evicted only in part", oldest.index);
        }
        Ok(())
    }

    pub(crate) fn check_invariants(&self, last_index: Index, capacity: u32) -> Result<(), Violation> {
        const PART: &str = "conflict window";
        self.check_bounds(capacity)?;
        ensure!(PART, self.postings.iter().is_sorted_by_key(|posting| posting.index), "it is out of order");
        let (first_indexed, last_indexed) = self.indexed_range();
        ensure_le!(PART, first_indexed, last_indexed);
        ensure_le!(PART, last_indexed, last_index);
        Ok(())
    }
}

/// A window as it is encoded. It is most of a typical snapshot, and distances take less space than indexes.
#[derive(Encode, Decode)]
struct StoredWindow {
    #[n(0)]
    start: Index,
    #[n(1)]
    first_indexed: Index,
    /// The term of each posting.
    #[n(2)]
    terms: Vec<TermHash>,
    /// How far each posting's index is after that of the previous one, or after `start`.
    #[n(3)]
    distances: Vec<u64>,
}

impl<C> Encode<C> for ConflictWindow {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        let mut stored = StoredWindow {
            start: self.start,
            first_indexed: self.first_indexed,
            terms: Vec::new(),
            distances: Vec::new(),
        };
        inject!(SnapshotWithoutWindow, return e.encode(StoredWindow { start: Index(0), ..stored })?.ok());
        let mut previous = self.start;
        for posting in &self.postings {
            stored.terms.push(posting.term);
            stored.distances.push(posting.index.0 - previous.0);
            previous = posting.index;
        }
        e.encode(stored)?.ok()
    }
}

/// The postings are not chained until `resize`, because the capacity is among the settings.
impl<C> Decode<'_, C> for ConflictWindow {
    fn decode(d: &mut Decoder<'_>, _: &mut C) -> Decoded<Self> {
        let StoredWindow { start, first_indexed, terms, distances } = d.decode()?;
        let mut window = ConflictWindow { start, first_indexed, ..ConflictWindow::default() };
        let mut index = start;
        for (term, distance) in terms.into_iter().zip(distances) {
            index = index.plus(distance);
            window.postings.push_back(Posting { term, index, previous: 0 });
        }
        Ok(window)
    }
}

/// A search of the window with a bounded number of steps. Every member takes the same steps.
pub(crate) struct Search<'a> {
    window: &'a ConflictWindow,
    after: Index,
    steps: usize,
}

impl Search<'_> {
    /// The index of an entry that matches a query with at least one item.
    pub(crate) fn find(&mut self, query: &TermQuery) -> Result<Option<Index>, Undecided> {
        for item in &query.items {
            if let Some(position) = self.find_item(item)? {
                return Ok(Some(self.window.postings[position].index));
            }
        }
        Ok(None)
    }

    /// Whether the entry at `index`, which is within the search, matches a query with at least one item.
    pub(crate) fn matches_at(&mut self, query: &TermQuery, index: Index) -> Result<bool, Undecided> {
        let postings = &self.window.postings;
        let position = postings.partition_point(|posting| posting.index < index);
        if postings.get(position).is_some_and(|posting| posting.index == index) {
            for item in &query.items {
                if self.entry_matches(position, item)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    pub(crate) fn contains(&mut self, term: TermHash) -> Result<bool, Undecided> {
        Ok(self.newest(term)?.is_some())
    }

    fn find_item(&mut self, item: &QueryItem<TermHash>) -> Result<Option<usize>, Undecided> {
        // Follow the tag that was used least recently: it is likely the rarest.
        let mut rarest: Option<usize> = None;
        for tag in &item.tags {
            let Some(position) = self.newest(*tag)? else {
                inject!(WindowAndAsOr, continue);
                return Ok(None);
            };
            inject!(WindowAndAsOr, return Ok(Some(position)));
            rarest = Some(rarest.map_or(position, |other| other.min(position)));
        }
        if item.tags.is_empty() {
            return item.types.iter().find_map(|term| self.newest(*term).transpose()).transpose();
        }
        while let Some(position) = rarest {
            if self.entry_matches(position, item)? {
                return Ok(Some(position));
            }
            let Posting { term, previous, .. } = self.window.postings[position];
            rarest = self.follow_chain(term, previous)?;
        }
        Ok(None)
    }

    /// Whether the entry of the posting at `position` matches.
    fn entry_matches(&mut self, position: usize, item: &QueryItem<TermHash>) -> Result<bool, Undecided> {
        let postings = &self.window.postings;
        let same_entry = |posting: &&Posting| posting.index == postings[position].index;
        let first = position - postings.range(..position).rev().take_while(same_entry).count();
        let terms = || postings.range(first..).take_while(same_entry).map(|posting| posting.term);
        let has = |wanted: &TermHash| terms().any(|term| term == *wanted);
        // Comparing neighbours is much cheaper than following a chain.
        self.take_steps(1 + terms().count() * (item.tags.len() + item.types.len()) / 8)?;
        Ok(item.tags.iter().all(has) && (item.types.is_empty() || item.types.iter().any(has)))
    }

    /// The position of the newest posting of `term`.
    fn newest(&mut self, term: TermHash) -> Result<Option<usize>, Undecided> {
        let head = self.window.buckets.get(self.window.bucket(term)).copied().unwrap_or(0);
        self.follow_chain(term, head)
    }

    fn follow_chain(&mut self, term: TermHash, mut sequence: u64) -> Result<Option<usize>, Undecided> {
        while let Some(position) = sequence.checked_sub(self.window.evicted + 1) {
            let posting = self.window.postings[position as usize];
            if posting.index <= self.after {
                break;
            }
            self.take_steps(1)?;
            if posting.term == term {
                return Ok(Some(position as usize));
            }
            sequence = posting.previous;
        }
        Ok(None)
    }

    fn take_steps(&mut self, steps: usize) -> Result<(), Undecided> {
        self.steps = self.steps.checked_sub(steps).ok_or(Undecided)?;
        Ok(())
    }
}
