//! Whether retention keeps an entry (docs: history.md, "Retention").

use super::rules::Rules;
use super::stored::stored;
use super::timeline::Timeline;
use crate::entry::Entry;
use crate::terms::category_of;
use crate::types::Index;
use crate::types::retention::{Lifetime, Rule, Selector};
use alloc::sync::Arc;
use core::time::Duration;

/// The part of the replicated state at one slot by which retention decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Liveness {
    /// Log time.
    pub(crate) now: Duration,
    pub(crate) timeline: Timeline,
    pub(crate) rules: Arc<Rules>,
    /// The default retention keeps the entries after this index.
    pub(crate) default_floor: Index,
}
stored!(Liveness: now, timeline, rules, default_floor);

/// What retention does with an entry. Of the decisions of its streams, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Decision {
    /// Expired by the rule at this position.
    ExpiredByRule(usize),
    ExpiredByDefault,
    /// Kept until its stream has more entries, or a tombstone.
    KeptByStream,
    KeptUntil {
        expiry: Duration,
        age: Duration,
    },
    KeptByDefault,
    /// Kept until the rules change.
    Kept,
}

impl Decision {
    pub(super) fn is_expired(self) -> bool {
        self <= Decision::ExpiredByDefault
    }
}

/// What is known of a stream after one of its entries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamTail {
    /// The number of later entries, at least.
    pub(super) later: u64,
    /// Whether the stream has ended since.
    pub(super) has_ended: bool,
}

/// The position of the rule for a stream.
pub(super) fn stream_rule(rules: &[Rule], tag: &str) -> Option<usize> {
    let category = category_of(tag)?;
    rules.iter().position(|rule| matches!(&rule.selector, Selector::Category(name) if name == category))
}

impl Liveness {
    /// The decision that keeps the entry, if it is younger than `age`.
    pub(super) fn keep_for(&self, index: Index, age: Duration) -> Option<Decision> {
        let expiry = self.timeline.time_of(index).unwrap_or(self.now).saturating_add(age);
        (expiry > self.now).then_some(Decision::KeptUntil { expiry, age })
    }

    pub(super) fn decide(&self, index: Index, entry: &Entry, tail: &impl Fn(&str) -> StreamTail) -> Decision {
        let current = self.decide_by(&self.rules.policy.rules, index, entry, tail);
        if !current.is_expired() || mutant!(NoGracePeriod) {
            return current;
        }
        let former = self.rules.former.iter().map(|former| self.decide_by(&former.rules, index, entry, tail));
        former.filter(|decision| !decision.is_expired()).max().unwrap_or(current)
    }

    fn decide_by(
        &self,
        rules: &[Rule],
        index: Index,
        entry: &Entry,
        tail: &impl Fn(&str) -> StreamTail,
    ) -> Decision {
        let default =
            if index > self.default_floor { Decision::KeptByDefault } else { Decision::ExpiredByDefault };
        if rules.is_empty() {
            return default;
        }
        let by_rule = |position: usize, tag: &str| {
            let kept = match rules[position].lifetime {
                Lifetime::Forever => Some(Decision::Kept),
                Lifetime::MaxAge(age) => self.keep_for(index, age),
                Lifetime::MaxIdle(_) => (!tail(tag).has_ended).then_some(Decision::KeptByStream),
                Lifetime::KeepLast(count) => (tail(tag).later < count).then_some(Decision::KeptByStream),
            };
            kept.unwrap_or(Decision::ExpiredByRule(position))
        };
        let event_type = entry.event_type().filter(|_| !mutant!(TypeRuleIgnored));
        let names_type = |rule: &Rule| match &rule.selector {
            Selector::Types(types) => types.iter().any(|name| Some(name.as_str()) == event_type),
            Selector::Category(_) => false,
        };
        if let Some(position) = rules.iter().position(names_type) {
            return by_rule(position, "");
        }
        let streams =
            entry.tags().map(|tag| stream_rule(rules, tag).map_or(default, |rule| by_rule(rule, tag)));
        if mutant!(ShortestStreamDecides) { streams.min() } else { streams.max() }.unwrap_or(default)
    }
}
