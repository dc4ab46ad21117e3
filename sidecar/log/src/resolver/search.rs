//! The search of the tag index for one append.

use crate::limits;
use crate::query::{Query, QueryItem, TermHash, TermHasher, TermQuery};
use crate::types::{Index, RequestId};
use crate::value::{Append, Condition, Entry, IndexCheck, JobCheck, SystemEntryKind};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The budget of an append's first search, so that an expensive condition does not delay the rest of its batch.
const FIRST_BUDGET: usize = 2_048;
/// What reading a candidate's entry takes from the budget.
const READ_COST: usize = 4;

/// The tag index's result for the first entry after an index that matches a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstMatch {
    /// This entry has the query's hashes.
    Found(Index),
    /// No entry matches.
    Clear,
    /// The budget is used up.
    Exhausted,
}

/// What must be searched for one append.
#[derive(Debug)]
pub struct Search {
    /// The attempt that waits for the result.
    pub request: RequestId,
    /// Whether the small budget of a first search was not enough. A batch has at most one such search.
    pub is_expensive: bool,
    /// Whether several searches have not been enough, as while the member replays its log up to a trim.
    pub is_repeated: bool,
    pub(super) key: Option<Vec<u8>>,
    /// No entry up to this one has the key.
    pub(super) key_clear_through: Index,
    pub(super) condition: Option<Condition>,
    /// See [`Preconditions::names`](crate::value::Preconditions::names).
    names: Option<Arc<Query>>,
    /// An earlier search has checked the condition up to this entry.
    pub(super) condition_clear_through: Index,
    /// [`IndexCheck::change_count`] of that search.
    change_count: u64,
    /// The jobs that the append acknowledges.
    jobs: Vec<Index>,
}

/// A member's entries at one moment: the files of one manifest, and the slots after them. All methods may block.
pub trait Source {
    /// Why it cannot be read now.
    type Error;

    /// The log's hash function.
    fn hasher(&self) -> TermHasher;

    /// The last index that it covers.
    fn through(&self) -> Index;

    /// [`Manifest::change_count`](crate::history::Manifest::change_count) of its manifest.
    fn change_count(&self) -> u64;

