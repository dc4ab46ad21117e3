//! Floors: how far each type and each category has expired (docs: design/retention.md, "Expiry").
//!
//! Expiry is an operation in the log. It raises a floor, and state reads hide the entries at or below it. A file drops only
//! entries that are hidden already, so a seal or a rewrite never changes what an application reads.

use super::rules::Rules;
use crate::model::entry::{Entry, JobPosition};
use crate::model::limits;
use crate::model::query::Query;
use crate::model::terms::category_of;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::Index;
use crate::types::retention::{Lifetime, Rule, Selector};
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The floor of each type that has one.
pub(crate) type TypeFloors = BTreeMap<String, Index>;

/// The timers that no longer keep the streams of a category with `maxIdle` alive.
///
/// A handler needs time to act on a timer, so a timer counts as activity when it is due. Due times are wall-clock times, and
/// ages are log time. So the log notes which timers are due now, and releases them when `maxIdle` has passed since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TimerRelease {
    /// The streams of the timers up to this position have been examined.
    #[n(0)]
    pub(crate) scanned: JobPosition,
    /// The timers up to this position were due at the log time `noted_at`.
    #[n(1)]
    pub(crate) due: JobPosition,
    #[n(2)]
    pub(crate) noted_at: Duration,
}

/// The expiry of one type or category.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Floor {
    /// The entries up to this index have expired. It only rises, and outlives its rule.
    #[n(0)]
    pub index: Index,
    /// The most lenient of its rules in force; `None` if it has none but `truncate`.
    #[n(1)]
    pub rule: Option<Lifetime>,
    /// The streams that expire with the entries up to this index have their markers. It is `index`, except after a loss.
    #[n(2)]
    pub(crate) age_scanned: Index,
    /// The same for `maxIdle`, except for the streams that have timers.
    #[n(3)]
    pub(crate) idle_scanned: Index,
    #[n(4)]
    pub(crate) timers: TimerRelease,
    /// The newest expiry marker that may be in this category.
    #[n(5)]
    pub(crate) last_marker: Index,
    /// Set while the category has `keepLast`, whose streams a type's rule does not shorten. These are the floors from before,
    /// so that the rule brings nothing back.
    #[n(6)]
    pub(crate) frozen: Option<TypeFloors>,
    /// Whether all rules in force put this category under the default retention.
    #[n(7)]
    pub(crate) is_truncated: bool,
}

impl Floor {
    /// The number of entries that each stream keeps, if that is limited.
    pub(crate) fn keep_last(&self) -> Option<u64> {
        if let Some(Lifetime::KeepLast(count)) = self.rule { Some(count) } else { None }
    }
}

/// All floors of a log: at most [`limits::FLOORS`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Floors {
    /// By type.
    #[n(0)]
    pub types: BTreeMap<String, Floor>,
    /// By category.
    #[n(1)]
    pub categories: BTreeMap<String, Floor>,
    /// Raised with every change.
    #[n(2)]
    pub(crate) version: u64,
    /// The log's last index at the last change. A state read must not end before it, or it would miss markers.
    #[n(3)]
    pub changed_at: Index,
    /// The newest expiry marker that may be in a category without a record.
    #[n(4)]
    pub(crate) last_other_marker: Index,
    /// [`Floor::is_truncated`] of the streams without a record.
    #[n(5)]
    pub(crate) are_others_truncated: bool,
}

fn lifetime_in(set: &[Rule], selects: impl Fn(&Selector) -> bool) -> Option<Lifetime> {
    set.iter().find(|rule| selects(&rule.selector)).map(|rule| rule.lifetime)
}

/// Whether every set of rules in force truncates the selected streams, by their own rule or by that for all others.
fn is_truncated(rules: &Rules, selects: impl Fn(&Selector) -> bool) -> bool {
    inject!(DefaultRetentionTakesStreams, return true);
    rules.sets().all(|set| match lifetime_in(set, &selects) {
        Some(own) => own == Lifetime::Truncate,
        None => set.contains(&Rule::TRUNCATE_OTHERS),
    })
}

