//! What was removed from the log, by type and by category, so that a reader learns what it has missed (docs: design/retention.md,
//! "Readers that are behind").
//!
//! The log cannot remember each removed entry. It remembers the highest removed index for each name, which can only overstate a gap.

use super::floors::{Floor, Floors};
use crate::model::footprint::{Footprint, ItemNames};
use crate::model::limits;
use crate::model::terms::{TermHash, TermHasher};
use crate::types::Index;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The highest index of each kind of removal, among the entries with one name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Gap {
    /// Removed or changed for any reason.
    #[n(0)]
    pub(crate) changed: Index,
    /// Expired, other than by `keepLast`. For a category, the entries that expired only by their type do not count.
    #[n(1)]
    pub(crate) expired: Index,
    /// For a category: expired only by its type.
    #[n(2)]
    pub(crate) hole: Index,
    /// Removed by a rule that has since been loosened, so that the floors no longer show it.
    #[n(3)]
    pub(crate) by_former_rule: Index,
    /// Dropped system entries, by kind.
    #[n(4)]
    pub(crate) expiry_marker: Index,
    #[n(5)]
    pub(crate) tombstone: Index,
    #[n(6)]
    pub(crate) redaction_marker: Index,
    /// The manifest's `change_count` after the last removal of an expired entry or an expiry marker.
    #[n(7)]
    pub(crate) stamp: u64,
    /// Removed by the default retention. Types and categories share the record of all other names, so each kind has its own field:
    /// otherwise entries without tags would stop the readers of streams.
    #[n(8)]
    pub(crate) truncated_type: Index,
    #[n(9)]
    pub(crate) truncated_stream: Index,
    /// Removed by any rule, so that a copy cannot be rebuilt.
    #[n(10)]
    pub(crate) by_rule: Index,
    /// Removed at or below the floor of this name.
    #[n(11)]
    pub(crate) below_floor: Index,
    /// The other removed entries were hidden when the log ended here. A read at an earlier index may need them.
    #[n(12)]
    pub(crate) hidden_at: Index,
    /// Purged after a deletion that was no erasure, and the highest index of such a deletion.
    #[n(13)]
    pub(crate) deleted: Index,
    #[n(14)]
    pub(crate) deleted_by: Index,
}

impl Gap {
    pub(crate) fn changed(index: Index) -> Gap {
        Gap { changed: index, ..Gap::default() }
    }

    fn join(&mut self, other: Gap) {
        self.changed = self.changed.max(other.changed);
        self.expired = self.expired.max(other.expired);
        self.hole = self.hole.max(other.hole);
        self.by_former_rule = self.by_former_rule.max(other.by_former_rule);
        self.expiry_marker = self.expiry_marker.max(other.expiry_marker);
        self.tombstone = self.tombstone.max(other.tombstone);
        self.redaction_marker = self.redaction_marker.max(other.redaction_marker);
        self.stamp = self.stamp.max(other.stamp);
        self.truncated_type = self.truncated_type.max(other.truncated_type);
        self.truncated_stream = self.truncated_stream.max(other.truncated_stream);
        self.by_rule = self.by_rule.max(other.by_rule);
        self.below_floor = self.below_floor.max(other.below_floor);
        self.hidden_at = self.hidden_at.max(other.hidden_at);
        self.deleted = self.deleted.max(other.deleted);
        self.deleted_by = self.deleted_by.max(other.deleted_by);
    }

    fn stamped(self, stamp: u64) -> Gap {
        if self.expired.max(self.expiry_marker) > Index(0) { Gap { stamp, ..self } } else { self }
    }
}

/// Gaps by the term of a type or a category. Tags without a category have the empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GapTable {
    /// At most [`limits::GAP_NAMES`], beside the names that have rules.
    #[n(0)]
    records: BTreeMap<TermHash, Gap>,
    /// Shared by all names without a record.
    #[n(1)]
    others: Gap,
    /// Of all categories together.
    #[n(2)]
    any_stream: Gap,
}

impl GapTable {
    pub(crate) fn get(&self, name: TermHash) -> Gap {
        self.records.get(&name).copied().unwrap_or(self.others)
    }

    /// Clients choose the names, so the table can fill up. A name with a rule gets its own record even then.
    pub(crate) fn add(&mut self, name: TermHash, has_rule: bool, gap: Gap) {
        if has_rule || self.records.len() < limits::GAP_NAMES || self.records.contains_key(&name) {
            self.records.entry(name).or_insert(self.others).join(gap);
        } else {
            self.others.join(gap);
        }
    }

