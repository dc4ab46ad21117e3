//! Queries over the types and tags of entries, as in the Dynamic Consistency Boundary specification (dcb.events).

pub use crate::model::terms::{
    NameDigest, QueryError, TermHash, TermHasher, TermKey, category_of, digest_tag, erased_digests,
    name_digest, wildcard_category,
};

use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::limits;
use crate::model::terms::check_name;
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// One alternative of a query. At least one of its lists is not empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueryItem<T = String> {
    /// The entry has any of these types; empty for any type.
    #[n(0)]
    pub types: Vec<T>,
    /// The entry has all of these tags; `order:*` stands for any tag of the category `order`.
    #[n(1)]
    pub tags: Vec<T>,
}

/// Selects the entries that match any of its items, or every entry if it has none.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Query<T = String> {
    /// At most [`limits::QUERY_ITEMS`] items, with at most [`limits::QUERY_TERMS`] types and tags together.
    #[n(0)]
    pub items: Vec<QueryItem<T>>,
}

/// A query over hashes. It matches every entry that the query matches; after a hash collision it matches more.
pub type TermQuery = Query<TermHash>;

impl<T> Query<T> {
    /// Whether every entry matches.
    pub fn matches_all(&self) -> bool {
        self.items.is_empty()
    }

    /// Number of types and tags in all items.
    pub fn term_count(&self) -> usize {
        self.items.iter().map(|item| item.types.len() + item.tags.len()).sum()
    }

    pub(crate) fn check_shape(&self) -> Result<(), QueryError> {
        let (items, terms) = (self.items.len(), self.term_count());
        if items > limits::QUERY_ITEMS || terms > limits::QUERY_TERMS {
            return Err(QueryError::TooLarge { items, terms });
        }
        self.items.iter().try_for_each(|item| match item.tags.len() {
            0 if item.types.is_empty() => Err(QueryError::EmptyItem),
            0..=limits::TAGS => Ok(()),
            found => Err(QueryError::TooManyTags { found }),
        })
    }
}

/// Whether the tag of a query is this stream, or its category.
pub(crate) fn covers(tag: &str, stream: &str) -> bool {
    tag == stream || wildcard_category(tag).is_some_and(|name| category_of(stream) == Some(name))
}

impl QueryItem {
    /// The tags that name one stream each.
    pub(crate) fn streams(&self) -> impl Iterator<Item = &str> {
        self.tags.iter().map(String::as_str).filter(|tag| wildcard_category(tag).is_none())
    }

    /// The stream, if the item selects all of one stream. Only such an item has a version.
    pub fn whole_stream(&self) -> Option<&str> {
        self.streams().next().filter(|_| self.types.is_empty() && self.tags.len() == 1)
    }

    /// Whether all its tags name single streams, and there is at least one.
    pub(crate) fn names_only_streams(&self) -> bool {
        !self.tags.is_empty() && self.streams().count() == self.tags.len()
    }

    /// Whether it names this stream, or its category.
    pub(crate) fn covers(&self, stream: &str) -> bool {
        self.tags.iter().any(|tag| covers(tag, stream))
    }

    /// The query that has only this item.
    pub(crate) fn alone(&self) -> Query {
        Query { items: Vec::from([self.clone()]) }
    }

    /// See [`Query::matches`].
    pub(crate) fn matches(&self, entry: &Entry) -> bool {
        if entry.is_tombstone() {
            return self.tags.iter().any(|wanted| entry.has_tag(wanted));
        }
        let event_type = entry.event_type();
        (self.types.is_empty() || self.types.iter().any(|wanted| Some(wanted.as_str()) == event_type))
            && self.tags.iter().all(|wanted| entry.has_tag(wanted))
    }
}

impl Query {
    /// Returns the query with these items, with the types and tags of each sorted and without duplicates.
    ///
    /// # Errors
    /// Returns the first bound that is exceeded.
    pub fn new(items: Vec<QueryItem>) -> Result<Query, QueryError> {
        let mut query = Query { items };
        query.check_shape()?;
        for QueryItem { types, tags } in &mut query.items {
            for (what, names) in [("type", types), ("tag", tags)] {
                names.iter().try_for_each(|name| check_name(what, name))?;
                names.sort_unstable();
                names.dedup();
            }
        }
        Ok(query)
    }

    /// Whether the entry matches. A tombstone matches each item that names its stream or category, whatever else it names.
    pub fn matches(&self, entry: &Entry) -> bool {
        self.matches_all() || self.items.iter().any(|item| item.matches(entry))
    }

    /// Whether the entry tells a projection of this query that its copy is out of date, beyond what [`Query::matches`] gives it.
    /// The matches of an item without tags can be in any stream.
    pub fn matches_notice(&self, entry: &Entry) -> bool {
        let has_any_stream = self.matches_all() || self.items.iter().any(|item| item.tags.is_empty());
        let Some(stream) = entry.redacted_stream() else { return has_any_stream && entry.is_tombstone() };
        has_any_stream || self.items.iter().any(|item| item.covers(stream))
    }

    /// What stands for an entry that a redaction marker reports, if it has left the log since and may have matched. It has the
    /// marker's stream, and its type if the query names that.
    pub fn redacted_stand_in(
        &self,
        marker: &Entry,
        event_type: TermHash,
        hasher: TermHasher,
    ) -> Option<Entry> {
        let stream = marker.redacted_stream()?;
        let mut items = self.items.iter().filter(|item| item.tags.is_empty() || item.covers(stream));
        let named =
            items.clone().flat_map(|item| &item.types).find(|name| hasher.event_type(name) == event_type);
        if named.is_none() && !self.matches_all() && !items.any(|item| item.types.is_empty()) {
            return None;
        }
        let entry = Entry::default().with_tags(named.map_or("", String::as_str), &[stream.into()]).ok()?;
        Some(entry.redacted(marker.redacted_by()))
    }

