//! Whether a reader's copy is out of date (docs: history.md, "Readers that are behind").
//!
//! A projection, a watch, a snapshot and the first pages of a load are all copies. The reader says up to which index its copy was
//! current, and gets what it has missed, a reset, or an error.

use super::source::{Source, first_matches};
use super::state_filter::{StateFilter, StreamIndex};
use crate::entry::SystemEntryKind;
use crate::history::{History, Range};
use crate::query::{Query, QueryItem, TermQuery};
use crate::retention::Footprint;
use crate::types::Index;
use alloc::string::String;
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of tombstones that one check examines. With more, the reader is reset.
const MAX_TOMBSTONES: usize = 4_096;
/// The part of a state read's stamp that covers the floors of all types.
const TYPE_FLOOR_BITS: u64 = 0xffff_ffff;

/// What a reader carries from one page or connection to the next. A forged one harms only its own reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResumeToken {
    /// The reader needs no notice of what happened up to this index.
    pub seen: Index,
    /// For a feed, the manifest's `change_count` at its beginning. For a state read, the hash of where its streams begin.
    pub stamp: u64,
    /// The reader has accepted what the default retention removed up to this index.
    pub accepted: Index,
}

impl ResumeToken {
    /// The token of a feed that begins now.
    pub fn of_feed(history: &History, seen: Index) -> ResumeToken {
        ResumeToken { seen, stamp: history.manifest.change_count, accepted: Index(0) }
    }

    /// The highest index that a feed may miss if it continues after `cursor`; `None` if it misses nothing.
    pub fn feed_gap(
        &self,
        history: &History,
        names: &Footprint,
        cursor: Index,
        has_notices: bool,
    ) -> Option<Index> {
        let removed = history.removed_match(names, has_notices);
        if removed > cursor.max(self.seen) {
            return Some(removed);
        }
        inject!(CatchUpMissesRemovals, return None);
        // A reader that is catching up accepts what was gone when it began. But it may have a stream's first entries by now, and
        // then it must not miss the later ones, or the stream's end.
        let (gaps, since) = (&history.removals.gaps, Some(self.stamp));
        let removed = gaps
            .expired_match(names, since)
            .max(gaps.dropped_markers(names, has_notices, since).expiry_marker);
        (cursor > Index(0) && removed > cursor).then_some(removed)
    }
}

/// What a reader has of the state of a query: the matches up to an index.
#[derive(Clone, Copy, Debug)]
pub enum ReaderCopy {
    /// The result of an earlier read, which was current at this index.
    Snapshot(Index),
    /// The earlier pages of this read.
    Pages(ResumeToken),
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
    /// A hash whose upper half changes if the start of a stream or of a named type moves after `cursor`. Its lower half changes if
    /// the floor of any type does.
    fn stamp(&self, items: &[QueryItem], cursor: Index) -> u64 {
        let hash = |indexes: Vec<Index>| {
            let unread = indexes.into_iter().filter(|index| *index > cursor);
            unread.fold(0, |hash, index| xxh3_64_with_seed(&index.0.to_le_bytes(), hash))
        };
        let type_floors = self.floors.types.values().map(|floor| floor.index).collect();
        (hash(self.starts(items)) & !TYPE_FLOOR_BITS) | (hash(type_floors) & TYPE_FLOOR_BITS)
    }

