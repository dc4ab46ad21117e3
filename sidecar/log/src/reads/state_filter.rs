//! Which stored entries are in the state of a stream. Reads and conditions share this predicate (docs: design/retention.md, "Expiry").
//!
//! ```text
//!   stored:   a  b  [tombstone]  c  d  e  f  g          d and g have expired by their type
//!   state:                       c     e  f  g          g stays, because it is the head
//! ```
//!
//! All lookups use postings, so none needs object storage.

use super::source::{Source, first_matches};
use crate::life_cycle::retention::{Floors, TypeFloors};
use crate::model::entry::Entry;
use crate::model::query::{QueryItem, TermQuery, covers};
use crate::model::range::Range;
use crate::model::terms::{TermHash, wildcard_category};
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The most postings that are in memory at once.
const PAGE: usize = 4_096;

/// The postings of one stream.
pub(crate) struct StreamIndex<'a, S> {
    pub(crate) source: &'a S,
    pub(crate) tag: &'a str,
}

impl<S: Source> StreamIndex<'_, S> {
    pub(crate) fn term(&self) -> TermHash {
        self.source.hasher().tag(self.tag)
    }

    /// The stream's last `limit` entries in `range` that have `term`, newest first.
    fn last_with(&self, term: TermHash, range: Range, limit: usize) -> Result<Vec<Index>, S::Error> {
        self.source.last_matches(&TermQuery::of(term), range, limit)
    }

    fn after(&self, after: Index) -> Range {
        Range { after, through: self.source.through() }
    }

    /// The last entry or tombstone after an index.
    pub(crate) fn last_after(&self, after: Index) -> Result<Option<Index>, S::Error> {
        Ok(self.last_with(self.term(), self.after(after), 1)?.pop())
    }

    /// The last tombstone in `range`.
    pub(crate) fn last_tombstone(&self, range: Range) -> Result<Option<Index>, S::Error> {
        let through = range.through.min(self.source.history().deletions.last_tombstone);
        Ok(self.last_with(self.term().tombstone(), Range { through, ..range }, 1)?.pop())
    }

    /// Whether an entry of the stream, as it was at this index, is still stored with its tag.
    pub(crate) fn has_entry_through(&self, index: Index) -> Result<bool, S::Error> {
        let range = Range { after: Index(0), through: index.min(self.source.through()) };
        let last = self.last_with(self.term(), range, 1)?.pop();
        Ok(last > self.last_tombstone(range)?)
    }

    /// The stream's entries up to this index belong to an earlier stream of its name, or are below its category's floor.
    pub(crate) fn start(&self, floors: &Floors) -> Result<Index, S::Error> {
        let floor = floors.stream_floor(self.tag);
        Ok(self.last_tombstone(self.after(floor))?.unwrap_or(floor))
    }

    /// Of the entries in `range` that are above their types' floors, the one that has `count - 1` after it.
    pub(crate) fn nth_last(
        &self,
        mut range: Range,
        floors: &TypeFloors,
        mut count: u64,
    ) -> Result<Option<Index>, S::Error> {
        let mut limit = count.min(PAGE as u64) as usize;
        loop {
            let mut page = self.last_with(self.term(), range, limit)?;
            let Some(oldest) = page.last().copied() else { return Ok(None) };
            for (event_type, floor) in floors.iter().filter(|(_, floor)| **floor >= oldest) {
                let query = TermQuery::of(self.source.hasher().event_type(event_type)).and(self.term());
                let below_floor = Range { after: oldest.previous(), through: range.through.min(*floor) };
                let expired = first_matches(self.source, &query, below_floor, PAGE)?;
                page.retain(|index| expired.binary_search(index).is_err());
            }
            if count <= page.len() as u64 {
                return Ok(Some(page[count as usize - 1]));
            }
            count -= page.len() as u64;
            range.through = oldest.previous();
            limit = PAGE.min(4 * limit);
        }
    }

    fn bounds(&self, floors: &Floors) -> Result<Bounds, S::Error> {
        let record = floors.of_stream(self.tag);
        let keep_last = record.and_then(|floor| floor.keep_last().zip(floor.frozen.as_ref()));
        inject!(StateIgnoresKeepLast, keep_last = keep_last.filter(|_| false));
        // Readers hide deleted entries anyway, so only expiry markers must be looked up.
        let floor = floors.stream_floor(self.tag);
        let may_have_expired = floors.last_marker(self.tag) > floor;
        inject!(StateIgnoresMarkers, may_have_expired = false);
        let mut start = if may_have_expired || keep_last.is_some() { self.start(floors)? } else { floor };
        let needs_head = keep_last.is_some() || floors.highest_type_floor() > start;
        let head = if needs_head { self.last_after(start)? } else { None };
        if let Some(((count, frozen), head)) = keep_last.zip(head) {
            let before_head = Range { after: start, through: head.previous() };
            let oldest = if count > 1 { self.nth_last(before_head, frozen, count - 1)? } else { Some(head) };
            start = oldest.map_or(start, Index::previous);
        }
        Ok(Bounds { start, head })
    }
}

