//! Whether a subscription can continue, and where its messages end (docs: design/retention.md, "Readers that are behind").

use super::evidence::{Redactions, has_witnesses};
use super::source::Source;
use super::state_filter::has_expired_since;
use crate::life_cycle::history::History;
use crate::model::entry::LogEntry;
use crate::model::footprint::Footprint;
use crate::model::query::{Query, QueryItem};
use crate::model::range::Range;
use crate::types::Index;

/// What a feed carries from one page or connection to the next. A forged one harms only its own reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResumeToken {
    /// The reader needs no notice of what was removed up to this index.
    pub seen: Index,
    /// The manifest's `change_count` at its beginning.
    pub stamp: u64,
    /// It has accepted what the default retention removed up to this index.
    pub accepted: Index,
    /// It has no payload that an erasure up to this index has redacted.
    pub erasures: Index,
    /// Even as a consumer, it does not get the entries that the deletions up to this index hide.
    pub deletions: Index,
}

impl ResumeToken {
    /// The token of a feed that begins now, with a copy that was current at `seen`.
    pub fn of_feed(history: &History, seen: Index) -> ResumeToken {
        ResumeToken { seen, stamp: history.manifest.change_count, erasures: seen, ..ResumeToken::default() }
    }
}

/// A reader of what was appended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Feed {
    /// What it has seen.
    pub token: ResumeToken,
    /// Whether it keeps a copy, and so must learn of redactions, and of the ends of streams that it does not name.
    pub has_notices: bool,
    /// Whether it also gets the entries that plain deletions after [`ResumeToken::deletions`] hide.
    pub is_consumer: bool,
}

/// What a feed has missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedGap {
    /// The highest index that is affected.
    pub through: Index,
    /// Whether a feed from index 1 would get all matches that were not deleted.
    pub can_rebuild: bool,
}

impl FeedGap {
    pub(super) fn new(history: &History, names: &Footprint, through: Index) -> FeedGap {
        let gaps = &history.removals.gaps;
        let can_rebuild = !gaps.has_removed_by_rule(names)
            && history.missing_match(names).max(gaps.lost_through) == Index(0);
        FeedGap { through, can_rebuild }
    }
}

impl Feed {
    /// The highest index that the watermarks cannot rule out, if the feed continues after `cursor`. Only then is [`Feed::find_gap`] needed.
    pub fn possible_gap(&self, history: &History, names: &Footprint, cursor: Index) -> Option<Index> {
        let missed = self.removed(history, names, cursor).max(self.purged(history, names, cursor));
        missed.max(self.dropped_redaction(history, names, cursor))
    }

