//! Records what a task removes, by type and by category, for the readers that are behind.

use super::Filter;
use crate::life_cycle::retention::{Decision, Gap};
use crate::model::entry::Entry;
use crate::model::terms::category_of;
use crate::types::Index;

impl Filter<'_> {
    /// Records which readers miss an expired entry.
    pub(super) fn note_expired(&mut self, index: Index, entry: &Entry, decision: Decision) {
        if let Some(tag) = entry.redacted_stream() {
            return self.note_stream_gap(tag, Gap { redaction_marker: index, ..Gap::default() });
        }
        if entry.is_tombstone() {
            inject!(DroppedMarkerUnreported, return);
            return self.note_gap(entry, Gap { expiry_marker: index, ..Gap::default() });
        }
        let (liveness, hidden) = (&self.task.liveness, &self.task.hidden);
        let floors = &hidden.floors;
        let index_if = |applies: bool| if applies { index } else { Index(0) };
        let gap = |is_missed: bool, is_below_floor: bool| {
            inject!(ExpiryUnreported, is_missed = false);
            Gap {
                expired: index_if(is_missed),
                below_floor: index_if(is_below_floor),
                by_rule: index,
                ..Gap::changed(index)
            }
        };

        let is_type_expired = entry.event_type().is_some_and(|name| index <= floors.type_floor(name));
        let truncated_type = index_if(decision == Decision::ExpiredByDefault && !is_type_expired);
        self.note_type_gap(
            entry,
            Gap { truncated_type, ..gap(decision != Decision::Superseded, is_type_expired) },
        );

        for tag in entry.tags() {
            let in_stream =
                liveness.decide_in_stream(floors, index, entry, tag, self.streams.tail(floors, tag, index));
            let (is_below_floor, is_truncated) =
                (index <= floors.stream_floor(tag), in_stream == Decision::ExpiredByDefault);
            let gap = Gap {
                hole: index_if(in_stream == Decision::ExpiredByType),
                truncated_stream: index_if(is_truncated),
                hidden_at: if is_below_floor || is_truncated { Index(0) } else { hidden.settled },
                ..gap(in_stream == Decision::ExpiredWithStream, is_below_floor)
            };
            self.note_stream_gap(tag, gap);
        }
    }

    /// Records that a purge has left only `remaining` of an entry.
    pub(super) fn note_purged(&mut self, index: Index, entry: &Entry, remaining: Option<&Entry>) {
        let (purge, tombstones) = (self.task.purge, self.tombstones);
        let deleted_by = tombstones.last_end(index, entry, purge, purge);
        let hidden_at = remaining.map_or(deleted_by, Entry::changed_by);
        self.note_gap(entry, Gap { hidden_at, ..Gap::changed(index) });

        // A consumer would still have got what no erasure has taken.
        inject!(PurgeSkipsConsumers, return);
        let Some(unerased) = tombstones.view_with(index, entry.clone(), Index(0), purge) else { return };
        let missed = Gap { deleted: index, deleted_by, ..Gap::default() };
        let Some(remaining) = remaining else { return self.note_gap(&unerased, missed) };
        // The readers of its type and of the whole log still get the entry.
        for tag in unerased.tags().filter(|tag| !remaining.has_tag(tag)) {
            let category = self.hasher.category(category_of(tag).unwrap_or_default());
            self.outcome.removed.gaps.add(category, false, missed);
        }
    }

    pub(super) fn note_gap(&mut self, entry: &Entry, gap: Gap) {
        self.note_type_gap(entry, gap);
        entry.tags().for_each(|tag| self.note_stream_gap(tag, gap));
    }

    fn note_type_gap(&mut self, entry: &Entry, gap: Gap) {
        let Some(name) = entry.event_type() else { return };
        let has_rule = self.task.hidden.floors.types.contains_key(name);
        self.outcome.removed.gaps.add(self.hasher.event_type(name), has_rule, gap);
    }

    fn note_stream_gap(&mut self, tag: &str, gap: Gap) {
        let has_rule = self.task.hidden.floors.of_stream(tag).is_some();
        let category = self.hasher.category(category_of(tag).unwrap_or_default());
        self.outcome.removed.gaps.add_category(category, has_rule, gap);
    }
}