/// Whether the stream has ended by expiry since its entry at `index`. The marker stays for as long as that entry does.
///
/// # Errors
/// The first error of the source.
pub fn has_expired_since<S: Source>(source: &S, tag: &str, index: Index) -> Result<bool, S::Error> {
    let through = source.history().removals.floors.last_marker(tag).min(source.through());
    Ok(StreamIndex { source, tag }.last_tombstone(Range { after: index, through })?.is_some())
}

/// The stream's last tombstone after `index`. Its entries before that belong to an earlier stream of the same name.
///
/// # Errors
/// The first error of the source.
pub fn last_tombstone_after<S: Source>(
    source: &S,
    tag: &str,
    index: Index,
) -> Result<Option<Index>, S::Error> {
    let stream = StreamIndex { source, tag };
    stream.last_tombstone(stream.after(index))
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// The stream's state has no entry up to this index.
    start: Index,
    /// Its last entry, if a floor may concern that.
    head: Option<Index>,
}

/// Decides which entries are in the state of a query's streams, at one moment.
#[derive(Clone, Debug)]
pub struct StateFilter {
    pub(crate) floors: Arc<Floors>,
    /// The last index of the log at that moment.
    pub through: Index,
    /// The streams for which the floors alone do not decide.
    streams: BTreeMap<String, Bounds>,
}

/// The streams of these items whose bounds must be looked up.
fn undecided<'a>(floors: &'a Floors, items: &'a [QueryItem]) -> impl Iterator<Item = &'a str> {
    items.iter().flat_map(move |item| {
        let heads_through =
            if item.whole_stream().is_some() { floors.highest_type_floor() } else { Index(0) };
        item.streams().filter(move |tag| {
            let keeps_last = floors.of_stream(tag).is_some_and(|floor| floor.keep_last().is_some());
            keeps_last || floors.last_marker(tag).max(heads_through) > floors.stream_floor(tag)
        })
    })
}

impl StateFilter {
    /// The filter for a query with these items, if it needs no lookup.
    pub fn from_floors(floors: &Arc<Floors>, items: &[QueryItem], through: Index) -> Option<StateFilter> {
        undecided(floors, items).next().is_none().then(|| StateFilter {
            floors: floors.clone(),
            through,
            streams: BTreeMap::new(),
        })
    }

    /// The filter for a query with these items, at the end of the source. For a read, that must not be before
    /// [`History::min_state_index`](crate::history::History::min_state_index).
    ///
    /// # Errors
    /// The first error of the source.
    pub fn load<S: Source>(source: &S, items: &[QueryItem]) -> Result<StateFilter, S::Error> {
        StateFilter::with_floors(source, &source.history().removals.floors, items)
    }

