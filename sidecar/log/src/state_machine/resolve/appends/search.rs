//! The search of the tag index for one append: for its idempotency key, for a conflict with its condition, and for deletions of
//! the jobs that it acknowledges.
//!
//! The index has only *terms*, the hashes of tags and types, and it still lists deleted entries. So what it finds is a *candidate*,
//! which may have to be read. Each search has a budget, so that no request can stall the others.

use crate::model::conditions::{Condition, IndexCheck, StateCheck};
use crate::model::entry::{Entry, KeyRecord, SystemEntryKind};
use crate::model::limits;
use crate::model::query::{Query, QueryItem, TermQuery};
use crate::model::range::Range;
use crate::model::terms::TermHash;
use crate::reads::{FirstMatch, Source, StateFilter, first_matches};
use crate::state_machine::appends::{Append, Dependencies, JobCheck};
use crate::types::{Index, RequestId};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The budget of an append's first search, so that an expensive condition does not delay the rest of its batch.
const FIRST_BUDGET: usize = 2_048;
/// What reading a candidate's entry takes from the budget.
const READ_COST: usize = 4;

/// What must be searched for one append.
#[derive(Debug)]
pub struct Search {
    /// The attempt that waits for the result.
    pub request: RequestId,
    /// Whether the small budget of a first search was not enough. A batch has at most one such search.
    pub is_expensive: bool,
    /// Whether several searches have not been enough, as while the member replays its log up to a trim.
    pub is_repeated: bool,
    pub(crate) key: Option<Vec<u8>>,
    /// No entry up to this one has the key.
    pub(crate) key_clear_through: Index,
    pub(crate) conditions: Vec<ConditionSearch>,
    /// The jobs that the append acknowledges.
    jobs: Vec<Index>,
    /// The check of a cached state, if the stream cache has made it and this is the first search.
    state: Option<StateCheck>,
}

/// The search for a conflict with one condition.
#[derive(Debug)]
pub(crate) struct ConditionSearch {
    condition: Condition,
    /// See [`Preconditions::names`](crate::value::Preconditions::names).
    names: Option<Arc<Query>>,
    /// An earlier search has checked the condition up to this entry.
    clear_through: Index,
    /// [`IndexCheck::change_count`] of that search.
    change_count: u64,
}

/// The result of a [`Search`].
#[derive(Debug)]
pub enum SearchResult {
    /// No retained entry has the key. The list has the conflict of each condition after the first.
    Checked(IndexCheck, Vec<Option<Index>>, Option<JobCheck>, Option<Box<Dependencies>>),
    /// The entry at `index` has the key's hash.
    KeyFound {
        /// Its index.
        index: Index,
        /// The entry; its payload is left out if its key has a digest.
        entry: Entry,
        /// Whether it was deleted, redacted or removed.
        is_gone: bool,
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
    pub(crate) fn new(request: RequestId, append: &Append, collision: Index) -> Search {
        let IndexCheck { through, change_count, .. } = append.check();
        let conditions = append.checked_conditions().map(|checked| ConditionSearch {
            condition: checked.condition.clone(),
            names: checked.names.cloned(),
            // An earlier search stopped at its conflict, which may have been trimmed since.
            clear_through: if checked.check.conflict.is_some() { Index(0) } else { through },
            change_count,
        });
        Search {
            request,
            is_expensive: false,
            is_repeated: false,
            state: append
                .preconditions
                .as_ref()
                .filter(|known| known.first_checked.is_none())
                .and_then(|known| known.dependencies.as_ref()?.state.clone()),
            key: append.indexed_key().map(|record| record.key.to_vec()),
            key_clear_through: through.max(collision),
            conditions: conditions.collect(),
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
                    // A digest stands for the payload. The copy does not keep the entry's whole block in memory.
                    let mut entry = source.entry(index)?.unwrap_or_default();
                    if entry.key_record().is_none_or(|record| record.digest != KeyRecord::NO_DIGEST) {
                        entry.payload.clear();
                    }
                    let is_redacted =
                        |visible: Entry| visible.system_kind() == Some(SystemEntryKind::Redacted);
                    let is_gone = source.view(index, entry.clone()).is_none_or(is_redacted);
                    return Ok(SearchResult::KeyFound { index, entry: entry.copied(), is_gone });
                }
                FirstMatch::Exhausted => return Ok(SearchResult::Exhausted),
                FirstMatch::Clear => {}
            }
        }
        let mut conflicts = Vec::with_capacity(self.conditions.len());
        for condition in &self.conditions {
            conflicts.push(match condition.find_conflict(source, budget)? {
                FirstMatch::Found(index) => Some(index),
                FirstMatch::Clear => None,
                FirstMatch::Exhausted => return Ok(SearchResult::Exhausted),
            });
        }
        let mut dependencies = Dependencies { state: self.state.clone(), ..Dependencies::default() };
        for (condition, conflict) in self.conditions.iter().zip(&conflicts) {
            condition.add_dependencies(source, *conflict, &mut dependencies)?;
        }
        let dependencies = (dependencies != Dependencies::default()).then(|| Box::new(dependencies));
        let conflict = if conflicts.is_empty() { None } else { conflicts.remove(0) };
        let check =
            IndexCheck { change_count: source.history().change_count(), through: source.through(), conflict };
        Ok(SearchResult::Checked(check, conflicts, self.check_jobs(source)?, dependencies))
    }
}