    /// Whether a named stream may have lost an entry after this index by the rule of a type that the query does not name.
    fn has_holes<S: Source>(&self, source: &S, query: &Query, after: Index) -> Result<bool, S::Error> {
        let hasher = source.hasher();
        for item in query.items.iter().filter(|item| item.types.is_empty() && item.streams().next().is_some())
        {
            let own = Query { items: Vec::from([item.clone()]) };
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

    /// Whether a match that the copy lacks may have expired since it was current.
    fn misses_entries<S: Source>(
        &self,
        source: &S,
        query: &Query,
        cursor: Index,
        copy: ReaderCopy,
    ) -> Result<bool, S::Error> {
        match copy {
            ReaderCopy::Snapshot(seen) => {
                let (gaps, names) = (&source.history().removals.gaps, Footprint::of(query, source.hasher()));
                let mut removed = self.starts(&query.items);
                removed.push(gaps.former_rule_match(&names));
                // The floors do not show which entries of a type have left the log with their streams.
                let types = names.without_tags();
                if !types.matches_all() {
                    removed.push(gaps.expired_match(&types, None));
                }
                Ok(removed.into_iter().any(|index| index > seen.max(cursor)))
            }
            ReaderCopy::Pages(token) => match token.stamp ^ self.stamp(&query.items, cursor) {
                0 => Ok(false),
                // Pages from before and after a type's expiry would add up to a state that has never existed.
                1..=TYPE_FLOOR_BITS => self.has_holes(source, query, cursor),
                _ => Ok(true),
            },
        }
    }

    /// The token for the page after `cursor`, of a read that has seen the log up to `seen`.
    pub fn resume_token(&self, query: &Query, cursor: Index, seen: Index) -> ResumeToken {
        ResumeToken { seen, stamp: self.stamp(&query.items, cursor), accepted: Index(0) }
    }

    /// The reset for a copy that a redaction or a deletion may have changed.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn reset_after_change<S: Source>(&self, source: &S, query: &Query) -> Result<Reset, S::Error> {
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
            || self.has_holes(source, query, Index(0))?;
        Ok(if has_expired { Reset::Expired } else { Reset::Changed })
    }

    /// Checks a copy of the matches up to `cursor`. The erasures that the reader must learn of have their markers.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn check_copy<S: Source>(
        &self,
        source: &S,
        query: &Query,
        cursor: Index,
        copy: ReaderCopy,
    ) -> Result<Option<Reset>, S::Error> {
        let (ReaderCopy::Snapshot(seen) | ReaderCopy::Pages(ResumeToken { seen, .. })) = copy;
        let since = Range { after: seen, through: source.through() };
        // An item of only types is a feed. Any deletion could concern it, so a long read of it would never finish.
        let is_paging = matches!(copy, ReaderCopy::Pages(_));
        let items = query.items.iter().filter(|item| !is_paging || !item.tags.is_empty());
        let checked = Query { items: items.cloned().collect() };
        if !checked.items.is_empty()
            && let Some(reset) = self.find_change(source, &checked, cursor, since, is_paging)?
        {
            return Ok(Some(reset));
        }
        let misses_entries = self.misses_entries(source, query, cursor, copy)?;
        inject!(LoadMissesExpiredEntries, misses_entries = false);
        Ok(misses_entries.then_some(Reset::Expired))
    }

    /// Looks for a tombstone or a redaction marker in `since`, also among those that were dropped.
    fn find_change<S: Source>(
        &self,
        source: &S,
        query: &Query,
        cursor: Index,
        since: Range,
        is_paging: bool,
    ) -> Result<Option<Reset>, S::Error> {
        let (history, terms) = (source.history(), query.terms(source.hasher()));
        let only_stream = query.items[0].whole_stream().filter(|_| query.items.len() == 1);
        match find_end(source, query, &terms, since, is_paging)? {
            Some(SystemEntryKind::Idle) => return Ok(Some(Reset::Expired)),
            // All that the copy had is deleted, whether it had expired or not.
            Some(_) if only_stream.is_some() => return Ok(Some(Reset::Changed)),
            Some(_) => return Ok(Some(self.reset_after_change(source, query)?)),
            None => {}
        }
        let dropped =
            history.removals.gaps.dropped_markers(&Footprint::of(query, source.hasher()), true, None);
        if dropped.tombstone.max(dropped.expiry_marker) > since.after {
            // A tombstone outlives the entries of its stream. So if an entry of the copy is still there, it was another stream's.
            let is_alive = only_stream.map_or(Ok(false), |tag| {
                StreamIndex { source, tag }.has_entry_through(cursor.min(since.after))
            })?;
            if !is_alive {
                let may_have_expired = dropped.expiry_marker > since.after;
                return Ok(Some(if may_have_expired {
                    Reset::Expired
                } else {
                    self.reset_after_change(source, query)?
                }));
            }
        }
        inject!(SnapshotMissesRedaction, return Ok(None));
        let markers = Range { through: since.through.min(history.removals.last_redaction_marker), ..since };
        let may_be_redacted = dropped.redaction_marker > since.after
            || !first_matches(source, &terms.redaction_markers(), markers, 1)?.is_empty();
        may_be_redacted.then(|| self.reset_after_change(source, query)).transpose()
    }
}

/// The kind of the last tombstone in `since` that concerns the copy.
fn find_end<S: Source>(
    source: &S,
    query: &Query,
    terms: &TermQuery,
    since: Range,
    is_paging: bool,
) -> Result<Option<SystemEntryKind>, S::Error> {
    inject!(LoadMissesTombstone, return Ok(None));
    let range = Range { through: since.through.min(source.history().deletions.last_tombstone), ..since };
    let found = source.last_matches(&terms.hiding_tombstones(), range, MAX_TOMBSTONES)?;
    for index in &found {
        let Some(tombstone) = source.tombstone(*index)? else { continue };
        let is_named = query.items.iter().flat_map(QueryItem::streams).any(|tag| tombstone.has_tag(tag));
        // Streams of a category may expire all the time, and the read of a whole category may return expired entries anyway.
        let is_tolerated = is_paging && !is_named && tombstone.system_kind() == Some(SystemEntryKind::Idle);
        if !is_tolerated && (query.matches(&tombstone) || query.matches_notice(&tombstone)) {
            return Ok(tombstone.system_kind());
        }
    }
    Ok((found.len() == MAX_TOMBSTONES).then_some(SystemEntryKind::Idle))
}
