//! Limits a grant to some categories of streams (docs: reference/remote-access.md, "Categories").

use serde::Deserialize;
use std::collections::BTreeSet;
use synod_log::limits;
use synod_log::query::{Query, QueryItem};

/// Largest number of categories in one list.
const MAX_CATEGORIES: usize = 64;

/// The categories of a grant. An absent list is no limit.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CategoryLimits {
    /// For reads, conditions, queues and listings.
    pub read: Option<Categories>,
    /// For appends and deletions.
    pub append: Option<Categories>,
}

impl CategoryLimits {
    /// A hash of the categories that the grant may read, which is the same at every member; 0 for the whole log.
    pub fn read_hash(&self) -> u64 {
        let Some(readable) = &self.read else { return 0 };
        xxhash_rust::xxh3::xxh3_64(readable.patterns().collect::<String>().as_bytes())
    }

    /// Whether the grant may append an entry with these tags.
    pub fn may_append<'a>(&self, tags: impl Iterator<Item = &'a str>) -> bool {
        let Some(allowed) = &self.append else { return true };
        let mut tags = tags.peekable();
        tags.peek().is_some() && tags.all(|tag| allowed.contain(tag))
    }
}

/// Names of categories.
#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "BTreeSet<String>")]
pub struct Categories(BTreeSet<String>);

impl TryFrom<BTreeSet<String>> for Categories {
    type Error = String;

    fn try_from(names: BTreeSet<String>) -> Result<Categories, String> {
        if names.len() > MAX_CATEGORIES {
            return Err(format!("a list of `categories` has at most {MAX_CATEGORIES} names"));
        }
        match names.iter().find(|name| !is_category(name)) {
            Some(name) => Err(format!("{name:?} in `categories` is not the part of a tag before its colon")),
            None => Ok(Categories(names)),
        }
    }
}

/// Whether a query can name this category.
pub fn is_category(name: &str) -> bool {
    (1..=limits::TAG_BYTES - ":*".len()).contains(&name.len())
        && !name.contains(|c: char| c == ':' || c.is_control())
}

impl Categories {
    /// Their names, in order.
    pub fn names(&self) -> &BTreeSet<String> {
        &self.0
    }

    /// Whether this tag, or every tag with this prefix, is in one of them.
    pub fn contain(&self, tag: &str) -> bool {
        tag.split_once(':').is_some_and(|(category, _)| self.0.contains(category))
    }

    /// The query with its items without tags confined to these categories; `None` if nothing can match then.
    pub fn narrow(&self, query: &Query) -> Option<Query> {
        let (untagged, mut items): (Vec<_>, Vec<_>) =
            query.items.iter().cloned().partition(|item| item.tags.is_empty());
        if query.matches_all() || !untagged.is_empty() {
            let types: BTreeSet<String> = untagged.into_iter().flat_map(|item| item.types).collect();
            let types = Vec::from_iter(types);
            items.extend(self.patterns().map(|tag| QueryItem { types: types.clone(), tags: vec![tag] }));
        }
        // A query without items would match every entry.
        (!items.is_empty()).then_some(Query { items })
    }

    /// Each of them as a query names it.
    pub fn patterns(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|name| format!("{name}:*"))
    }
}