    pub(crate) fn add_category(&mut self, name: TermHash, has_rule: bool, gap: Gap) {
        self.add(name, has_rule, gap);
        self.any_stream.join(gap);
    }
}

/// The entries that are missing from the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Gaps {
    #[n(0)]
    pub(crate) table: GapTable,
    /// The names that have rules, and so always have their own records.
    #[n(1)]
    with_rules: BTreeSet<TermHash>,
    /// The highest index that the default retention has removed. `None` until the first loss: the manifest's watermark, which
    /// counts losses too, is the same until then.
    #[n(2)]
    pub(crate) truncated_through: Option<Index>,
    /// The highest index that was ever lost.
    #[n(3)]
    pub(crate) lost_through: Index,
    /// The highest lost index whose loss no administrator has accepted.
    #[n(4)]
    pub unaccepted_loss: Index,
    /// The ids of the queues that had no unfinished job among those entries.
    #[n(5)]
    pub(crate) spared_queues: Vec<u64>,
    /// Whether a rule or a stream has kept an entry that the default retention would have removed, or may yet remove.
    #[n(6)]
    pub has_kept_by_rule: bool,
}

impl Gaps {
    /// Adds what a task has removed. `stamp` is the manifest's new `change_count`.
    pub(crate) fn merge(&mut self, removed: &GapTable, stamp: u64) {
        for (name, gap) in &removed.records {
            self.table.add(*name, false, gap.stamped(stamp));
        }
        // The task had no room for some names. They can be any that have no rule.
        let unnamed = removed.others.stamped(stamp);
        for (name, gap) in &mut self.table.records {
            if !self.with_rules.contains(name) && !removed.records.contains_key(name) {
                gap.join(unnamed);
            }
        }
        self.table.others.join(unnamed);
        self.table.any_stream.join(removed.any_stream.stamped(stamp));
    }

    /// Remembers what the floors no longer show: a floor was discarded, or `keepLast` was raised or removed.
    pub(crate) fn note_loosened_rules(&mut self, before: &Floors, after: &Floors, hasher: TermHasher) {
        let mut note = |name: TermHash, before: &Floor, after: Option<&Floor>| {
            let mut by_former_rule = if after.is_none() { before.index } else { Index(0) };
            let count = after.and_then(Floor::keep_last).unwrap_or(u64::MAX);
            if before.keep_last().is_some_and(|former| former < count) {
                by_former_rule = by_former_rule.max(self.table.get(name).changed);
            }
            if by_former_rule > Index(0) {
                self.table.add(name, false, Gap { by_former_rule, ..Gap::default() });
            }
        };
        for (name, floor) in &before.types {
            note(hasher.event_type(name), floor, after.types.get(name));
        }
        for (name, floor) in &before.categories {
            note(hasher.category(name), floor, after.categories.get(name));
        }
    }

    /// The highest index at which a rule that has since been loosened may have removed a match.
    pub(crate) fn former_rule_match(&self, names: &Footprint) -> Index {
        let all = names.items.iter().flat_map(|item| item.types.iter().chain(&item.categories));
        all.map(|name| self.table.get(*name).by_former_rule).max().unwrap_or_default()
    }

    /// The highest index at which a file may have dropped a match by the rule of a type that the query does not name.
    pub(crate) fn hole_match(&self, names: &Footprint) -> Index {
        let of_any_type = names.items.iter().filter(|item| item.types.is_empty());
        of_any_type.map(|item| item.bound(|name| self.table.get(name).hole)).max().unwrap_or_default()
    }

    /// Follows a change of the rules.
    pub(crate) fn follow(&mut self, floors: &Floors, hasher: TermHasher) {
        let types = floors.types.iter().map(|(name, floor)| (hasher.event_type(name), floor));
        let categories = floors.categories.iter().map(|(name, floor)| (hasher.category(name), floor));
        let mut former = core::mem::take(&mut self.with_rules);
        for (name, _) in
            types.chain(categories).filter(|(_, floor)| floor.rule.is_some() || floor.is_truncated)
        {
            former.remove(&name);
            self.with_rules.insert(name);
            self.table.add(name, true, Gap::default());
            inject!(LateRuleHidesTruncation, self.accept_truncation(name));
        }
        for name in former {
            if let Some(gap) = self.table.records.remove(&name) {
                self.table.add(name, false, gap);
            }
        }
    }

