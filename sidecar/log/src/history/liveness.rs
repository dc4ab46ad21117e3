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
    pub(crate) default_cutoff: Index,
}
stored!(Liveness: now, timeline, rules, default_cutoff);

/// What retention does with an entry. The order of the variants matters: an entry in several streams gets the greatest of their
/// decisions, so it expires only if it has expired in all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Decision {
    /// Expired by the rule at this position.
    ExpiredByRule(usize),
    ExpiredByDefault,
    /// Kept until its stream has more entries, or a tombstone.
    KeptByStream,
    /// Kept until the log time `expiry`, at which it reaches this age.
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

/// The position of the rule for an event type.
fn type_rule(rules: &[Rule], event_type: &str) -> Option<usize> {
    inject!(TypeRuleIgnored, return None);
    rules.iter().position(|rule| match &rule.selector {
        Selector::Types(types) => types.iter().any(|name| name == event_type),
        Selector::Category(_) => false,
    })
}

impl Liveness {
    /// The decision that keeps the entry, if it is younger than `age`.
    pub(super) fn keep_for(&self, index: Index, age: Duration) -> Option<Decision> {
        // An entry after the newest point of the timeline counts as new, so that it never expires early.
        let appended_at = self.timeline.time_of(index).unwrap_or(self.now);
        let expiry = appended_at.saturating_add(age);
        (expiry > self.now).then_some(Decision::KeptUntil { expiry, age })
    }

    /// Decides by all rules in force. `tail` tells what follows the entry in the stream with a given tag.
    pub(super) fn decide(&self, index: Index, entry: &Entry, tail: &impl Fn(&str) -> StreamTail) -> Decision {
        let current = self.decide_by(&self.rules.policy.rules, index, entry, tail);
        if !current.is_expired() {
            return current;
        }
        inject!(NoGracePeriod, return current);
        // Replaced rules still protect entries during their grace period, so that a mistake can be undone.
        let mut longest = current;
        for former in &self.rules.former {
            let decision = self.decide_by(&former.rules, index, entry, tail);
            if !decision.is_expired() {
                longest = longest.max(decision);
            }
        }
        longest
    }

    /// Decides by one set of rules. A rule for the entry's type decides alone. Otherwise the entry lives as long as the
    /// longest-lived of its streams: one with the tags `cart:7` (`maxAge: 1d`) and `order:9` (`forever`) never expires. A stream
    /// without a rule, and an entry without tags, have the default retention.
    fn decide_by(
        &self,
        rules: &[Rule],
        index: Index,
        entry: &Entry,
        tail: &impl Fn(&str) -> StreamTail,
    ) -> Decision {
        let by_default =
            if index > self.default_cutoff { Decision::KeptByDefault } else { Decision::ExpiredByDefault };
        if rules.is_empty() {
            return by_default;
        }
        let by_rule = |position: usize, tag: &str| {
            let expired = Decision::ExpiredByRule(position);
            match rules[position].lifetime {
                Lifetime::Forever => Decision::Kept,
                Lifetime::MaxAge(age) => self.keep_for(index, age).unwrap_or(expired),
                Lifetime::MaxIdle(_) if tail(tag).has_ended => expired,
                Lifetime::KeepLast(count) if tail(tag).later >= count => expired,
                Lifetime::MaxIdle(_) | Lifetime::KeepLast(_) => Decision::KeptByStream,
            }
        };
        if let Some(event_type) = entry.event_type()
            && let Some(position) = type_rule(rules, event_type)
        {
            // A rule for types has neither `maxIdle` nor `keepLast`, so it needs no tag.
            return by_rule(position, "");
        }
        let by_stream = entry.tags().map(|tag| match stream_rule(rules, tag) {
            Some(position) => by_rule(position, tag),
            None => by_default,
        });
        inject!(ShortestStreamDecides, return by_stream.min().unwrap_or(by_default));
        by_stream.max().unwrap_or(by_default)
    }
}