/// The lifetime that keeps whatever one of the rules in force keeps. `selects` finds the rule in each set.
fn most_lenient(rules: &Rules, selects: impl Fn(&Selector) -> bool) -> Option<Lifetime> {
    let of_set = |set: &[Rule]| lifetime_in(set, &selects).filter(|lifetime| *lifetime != Lifetime::Truncate);
    let mut lenient = of_set(&rules.policy.rules);
    inject!(NoGracePeriod, return lenient);
    for former in &rules.former {
        lenient = match (lenient, of_set(&former.rules)) {
            (None, None) => None,
            (Some(Lifetime::MaxAge(one)), Some(Lifetime::MaxAge(other))) => {
                Some(Lifetime::MaxAge(one.max(other)))
            }
            (Some(Lifetime::MaxIdle(one)), Some(Lifetime::MaxIdle(other))) => {
                Some(Lifetime::MaxIdle(one.max(other)))
            }
            (Some(Lifetime::KeepLast(one)), Some(Lifetime::KeepLast(other))) => {
                Some(Lifetime::KeepLast(one.max(other)))
            }
            // Rules of different kinds cannot be compared, so nothing expires until the grace period ends.
            _ => Some(Lifetime::Forever),
        };
    }
    lenient
}

impl Floors {
    /// The record of this stream's category.
    pub(crate) fn of_stream(&self, tag: &str) -> Option<&Floor> {
        self.categories.get(category_of(tag)?)
    }

    /// The rule of this stream's category.
    pub fn stream_rule(&self, tag: &str) -> Option<Lifetime> {
        self.of_stream(tag)?.rule
    }

    /// Whether the default retention applies to this stream.
    pub fn is_truncated(&self, tag: &str) -> bool {
        self.of_stream(tag).map_or(self.are_others_truncated, |floor| floor.is_truncated)
    }

