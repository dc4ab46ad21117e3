//! One read has one index and one predicate (docs: design/retention.md, "Reads of several pages").
//!
//! The log is its own multi-version store: the state at an index follows from the entries up to it, and from the floors of that
//! moment. The reader carries both from page to page, so any member can continue, and nothing is pinned.

use super::evidence::{Redactions, any_erasure, has_match, has_witnesses};
use super::source::{Source, first_matches};
use super::state_filter::StreamIndex;
use crate::life_cycle::history::History;
use crate::life_cycle::retention::{Floor, Floors};
use crate::model::encoding;
use crate::model::footprint::Footprint;
use crate::model::query::{Query, QueryItem, TermQuery};
use crate::model::range::Range;
use crate::model::terms::{TermHash, TermHasher, category_of};
use crate::types::Index;
use crate::types::retention::Lifetime;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The moment of a read's first page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// The last index of the log then.
    pub index: Index,
    /// The floors that concern the query, by the terms of their names, unless they were 0.
    pub floors: BTreeMap<TermHash, Index>,
    /// A hash of the rules that hide entries of the query without a floor.
    pub rules: u64,
    /// True if the last entry of each stream that the query names is known not to have expired by its type.
    pub has_live_heads: bool,
}

/// The floors that can hide a match, with the terms of their names.
fn floors_of<'a>(
    floors: &'a Floors,
    query: &'a Query,
    hasher: TermHasher,
) -> impl Iterator<Item = (TermHash, &'a Floor)> {
    let types = floors.types.iter().filter(|(name, _)| {
        query.items.iter().any(|item| item.types.is_empty() || item.types.contains(name))
    });
    let categories = floors.categories.iter().filter(|(name, _)| {
        query.matches_all()
            || query.items.iter().flat_map(|item| &item.tags).any(|tag| category_of(tag) == Some(name))
    });
    let types = types.map(move |(name, floor)| (hasher.event_type(name), floor));
    types.chain(categories.map(move |(name, floor)| (hasher.category(name), floor)))
}

fn can_rise(floor: &Floor) -> bool {
    matches!(floor.rule, Some(Lifetime::MaxAge(_)))
}

impl Moment {
    /// The moment of a read at `index`, with the history of that index.
    pub fn new(history: &History, query: &Query, index: Index, hasher: TermHasher) -> Moment {
        let rules = history.removals.gaps.former_rule_match(&Footprint::of(query, hasher)).0;
        let mut moment = Moment { index, floors: BTreeMap::new(), rules, has_live_heads: false };
        for (name, floor) in floors_of(&history.removals.floors, query, hasher) {
            if floor.index > Index(0) {
                moment.floors.insert(name, floor.index);
            }
            if let Some(frozen) = &floor.frozen {
                moment.rules =
                    xxh3_64_with_seed(&encoding::encode(&(floor.keep_last(), frozen)), moment.rules ^ name.0);
            }
        }
        moment
    }

    /// The moment of a load of a stream that has a state token. None of its entries can expire, so [`Moment::narrow`] would
    /// raise each floor to the end of the log.
    pub fn of_lasting_stream(history: &History, tag: &str, index: Index, hasher: TermHasher) -> Moment {
        let query =
            Query { items: Vec::from([QueryItem { tags: Vec::from([tag.into()]), types: Vec::new() }]) };
        let mut moment = Moment::new(history, &query, index, hasher);
        for (name, floor) in
            floors_of(&history.removals.floors, &query, hasher).filter(|(_, floor)| can_rise(floor))
        {
            moment.floors.insert(name, index.max(floor.index));
            moment.has_live_heads = true;
        }
        moment
    }

    /// Whether a read of several pages needs [`Moment::narrow`], because a floor that concerns its query can rise.
    pub fn has_rising_floor(history: &History, query: &Query, hasher: TermHasher) -> bool {
        floors_of(&history.removals.floors, query, hasher).any(|(_, floor)| can_rise(floor))
    }