impl ConditionSearch {
    fn add_dependencies<S: Source>(
        &self,
        source: &S,
        conflict: Option<Index>,
        all: &mut Dependencies,
    ) -> Result<(), S::Error> {
        let (condition, Some(names)) = (&self.condition, &self.names) else { return Ok(()) };
        if let [item] = &names.items[..]
            && let Some(tag) = item.whole_stream()
        {
            let has_version = conflict.is_none() && condition.after <= source.through();
            if has_version && all.state.is_none() && StateCheck::is_needed(source.history(), condition) {
                all.state = Some(StateCheck::search(source, tag, condition.state_index)?);
            }
            return Ok(());
        }
        // Otherwise apply would take each entry and deletion in a busy category for one that may hide the conflict.
        if let Some(index) = conflict.filter(|index| condition.after == Index(0) && !source.is_remote(*index))
            && let Some(entry) = source.entry(index)?
        {
            let is_matched_by =
                |tag: &&str| names.items.iter().any(|item| item.tags.is_empty() || item.covers(tag));
            all.conflicts
                .entry(index)
                .or_default()
                .extend(entry.tags().filter(is_matched_by).map(|tag| source.hasher().tag(tag)));
        }
        Ok(())
    }

    /// Finds an entry that makes the condition fail.
    fn find_conflict<S: Source>(&self, source: &S, budget: &mut usize) -> Result<FirstMatch, S::Error> {
        let condition = &self.condition;
        if condition.fail_if.matches_all() {
            // Apply decides it by the last index.
            return Ok(FirstMatch::Clear);
        }
        // An earlier search counts only if no entry was removed since: a purge may have removed the expected version together with
        // the tombstone that followed it.
        let is_earlier_search_valid = source.history().change_count() == self.change_count;
        let checked = if is_earlier_search_valid { self.clear_through } else { Index(0) };

        // The client expects no match at all. A deleted stream is new again, so hidden entries and tombstones are no conflict.
        if condition.after == Index(0) {
            return self.first_visible(source, condition, checked, budget);
        }
        // The client has read up to `after`. Any later match makes its decision out of date, and so does a later tombstone.
        let terms = condition.fail_if.with_tombstones();
        // If the version is beyond this member's index, apply checks it in the conflict window.
        let must_find_version =
            condition.exact && checked < condition.after && condition.after <= source.through();
        if must_find_version {
            return self.find_version_conflict(source, &terms, condition.after, budget);
        }
        source.first_match(&terms, checked.max(condition.after), budget)
    }

