//! Types and tags as bits, so that the checker's model of a query is one line.

use serde::Serialize;
use synod_client::{NewEntry, Query};

/// A set of tags (bits 0 to 5) and at most one type (bit 6 or 7).
pub type Labels = u8;

/// The condition that no entry after an index matches a query.
#[derive(Clone, Debug, Serialize)]
pub struct LabelCondition {
    /// An entry matches if it has all labels of any item.
    pub query: Vec<Labels>,
    /// The index.
    pub after: u64,
}

fn names(labels: Labels, bits: std::ops::Range<u8>) -> impl Iterator<Item = String> {
    bits.filter(move |bit| labels >> bit & 1 == 1).map(|bit| format!("label-{bit}"))
}

pub(crate) fn add(entry: NewEntry, labels: Labels) -> NewEntry {
    names(labels, 6..8).fold(names(labels, 0..6).fold(entry, NewEntry::tag), NewEntry::event_type)
}

pub(crate) fn query(items: &[Labels]) -> Query {
    let items = items.iter().map(|item| Query::item(names(*item, 6..8), names(*item, 0..6)));
    items.reduce(Query::or).unwrap_or_else(Query::all)
}