    /// Raises each floor as far as it hides no further match of the query. The source ends at this moment, and has its history.
    ///
    /// The log records only how far files have dropped the entries of a type or a category, and not whose entries they were. With
    /// the raised floors, the expiry of another stream's jobs does not look like a loss to a stream that has no such jobs.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn narrow<S: Source>(mut self, source: &S, query: &Query) -> Result<Moment, S::Error> {
        inject!(OtherStreamsStopPages, return Ok(self));
        let (floors, hasher) = (&source.history().removals.floors, source.hasher());
        let terms = query.terms(hasher);
        for (name, floor) in floors_of(floors, query, hasher).filter(|(_, floor)| can_rise(floor)) {
            let unexpired = Range { after: floor.index, through: self.index };
            let first = first_matches(source, &terms.and(name), unexpired, 1)?.pop();
            self.floors.insert(name, first.map_or(self.index, Index::previous).max(floor.index));
        }
        self.has_live_heads = true;
        for tag in query.items.iter().flat_map(QueryItem::streams) {
            let Some(head) = (StreamIndex { source, tag }).last_after(Index(0))? else { continue };
            let only_head = Range { after: head.previous(), through: head };
            for (name, _) in floors.types.iter().filter(|(_, floor)| floor.index >= head) {
                self.has_live_heads &=
                    !has_match(source, &TermQuery::of(hasher.event_type(name)), only_head)?;
            }
        }
        Ok(self)
    }

    fn floor(&self, name: TermHash) -> Index {
        self.floors.get(&name).copied().unwrap_or_default()
    }

    /// The floors of this moment, as far as they concern its query.
    pub fn restore_floors(&self, history: &History, hasher: TermHasher) -> Arc<Floors> {
        inject!(PagesUseCurrentFloors, return history.removals.floors.clone());
        let mut floors = Floors::clone(&history.removals.floors);
        for (name, floor) in &mut floors.types {
            floor.index = floor.index.min(self.floor(hasher.event_type(name)));
        }
        for (name, floor) in &mut floors.categories {
            floor.index = floor.index.min(self.floor(hasher.category(name)));
        }
        Arc::new(floors)
    }

    /// Whether the watermarks show that the log still has this state of the query, after the index `after`.
    pub fn is_retained(&self, history: &History, query: &Query, after: Index, hasher: TermHasher) -> bool {
        self.has_same_predicate(history, query, after, hasher)
            && !self.may_have_dropped(history, query, after, hasher)
    }

    /// Whether the query's rules are unchanged, and files have dropped nothing that only a later floor hides.
    fn has_same_predicate(&self, history: &History, query: &Query, after: Index, hasher: TermHasher) -> bool {
        let (gaps, names) = (&history.removals.gaps, Footprint::of(query, hasher));
        let is_overtaken = |(name, floor): (TermHash, &Floor)| {
            let needed_after = self.floor(name).max(after);
            // The gap may be from a former floor of this name, which was discarded.
            gaps.table.get(name).below_floor.min(floor.index).min(self.index) > needed_after
                && !gaps.of_items_after(&names, needed_after).is_empty()
        };
        let is_any_overtaken = floors_of(&history.removals.floors, query, hasher).any(is_overtaken);
        !is_any_overtaken && Moment::new(history, query, self.index, hasher).rules == self.rules
    }

    /// Whether files may have dropped a match that only a later entry or tombstone hides.
    fn may_have_dropped(&self, history: &History, query: &Query, after: Index, hasher: TermHasher) -> bool {
        inject!(PagesMissRewrites, return false);
        history
            .removals
            .gaps
            .of_items_after(&Footprint::of(query, hasher), after)
            .iter()
            .any(|gap| gap.hidden_at > self.index)
    }

    /// Whether a read that has returned the range `read` can continue with `unread`. Its last page has applied the erasures up to
    /// `erasures`. The source ends at the present.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn can_continue<S: Source>(
        &self,
        source: &S,
        query: &Query,
        read: Range,
        unread: Range,
        erasures: Index,
    ) -> Result<bool, S::Error> {
        let (history, hasher) = (source.history(), source.hasher());
        if !self.has_same_predicate(history, query, unread.after, hasher) {
            return Ok(false);
        }
        for item in &query.items {
            if self.may_have_dropped(history, &item.alone(), unread.after, hasher)
                && !self.is_untouched(source, item, unread)?
            {
                return Ok(false);
            }
        }
        // Erased data is never served. If the reader has some of it already, the pages would add up to a state that never existed.
        // An item of only types is a feed, of which a long read would never finish.
        let streams =
            Query { items: query.items.iter().filter(|item| !item.tags.is_empty()).cloned().collect() };
        if streams.items.is_empty() {
            return Ok(true);
        }
        let is_torn = any_erasure(source, &streams.terms(hasher), erasures, |erased| {
            Ok(has_match(source, erased, read)? && has_match(source, erased, unread)?)
        })?;
        Ok(!is_torn)
    }

    /// Whether the item's own streams show that nothing has hidden or redacted their entries since this moment.
    fn is_untouched<S: Source>(&self, source: &S, item: &QueryItem, unread: Range) -> Result<bool, S::Error> {
        if !has_witnesses(source, item, self.index)? {
            return Ok(false);
        }
        let (floors, since) =
            (&source.history().removals.floors, Range { after: self.index, through: source.through() });
        for tag in item.streams() {
            let stream = StreamIndex { source, tag };
            // A later entry supersedes earlier ones under `keepLast`, and replaces a head that has expired by its type.
            let keeps_last = floors.of_stream(tag).is_some_and(|floor| floor.keep_last().is_some());
            let can_be_replaced =
                keeps_last || !self.has_live_heads && floors.highest_type_floor() > unread.after;
            if stream.last_tombstone(since)?.is_some()
                || can_be_replaced && stream.last_after(self.index)?.is_some()
            {
                return Ok(false);
            }
        }
        Ok(!Redactions { source, query: &item.alone(), range: unread, since: self.index }.exist_purged()?)
    }
}
