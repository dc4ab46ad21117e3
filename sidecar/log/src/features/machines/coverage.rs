//! Queries as sets of entries: their union, and the part of one that another lacks.
//!
//! Both work on the text of the queries. An item covers another only if it does so alone, so the difference may be larger than the
//! true one. That can cost a needless check, but never lets a replica miss a command.

use crate::model::query::{Query, QueryItem, covers};
use alloc::string::String;
use alloc::vec::Vec;

/// The query that matches what either matches.
pub(super) fn union(one: &Query, other: &Query) -> Query {
    if one.matches_all() || other.matches_all() {
        return Query { items: Vec::new() };
    }
    let mut items = one.items.clone();
    for item in difference(other, one).map(|added| added.items).unwrap_or_default() {
        let can_merge =
            |own: &&mut QueryItem| own.tags == item.tags && !own.types.is_empty() && !item.types.is_empty();
        match items.iter_mut().find(can_merge) {
            Some(own) => {
                own.types.extend(item.types);
                own.types.sort_unstable();
                own.types.dedup();
            }
            None => items.push(item),
        }
    }
    Query { items }
}

/// The part of `query` that `known` lacks; `None` if it lacks nothing.
pub(super) fn difference(query: &Query, known: &Query) -> Option<Query> {
    if known.matches_all() {
        return None;
    }
    if query.matches_all() {
        return Some(query.clone());
    }
    let mut items = Vec::new();
    for QueryItem { types, tags } in &query.items {
        let lacking: Vec<String> =
            types.iter().filter(|name| !is_covered(Some(name), tags, known)).cloned().collect();
        let is_lacking = if types.is_empty() { !is_covered(None, tags, known) } else { !lacking.is_empty() };
        if is_lacking {
            items.push(QueryItem { types: lacking, tags: tags.clone() });
        }
    }
    (!items.is_empty()).then_some(Query { items })
}

/// Whether `known` has some part of `query`.
pub(super) fn overlaps(query: &Query, known: &Query) -> bool {
    difference(query, known).as_ref() != Some(query)
}

/// Whether `known` matches every entry that has this type, or any type if it is `None`, and all these tags.
fn is_covered(event_type: Option<&String>, tags: &[String], known: &Query) -> bool {
    known.items.iter().any(|item| {
        let has_type = item.types.is_empty() || event_type.is_some_and(|name| item.types.contains(name));
        has_type && item.tags.iter().all(|wanted| tags.iter().any(|tag| covers(wanted, tag)))
    })
}
