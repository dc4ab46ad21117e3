//! The rules in force: the current ones, and those that still protect entries during their grace period.

use super::stored::stored;
use crate::arithmetic::Minus;
use crate::limits;
use crate::query::{Query, QueryItem, TermHash, TermHasher, TermQuery, category_of};
use crate::settings::Retention;
use crate::types::retention::{Lifetime, Policy, Rule, Selector};
use crate::violation::{Violation, ensure, ensure_le};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// Rules that were replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerRules {
    /// The rules.
    pub rules: Vec<Rule>,
    /// The default retention beside them.
    pub retention: Retention,
    /// The log time at which they were replaced.
    pub since: Duration,
}
stored!(FormerRules: rules, retention, since);

/// An entry is removed only if the policy and all former rules remove it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The newest policy.
    pub policy: Policy,
    /// Oldest first; at most [`limits::FORMER_RULES`].
    pub former: Vec<FormerRules>,
    /// Raised whenever the rules in force change.
    pub version: u64,
}
stored!(Rules: policy, former, version);

impl Rules {
    /// The current rules, then the former ones.
    pub(crate) fn sets(&self) -> impl Iterator<Item = &[Rule]> {
        core::iter::once(&self.policy.rules[..]).chain(self.former.iter().map(|former| &former.rules[..]))
    }

    /// Whether only the default retention is in force.
    pub fn is_empty(&self) -> bool {
        self.sets().all(<[Rule]>::is_empty)
    }

    /// The log time from which only the newest policy is in force; `None` if it is already.
    pub fn grace_ends_at(&self) -> Option<Duration> {
        Some(self.former.last()?.since.saturating_add(self.policy.grace_period))
    }

    /// The shortest `maxAge` or `maxIdle`. A `keepLast` counts as an hour, the interval at which it is applied.
    pub fn shortest_age(&self) -> Option<Duration> {
        let age = |rule: &Rule| match rule.lifetime {
            Lifetime::MaxAge(age) | Lifetime::MaxIdle(age) => Some(age),
            Lifetime::KeepLast(_) => Some(Duration::from_secs(3_600)),
            Lifetime::Forever => None,
        };
        self.policy.rules.iter().filter_map(age).min()
    }

    /// Each category that has a `maxIdle` in all rules in force, with the longest.
    pub(crate) fn idle_limits(&self) -> impl Iterator<Item = (&String, Duration)> {
        self.policy.rules.iter().filter_map(|rule| self.idle_limit(rule))
    }

    fn idle_limit<'a>(&self, rule: &'a Rule) -> Option<(&'a String, Duration)> {
        let Selector::Category(category) = &rule.selector else { return None };
        let Lifetime::MaxIdle(mut longest) = rule.lifetime else { return None };
        // The end of a stream cannot be undone, so the rules in their grace period must agree to it.
        for former in &self.former {
            let former_rule = former.rules.iter().find(|other| other.selector == rule.selector)?;
            let Lifetime::MaxIdle(idle) = former_rule.lifetime else { return None };
            longest = longest.max(idle);
        }
        Some((category, longest))
    }

    /// Whether a rule governs every entry that the query can match, so that the default retention does not concern it.
    pub fn covers(&self, query: &Query) -> bool {
        let (mut types, mut categories) = (BTreeSet::new(), BTreeSet::new());
        for rule in self.sets().flatten() {
            match &rule.selector {
                Selector::Types(names) => types.extend(names),
                Selector::Category(name) => categories.extend([name.as_str()]),
            }
        }
        let is_covered = |item: &QueryItem| {
            // A match has one of the item's types and all of its tags. So every type needs a rule, but one tag with a rule is enough.
            let by_type = !item.types.is_empty() && item.types.iter().all(|name| types.contains(name));
            by_type
                || item.tags.iter().filter_map(|tag| category_of(tag)).any(|name| categories.contains(name))
        };
        !query.matches_all() && query.items.iter().all(is_covered)
    }

    /// As [`Rules::covers`], for a condition. The hash of a tag does not tell its category, so `categories` has those of each item.
    pub(crate) fn covers_terms(
        &self,
        query: &TermQuery,
        categories: &[Vec<TermHash>],
        hasher: TermHasher,
    ) -> bool {
        let mut ruled = Vec::new();
        for rule in self.sets().flatten() {
            match &rule.selector {
                Selector::Types(types) => ruled.extend(types.iter().map(|name| hasher.event_type(name))),
                Selector::Category(category) => ruled.push(hasher.category(category)),
            }
        }
        let has_rule = |term: &TermHash| ruled.contains(term);
        for (position, item) in query.items.iter().enumerate() {
            let by_type = !item.types.is_empty() && item.types.iter().all(has_rule);
            let by_category = categories.get(position).is_some_and(|of_item| of_item.iter().any(has_rule));
            if !by_type && !by_category {
                return false;
            }
        }
        !query.matches_all()
    }

    /// Starts the grace period of the current rules and this default retention.
    pub(crate) fn begin_grace(&mut self, retention: Retention, now: Duration) {
        let rules = self.policy.rules.clone();
        self.former.retain(|former| (&former.rules, former.retention) != (&rules, retention));
        if self.former.len() >= limits::FORMER_RULES {
            // The oldest are those from before this series of changes, and so the most likely to be right.
            self.former.remove(1);
        }
        self.former.push(FormerRules { rules, retention, since: now });
    }

    /// Whether `next` differs from the current rules only by more rules that keep for ever.
    pub(crate) fn only_protects_more(&self, next: &[Rule]) -> bool {
        let current = &self.policy.rules;
        current.iter().all(|rule| next.contains(rule))
            && next.iter().all(|rule| rule.lifetime == Lifetime::Forever || current.contains(rule))
    }

    /// The number of former rules whose grace period has ended at log time `now`.
    pub(crate) fn lapsed(&self, now: Duration) -> usize {
        self.former.partition_point(|former| now.minus(former.since) >= self.policy.grace_period)
    }

    /// Forgets the former rules whose grace period has ended.
    pub(crate) fn end_grace(&mut self, now: Duration) {
        // A new version has every file examined again, which is not needed if only the default retention differed.
        let have_rules_changed =
            self.former.drain(..self.lapsed(now)).any(|former| former.rules != self.policy.rules);
        if have_rules_changed {
            self.version = self.version.wrapping_add(1);
        }
    }

    pub(crate) fn check_invariants(&self, log_time: Duration) -> Result<(), Violation> {
        const PART: &str = "retention rules";
        ensure_le!(PART, self.former.len(), limits::FORMER_RULES);
        ensure!(
            PART,
            self.former.is_sorted_by_key(|former| former.since),
            "the former rules are out of order"
        );
        for former in &self.former {
            ensure_le!(PART, former.since, log_time);
        }
        Ok(())
    }
}
