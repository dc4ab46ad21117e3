//! The types and categories that a query names, by which the log looks up what it has removed.

use crate::model::query::{Query, TermQuery};
use crate::model::terms::{TermHash, TermHasher, category_of};
use crate::types::Index;
use alloc::vec::Vec;

/// The names by which removals can concern a query.
#[derive(Clone, Debug, Default)]
pub struct Footprint {
    pub(crate) items: Vec<ItemNames>,
}

#[derive(Clone, Debug)]
pub(crate) struct ItemNames {
    /// A match has one of these types, if there are any, and a tag in each of these categories.
    pub(crate) types: Vec<TermHash>,
    pub(crate) categories: Vec<TermHash>,
}

impl Footprint {
    /// The names in a query.
    pub fn of(query: &Query, hasher: TermHasher) -> Footprint {
        Footprint::of_terms(&query.terms(hasher), &query.categories(hasher), hasher)
    }

    /// The names in the query of one stream.
    pub fn of_stream(tag: &str, hasher: TermHasher) -> Footprint {
        Footprint::of_category(category_of(tag).unwrap_or_default(), hasher)
    }

    /// The names in the query of all streams of a category, or with the empty name, of those that have none.
    pub(crate) fn of_category(category: &str, hasher: TermHasher) -> Footprint {
        let categories = Vec::from([hasher.category(category)]);
        Footprint { items: Vec::from([ItemNames { types: Vec::new(), categories }]) }
    }

    /// The names in a condition. The hash of a tag does not tell its category, so `categories` has those of each item.
    pub(crate) fn of_terms(query: &TermQuery, categories: &[Vec<TermHash>], hasher: TermHasher) -> Footprint {
        let mut items = Vec::new();
        for (position, item) in query.items.iter().enumerate() {
            let mut categories = categories.get(position).cloned().unwrap_or_default();
            if categories.len() < item.tags.len() {
                categories.push(hasher.category(""));
            }
            items.push(ItemNames { types: item.types.clone(), categories });
        }
        Footprint { items }
    }

    pub(crate) fn matches_all(&self) -> bool {
        self.items.is_empty()
    }

    /// Leaves out the items of one tag, for which the stream's head or tombstone stands in for all earlier entries.
    pub(crate) fn without_whole_streams(mut self) -> Footprint {
        self.items.retain(|item| !item.types.is_empty() || item.categories.len() > 1);
        self
    }

    /// Keeps the items of only types.
    pub(crate) fn without_tags(mut self) -> Footprint {
        self.items.retain(|item| item.categories.is_empty());
        self
    }

    pub(crate) fn highest(&self, of_item: impl Fn(&ItemNames) -> Index) -> Index {
        self.items.iter().map(of_item).max().unwrap_or_default()
    }
}

impl ItemNames {
    /// Given a bound on the indexes of some entries for each name, the bound for those that match this item.
    pub(crate) fn bound(&self, of_name: impl Fn(TermHash) -> Index) -> Index {
        let by_type = self.types.iter().map(|name| of_name(*name)).max();
        self.categories.iter().map(|name| of_name(*name)).chain(by_type).min().unwrap_or_default()
    }
}
