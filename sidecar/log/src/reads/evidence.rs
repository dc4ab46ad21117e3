//! What the log still shows of the removals that concern one query.
//!
//! [`Gaps`](crate::retention::Gaps) has a watermark for each type and category, which rules out most removals without a search. But
//! any stream of a category raises its watermark. So before a reader gets an error, its own entries are examined:
//!
//! - A tombstone outlives the entries of its stream. While an entry is stored, no later tombstone of that stream was dropped.
//! - A redacted entry records its erasure. The erasure's tombstone leads to it at first, and then a redaction marker. The marker
//!   of a stream that can expire is dropped in the end, and a term of the purged entry takes its place.

use super::source::{Source, first_matches, page_of_matches};
use super::state_filter::StreamIndex;
use crate::model::entry::SystemEntryKind;
use crate::model::footprint::Footprint;
use crate::model::query::{Query, QueryItem, TermQuery};
use crate::model::range::Range;
use crate::model::terms::{TermHash, erased_digests};
use crate::types::Index;
use alloc::vec::Vec;

/// The number of postings that are in memory at once.
const PAGE: usize = 1_024;

/// Whether `test` holds for any match in the range.
pub(super) fn any_match<S: Source>(
    source: &S,
    terms: &TermQuery,
    mut range: Range,
    mut test: impl FnMut(Index) -> Result<bool, S::Error>,
) -> Result<bool, S::Error> {
    range.through = range.through.min(source.through());
    while range.after < range.through {
        let (found, through) = page_of_matches(source, terms, range, PAGE)?;
        for index in found {
            if test(index)? {
                return Ok(true);
            }
        }
        range.after = through;
    }
    Ok(false)
}

pub(super) fn has_match<S: Source>(source: &S, terms: &TermQuery, range: Range) -> Result<bool, S::Error> {
    let range = Range { through: range.through.min(source.through()), ..range };
    Ok(!first_matches(source, terms, range, 1)?.is_empty())
}

/// Whether the item names only streams, and each still has an entry up to `index`. The log then has all their later tombstones.
pub(super) fn has_witnesses<S: Source>(source: &S, item: &QueryItem, index: Index) -> Result<bool, S::Error> {
    inject!(EveryReaderAlarmed, return Ok(false));
    for tag in item.streams() {
        if !(StreamIndex { source, tag }).has_entry_through(index)? {
            return Ok(false);
        }
    }
    Ok(item.names_only_streams())
}

/// Whether `test` holds for any erasure after `since`. It gets the query for the stored matches that the erasure concerns.
pub(super) fn any_erasure<S: Source>(
    source: &S,
    terms: &TermQuery,
    since: Index,
    mut test: impl FnMut(&TermQuery) -> Result<bool, S::Error>,
) -> Result<bool, S::Error> {
    let (hasher, range) =
        (source.hasher(), Range { after: since, through: source.history().removals.last_erasure });
    any_match(source, &TermQuery::of(TermHash::TOMBSTONE), range, |index| {
        let erasure =
            source.tombstone(index)?.filter(|entry| entry.system_kind() == Some(SystemEntryKind::Erase));
        let Some(tag) = erasure.as_ref().and_then(|erasure| erasure.tags().next()) else { return Ok(false) };
        let former = erased_digests(tag).map(|digest| hasher.former_tag(&digest));
        test(&terms.and_any(&Vec::from_iter(former.chain([hasher.tag(tag)]))))
    })
}

/// The search for a match in `range` that an erasure after `since` has redacted.
pub(super) struct Redactions<'a, S> {
    pub(super) source: &'a S,
    pub(super) query: &'a Query,
    pub(super) range: Range,
    pub(super) since: Index,
}

impl<S: Source> Redactions<'_, S> {
    /// Whether there is one. The source reaches the last redaction marker.
    pub(super) fn exist(&self) -> Result<bool, S::Error> {
        let Redactions { source, query, range, since } = *self;
        let removals = &source.history().removals;
        if removals.last_erasure <= since {
            return Ok(false);
        }
        inject!(EveryErasureResets, return Ok(true));
        let terms = query.terms(source.hasher());
        let markers = Range { after: since, through: removals.last_redaction_marker };
        if any_match(source, &terms.redaction_markers(), markers, |marker| self.is_reported_by(marker))? {
            return Ok(true);
        }
        // The newest erasures have no markers yet. The reader need not wait for them.
        let has_redacted =
            |erased: &TermQuery| any_match(source, erased, range, |index| self.is_redacted(index));
        if any_erasure(source, &terms, since.max(removals.followed.through), has_redacted)? {
            return Ok(true);
        }
        let dropped = removals.gaps.dropped_markers(&Footprint::of(query, source.hasher()), true, None);
        Ok(dropped.redaction_marker > since && self.may_exist_without_marker()?)
    }

    /// Whether there may be one whose marker was dropped. If it has expired by its type as well, it has left no evidence.
    pub(super) fn may_exist_without_marker(&self) -> Result<bool, S::Error> {
        let names = Footprint::of(self.query, self.source.hasher());
        let gaps = self.source.history().removals.gaps.of_items_after(&names, Index(0));
        let has_only_types = self.query.items.iter().any(|item| item.tags.is_empty());
        let may_be_gone =
            gaps.iter().any(|gap| gap.hole > Index(0) || has_only_types && gap.by_rule > Index(0));
        Ok(may_be_gone || self.exist_purged()?)
    }

    /// Whether there is one among the entries that are stored redacted.
    pub(super) fn exist_purged(&self) -> Result<bool, S::Error> {
        inject!(PurgeHidesRedaction, return Ok(false));
        let terms = self.query.terms(self.source.hasher()).and(TermHash::REDACTED);
        any_match(self.source, &terms, self.range, |index| self.is_redacted(index))
    }

    fn is_reported_by(&self, marker: Index) -> Result<bool, S::Error> {
        let Some(marker) = self.source.entry(marker)?.filter(|marker| marker.redacted_by() > self.since)
        else {
            return Ok(false);
        };
        for (index, event_type) in marker.redacted_entries().filter(|(index, _)| self.range.contains(*index))
        {
            let may_match = self.query.redacted_stand_in(&marker, event_type, self.source.hasher()).is_some();
            if may_match && (self.source.entry(index)?.is_none() || self.is_redacted(index)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_redacted(&self, index: Index) -> Result<bool, S::Error> {
        let visible = self.source.entry(index)?.and_then(|entry| self.source.view(index, entry));
        Ok(visible.is_some_and(|entry| entry.redacted_by() > self.since && self.query.matches(&entry)))
    }
}