    /// As [`StateFilter::load`], for a source that ends at an earlier moment, with the floors of that moment.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn with_floors<S: Source>(
        source: &S,
        floors: &Arc<Floors>,
        items: &[QueryItem],
    ) -> Result<StateFilter, S::Error> {
        let filter =
            StateFilter { floors: floors.clone(), through: source.through(), streams: BTreeMap::new() };
        filter.with_streams(source, undecided(floors, items))
    }

    /// Looks up the bounds of more streams. The source ends at [`StateFilter::through`].
    ///
    /// # Errors
    /// The first error of the source.
    pub fn with_streams<'a, S: Source>(
        mut self,
        source: &S,
        tags: impl Iterator<Item = &'a str>,
    ) -> Result<StateFilter, S::Error> {
        debug_assert_eq!(source.through(), self.through, "one read has one index");
        for tag in tags {
            if !self.streams.contains_key(tag) {
                self.streams.insert(tag.into(), StreamIndex { source, tag }.bounds(&self.floors)?);
            }
        }
        Ok(self)
    }

    /// Whether a category of these items may have streams whose state the floors alone do not decide, after this index.
    pub fn has_undecided_category(&self, items: &[QueryItem], after: Index) -> bool {
        inject!(CategoryIgnoresItsStreams, return false);
        let mut categories =
            items.iter().flat_map(|item| &item.tags).filter(|tag| wildcard_category(tag).is_some());
        categories.any(|tag| self.may_begin_after(tag, after) || self.floors.highest_type_floor() > after)
    }

    fn may_begin_after(&self, tag: &str, index: Index) -> bool {
        self.floors.last_marker(tag) > index
            || self.floors.of_stream(tag).is_some_and(|floor| floor.keep_last().is_some())
    }

    /// The streams that [`StateFilter::with_streams`] must add before this entry is matched against a category. A category can have
    /// any number of streams, so they are looked up as their entries appear.
    pub fn undecided_streams<'a>(
        &'a self,
        items: &'a [QueryItem],
        index: Index,
        entry: &'a Entry,
    ) -> impl Iterator<Item = &'a str> {
        entry.tags().filter(move |tag| {
            let is_undecided = self.may_begin_after(tag, index) || self.is_type_expired(tag, index, entry);
            is_undecided && items.iter().any(|item| item.covers(tag))
        })
    }

    fn is_type_expired(&self, tag: &str, index: Index, entry: &Entry) -> bool {
        entry.event_type().is_some_and(|name| index <= self.floors.type_floor_in(tag, name))
    }

    fn stream_start(&self, tag: &str) -> Index {
        self.streams.get(tag).map_or_else(|| self.floors.stream_floor(tag), |bounds| bounds.start)
    }

    /// No entry up to this index is in all of the item's streams and categories.
    pub(crate) fn item_start(&self, item: &QueryItem) -> Index {
        item.tags.iter().map(|tag| self.stream_start(tag)).max().unwrap_or_default()
    }

    /// The entries of a type up to this index have expired in one of the item's streams.
    pub(crate) fn type_floor(&self, item: &QueryItem, event_type: &str) -> Index {
        let in_streams = item.tags.iter().map(|tag| self.floors.type_floor_in(tag, event_type)).max();
        in_streams.unwrap_or_else(|| self.floors.type_floor(event_type))
    }

    /// For each item, and for each type that it names: the index up to which it has no match.
    pub(crate) fn starts(&self, items: &[QueryItem]) -> Vec<Index> {
        let mut starts = Vec::new();
        for item in items {
            let start = self.item_start(item);
            if item.types.is_empty() {
                starts.push(start);
            }
            starts.extend(item.types.iter().map(|name| start.max(self.type_floor(item, name))));
        }
        starts
    }

    /// No entry up to this index matches, so a scan can begin after it.
    pub fn start(&self, items: &[QueryItem]) -> Index {
        self.starts(items).into_iter().min().unwrap_or_default()
    }

    /// Whether an entry, as deletions have left it, is in the state of a query with these items.
    pub fn matches(&self, items: &[QueryItem], index: Index, entry: &Entry) -> bool {
        items.iter().any(|item| self.matches_item(item, index, entry))
    }

    pub(crate) fn matches_item(&self, item: &QueryItem, index: Index, entry: &Entry) -> bool {
        if entry.is_tombstone() || !item.matches(entry) {
            return false;
        }
        if item.tags.is_empty() {
            return entry.event_type().is_none_or(|name| index > self.floors.type_floor(name));
        }
        // The head carries the stream's version. A narrower item has no version, and must not depend on entries that it does not
        // match: the default retention may remove those without an error for it.
        let has_heads = item.types.is_empty() && item.tags.len() == 1;
        inject!(StateHidesExpiredHead, has_heads = false);
        let is_in_state = |tag: &str| {
            let is_head =
                || has_heads && self.streams.get(tag).is_some_and(|bounds| bounds.head == Some(index));
            index > self.stream_start(tag) && (!self.is_type_expired(tag, index, entry) || is_head())
        };
        // The state of a category is the union of the states of its streams.
        item.tags.iter().all(|wanted| match wildcard_category(wanted) {
            Some(_) => entry.tags().any(|tag| covers(wanted, tag) && is_in_state(tag)),
            None => is_in_state(wanted),
        })
    }
}
