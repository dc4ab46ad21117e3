//! What every kind of reader expects: a right answer, and no error for which its own data gives no reason.

use crate::files::LogView;
use crate::models::removal::{Record, RemovalModel};
use crate::terms::HASHER;
use crate::violation::{Violation, ensure};
use synod_log::Index;
use synod_log::query::Query;
use synod_log::query::QueryItem;
use synod_log::reads::{Source, StateFilter};
use synod_log::retention::Footprint;

pub(crate) fn query_of(tags: Vec<String>, types: Vec<String>) -> Query {
    Query::new(vec![QueryItem { types, tags }]).expect("a query within its bounds")
}

/// The index up to which a read of the query gets an error.
pub(crate) fn missing_through(log: &LogView<'_>, query: &Query) -> Index {
    log.history().missing_match(&Footprint::of(query, HASHER))
}

/// The matches after an index, in the state at the filter's index. Later erasures count, and later deletions do not.
pub(super) fn select(log: &LogView<'_>, query: &Query, filter: &StateFilter, after: Index) -> Vec<Index> {
    let then = log.through_index(filter.through);
    let mut found = then.all_matches(&query.terms(HASHER), filter.start(&query.items).max(after));
    let is_undecided = filter.has_undecided_category(&query.items, after);
    let mut extended = filter.clone();
    found.retain(|index| {
        let stored = log.stored(*index).expect("it has postings").clone();
        let Some(entry) = log.tombstones().view_with(*index, stored, filter.through, log.through()) else {
            return false;
        };
        if is_undecided {
            Ok(extended) =
                extended.clone().with_streams(&then, filter.undecided_streams(&query.items, *index, &entry));
        }
        extended.matches(&query.items, *index, &entry)
    });
    found
}

/// A state read of all that remains.
pub(crate) fn load(log: &LogView<'_>, query: &Query) -> (Vec<Index>, StateFilter) {
    let Ok(filter) = StateFilter::load(log, &query.items);
    (select(log, query, &filter, Index(0)), filter)
}

pub(super) fn check_load(log: &LogView<'_>, model: &RemovalModel, query: &Query) -> Result<(), Violation> {
    let item = &query.items[0];
    let (found, expected) = (load(log, query).0, model.streams.matches(&item.tags, &item.types));
    ensure!(found == expected, "a state read equals the model", "{item:?} has {found:?}, not {expected:?}");
    let missing = model.last_missing(item);
    ensure!(missing_through(log, query) >= missing, "a missing entry is an error", "{missing:?} of {item:?}");
    if missing_through(log, query) > Index(0) && !model.has_anonymous_gaps {
        let category = item.tags[0].split_inclusive(':').next().unwrap_or_default();
        let has_lost = |record: &Record| {
            record.stored.is_none() && record.original.tags().any(|tag| tag.starts_with(category))
        };
        ensure!(
            model.after(Index(0)).iter().any(has_lost),
            "the truncation of other entries stops no stream",
            "{item:?}"
        );
    }
    Ok(())
}

/// Checks what a reader keeps of a stream: its entries, each with whether it has the payload.
pub(super) fn check_kept(model: &RemovalModel, tag: &str, kept: &[(Index, bool)]) -> Result<(), Violation> {
    let Some((first, _)) = kept.first() else { return Ok(()) };
    let end =
        model.after(*first).iter().find(|later| later.original.is_tombstone() && later.was_in_stream(tag));
    ensure!(end.is_none(), "a copy learns of every end", "{tag} with {kept:?} has missed {end:?}");
    for (index, has_payload) in kept {
        // Nobody knows the other streams of an entry that has expired and left the log.
        let record = model.record(*index);
        let is_stale = *has_payload && record.redacted_by.is_some() && record.stored.is_some();
        ensure!(!is_stale, "a copy learns of every redaction", "{tag} keeps {record:?}");
    }
    Ok(())
}

/// Whether the reader of this item, whose copy was current at `seen`, may be told that it is out of date. These are the situations
/// in docs: design/retention.md, "Readers that are behind".
pub(super) fn may_be_alarmed(log: &LogView<'_>, model: &RemovalModel, item: &QueryItem, seen: Index) -> bool {
    let all = model.after(Index(0));
    let is_own = |record: &&Record| record.matched(item);
    let has_own_removal = all.iter().filter(is_own).any(|record| {
        let is_removed = record.original.is_tombstone() || record.stored.is_none() || !record.matches(item);
        record.redacted_by > Some(seen) || record.index > seen && is_removed
    });
    // It has been away for longer than its own rule keeps entries.
    let floors = &log.history().removals.floors;
    let is_behind_floor =
        |tag: &str| floors.categories.iter().any(|(name, floor)| tag.starts_with(name) && floor.index > seen);
    let is_superseded = |tag: &str| model.streams.has_had_keep_last(tag) && model.streams.version(tag) > seen;
    // Both a redaction marker and an entry that it may have reported are gone.
    let has_lost_marker = model
        .after(seen)
        .iter()
        .any(|record| record.stored.is_none() && record.original.redacted_stream().is_some());
    if has_lost_marker && all.iter().any(|record| record.stored.is_none() && model.is_type_expired(record)) {
        return true;
    }
    let Some(tag) = item.whole_stream() else {
        // Without a stream to examine, any removal counts that could have matched.
        let could_match = |record: &Record| {
            record.stored.is_none() && (item.tags.is_empty() || record.original.is_system())
        };
        let has_lost_any =
            all.iter().filter(is_own).any(|record| record.stored.as_ref() != Some(&record.original));
        return has_own_removal
            || (has_lost_any || model.has_anonymous_gaps) && model.after(seen).iter().any(could_match);
    };
    let has_witness = all[..seen.0 as usize]
        .iter()
        .rfind(is_own)
        .is_some_and(|last| !last.original.is_tombstone() && last.matches(item));
    let has_any_removal =
        model.after(seen).iter().any(|record| record.stored.as_ref() != Some(&record.original));
    has_own_removal || is_behind_floor(tag) || is_superseded(tag) || !has_witness && has_any_removal
}
