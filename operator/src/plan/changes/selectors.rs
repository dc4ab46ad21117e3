//! Compares the queries of queues, one type at a time.

use std::collections::{BTreeMap, BTreeSet};

use synod_proto::v1::{Query, QueryItem};

use crate::crd::Queue;

/// A query cannot be empty, so a queue that has given up all its types selects this one, which nothing appends.
const NO_TYPE: &str = "synod.none";

/// The entries that have one type, or any if it is `None`, and all of the tags and categories.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selector {
    pub(super) event_type: Option<String>,
    pub(super) tags: BTreeSet<String>,
    pub(super) categories: BTreeSet<String>,
}

impl Selector {
    /// Whether every entry that matches `other` matches this one too.
    pub(super) fn includes(&self, other: &Selector) -> bool {
        (self.event_type.is_none() || self.event_type == other.event_type)
            && self.tags.is_subset(&other.tags)
            && self.categories.is_subset(&other.categories)
    }

    /// Whether an entry can match both. It has one type, but any number of tags.
    pub(super) fn overlaps(&self, other: &Selector) -> bool {
        self.event_type.is_none() || other.event_type.is_none() || self.event_type == other.event_type
    }

    pub(super) fn to_query(&self) -> Query {
        Selectors([self.clone()].into()).to_query()
    }
}

/// The entries that match any of the selectors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Selectors(pub(super) BTreeSet<Selector>);

impl Selectors {
    pub(super) fn declared(queue: &Queue) -> Selectors {
        let item = QueryItem {
            types: queue.types.clone(),
            tags: queue.tags.clone(),
            categories: queue.categories.clone(),
        };
        Selectors::of(Some(&Query { items: vec![item] }))
    }

    /// A query without items matches every entry.
    pub(super) fn of(query: Option<&Query>) -> Selectors {
        let Some(query) = query.filter(|query| !query.items.is_empty()) else {
            return Selectors([Selector::default()].into());
        };
        let mut all = BTreeSet::new();
        for item in &query.items {
            let selector = |event_type| Selector {
                event_type,
                tags: item.tags.iter().cloned().collect(),
                categories: item.categories.iter().cloned().collect(),
            };
            if item.types.is_empty() {
                all.insert(selector(None));
            }
            for name in &item.types {
                if name != NO_TYPE {
                    all.insert(selector(Some(name.clone())));
                }
            }
        }
        Selectors(all)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn includes(&self, other: &Selector) -> bool {
        self.0.iter().any(|own| own.includes(other))
    }

    pub(super) fn overlaps(&self, other: &Selector) -> bool {
        self.0.iter().any(|own| own.overlaps(other))
    }

    /// The selectors that match an entry which `other` does not match.
    pub(super) fn beyond(&self, other: &Selectors) -> Selectors {
        Selectors(self.0.iter().filter(|own| !other.includes(own)).cloned().collect())
    }

    pub(super) fn to_query(&self) -> Query {
        if self.is_empty() {
            return Query {
                items: vec![QueryItem { types: vec![NO_TYPE.to_owned()], ..QueryItem::default() }],
            };
        }
        if self.includes(&Selector::default()) {
            return Query::default();
        }
        let mut by_tags: BTreeMap<_, Vec<Option<String>>> = BTreeMap::new();
        for selector in &self.0 {
            by_tags
                .entry((&selector.tags, &selector.categories))
                .or_default()
                .push(selector.event_type.clone());
        }
        let items = by_tags.into_iter().map(|((tags, categories), types)| QueryItem {
            // One selector for any type makes the others redundant.
            types: types.into_iter().collect::<Option<_>>().unwrap_or_default(),
            tags: tags.iter().cloned().collect(),
            categories: categories.iter().cloned().collect(),
        });
        Query { items: items.collect() }
    }

    /// Such as `type send-sms with tags ["region:eu"]`.
    pub(super) fn describe(&self) -> String {
        let describe = |Selector { event_type, tags, categories }: &Selector| {
            let mut kind = event_type.as_ref().map_or("any type".to_owned(), |name| format!("type {name}"));
            if !categories.is_empty() {
                kind = format!("{kind} in categories {:?}", Vec::from_iter(categories));
            }
            if tags.is_empty() { kind } else { format!("{kind} with tags {:?}", Vec::from_iter(tags)) }
        };
        Vec::from_iter(self.0.iter().map(describe)).join(" or ")
    }
}
