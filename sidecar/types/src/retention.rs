//! Retention rules by type and by category (docs: design/retention.md, "Retention").

use crate::settings::MAX_DURATION;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Maximum number of types and categories in all rules together.
pub const SELECTORS: usize = 256;
/// Maximum length of a type or a category, in bytes.
pub const NAME_BYTES: usize = 255;

/// The largest `keepLast`. Each read of such a stream counts its entries.
pub const MAX_KEEP_LAST: u64 = 10_000;

/// The entries that a rule governs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cbor(flat)]
pub enum Selector {
    /// Entries of these types, whatever their streams.
    #[n(0)]
    Types(#[n(0)] Vec<String>),
    /// The streams of this category: `order` for `order:17`.
    #[n(1)]
    Category(#[n(0)] String),
    /// All streams without a rule of their own. Only with [`Lifetime::Truncate`].
    #[n(2)]
    OtherStreams,
}

/// How long a rule keeps its entries. Durations are in log time, from 1 s to 100 years.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cbor(flat)]
pub enum Lifetime {
    /// Until they are deleted.
    #[n(0)]
    Forever,
    /// For this long after each was appended.
    #[n(1)]
    MaxAge(#[n(0)] Duration),
    /// The whole stream, for this long after its last entry. Only for a category.
    #[n(2)]
    MaxIdle(#[n(0)] Duration),
    /// This many of the newest entries of each stream, at least 1. Only for a category.
    #[n(3)]
    KeepLast(#[n(0)] u64),
    /// As long as the [default retention](crate::settings::Retention) does. Only for streams.
    #[n(4)]
    Truncate,
}

/// One retention rule.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// What it governs.
    #[n(0)]
    pub selector: Selector,
    /// What it keeps.
    #[n(1)]
    pub lifetime: Lifetime,
}

/// The retention rules of a log. Without a rule, streams are kept, and entries without tags have the
/// [default](crate::settings::Retention).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    /// At most one rule for each type and each category.
    #[n(0)]
    pub rules: Vec<Rule>,
    /// For how long after a change the former rules still protect their entries. Default 1 h.
    #[n(1)]
    pub grace_period: Duration,
    /// The time within which erased entries leave every volume. Default 7 days.
    #[n(2)]
    pub purge_within: Duration,
}

impl Default for Policy {
    fn default() -> Policy {
        let hour = Duration::from_secs(3_600);
        Policy { rules: Vec::new(), grace_period: hour, purge_within: 7 * 24 * hour }
    }
}

/// Why a policy is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct PolicyError {
    /// The path of the field, such as `rules[2].maxAge`.
    pub field: String,
    /// What is wrong, and what to give instead.
    pub problem: String,
}

fn require(is_valid: bool, field: &str, problem: &str) -> Result<(), PolicyError> {
    if is_valid { Ok(()) } else { Err(PolicyError { field: field.into(), problem: problem.into() }) }
}

fn require_duration(duration: Duration, field: &str) -> Result<(), PolicyError> {
    let is_valid = (Duration::from_secs(1)..=MAX_DURATION).contains(&duration);
    require(is_valid, field, "give a duration from 1 s to 100 years")
}

impl Rule {
    /// Puts all streams without another rule under the default retention.
    pub const TRUNCATE_OTHERS: Rule = Rule { selector: Selector::OtherStreams, lifetime: Lifetime::Truncate };

    fn validate<'a>(&'a self, seen: &mut BTreeSet<(&str, &'a str)>) -> Result<(), PolicyError> {
        let (field, names) = match &self.selector {
            Selector::Types(types) => ("types", types.as_slice()),
            Selector::OtherStreams => {
                require(self.lifetime == Lifetime::Truncate, "category", "give either types or a category")?;
                return require(
                    seen.insert(("truncate", "")),
                    "truncate",
                    "give only one rule without a category",
                );
            }
            Selector::Category(category) => {
                let problem = "give only the part before the colon: \"order\" for the stream \"order:17\"";
                require(!category.contains(':'), "category", problem)?;
                ("category", core::slice::from_ref(category))
            }
        };
        require(!names.is_empty(), field, "give at least one type")?;
        for name in names {
            let is_name = (1..=NAME_BYTES).contains(&name.len()) && !name.chars().any(char::is_control);
            require(is_name, field, "give a name of 1 to 255 bytes without control characters")?;
            require(!name.contains('*'), field, "patterns are not supported: give the exact name")?;
            require(
                seen.insert((field, name)),
                field,
                &format!("{name:?} has a rule already: give it only one"),
            )?;
        }
        let is_category = matches!(self.selector, Selector::Category(_));
        let require_category =
            |field| require(is_category, field, "applies to streams: give a category, not types");
        match self.lifetime {
            Lifetime::Forever => Ok(()),
            Lifetime::Truncate => require_category("truncate"),
            Lifetime::MaxAge(age) => require_duration(age, "maxAge"),
            Lifetime::MaxIdle(idle) => require_category("maxIdle").and(require_duration(idle, "maxIdle")),
            Lifetime::KeepLast(count) => {
                require_category("keepLast")?;
                require(count > 0, "keepLast", "give at least 1")?;
                require(count <= MAX_KEEP_LAST, "keepLast", "give at most 10,000, or use maxAge")
            }
        }
    }
}

/// A rule as users write it: with one of the first two fields, and one of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleFields {
    /// See [`Selector::Types`].
    pub types: Vec<String>,
    /// See [`Selector::Category`].
    pub category: Option<String>,
    /// See [`Lifetime::MaxAge`]; in milliseconds.
    pub max_age_ms: Option<u64>,
    /// See [`Lifetime::MaxIdle`]; in milliseconds.
    pub max_idle_ms: Option<u64>,
    /// See [`Lifetime::KeepLast`].
    pub keep_last: Option<u64>,
    /// See [`Lifetime::Forever`].
    pub forever: bool,
    /// See [`Lifetime::Truncate`].
    pub truncate: bool,
}

impl RuleFields {
    fn into_rule(self) -> Result<Rule, &'static str> {
        let selector = match (self.types.is_empty(), self.category) {
            (false, None) => Selector::Types(self.types),
            (true, Some(category)) => Selector::Category(category),
            (true, None) if self.truncate => Selector::OtherStreams,
            _ => return Err("give either types or a category"),
        };
        let given = [
            self.max_age_ms.map(Duration::from_millis).map(Lifetime::MaxAge),
            self.max_idle_ms.map(Duration::from_millis).map(Lifetime::MaxIdle),
            self.keep_last.map(Lifetime::KeepLast),
            self.forever.then_some(Lifetime::Forever),
            self.truncate.then_some(Lifetime::Truncate),
        ];
        let [lifetime] = Vec::from_iter(given.into_iter().flatten())[..] else {
            return Err("give exactly one of maxAge, maxIdle, keepLast, keep and truncate");
        };
        Ok(Rule { selector, lifetime })
    }
}

