//! The rules in force: the current ones, and those that still protect entries during their grace period.

use crate::model::arithmetic::Minus;
use crate::model::entry::Entry;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::retention::{Lifetime, Policy, Rule, Selector};
use crate::types::settings::Retention;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The lifetime of transient entries, unless the administrator has chosen another.
const TRANSIENT_LIFETIME: Lifetime = Lifetime::MaxAge(Duration::from_secs(3_600));

/// Rules that were replaced.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FormerRules {
    /// The rules.
    #[n(0)]
    pub rules: Vec<Rule>,
    /// The default retention beside them.
    #[n(1)]
    pub retention: Retention,
    /// The log time at which they were replaced.
    #[n(2)]
    pub since: Duration,
}

/// An entry is removed only if the policy and all former rules remove it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rules {
    /// The newest policy.
    #[n(0)]
    pub policy: Policy,
    /// Oldest first; at most [`limits::FORMER_RULES`].
    #[n(1)]
    pub former: Vec<FormerRules>,
    /// Raised whenever the rules in force change.
    #[n(2)]
    pub version: u64,
    /// The administrator's rules, once the log has had a transient entry. From then on, `policy` also has a rule for such entries.
    /// That rule is not there from the start, because a log without rules can drop its old entries unread.
    #[n(3)]
    configured: Option<Vec<Rule>>,
}

impl Rules {
    /// The policy as the administrator has set it.
    pub fn configured_policy(&self) -> Policy {
        let rules = self.configured.as_ref().unwrap_or(&self.policy.rules);
        Policy { rules: rules.clone(), ..self.policy }
    }

    pub(crate) fn covers_transient_entries(&self) -> bool {
        self.configured.is_some()
    }

    /// Brings the rule for transient entries into force. It has no grace period, since it removes only what was meant to expire.
    pub(crate) fn cover_transient_entries(&mut self) {
        self.configured = Some(Vec::new());
        self.policy = self.configure(self.policy.clone());
        self.version = self.version.wrapping_add(1);
    }

    /// Records the administrator's policy, and returns the one that is to be in force.
    pub(crate) fn configure(&mut self, mut policy: Policy) -> Policy {
        let Some(configured) = &mut self.configured else { return policy };
        configured.clone_from(&policy.rules);
        let is_for_transient_entries = |rule: &Rule| match &rule.selector {
            Selector::Types(types) => types.iter().any(|name| name == Entry::TRANSIENT_TYPE),
            Selector::OtherStreams => true,
            Selector::Category(_) => false,
        };
        if !policy.rules.iter().any(is_for_transient_entries) {
            let selector = Selector::Types(Vec::from([Entry::TRANSIENT_TYPE.into()]));
            policy.rules.push(Rule { selector, lifetime: TRANSIENT_LIFETIME });
        }
        policy
    }

    /// The current rules, then the former ones.
    pub(crate) fn sets(&self) -> impl Iterator<Item = &[Rule]> {
        core::iter::once(&self.policy.rules[..]).chain(self.former.iter().map(|former| &former.rules[..]))
    }

    /// Whether no rule is in force.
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
            Lifetime::Forever | Lifetime::Truncate => None,
        };
        self.policy.rules.iter().filter_map(age).min()
    }

    /// For how long seals and rewrites spare an entry after it has expired, so that a read of several pages can finish. That is a
    /// minute, unless the rules work on a shorter scale.
    pub(crate) fn removal_delay(&self) -> Duration {
        let part_of_age = self.shortest_age().unwrap_or_default() / 8;
        Duration::from_mins(1).min(self.policy.grace_period).min(part_of_age)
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