    /// The first stored entry after `after` that has the query's terms. The candidates are taken from the budget.
    ///
    /// # Errors
    /// If an index cannot be read.
    fn first_match(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, Self::Error>;

    /// As [`Source::first_match`], and also the match after it.
    ///
    /// # Errors
    /// If an index cannot be read.
    fn first_two_matches(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<[FirstMatch; 2], Self::Error> {
        let first = self.first_match(query, after, budget)?;
        Ok(match first {
            FirstMatch::Found(index) => [first, self.first_match(query, index, budget)?],
            _ => [first; 2],
        })
    }

    /// The entry as it is stored; `None` if it was removed.
    ///
    /// # Errors
    /// If it cannot be read.
    fn entry(&self, index: Index) -> Result<Option<Entry>, Self::Error>;

    /// Whether [`Source::entry`] would need object storage. No other method does.
    fn is_remote(&self, _index: Index) -> bool {
        false
    }

    /// At least the tag and the marker of the entry, if it is a tombstone.
    ///
    /// # Errors
    /// If it cannot be read.
    fn tombstone(&self, index: Index) -> Result<Option<Entry>, Self::Error> {
        Ok(self.entry(index)?.filter(Entry::is_tombstone))
    }

    /// Whether a remote entry with the hash of this tag has the tag itself, as far as the names in its file tell.
    ///
    /// # Errors
    /// If they cannot be read.
    fn has_tag(&self, index: Index, tag: &str) -> Result<bool, Self::Error> {
        Ok(self.entry(index)?.is_some_and(|entry| entry.has_tag(tag)))
    }

    /// [`Tombstones::view`](crate::history::Tombstones::view), with at least the deletions up to [`Source::through`].
    fn view(&self, index: Index, entry: Entry) -> Option<Entry>;
}

/// The result of a [`Search`].
#[derive(Debug)]
pub enum SearchResult {
    /// No retained entry has the key.
    Checked(IndexCheck, Option<JobCheck>),
    /// The entry at `index` has the key's hash.
    KeyFound {
        /// Its index.
        index: Index,
        /// The entry; its payload may be left out.
        entry: Entry,
    },
    /// The budget was not enough.
    Exhausted,
    /// It needs a remote entry, and the object store does not deliver that now.
    Unavailable,
}

impl Search {
    /// The budget of an append's second search, in candidates, after which its condition is rejected.
    pub const FULL_BUDGET: usize = 2 * limits::PAGE_CANDIDATES;

    /// The search that continues the append's check. `collision` is the last entry with the hash of its key, but with
    /// another key.
    pub(super) fn new(request: RequestId, append: &Append, collision: Index) -> Search {
        let IndexCheck { through, conflict, change_count } = append.check();
        Search {
            request,
            is_expensive: false,
            is_repeated: false,
            key: append.indexed_key().map(|record| record.key.to_vec()),
            key_clear_through: through.max(collision),
            condition: append.searched_condition().cloned(),
            names: append.preconditions.as_ref().and_then(|preconditions| preconditions.names.clone()),
            // An earlier search stopped at its conflict, which may have been trimmed since.
            condition_clear_through: if conflict.is_some() { Index(0) } else { through },
            change_count,
            jobs: append.ack().iter().flat_map(|ack| &ack.receipts).map(|receipt| receipt.index).collect(),
        }
    }

    /// Runs the search. The key comes first, so that a retry gets the first response.
    ///
    /// # Errors
    /// Returns the first error of the source.
    pub fn run<S: Source>(&self, source: &S) -> Result<SearchResult, S::Error> {
        let budget = &mut if self.is_expensive { Search::FULL_BUDGET } else { FIRST_BUDGET };
        if let Some(key) = &self.key {
            let key = source.hasher().key(key);
            match source.first_match(&TermQuery::of(key), self.key_clear_through, budget)? {
                FirstMatch::Found(index) => {
                    let mut entry = source.entry(index)?.unwrap_or_default();
                    entry.payload.clear();
                    return Ok(SearchResult::KeyFound { index, entry: entry.copied() });
                }
                FirstMatch::Exhausted => return Ok(SearchResult::Exhausted),
                FirstMatch::Clear => {}
            }
        }
        let conflict = match self.find_conflict(source, budget)? {
            FirstMatch::Found(index) => Some(index),
            FirstMatch::Clear => None,
            FirstMatch::Exhausted => return Ok(SearchResult::Exhausted),
        };
        let check = IndexCheck { change_count: source.change_count(), through: source.through(), conflict };
        Ok(SearchResult::Checked(check, self.check_jobs(source)?))
    }

    fn find_conflict<S: Source>(&self, source: &S, budget: &mut usize) -> Result<FirstMatch, S::Error> {
        let Some(Condition { fail_if, after, exact, .. }) = &self.condition else {
            return Ok(FirstMatch::Clear);
        };
        // A purge may have removed the version together with the tombstone that followed it.
        let checked =
            if source.change_count() == self.change_count { self.condition_clear_through } else { Index(0) };
        if *after == Index(0) {
            for (position, item) in fail_if.items.iter().enumerate() {
                let names = self.names.as_ref().and_then(|names| names.items.get(position));
                match first_visible(source, item, names, *exact, checked, budget)? {
                    FirstMatch::Clear => {}
                    found => return Ok(found),
                }
            }
            return Ok(FirstMatch::Clear);
        }
        let fail_if = fail_if.with_tombstones();
        if *exact && checked < *after && *after <= source.through() {
            let [first, second] = source.first_two_matches(&fail_if, after.previous(), budget)?;
            return match self.skip_collisions(source, &fail_if, first, budget)? {
                FirstMatch::Found(index) if index == *after => {
                    self.skip_collisions(source, &fail_if, second, budget)
                }
                FirstMatch::Clear => Ok(FirstMatch::Found(Condition::UNKNOWN_VERSION)),
                other => Ok(other),
            };
        }
        let first = source.first_match(&fail_if, checked.max(*after), budget)?;
        self.skip_collisions(source, &fail_if, first, budget)
    }

    /// The first match of `terms`, from `candidate` on, that has the condition's names, if those must be compared.
    fn skip_collisions<S: Source>(
        &self,
        source: &S,
        terms: &TermQuery,
        mut candidate: FirstMatch,
        budget: &mut usize,
    ) -> Result<FirstMatch, S::Error> {
        let Some(names) = &self.names else { return Ok(candidate) };
        while let FirstMatch::Found(index) = candidate {
            let Some(left) = budget.checked_sub(READ_COST) else { return Ok(FirstMatch::Exhausted) };
            *budget = left;
            if source.entry(index)?.is_some_and(|entry| names.matches(&entry)) {
                break;
            }
            candidate = source.first_match(terms, index, budget)?;
        }
        Ok(candidate)
    }

    fn check_jobs<S: Source>(&self, source: &S) -> Result<Option<JobCheck>, S::Error> {
        if self.jobs.is_empty()
            || self.jobs.iter().any(|index| !(Index(1)..=source.through()).contains(index))
        {
            return Ok(None);
        }
        let mut tombstones = BTreeSet::new();
        // Without a later tombstone, a remote entry is a job for as long as its receipt is valid.
        let first_remote = self.jobs.iter().copied().filter(|index| source.is_remote(*index)).min();
        let tombstone_after =
            |index| source.first_match(&TermQuery::of(TermHash::TOMBSTONE), index, &mut { FIRST_BUDGET });
        let is_clear = first_remote.map(tombstone_after).transpose()? == Some(FirstMatch::Clear);
        for &index in &self.jobs {
            if is_clear && Some(index) >= first_remote {
                tombstones.insert(TermHash::TOMBSTONE);
                continue;
            }
            match visible(source, index)?.filter(|entry| entry.system_kind().is_none()) {
                Some(entry) if !entry.former_tags().is_empty() => tombstones.extend([TermHash::TOMBSTONE]),
                Some(entry) => {
                    tombstones.extend(entry.tags().map(|tag| source.hasher().tag(tag).tombstone()))
                }
                None => return Ok(Some(JobCheck { deleted: Some(index), tombstones: Vec::new() })),
            }
        }
        if tombstones.len() > limits::QUERY_TERMS {
            tombstones = [TermHash::TOMBSTONE].into();
        }
        Ok(Some(JobCheck { deleted: None, tombstones: tombstones.into_iter().collect() }))
    }
}

fn visible<S: Source>(source: &S, index: Index) -> Result<Option<Entry>, S::Error> {
    Ok(source.entry(index)?.and_then(|entry| source.view(index, entry)))
}

/// The first match of an item after `after` that is neither a tombstone nor deleted. If the item `is_stream`, the marker of an
/// idle stream ends the earlier ones too. `names` is the same item, if a match of terms must be confirmed.
fn first_visible<S: Source>(
    source: &S,
    item: &QueryItem<TermHash>,
    names: Option<&QueryItem>,
    is_stream: bool,
    mut after: Index,
    budget: &mut usize,
) -> Result<FirstMatch, S::Error> {
    let query = Query { items: Vec::from([item.clone()]) };
    let ends = |marker: SystemEntryKind| marker.is_deletion() || is_stream && marker == SystemEntryKind::Idle;
    let is_named = |tag: &&str| match names {
        Some(names) => names.tags.iter().any(|name| name == tag),
        None => item.tags.contains(&source.hasher().tag(tag)),
    };
    let still_matches = |view: Entry| match names {
        Some(names) => names.matches(&view),
        None => item.tags.iter().all(|tag| view.terms(source.hasher()).any(|term| term == *tag)),
    };
    'candidates: loop {
        let index = match source.first_match(&query, after, budget)? {
            FirstMatch::Found(index) => index,
            other => return Ok(other),
        };
        let Some(left) = budget.checked_sub(READ_COST) else { return Ok(FirstMatch::Exhausted) };
        (*budget, after) = (left, index);
        if names.is_none() && source.is_remote(index) {
            match examine_unread(source, item, index, ends, budget)? {
                Candidate::Visible => return Ok(FirstMatch::Found(index)),
                Candidate::HiddenThrough(end) => {
                    after = end;
                    continue;
                }
                Candidate::Exhausted => return Ok(FirstMatch::Exhausted),
                Candidate::Unknown => {}
            }
        }
        let Some(entry) = source.entry(index)?.filter(|entry| !entry.is_tombstone()) else { continue };
        // Skip to the stream's next tombstone, so that the work does not depend on how much it has ended.
        for tag in entry.tags().filter(is_named) {
            let end = match source.first_match(
                &TermQuery::of(source.hasher().tag(tag).tombstone()),
                index,
                budget,
            )? {
                FirstMatch::Found(end) => end,
                FirstMatch::Clear => continue,
                FirstMatch::Exhausted => return Ok(FirstMatch::Exhausted),
            };
            if source
                .tombstone(end)?
                .is_some_and(|end| end.has_tag(tag) && end.system_kind().is_some_and(ends))
            {
                after = end;
                continue 'candidates;
            }
        }
        if source.view(index, entry).is_some_and(still_matches) {
            return Ok(FirstMatch::Found(index));
        }
    }
}

/// What is known of a match without its entry.
enum Candidate {
    Visible,
    /// No match up to this index is visible.
    HiddenThrough(Index),
    /// A later tombstone may end one of its streams that the item does not name.
    Unknown,
    Exhausted,
}

/// Decides on a match by the postings and the tombstones alone. `ends` says which markers end a stream.
fn examine_unread<S: Source>(
    source: &S,
    item: &QueryItem<TermHash>,
    index: Index,
    ends: impl Fn(SystemEntryKind) -> bool,
    budget: &mut usize,
) -> Result<Candidate, S::Error> {
    if source.tombstone(index)?.is_some() {
        return Ok(Candidate::HiddenThrough(index));
    }
    let mut candidate = Candidate::Visible;
    for term in
        item.tags.iter().map(|tag| tag.tombstone()).chain(item.tags.is_empty().then_some(TermHash::TOMBSTONE))
    {
        let end = match source.first_match(&TermQuery::of(term), index, budget)? {
            FirstMatch::Found(end) => end,
            FirstMatch::Clear => continue,
            FirstMatch::Exhausted => return Ok(Candidate::Exhausted),
        };
        if let Some(tombstone) = source.tombstone(end)?.filter(|entry| entry.system_kind().is_some_and(&ends))
            && let Some(tag) = tombstone.tags().find(|tag| item.tags.contains(&source.hasher().tag(tag)))
            && source.has_tag(index, tag)?
        {
            return Ok(Candidate::HiddenThrough(end));
        }
        candidate = Candidate::Unknown;
    }
    Ok(candidate)
}