    /// The first visible entry after `checked`, for the first item of the condition that has one.
    fn first_visible<S: Source>(
        &self,
        source: &S,
        condition: &Condition,
        checked: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, S::Error> {
        for (position, item) in condition.fail_if.items.iter().enumerate() {
            let names = self.names.as_ref().and_then(|names| names.items.get(position));
            let search = VisibleSearch { source, item, state: None };
            let floors = &source.history().removals.floors;
            let found = match (names, names.and_then(QueryItem::whole_stream)) {
                // A stream that has not ended has its head, so neither `keepLast` nor a type's floor can make it empty.
                (_, Some(tag)) => search.first_after(checked.max(floors.stream_floor(tag)), budget)?,
                (Some(names), None) => search.first_in_state(names, checked, budget)?,
                (None, None) => search.first_after(checked, budget)?,
            };
            if found != FirstMatch::Clear {
                return Ok(found);
            }
        }
        Ok(FirstMatch::Clear)
    }

    /// An expected version must be the stream's last entry. For a stream with the entries 5 and 9, version 9 has no conflict,
    /// versions 5 and 7 conflict with entry 9, and version 12 is unknown.
    fn find_version_conflict<S: Source>(
        &self,
        source: &S,
        terms: &TermQuery,
        version: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, S::Error> {
        let [first, later] = source.first_two_matches(terms, version.previous(), budget)?;
        match first {
            FirstMatch::Found(index) if index == version => {
                if later == FirstMatch::Clear && is_tombstone(source, version)? {
                    return Ok(FirstMatch::Found(Condition::UNKNOWN_VERSION));
                }
                Ok(later)
            }
            FirstMatch::Clear => Ok(FirstMatch::Found(Condition::UNKNOWN_VERSION)),
            later_or_exhausted => Ok(later_or_exhausted),
        }
    }
}

impl Search {
    /// Checks that the entries of the acknowledged jobs are not deleted or redacted, so that no result brings erased data back.
    /// Returns `None` if there is no job, or one is not in this member's log.
    ///
    /// A deletion may still come between this search and apply. So the result lists the terms that its tombstone would have, which
    /// apply looks up in the conflict window. [`TermHash::TOMBSTONE`] matches every tombstone: that is always safe, but it makes the
    /// member search again after unrelated deletions.
    fn check_jobs<S: Source>(&self, source: &S) -> Result<Option<JobCheck>, S::Error> {
        let is_in_log = |index: &Index| (Index(1)..=source.through()).contains(index);
        if self.jobs.is_empty() || !self.jobs.iter().all(is_in_log) {
            return Ok(None);
        }
        let undeleted_from = self.first_remote_job_without_later_tombstone(source)?;
        let mut tombstones = BTreeSet::new();
        for &index in &self.jobs {
            if undeleted_from.is_some_and(|first| index >= first) {
                tombstones.insert(TermHash::TOMBSTONE);
                continue;
            }
            // If a job was redacted and still has a valid receipt after the follow-up, its worker has not seen the payload.
            let followed = source.history().removals.followed.through;
            let delivered = source.entry(index)?.and_then(|entry| source.view_at(index, entry, followed));
            let kind = delivered.as_ref().and_then(Entry::system_kind);
            let visible = delivered.and_then(|entry| source.view(index, entry));
            let Some(entry) = visible.filter(|entry| entry.system_kind() == kind) else {
                return Ok(Some(JobCheck { deleted: Some(index), tombstones: Vec::new() }));
            };
            if entry.former_tags().is_empty() {
                tombstones.extend(entry.tags().map(|tag| source.hasher().tag(tag).tombstone()));
            } else {
                // Erasing a stream that the entry has left redacts it too, and the name of that stream is no longer known.
                tombstones.insert(TermHash::TOMBSTONE);
            }
        }
        if tombstones.len() > limits::QUERY_TERMS {
            tombstones = [TermHash::TOMBSTONE].into();
        }
        Ok(Some(JobCheck { deleted: None, tombstones: tombstones.into_iter().collect() }))
    }

    /// The jobs from this index on need not be read, which saves requests to object storage. No tombstone hides them, and a purge
    /// would have invalidated their receipts.
    fn first_remote_job_without_later_tombstone<S: Source>(
        &self,
        source: &S,
    ) -> Result<Option<Index>, S::Error> {
        let Some(first) = self.jobs.iter().copied().filter(|index| source.is_remote(*index)).min() else {
            return Ok(None);
        };
        let mut budget = FIRST_BUDGET;
        let tombstone = source.first_match(&TermQuery::of(TermHash::TOMBSTONE), first, &mut budget)?;
        Ok((tombstone == FirstMatch::Clear).then_some(first))
    }
}

/// Whether the entry is a tombstone, by the postings alone.
fn is_tombstone<S: Source>(source: &S, index: Index) -> Result<bool, S::Error> {
    if index > source.history().deletions.last_tombstone {
        return Ok(false);
    }
    let range = Range { after: index.previous(), through: index };
    Ok(!first_matches(source, &TermQuery::of(TermHash::TOMBSTONE), range, 1)?.is_empty())
}

/// What a candidate turns out to be.
enum Candidate {
    Visible,
    /// No match up to this index is visible.
    HiddenThrough(Index),
    /// The budget was not enough to tell.
    Exhausted,
}

/// The search for an entry that matches one item of a condition, and is neither a tombstone nor deleted.
struct VisibleSearch<'a, S> {
    source: &'a S,
    item: &'a QueryItem<TermHash>,
    /// The filter that each candidate must pass, with the item's names, if the start of the search does not decide that.
    state: Option<(&'a StateFilter, &'a QueryItem)>,
}

impl<S: Source> VisibleSearch<'_, S> {
    /// As [`VisibleSearch::first_after`], without the entries that have expired. Those below a floor take nothing from the budget.
    fn first_in_state(
        &self,
        names: &QueryItem,
        after: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, S::Error> {
        let state = StateFilter::load(self.source, core::slice::from_ref(names))?;
        let after = after.max(state.item_start(names));
        let by_stream =
            state.has_undecided_category(core::slice::from_ref(names), after).then_some((&state, names));
        if self.source.history().removals.floors.highest_type_floor() <= after {
            return VisibleSearch { state: by_stream, ..*self }.first_after(after, budget);
        }
        if names.types.is_empty() {
            return VisibleSearch { state: Some((&state, names)), ..*self }.first_after(after, budget);
        }
        for (name, term) in names.types.iter().zip(&self.item.types) {
            let item = &QueryItem { types: Vec::from([*term]), tags: self.item.tags.clone() };
            let found = VisibleSearch { item, state: by_stream, ..*self }
                .first_after(after.max(state.type_floor(names, name)), budget)?;
            if found != FirstMatch::Clear {
                return Ok(found);
            }
        }
        Ok(FirstMatch::Clear)
    }

    fn first_after(&self, mut after: Index, budget: &mut usize) -> Result<FirstMatch, S::Error> {
        let query = Query { items: Vec::from([self.item.clone()]) };
        loop {
            let index = match self.source.first_match(&query, after, budget)? {
                FirstMatch::Found(index) => index,
                clear_or_exhausted => return Ok(clear_or_exhausted),
            };
            match self.examine(index, budget)? {
                Candidate::Visible => return Ok(FirstMatch::Found(index)),
                Candidate::HiddenThrough(end) => after = end,
                Candidate::Exhausted => return Ok(FirstMatch::Exhausted),
            }
        }
    }

    fn examine(&self, index: Index, budget: &mut usize) -> Result<Candidate, S::Error> {
        let Some(left) = budget.checked_sub(READ_COST) else { return Ok(Candidate::Exhausted) };
        *budget = left;
        // An append should not depend on object storage, so a remote entry is read only if nothing else can tell.
        if self.state.is_none()
            && self.source.is_remote(index)
            && let Some(candidate) = self.examine_unread(index, budget)?
        {
            return Ok(candidate);
        }
        let Some(entry) = self.source.entry(index)?.filter(|entry| !entry.is_tombstone()) else {
            return Ok(Candidate::HiddenThrough(index));
        };
        // Skip to the stream's next tombstone, so that a deleted stream of a million entries costs no more than a short one.
        for tag in entry.tags().filter(|tag| self.names_tag(tag)) {
            let term = self.source.hasher().tag(tag).tombstone();
            let end = match self.source.first_match(&TermQuery::of(term), index, budget)? {
                FirstMatch::Found(end) => end,
                FirstMatch::Clear => continue,
                FirstMatch::Exhausted => return Ok(Candidate::Exhausted),
            };
            // Terms can collide, so the tag itself is compared.
            if self.source.tombstone(end)?.is_some_and(|tombstone| tombstone.has_tag(tag)) {
                return Ok(Candidate::HiddenThrough(end));
            }
        }
        match self.source.view(index, entry) {
            Some(visible) if self.still_matches(index, &visible)? => Ok(Candidate::Visible),
            _ => Ok(Candidate::HiddenThrough(index)),
        }
    }

    /// Decides on a candidate by the postings and the tombstones alone; `None` if its entry must be read.
    fn examine_unread(&self, index: Index, budget: &mut usize) -> Result<Option<Candidate>, S::Error> {
        if self.source.tombstone(index)?.is_some() {
            return Ok(Some(Candidate::HiddenThrough(index)));
        }
        let mut terms = Vec::from_iter(self.item.tags.iter().map(|tag| tag.tombstone()));
        if terms.is_empty() {
            // The item names only types, so the entry can be in any stream.
            terms.push(TermHash::TOMBSTONE);
        }
        let mut may_be_hidden = false;
        for term in terms {
            let end = match self.source.first_match(&TermQuery::of(term), index, budget)? {
                FirstMatch::Found(end) => end,
                FirstMatch::Clear => continue,
                FirstMatch::Exhausted => return Ok(Some(Candidate::Exhausted)),
            };
            if let Some(tombstone) = self.source.tombstone(end)?
                && let Some(tag) = tombstone.tags().find(|tag| self.names_tag(tag))
                && self.source.has_tag(index, tag)?
            {
                return Ok(Some(Candidate::HiddenThrough(end)));
            }
            may_be_hidden = true;
        }
        Ok(if may_be_hidden { None } else { Some(Candidate::Visible) })
    }

    fn names_tag(&self, tag: &str) -> bool {
        self.item.tags.contains(&self.source.hasher().tag(tag))
    }

    /// Whether a candidate matches without the tags that deletions have taken from it.
    fn still_matches(&self, index: Index, visible: &Entry) -> Result<bool, S::Error> {
        if let Some((state, names)) = self.state {
            let streams = state.undecided_streams(core::slice::from_ref(names), index, visible);
            return Ok(state.clone().with_streams(self.source, streams)?.matches_item(names, index, visible));
        }
        let has_term = |wanted: &TermHash| visible.terms(self.source.hasher()).any(|term| term == *wanted);
        Ok(self.item.tags.iter().all(has_term))
    }
}