    /// What the feed misses if it continues after `cursor`.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn find_gap<S: Source>(
        &self,
        source: &S,
        query: &Query,
        cursor: Index,
    ) -> Result<Option<FeedGap>, S::Error> {
        let (history, hasher) = (source.history(), source.hasher());
        let mut unproven = query.clone();
        unproven.items.clear();
        for item in &query.items {
            if !is_intact(source, item, cursor)? {
                unproven.items.push(item.clone());
            }
        }
        let mut missed = None;
        if query.matches_all() || !unproven.items.is_empty() {
            let names = Footprint::of(&unproven, hasher);
            if let Some(through) = self.purged(history, &names, cursor) {
                return Ok(Some(FeedGap { through, can_rebuild: false }));
            }
            missed = self.removed(history, &names, cursor);
        }
        let names = Footprint::of(query, hasher);
        if missed.is_none()
            && let Some(marker) = self.dropped_redaction(history, &names, cursor)
        {
            let range = Range { after: Index(0), through: cursor };
            missed = Redactions { source, query, range, since: self.token.erasures }
                .may_exist_without_marker()?
                .then_some(marker);
        }
        Ok(missed.map(|through| FeedGap::new(history, &names, through)))
    }

    /// The plain deletions after this index hide nothing from the feed, whose connection began when the log ended at `began_at`.
    ///
    /// A reader that keeps a copy would otherwise get only a part of an append, if a stream of the other part was deleted before the
    /// reader got there.
    pub fn deletions_through(&self, began_at: Index) -> Index {
        match self {
            Feed { is_consumer: true, .. } => self.token.deletions,
            Feed { has_notices: true, .. } => began_at,
            _ => Index(u64::MAX),
        }
    }

    /// The first index at which the last entries that the feed has delivered are again a state that the log has had, after it has
    /// read on from `cursor`, at `read_point`.
    ///
    /// Suppose that entry 5 moves money from the row `a` to the row `b`, and that `b` is deleted or replaced at 9. A feed that comes
    /// later may get only the debit, and has a consistent copy again at 9.
    pub fn consistent_from(
        &self,
        history: &History,
        names: &Footprint,
        cursor: Index,
        began_at: Index,
        read_point: Index,
    ) -> Index {
        let deleted = history.deletions.last.min(self.deletions_through(began_at));
        inject!(WatchMissesDeletions, deleted = Index(0));
        let hidden = deleted.max(history.removals.last_erasure).min(read_point);
        let has_lost_entries =
            cursor < history.manifest.last_changed && cursor < history.changed_match(names);
        inject!(WatchMissesRewrites, has_lost_entries = false);
        if has_lost_entries {
            hidden.max(history.min_state_index()).max(history.purging_through())
        } else {
            hidden
        }
    }

    /// Records that the feed has delivered all up to `cursor`, with the redactions that the markers there report.
    pub fn advance(&mut self, history: &History, cursor: Index) {
        let removals = &history.removals;
        if self.has_notices && cursor >= removals.last_redaction_marker {
            self.token.erasures = self.token.erasures.max(removals.followed.through.min(cursor));
        }
    }

    /// An expired entry or a dropped tombstone ahead of the feed.
    fn removed(&self, history: &History, names: &Footprint, cursor: Index) -> Option<Index> {
        let removed = history.removed_match(names, self.has_notices);
        if removed > cursor.max(self.token.seen) {
            return Some(removed);
        }
        inject!(CatchUpMissesRemovals, return None);
        // A reader that is catching up accepts what was gone when it began. But it may have a stream's first entries by now, and
        // then it must not miss the later ones, or the stream's end.
        let (gaps, since) = (&history.removals.gaps, Some(self.token.stamp));
        let mut removed = gaps
            .expired_match(names, since)
            .max(gaps.dropped_markers(names, self.has_notices, since).expiry_marker);
        let tombstone = gaps.dropped_markers(names, self.has_notices, None).tombstone;
        if self.is_consumer && tombstone > self.token.deletions {
            removed = removed.max(tombstone);
        }
        (cursor > Index(0) && removed > cursor).then_some(removed)
    }

    /// A deleted entry that a consumer would have got before its purge.
    fn purged(&self, history: &History, names: &Footprint, cursor: Index) -> Option<Index> {
        if !self.is_consumer {
            return None;
        }
        let gaps = history.removals.gaps.of_items_after(names, cursor);
        let missed = gaps.iter().filter(|gap| gap.deleted > cursor && gap.deleted_by > self.token.deletions);
        missed.map(|gap| gap.deleted).max()
    }

    fn dropped_redaction(&self, history: &History, names: &Footprint, cursor: Index) -> Option<Index> {
        let marker = history.removals.gaps.dropped_markers(names, true, None).redaction_marker;
        (self.has_notices && marker > cursor.max(self.token.seen)).then_some(marker)
    }
}

/// Whether the item's own streams show that they have lost no entry and no tombstone after `cursor`.
fn is_intact<S: Source>(source: &S, item: &QueryItem, cursor: Index) -> Result<bool, S::Error> {
    if !has_witnesses(source, item, cursor)? {
        return Ok(false);
    }
    let removals = &source.history().removals;
    if removals.gaps.expired_match(&Footprint::of(&item.alone(), source.hasher()), None) <= cursor {
        return Ok(true);
    }
    // Files drop an expired entry only below a floor, or after the end of its stream.
    for tag in item.streams() {
        let by_type = item.types.iter().map(|name| removals.floors.type_floor_in(tag, name));
        let floor = by_type.fold(removals.floors.stream_floor(tag), Index::max);
        if floor > cursor || has_expired_since(source, tag, cursor)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// How many of these entries, which are all the matches up to `through`, belong to appends that end there or earlier.
pub fn whole_appends(entries: &[(Index, LogEntry)], through: Index) -> usize {
    inject!(BatchSplitsAppend, return entries.len());
    let is_whole = |(index, logged): &(Index, LogEntry)| logged.entry.append_end(*index) <= through;
    entries.iter().rposition(is_whole).map_or(0, |last| last + 1)
}
