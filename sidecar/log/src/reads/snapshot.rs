//! Whether the result of an earlier read can be continued (docs: design/retention.md, "Readers that are behind").

use super::evidence::{Redactions, any_match, has_match, has_witnesses};
use super::source::{Source, first_matches};
use super::state_filter::{StateFilter, StreamIndex};
use crate::model::entry::SystemEntryKind;
use crate::model::footprint::Footprint;
use crate::model::query::{Query, QueryItem};
use crate::model::range::Range;
use crate::types::Index;
use alloc::string::String;

/// What a reader has of the state of a query.
#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    /// It has the matches up to this index.
    pub through: Index,
    /// It reflects the tombstones up to this index.
    pub seen: Index,
    /// It has no payload that an erasure up to this index has redacted.
    pub erasures: Index,
}

impl Snapshot {
    /// The whole result of a read at this index.
    pub fn at(index: Index) -> Snapshot {
        Snapshot { through: index, seen: index, erasures: index }
    }

    fn range(self) -> Range {
        Range { after: Index(0), through: self.through }
    }
}

/// Why a reader must discard its copy of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// A deletion or a redaction may have changed it. A new read gives all that it should have.
    Changed,
    /// A new read may lack entries that have expired, so it cannot rebuild a snapshot.
    Expired,
}

