//! Queries by type and tags, and the conditions that are built on them.

use crate::error::RequestError;
use synod_proto::v1;

/// Maximum number of items of a query, and of its types and tags together.
const ITEMS: usize = 128;
const TERMS: usize = 1_024;

/// Selects entries by type and tags, as in the Dynamic Consistency Boundary specification. An entry matches if it matches
/// any item. A query has at most 128 items, and 1,024 types and tags together.
///
/// ```
/// # use synod_client::Query;
/// let accounts = Query::tags(["account:17"]).or(Query::tags(["account:18"]));
/// let closures = Query::item(["closed", "frozen"], ["account:17"]);
/// let shipments = Query::types(["shipped"]).in_category("order");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// Empty for all entries.
    items: Vec<QueryItem>,
}

/// One alternative of a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryItem {
    /// The entry has any of these types; empty for any type.
    pub types: Vec<String>,
    /// The entry has all of these tags.
    pub tags: Vec<String>,
    /// The entry has a tag of each of these categories.
    pub categories: Vec<String>,
}

fn is_category(name: &str) -> bool {
    !name.is_empty() && !name.contains(':')
}

/// Fails for the reserved id, as a member would.
pub(crate) fn check_tag(tag: &str) -> Result<(), String> {
    if !tag.strip_suffix(":*").is_some_and(is_category) {
        return Ok(());
    }
    Err(format!(
        "{tag:?} is not a stream, because the id \"*\" is reserved: Query::category selects all streams of a category"
    ))
}

impl QueryItem {
    fn term_count(&self) -> usize {
        self.types.len() + self.tags.len() + self.categories.len()
    }

    fn into_wire(self) -> Result<v1::QueryItem, RequestError> {
        let QueryItem { types, tags, categories } = self;
        for tag in &tags {
            check_tag(tag).map_err(|message| RequestError::invalid_argument(&message))?;
        }
        if !categories.iter().all(|category| is_category(category)) {
            return Err(RequestError::invalid_argument("a category must not be empty, or have a colon"));
        }
        Ok(v1::QueryItem { types, tags, categories })
    }

    fn from_wire(v1::QueryItem { types, tags, categories }: v1::QueryItem) -> QueryItem {
        QueryItem { types, tags, categories }
    }
}

const NONE: [String; 0] = [];

impl Query {
    /// Matches every entry.
    pub fn all() -> Query {
        Query { items: Vec::new() }
    }

    /// Matches the entries that have all of these tags. Each names one stream: `order:*` is an invalid argument.
    pub fn tags(tags: impl IntoIterator<Item: Into<String>>) -> Query {
        Query::item(NONE, tags)
    }

    /// Matches the entries of all streams of a category: `order` for `order:17`.
    pub fn category(category: impl Into<String>) -> Query {
        Query::all().in_category(category)
    }

    /// Matches the entries that match this query, and also have a tag of this category.
    #[must_use]
    pub fn in_category(mut self, category: impl Into<String>) -> Query {
        let category = category.into();
        if self.items.is_empty() {
            return Query {
                items: vec![QueryItem { types: Vec::new(), tags: Vec::new(), categories: vec![category] }],
            };
        }
        // An empty item, as from an empty list of tags, stays invalid. It would otherwise select the whole category.
        for item in self.items.iter_mut().filter(|item| item.term_count() > 0) {
            item.categories.push(category.clone());
        }
        self
    }

    /// Matches the entries that have any of these types.
    pub fn types(types: impl IntoIterator<Item: Into<String>>) -> Query {
        Query::item(types, NONE)
    }

    /// Matches the entries that have any of these types and all of these tags. If both lists are empty, a request with this
    /// query fails with an invalid argument.
    pub fn item(
        types: impl IntoIterator<Item: Into<String>>,
        tags: impl IntoIterator<Item: Into<String>>,
    ) -> Query {
        let types = types.into_iter().map(Into::into).collect();
        Query {
            items: vec![QueryItem {
                types,
                tags: tags.into_iter().map(Into::into).collect(),
                categories: Vec::new(),
            }],
        }
    }

    /// Matches the entries that match this query or `other`.
    #[must_use]
    pub fn or(mut self, other: Query) -> Query {
        if self.items.is_empty() || other.items.is_empty() {
            return Query::all();
        }
        self.items.extend(other.items);
        self
    }