impl From<&Rule> for RuleFields {
    fn from(rule: &Rule) -> RuleFields {
        let mut fields = RuleFields::default();
        match rule.selector.clone() {
            Selector::Types(types) => fields.types = types,
            Selector::Category(category) => fields.category = Some(category),
            Selector::OtherStreams => {}
        }
        match rule.lifetime {
            Lifetime::Forever => fields.forever = true,
            Lifetime::Truncate => fields.truncate = true,
            Lifetime::MaxAge(age) => fields.max_age_ms = age.as_millis().try_into().ok(),
            Lifetime::MaxIdle(idle) => fields.max_idle_ms = idle.as_millis().try_into().ok(),
            Lifetime::KeepLast(count) => fields.keep_last = Some(count),
        }
        fields
    }
}

impl Policy {
    /// Returns a valid policy; a duration that is `None` has its default.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn from_fields(
        rules: impl IntoIterator<Item = RuleFields>,
        grace_period_ms: Option<u64>,
        purge_within_ms: Option<u64>,
    ) -> Result<Policy, PolicyError> {
        let mut policy = Policy::default();
        for (position, fields) in rules.into_iter().enumerate() {
            let invalid =
                |problem: &str| PolicyError { field: format!("rules[{position}]"), problem: problem.into() };
            policy.rules.push(fields.into_rule().map_err(invalid)?);
        }
        policy.grace_period = grace_period_ms.map_or(policy.grace_period, Duration::from_millis);
        policy.purge_within = purge_within_ms.map_or(policy.purge_within, Duration::from_millis);
        policy.validate().map(|()| policy)
    }

    /// Checks a requested policy.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), PolicyError> {
        let mut seen = BTreeSet::new();
        for (position, rule) in self.rules.iter().enumerate() {
            rule.validate(&mut seen).map_err(|error| PolicyError {
                field: format!("rules[{position}].{}", error.field),
                ..error
            })?;
            require(seen.len() <= SELECTORS, "rules", "give at most 256 types and categories in all")?;
        }
        require(self.grace_period <= MAX_DURATION, "gracePeriod", "give at most 100 years")?;
        require_duration(self.purge_within, "purgeWithin")
    }
}