impl StateFilter {
    /// Why the snapshot is out of date, if it is. The source reaches the last redaction marker.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn check_snapshot<S: Source>(
        &self,
        source: &S,
        query: &Query,
        snapshot: Snapshot,
    ) -> Result<Option<Reset>, S::Error> {
        for item in &query.items {
            let is_one_stream = query.items.len() == 1 && item.whole_stream().is_some();
            let stored = find_end(source, item, snapshot)?;
            let end = if stored.is_some() { stored } else { find_dropped_end(source, item, snapshot)? };
            match end {
                None => {}
                Some(SystemEntryKind::Idle) => return Ok(Some(Reset::Expired)),
                // All that the snapshot had is deleted, whether it had expired or not.
                Some(_) if is_one_stream && stored.is_some() => return Ok(Some(Reset::Changed)),
                Some(_) => return self.reset_after_change(source, query).map(Some),
            }
        }
        let is_redacted =
            Redactions { source, query, range: snapshot.range(), since: snapshot.erasures }.exist()?;
        inject!(SnapshotMissesRedaction, is_redacted = false);
        if is_redacted {
            return self.reset_after_change(source, query).map(Some);
        }
        inject!(LoadMissesExpiredEntries, return Ok(None));
        Ok(self
            .may_have_expired_after(source, query, snapshot.seen.max(snapshot.through))?
            .then_some(Reset::Expired))
    }

    /// Whether a match after this index may have expired.
    fn may_have_expired_after<S: Source>(
        &self,
        source: &S,
        query: &Query,
        after: Index,
    ) -> Result<bool, S::Error> {
        let (gaps, names) = (&source.history().removals.gaps, Footprint::of(query, source.hasher()));
        let mut removed = self.starts(&query.items);
        for item in &query.items {
            let by_former_rule = gaps.former_rule_match(&Footprint::of(&item.alone(), source.hasher()));
            if by_former_rule > after && !has_no_later_entry(source, item, after)? {
                removed.push(by_former_rule);
            }
        }
        // The floors do not show which entries of a type have left the log with their streams.
        let types = names.without_tags();
        if !types.matches_all() {
            removed.push(gaps.expired_match(&types, None));
        }
        Ok(removed.into_iter().any(|index| index > after))
    }

    /// The reset for a copy that a redaction or a deletion may have changed.
    fn reset_after_change<S: Source>(&self, source: &S, query: &Query) -> Result<Reset, S::Error> {
        let has_lost_entries = |item: &QueryItem| {
            let is_shortened = |tag: &String| {
                self.floors
                    .of_stream(tag)
                    .is_some_and(|floor| floor.index > Index(0) || floor.keep_last().is_some())
            };
            item.tags.iter().any(is_shortened)
                || item.types.iter().any(|name| self.type_floor(item, name) > Index(0))
        };
        let has_expired = query.items.iter().any(has_lost_entries)
            || source.history().removals.gaps.former_rule_match(&Footprint::of(query, source.hasher()))
                > Index(0)
            || self.has_holes(source, query)?;
        Ok(if has_expired { Reset::Expired } else { Reset::Changed })
    }

    /// Whether a named stream may have lost an entry by the rule of a type that the query does not name.
    fn has_holes<S: Source>(&self, source: &S, query: &Query) -> Result<bool, S::Error> {
        let (hasher, after) = (source.hasher(), Index(0));
        for item in query.items.iter().filter(|item| item.types.is_empty() && item.streams().next().is_some())
        {
            let own = item.alone();
            if source.history().removals.gaps.hole_match(&Footprint::of(&own, hasher)) > after {
                return Ok(true);
            }
            let terms = own.terms(hasher);
            for name in self.floors.types.keys() {
                let expired = Range { after, through: self.type_floor(item, name) };
                if expired.through > after
                    && !first_matches(source, &terms.and(hasher.event_type(name)), expired, 1)?.is_empty()
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// Whether the item is a stream that has had no entry after this index. A stream keeps its last entry under every rule.
fn has_no_later_entry<S: Source>(source: &S, item: &QueryItem, after: Index) -> Result<bool, S::Error> {
    let Some(tag) = item.whole_stream() else { return Ok(false) };
    Ok(StreamIndex { source, tag }.last_after(after)?.is_none() && has_witnesses(source, item, after)?)
}

/// The kind of a stored tombstone that has ended a part of the snapshot.
fn find_end<S: Source>(
    source: &S,
    item: &QueryItem,
    snapshot: Snapshot,
) -> Result<Option<SystemEntryKind>, S::Error> {
    inject!(LoadMissesTombstone, return Ok(None));
    let (history, hasher) = (source.history(), source.hasher());
    let since =
        Range { after: snapshot.seen, through: source.through().min(history.deletions.last_tombstone) };
    if let Some(tag) = item.whole_stream() {
        let Some(last) = (StreamIndex { source, tag }).last_tombstone(since)? else { return Ok(None) };
        return Ok(source
            .tombstone(last)?
            .filter(|entry| entry.has_tag(tag))
            .and_then(|entry| entry.system_kind()));
    }
    let (terms, names) = (item.alone().terms(hasher), Footprint::of(&item.alone(), hasher));
    let gaps = &history.removals.gaps;
    let has_expired_matches = gaps.has_removed_by_rule(&names) || history.missing_match(&names) > Index(0);
    let purged =
        gaps.of_items_after(&names, Index(0)).iter().map(|gap| gap.hidden_at).max().unwrap_or_default();
    let mut kind = None;
    any_match(source, &terms.hiding_tombstones(), since, |index| {
        let Some(tombstone) = source.tombstone(index)? else { return Ok(false) };
        let stream = hasher.tag(tombstone.tags().next().unwrap_or_default());
        // The postings can rule a stream out only while all the matches are stored. A snapshot lacks entries that expire unseen.
        let is_expiry = tombstone.system_kind() == Some(SystemEntryKind::Idle);
        let range = Range {
            after: Index(0),
            through: if is_expiry { index } else { snapshot.through }.min(index.previous()),
        };
        if has_expired_matches || index <= purged || has_match(source, &terms.and(stream), range)? {
            kind = tombstone.system_kind();
        }
        Ok(kind.is_some())
    })?;
    Ok(kind)
}

/// The kind of a dropped tombstone that may have done so.
fn find_dropped_end<S: Source>(
    source: &S,
    item: &QueryItem,
    snapshot: Snapshot,
) -> Result<Option<SystemEntryKind>, S::Error> {
    let names = Footprint::of(&item.alone(), source.hasher());
    let dropped = source.history().removals.gaps.dropped_markers(&names, true, None);
    if dropped.tombstone.max(dropped.expiry_marker) <= snapshot.seen
        || has_witnesses(source, item, snapshot.through.min(snapshot.seen))?
    {
        return Ok(None);
    }
    Ok(Some(if dropped.expiry_marker > snapshot.seen {
        SystemEntryKind::Idle
    } else {
        SystemEntryKind::Delete
    }))
}