    /// Whether the entry is a deletion that may remove or redact a match. An erasure reaches the entries of any stream.
    pub fn may_be_changed_by(&self, entry: &Entry) -> bool {
        match entry.system_kind() {
            Some(SystemEntryKind::Erase) => true,
            Some(SystemEntryKind::Delete) => self.matches(entry) || self.matches_notice(entry),
            _ => false,
        }
    }

    /// The same query over hashes.
    pub fn terms(&self, hasher: TermHasher) -> TermQuery {
        let tag = |tag: &String| match wildcard_category(tag) {
            Some(category) => hasher.category(category),
            None => hasher.tag(tag),
        };
        let hash = |item: &QueryItem| QueryItem {
            types: item.types.iter().map(|name| hasher.event_type(name)).collect(),
            tags: item.tags.iter().map(tag).collect(),
        };
        Query { items: self.items.iter().map(hash).collect() }
    }

    /// The categories of each item's tags; nothing if no tag has one.
    pub fn categories(&self, hasher: TermHasher) -> Vec<Vec<TermHash>> {
        let of_item = |item: &QueryItem| {
            item.tags.iter().filter_map(|tag| category_of(tag)).map(|name| hasher.category(name)).collect()
        };
        let categories: Vec<Vec<TermHash>> = self.items.iter().map(of_item).collect();
        if categories.iter().all(Vec::is_empty) { Vec::new() } else { categories }
    }

    /// Total length of the types and tags, in bytes.
    pub fn size(&self) -> usize {
        self.items.iter().flat_map(|item| item.types.iter().chain(&item.tags)).map(String::len).sum()
    }
}

impl TermQuery {
    /// The query for the entries that have any of these terms, at least one.
    pub(crate) fn any_of(terms: impl IntoIterator<Item = TermHash>) -> TermQuery {
        Query { items: Vec::from([QueryItem { types: terms.into_iter().collect(), tags: Vec::new() }]) }
    }

    /// The query by which an index also finds the tombstones that match.
    #[must_use]
    pub fn with_tombstones(&self) -> TermQuery {
        // A tombstone has its tag and category as terms, which is enough for an item that names nothing else.
        let narrow = self.items.iter().filter(|item| item.tags.len() + item.types.len() > 1);
        let types: Vec<TermHash> = narrow.flat_map(|item| &item.tags).map(|tag| tag.tombstone()).collect();
        let is_needed = !types.is_empty();
        inject!(TombstoneNeedsType, is_needed = false);
        let tombstones = is_needed.then_some(QueryItem { types, tags: Vec::new() });
        Query { items: self.items.iter().cloned().chain(tombstones).collect() }
    }

    /// As [`TermQuery::with_tombstones`], and also for the entries of [`Query::matches_notice`].
    #[must_use]
    pub fn with_notices(&self) -> TermQuery {
        let mut query = self.clone();
        if !self.matches_all() {
            query.items.extend(self.hiding_tombstones().items);
            query.items.extend(self.redaction_markers().items);
        }
        query
    }

    /// The query that also finds the tombstones of all streams.
    #[must_use]
    pub fn with_all_tombstones(mut self) -> TermQuery {
        if !self.matches_all() {
            self.items.extend(TermQuery::of(TermHash::TOMBSTONE).items);
        }
        self
    }

    /// The query for the markers of redactions that may concern a match of this one, which has at least one item.
    pub(crate) fn redaction_markers(&self) -> TermQuery {
        let any = self.items.iter().any(|item| item.tags.is_empty()).then_some(TermHash::REDACTION);
        TermQuery::any_of(self.items.iter().flat_map(|item| &item.tags).map(|tag| tag.redaction()).chain(any))
    }

    /// Whether an entry with these terms matches.
    pub fn matches_terms(&self, terms: &[TermHash]) -> bool {
        let has = |term: &TermHash| terms.contains(term);
        let matches = |item: &QueryItem<TermHash>| {
            item.tags.iter().all(has) && (item.types.is_empty() || item.types.iter().any(has))
        };
        self.matches_all() || self.items.iter().any(matches)
    }

    /// The query for the tombstones that may hide a match of this one, which has at least one item.
    pub(crate) fn hiding_tombstones(&self) -> TermQuery {
        let any = self.items.iter().any(|item| item.tags.is_empty()).then_some(TermHash::TOMBSTONE);
        TermQuery::any_of(self.items.iter().flat_map(|item| &item.tags).map(|tag| tag.tombstone()).chain(any))
    }

    /// The query for the matches that also have this term.
    #[must_use]
    pub fn and(&self, term: TermHash) -> TermQuery {
        let mut query = self.clone();
        query.items.iter_mut().for_each(|item| item.tags.insert(0, term));
        if query.matches_all() { TermQuery::of(term) } else { query }
    }

    /// The query for the matches that also have one of these terms.
    pub(crate) fn and_any(&self, terms: &[TermHash]) -> TermQuery {
        if self.matches_all() {
            return TermQuery::any_of(terms.iter().copied());
        }
        // An item has one list of alternatives, so each of its types becomes an item.
        let mut items = Vec::new();
        for QueryItem { types, tags } in &self.items {
            if types.is_empty() {
                items.push(QueryItem { types: terms.into(), tags: tags.clone() });
            }
            items.extend(
                types
                    .iter()
                    .map(|name| QueryItem { types: terms.into(), tags: [&tags[..], &[*name]].concat() }),
            );
        }
        Query { items }
    }

    /// The query for the entries that have this term.
    pub fn of(term: TermHash) -> TermQuery {
        Query { items: Vec::from([QueryItem { types: Vec::new(), tags: Vec::from([term]) }]) }
    }
}