    /// Returns its items; none for [`Query::all`].
    pub fn items(&self) -> &[QueryItem] {
        &self.items
    }

    /// Whether an entry with this type and these tags matches.
    #[cfg(feature = "machine")]
    pub(crate) fn matches(&self, event_type: Option<&String>, tags: &[String]) -> bool {
        let has_category = |category: &String| {
            tags.iter().any(|tag| tag.split_once(':').is_some_and(|(name, _)| name == category))
        };
        let matches_item = |item: &QueryItem| {
            let has_type = item.types.is_empty() || event_type.is_some_and(|name| item.types.contains(name));
            has_type
                && item.tags.iter().all(|tag| tags.contains(tag))
                && item.categories.iter().all(has_category)
        };
        self.items.is_empty() || self.items.iter().any(matches_item)
    }

    pub(crate) fn into_wire(self) -> Result<v1::Query, RequestError> {
        let sizes = || self.items.iter().map(QueryItem::term_count);
        if sizes().any(|terms| terms == 0) {
            let message =
                "each item of a query needs a type, a tag or a category: use Query::all() for every entry";
            return Err(RequestError::invalid_argument(message));
        }
        if self.items.len() > ITEMS || sizes().sum::<usize>() > TERMS {
            let message = format!("a query has at most {ITEMS} items, and {TERMS} types and tags together");
            return Err(RequestError::invalid_argument(&message));
        }
        Ok(v1::Query { items: self.items.into_iter().map(QueryItem::into_wire).collect::<Result<_, _>>()? })
    }

    pub(crate) fn from_wire(query: v1::Query) -> Query {
        Query { items: query.items.into_iter().map(QueryItem::from_wire).collect() }
    }
}

/// Returns the filter of a read; `None` if every entry matches.
pub(crate) fn filter(query: Option<Query>) -> Result<Option<v1::Query>, RequestError> {
    query.filter(|query| !query.items.is_empty()).map(Query::into_wire).transpose()
}

/// An optimistic concurrency check, which the log decides atomically with the append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The append fails with [`crate::AppendError::ConditionFailed`] if an entry after `after` matches this.
    pub fail_if: Query,
    /// The index up to which the caller has seen the matches, as [`crate::Client::load`] returns it; with 0, no match may
    /// exist. The append fails with `Reason::Compacted` if a later match may be gone, and with `Reason::BeyondTail` if the
    /// log ends before it.
    pub after: u64,
    /// Considers only the entries that are still in the log, instead of failing with `Reason::Compacted`.
    pub retained_only: bool,
    /// The entry at `after` must itself match `fail_if`, and be no tombstone, unless `after` is 0. Set it if `after` is a
    /// stream's version, and not if it is the index from [`crate::Client::load`].
    pub exact: bool,
}

impl Condition {
    /// Returns the condition that no entry after index `after` matches `fail_if`.
    pub fn new(fail_if: Query, after: u64) -> Condition {
        Condition { fail_if, after, retained_only: false, exact: false }
    }

    /// Returns the condition that a stream, or the row `TABLE:KEY`, has this version; 0 if it must not exist.
    pub fn version_is(stream: &str, version: u64) -> Condition {
        Condition { exact: true, ..Condition::new(Query::tags([stream]), version) }
    }

    /// Returns the condition that `index` is the last index of the log; 0 for an empty log. If the log is longer, the
    /// conflict is its last index.
    pub fn last_index_is(index: u64) -> Condition {
        Condition::new(Query::all(), index)
    }

    pub(crate) fn into_wire(self) -> Result<v1::Condition, RequestError> {
        let Condition { fail_if, after, retained_only, exact } = self;
        let (version, after) = if exact { (Some(after), 0) } else { (None, after) };
        Ok(v1::Condition {
            fail_if: Some(fail_if.into_wire()?),
            version,
            after,
            retained_only,
            ..v1::Condition::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_item_never_matches_everything() {
        for query in [
            Query::tags(NONE),
            Query::tags(NONE).in_category("a"),
            Query::types(["a"]).or(Query::types(NONE)),
        ] {
            assert!(filter(Some(query)).unwrap_err().is_invalid_argument());
        }
        assert_eq!(filter(Some(Query::tags(["a"]).or(Query::all()))).unwrap(), None);
    }
}
