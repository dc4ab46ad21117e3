//! Queries over the types and tags of entries, as in the Dynamic Consistency Boundary specification (dcb.events).

use crate::codec::{DecodeError, Reader, Writer};
use crate::entry::Entry;
use crate::limits;
use crate::terms::check_name;
pub use crate::terms::{QueryError, TermHash};
use alloc::string::String;
use alloc::vec::Vec;

/// One alternative of a query. At least one of its lists is not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryItem<T = String> {
    /// The entry has any of these types; empty for any type.
    pub types: Vec<T>,
    /// The entry has all of these tags.
    pub tags: Vec<T>,
}

/// Selects the entries that match any of its items, or every entry if it has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query<T = String> {
    /// At most [`limits::QUERY_ITEMS`] items, with at most [`limits::QUERY_TERMS`] types and tags together.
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

    pub(crate) fn write(&self, w: &mut Writer, write: impl Fn(&mut Writer, &T)) {
        w.varint(self.items.len() as u64);
        for list in self.items.iter().flat_map(|item| [&item.types, &item.tags]) {
            w.varint(list.len() as u64);
            list.iter().for_each(|term| write(w, term));
        }
    }

    pub(crate) fn read(
        r: &mut Reader,
        read: impl Fn(&mut Reader) -> Result<T, DecodeError>,
    ) -> Result<Query<T>, DecodeError> {
        let list = |r: &mut Reader| {
            (0..r.short_length("terms", limits::QUERY_TERMS, 1)?).map(|_| read(r)).collect::<Result<_, _>>()
        };
        let items = (0..r.short_length("query items", limits::QUERY_ITEMS, 2)?)
            .map(|_| Ok(QueryItem { types: list(r)?, tags: list(r)? }))
            .collect::<Result<_, DecodeError>>()?;
        let query = Query { items };
        match query.check_shape() {
            Ok(()) => Ok(query),
            Err(_) => Err(DecodeError::OutOfBounds { what: "query", found: query.term_count() as u64 }),
        }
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

    /// Whether the entry matches.
    pub fn matches(&self, entry: &Entry) -> bool {
        let event_type = entry.event_type();
        let matches = |item: &QueryItem| {
            (item.types.is_empty() || item.types.iter().any(|wanted| Some(wanted.as_str()) == event_type))
                && item.tags.iter().all(|wanted| entry.has_tag(wanted))
        };
        self.matches_all() || self.items.iter().any(matches)
    }

    /// The same query over hashes.
    pub fn terms(&self) -> TermQuery {
        let hash = |item: &QueryItem| QueryItem {
            types: item.types.iter().map(TermHash::event_type).collect(),
            tags: item.tags.iter().map(TermHash::tag).collect(),
        };
        Query { items: self.items.iter().map(hash).collect() }
    }

    /// Total length of the types and tags, in bytes.
    pub fn size(&self) -> usize {
        self.items.iter().flat_map(|item| item.types.iter().chain(&item.tags)).map(String::len).sum()
    }
}

impl TermQuery {
    /// The query for the entries that have this term.
    pub fn of(term: TermHash) -> TermQuery {
        Query { items: Vec::from([QueryItem { types: Vec::new(), tags: Vec::from([term]) }]) }
    }
}