    /// A stream or category of the query whose matches the default retention may remove. Such a query has no exact state.
    pub fn truncated_stream<'a>(&self, query: &'a Query) -> Option<&'a str> {
        let has_rule = |name: &String| self.types.get(name).is_some_and(|floor| floor.rule.is_some());
        for item in &query.items {
            let is_kept_by_type = !item.types.is_empty() && item.types.iter().all(has_rule);
            let is_kept_by_stream = item.tags.iter().any(|tag| !self.is_truncated(tag));
            if !is_kept_by_type && !is_kept_by_stream && !item.tags.is_empty() {
                return Some(&item.tags[0]);
            }
        }
        None
    }

    /// Whether the state of this stream is its last entry, as for the row of a table.
    pub fn keeps_only_head(&self, tag: &str) -> bool {
        self.stream_rule(tag) == Some(Lifetime::KeepLast(1))
    }

    /// The stream's entries up to this index have expired by its category's `maxAge`.
    pub(crate) fn stream_floor(&self, tag: &str) -> Index {
        self.of_stream(tag).map_or(Index(0), |floor| floor.index)
    }

    /// The stream has no expiry marker after this index.
    pub fn last_marker(&self, tag: &str) -> Index {
        self.of_stream(tag).map_or(self.last_other_marker, |floor| floor.last_marker)
    }

    pub(crate) fn type_floor(&self, event_type: &str) -> Index {
        self.types.get(event_type).map_or(Index(0), |floor| floor.index)
    }

    /// The floor of a type within one stream.
    pub(crate) fn type_floor_in(&self, tag: &str, event_type: &str) -> Index {
        inject!(TypeRuleShortensKeepLast, return self.type_floor(event_type));
        match self.of_stream(tag).and_then(|floor| floor.frozen.as_ref()) {
            Some(frozen) => frozen.get(event_type).copied().unwrap_or_default(),
            None => self.type_floor(event_type),
        }
    }

    pub(crate) fn type_floors(&self) -> TypeFloors {
        let raised = self.types.iter().filter(|(_, floor)| floor.index > Index(0));
        raised.map(|(name, floor)| (name.clone(), floor.index)).collect()
    }

    /// No entry after this index has expired by its type.
    pub(crate) fn highest_type_floor(&self) -> Index {
        self.types.values().map(|floor| floor.index).max().unwrap_or_default()
    }

    /// No floor hides an entry after this index.
    pub(crate) fn highest(&self) -> Index {
        self.categories.values().map(|floor| floor.index).fold(self.highest_type_floor(), Index::max)
    }

    /// The number of records that count against the limit. That of transient entries does not, since no append may fail for it.
    pub(crate) fn count(&self) -> usize {
        self.types.keys().filter(|name| *name != Entry::TRANSIENT_TYPE).count() + self.categories.len()
    }

    pub(crate) fn note_change(&mut self, last_index: Index) {
        self.version = self.version.wrapping_add(1);
        self.changed_at = last_index;
    }

    pub(crate) fn note_marker(&mut self, tag: &str, index: Index) {
        match category_of(tag).and_then(|name| self.categories.get_mut(name)) {
            Some(floor) => floor.last_marker = index,
            None => self.last_other_marker = index,
        }
    }

    /// Has all streams examined again, after a loss that may have taken their heads or their markers.
    pub(crate) fn restart_scans(&mut self) {
        for floor in self.types.values_mut().chain(self.categories.values_mut()) {
            (floor.age_scanned, floor.idle_scanned) = (Index(0), Index(0));
        }
    }

    /// Follows a change of the rules in force, in a log that has no entry up to `empty_through`.
    pub(crate) fn follow(&mut self, rules: &Rules, empty_through: Index) {
        for rule in rules.sets().flatten() {
            match &rule.selector {
                Selector::Types(names) => {
                    names.iter().for_each(|name| _ = self.types.entry(name.clone()).or_default())
                }
                Selector::Category(name) => {
                    let new = Floor { last_marker: self.last_other_marker, ..Floor::default() };
                    self.categories.entry(name.clone()).or_insert(new);
                }
                Selector::OtherStreams => {}
            }
        }
        for (name, floor) in &mut self.types {
            floor.rule = most_lenient(
                rules,
                |selector| matches!(selector, Selector::Types(all) if all.contains(name)),
            );
        }
        let type_floors = self.type_floors();
        inject!(KeepLastRevivesExpiredTypes, type_floors = TypeFloors::new());
        for (name, floor) in &mut self.categories {
            let selects = |selector: &Selector| matches!(selector, Selector::Category(own) if own == name);
            let rule = most_lenient(rules, selects);
            floor.is_truncated = is_truncated(rules, selects);
            if floor.rule.is_none() && rule.is_some() {
                // The default retention may have removed the entries for which a stream was passed over.
                floor.age_scanned = Index(0);
            }
            if rule != floor.rule {
                // A stream that was passed over for its timer may not be idle by the new rule when the timer is released.
                (floor.rule, floor.idle_scanned) = (rule, Index(0));
            }
            let keeps_last =
                |rule: &Rule| selects(&rule.selector) && matches!(rule.lifetime, Lifetime::KeepLast(_));
            if rules.sets().flatten().any(keeps_last) {
                floor.frozen.get_or_insert_with(|| type_floors.clone());
            } else {
                floor.frozen = None;
            }
        }
        let are_others_truncated = is_truncated(rules, |_| false);
        self.are_others_truncated = are_others_truncated;
        inject!(FloorEndsWithItsRule, empty_through = Index(u64::MAX));
        let is_obsolete = |_: &String, floor: &mut Floor| {
            floor.rule.is_none()
                && floor.index <= empty_through
                && (!floor.is_truncated || are_others_truncated)
        };
        self.types.retain(|name, floor| !is_obsolete(name, floor));
        for (_, floor) in self.categories.extract_if(.., is_obsolete) {
            self.last_other_marker = self.last_other_marker.max(floor.last_marker);
        }
    }

    pub(crate) fn check_invariants(&self, last_index: Index) -> Result<(), Violation> {
        const PART: &str = "floors";
        ensure_le!(PART, self.count(), limits::FLOORS);
        ensure_le!(PART, self.changed_at, last_index);
        for (name, floor) in self.types.iter().chain(&self.categories) {
            ensure_le!(PART, floor.age_scanned, floor.index);
            ensure_le!(PART, floor.index.max(floor.idle_scanned).max(floor.last_marker), self.changed_at);
            ensure_le!(PART, floor.timers.scanned, floor.timers.due);
            ensure!(PART, floor.keep_last().is_none() || floor.frozen.is_some(), "types can shorten {name}");
        }
        Ok(())
    }
}
