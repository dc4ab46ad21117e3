//! Queries as sets of entries.

use crate::model::query::{Query, QueryItem};
use alloc::vec::Vec;

impl Query {
    /// Whether this query matches every entry that `inner` matches.
    pub fn includes(&self, inner: &Query) -> bool {
        if self.matches_all() || inner.matches_all() {
            return self.matches_all();
        }
        inner.items.iter().all(|item| {
            let candidates =
                || self.items.iter().filter(|other| other.tags.iter().all(|tag| item.tags.contains(tag)));
            let has_each_type =
                item.types.iter().all(|name| candidates().any(|other| other.types.contains(name)));
            candidates().any(|other| other.types.is_empty()) || (!item.types.is_empty() && has_each_type)
        })
    }

    /// The query that matches the entries of both. Items with the same tags become one.
    #[must_use]
    pub fn union(&self, other: &Query) -> Query {
        if self.includes(other) {
            return self.clone();
        }
        if other.includes(self) {
            return other.clone();
        }
        let mut items = self.items.clone();
        for added in &other.items {
            match items.iter_mut().find(|item| item.tags == added.tags) {
                Some(item) if item.types.is_empty() || added.types.is_empty() => item.types.clear(),
                Some(item) => {
                    item.types.extend_from_slice(&added.types);
                    item.types.sort_unstable();
                    item.types.dedup();
                }
                None => items.push(added.clone()),
            }
        }
        Query { items }
    }

    /// This query without the items and types that `other` includes; `None` if nothing is left.
    pub fn without(&self, other: &Query) -> Option<Query> {
        if other.includes(self) {
            return None;
        }
        let is_new = |item: QueryItem| !other.includes(&Query { items: [item].into() });
        let mut items = Vec::from_iter(self.items.iter().filter(|item| is_new((*item).clone())).cloned());
        for QueryItem { types, tags } in &mut items {
            types.retain(|name| is_new(QueryItem { types: [name.clone()].into(), tags: tags.clone() }));
        }
        Some(Query { items })
    }
}