    /// The highest index at which the default retention may have removed a match, if it has removed entries up to `truncated`.
    pub(crate) fn truncated_match(&self, names: &Footprint, truncated: Index) -> Index {
        if names.matches_all() {
            return truncated;
        }
        names.highest(|item| {
            let by_type = item.types.iter().map(|name| self.table.get(*name).truncated_type).max();
            let by_stream = item.categories.iter().map(|name| self.table.get(*name).truncated_stream);
            by_stream.chain(by_type).min().unwrap_or_default()
        })
    }

    /// Records a removal that may concern any name.
    pub(crate) fn add_to_all(&mut self, gap: Gap) {
        self.table.records.values_mut().for_each(|record| record.join(gap));
        self.table.others.join(gap);
    }

    /// Lets the readers of a name do without what the default retention has removed so far. In a full table, it needs a rule.
    pub(crate) fn accept_truncation(&mut self, name: TermHash) {
        self.table.add(name, false, Gap::default());
        if let Some(gap) = self.table.records.get_mut(&name) {
            (gap.truncated_type, gap.truncated_stream) = (Index(0), Index(0));
        }
    }

    /// Whether the default retention has removed an entry of any stream.
    pub(crate) fn has_truncated_a_stream(&self) -> bool {
        self.table.records.values().chain([&self.table.others]).any(|gap| gap.truncated_stream > Index(0))
    }

    /// Whether a rule may have removed a match.
    pub(crate) fn has_removed_by_rule(&self, names: &Footprint) -> bool {
        if names.matches_all() {
            return self.table.records.values().chain([&self.table.others]).any(|gap| gap.by_rule > Index(0));
        }
        names.highest(|item| item.bound(|name| self.table.get(name).by_rule)) > Index(0)
    }

    /// For each item of which a match after `after` may have been removed or changed: the gaps of its categories, or else of its types.
    pub(crate) fn of_items_after(&self, names: &Footprint, after: Index) -> Vec<Gap> {
        if names.matches_all() {
            return Vec::from([self.table.any_stream]);
        }
        let mut gaps = Vec::new();
        for item in names.items.iter().filter(|item| item.bound(|name| self.table.get(name).changed) > after)
        {
            let deciding = if item.categories.is_empty() { &item.types } else { &item.categories };
            gaps.extend(deciding.iter().map(|name| self.table.get(*name)));
        }
        gaps
    }

    /// The highest index at which a task may have removed or changed a match of a query that has items.
    pub(crate) fn changed_match(&self, names: &Footprint) -> Index {
        let dropped = self.dropped_markers(names, false, None);
        let changed = names.highest(|item| item.bound(|name| self.table.get(name).changed));
        changed.max(dropped.tombstone).max(dropped.expiry_marker)
    }

    /// The highest index at which a match may have expired. With `since`, only the removals after that `change_count` count.
    pub(crate) fn expired_match(&self, names: &Footprint, since: Option<u64>) -> Index {
        let expired = |gap: Gap| if Some(gap.stamp) > since { gap.expired } else { Index(0) };
        if names.matches_all() {
            return expired(self.table.any_stream);
        }
        names.highest(|item| {
            // A type's rule concerns only the queries that name the type.
            let deciding = if item.types.is_empty() { &item.categories } else { &item.types };
            let highest = deciding.iter().map(|name| expired(self.table.get(*name))).max();
            highest.unwrap_or_default().min(item.bound(|name| self.table.get(name).changed))
        })
    }

    /// The gaps of all categories whose tombstones and markers the query gets. With `has_notices`, an item of only types gets all.
    pub(crate) fn dropped_markers(&self, names: &Footprint, has_notices: bool, since: Option<u64>) -> Gap {
        // A tombstone outlives the entries that it concerns. If a type has lost none, no dropped tombstone was about it.
        let has_lost_entries = |name: &TermHash| {
            let gap = self.table.get(*name);
            gap.changed.max(gap.truncated_type).max(self.lost_through) > Index(0)
        };
        let may_be_in_any_stream =
            |item: &ItemNames| item.categories.is_empty() && item.types.iter().any(has_lost_entries);
        let gets_all = names.matches_all() || has_notices && names.items.iter().any(may_be_in_any_stream);
        let named = names.items.iter().flat_map(|item| &item.categories).map(|name| self.table.get(*name));
        let mut all = Gap::default();
        for gap in named.chain(gets_all.then_some(self.table.any_stream)) {
            if Some(gap.stamp) > since {
                all.join(gap);
            }
        }
        all
    }
}
