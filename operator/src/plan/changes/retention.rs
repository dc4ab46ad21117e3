//! Splits a change of the retention into the part that keeps more, which applies at once, and the part that keeps less.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synod_types::retention::{Lifetime, Policy, Rule, Selector};

use super::gate::{Change, Gate};
use crate::model::settings::{Retention, RetentionSettings};

/// What one rule governs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject<'a> {
    Type(&'a str),
    Category(&'a str),
    OtherStreams,
}

type Lifetimes<'a> = BTreeMap<Subject<'a>, Lifetime>;

/// Returns the settings to send, in order.
pub(super) fn review(
    gate: &mut Gate<'_>,
    live: &RetentionSettings,
    wanted: &RetentionSettings,
    is_empty: bool,
) -> Vec<RetentionSettings> {
    // An empty log has nothing to lose.
    let safe = if is_empty { wanted.clone() } else { union(live, wanted) };
    inject!(RetentionWithoutGrace, safe = wanted.clone());
    if safe != *wanted {
        let values = differences(&safe, wanted).join(", ");
        let message = format!("{values}: the log keeps less, and what it removes is lost permanently");
        if gate.delay(Change { field: "retention".into(), values, message }) {
            // The log has a grace period of its own for rules, which would be a second one.
            let mut at_once = wanted.clone();
            at_once.policy.grace_period = Duration::ZERO;
            let has_rules = !live.policy.rules.is_empty() || !wanted.policy.rules.is_empty();
            return if has_rules { vec![at_once, wanted.clone()] } else { vec![wanted.clone()] };
        }
    }
    if safe == *live { Vec::new() } else { vec![safe] }
}

/// As much of `wanted` as removes nothing that `live` keeps.
fn union(live: &RetentionSettings, wanted: &RetentionSettings) -> RetentionSettings {
    // `None` is no limit, and so higher than any.
    let higher = |a: Option<u64>, b: Option<u64>| Some(a?.max(b?));
    let default = Retention {
        entries: higher(live.default.entries, wanted.default.entries),
        bytes: higher(live.default.bytes, wanted.default.bytes),
        age_ms: higher(live.default.age_ms, wanted.default.age_ms),
    };
    let mut policy = Policy {
        rules: union_of_rules(&live.policy.rules, &wanted.policy.rules, default),
        grace_period: live.policy.grace_period.max(wanted.policy.grace_period),
        purge_within: wanted.policy.purge_within,
    };
    // Both sets of rules together may be more than a log accepts.
    if policy.validate().is_err() {
        policy.rules.clone_from(&live.policy.rules);
    }
    let deduplication_window_ms = live.deduplication_window_ms.max(wanted.deduplication_window_ms);
    RetentionSettings { policy, default, deduplication_window_ms }
}

fn union_of_rules(live_rules: &[Rule], wanted_rules: &[Rule], default: Retention) -> Vec<Rule> {
    if wanted_rules.is_empty() && default == Retention::default() {
        // Only the end of a `keepLast` can lose entries then: see `may_shorten_streams`.
        let keeps_last = live_rules.iter().filter(|rule| matches!(rule.lifetime, Lifetime::KeepLast(_)));
        return keeps_last.cloned().collect();
    }
    let (live, wanted) = (lifetimes(live_rules), lifetimes(wanted_rules));
    let subjects: BTreeSet<Subject<'_>> = live.keys().chain(wanted.keys()).copied().collect();
    let has_categories = subjects.iter().any(|subject| matches!(subject, Subject::Category(_)));
    let has_types = subjects.iter().any(|subject| matches!(subject, Subject::Type(_)));
    let truncates_others = [&live, &wanted].iter().all(|rules| rules.contains_key(&Subject::OtherStreams));
    let mut safe = Lifetimes::new();
    for subject in subjects {
        // Without a rule for its type, an entry may have that of any category.
        let has_known_fallback = !matches!(subject, Subject::Type(_)) || !has_categories;
        let without_rule =
            if truncates_others && has_known_fallback { Lifetime::Truncate } else { Lifetime::Forever };
        let (old, new) = (live.get(&subject).copied(), wanted.get(&subject).copied());
        let is_safe = match (new, subject) {
            (Some(new), _) => keeps_all_of(new, old.unwrap_or(without_rule), default),
            // The type's entries without tags fall to the default retention.
            (None, Subject::Type(_)) => has_known_fallback && default == Retention::default(),
            (None, _) => !truncates_others || old == Some(Lifetime::Truncate),
        };
        let shortens = matches!(subject, Subject::Category(_)) && may_shorten_streams(old, new, has_types);
        let lifetime = if is_safe && !shortens { new } else { old };
        if let Some(lifetime) = lifetime {
            safe.insert(subject, lifetime);
        }
    }
    // Equivalent rules keep their grouping and order, so that they compare as equal.
    if safe == wanted {
        return wanted_rules.to_vec();
    }
    if safe == live {
        return live_rules.to_vec();
    }
    let selector = |subject| match subject {
        Subject::Type(name) => Selector::Types(vec![name.to_owned()]),
        Subject::Category(name) => Selector::Category(name.to_owned()),
        Subject::OtherStreams => Selector::OtherStreams,
    };
    safe.into_iter().map(|(subject, lifetime)| Rule { selector: selector(subject), lifetime }).collect()
}

/// Whether a category's streams may lose entries because of the rules for types, even if its own rule keeps more
/// (docs: design/retention.md, "Expiry").
fn may_shorten_streams(old: Option<Lifetime>, new: Option<Lifetime>, has_types: bool) -> bool {
    match (old, new) {
        // `keepLast` exempts a stream from the floors of types, which outlive their rules.
        (Some(Lifetime::KeepLast(_)), _) => !matches!(new, Some(Lifetime::KeepLast(_))),
        // A stream without a rule ends when its types have expired. A category's floor also hides what a type's rule keeps.
        (Some(Lifetime::Truncate), None) => false,
        (Some(_), None) | (None | Some(Lifetime::Truncate), Some(Lifetime::MaxAge(_))) => has_types,
        _ => false,
    }
}

fn keeps_all_of(new: Lifetime, old: Lifetime, default: Retention) -> bool {
    match (new, old) {
        (Lifetime::Forever, _) | (Lifetime::Truncate, Lifetime::Truncate) => true,
        (Lifetime::MaxAge(new), Lifetime::Truncate) => {
            default.age_ms.is_some_and(|old| new >= Duration::from_millis(old))
        }
        (Lifetime::MaxAge(new), Lifetime::MaxAge(old)) | (Lifetime::MaxIdle(new), Lifetime::MaxIdle(old)) => {
            new >= old
        }
        (Lifetime::KeepLast(new), Lifetime::KeepLast(old)) => new >= old,
        _ => false,
    }
}

fn lifetimes(rules: &[Rule]) -> Lifetimes<'_> {
    let mut all = Lifetimes::new();
    for Rule { selector, lifetime } in rules {
        match selector {
            Selector::Types(types) => all.extend(types.iter().map(|name| (Subject::Type(name), *lifetime))),
            Selector::Category(name) => all.extend([(Subject::Category(name), *lifetime)]),
            Selector::OtherStreams => all.extend([(Subject::OtherStreams, *lifetime)]),
        }
    }
    all
}

/// Each difference, such as `maxAge from 7d to 5s`.
pub(super) fn differences(old: &RetentionSettings, new: &RetentionSettings) -> Vec<String> {
    let (old, new) = (fields(old), fields(new));
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let mut differences = Vec::new();
    for name in names {
        if old.get(name) != new.get(name) {
            let [from, to] = [&old, &new].map(|fields| fields.get(name).map_or("none", String::as_str));
            differences.push(format!("{name} from {from} to {to}"));
        }
    }
    differences
}

fn fields(
    RetentionSettings { policy, default, deduplication_window_ms }: &RetentionSettings,
) -> BTreeMap<String, String> {
    let limits = [
        ("maxEntries", default.entries.map(|count| count.to_string())),
        ("maxBytes", default.bytes.map(|bytes| bytes.to_string())),
        ("maxAge", default.age_ms.map(Duration::from_millis).map(format_duration)),
        ("gracePeriod", Some(format_duration(policy.grace_period))),
        ("purgeWithin", Some(format_duration(policy.purge_within))),
        ("deduplicationWindow", Some(format_duration(Duration::from_millis(*deduplication_window_ms)))),
    ];
    let mut all: BTreeMap<_, _> =
        limits.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    for (subject, lifetime) in lifetimes(&policy.rules) {
        let name = match subject {
            Subject::Type(name) => format!("the rule for type {name}"),
            Subject::Category(name) => format!("the rule for category {name}"),
            Subject::OtherStreams => "the rule for other streams".to_owned(),
        };
        let value = match lifetime {
            Lifetime::Forever => "forever".to_owned(),
            Lifetime::Truncate => "truncate".to_owned(),
            Lifetime::MaxAge(age) => format!("maxAge {}", format_duration(age)),
            Lifetime::MaxIdle(idle) => format!("maxIdle {}", format_duration(idle)),
            Lifetime::KeepLast(count) => format!("keepLast {count}"),
        };
        all.insert(name, value);
    }
    all
}

/// A duration in the largest unit that divides it.
fn format_duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    for (unit, size) in [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)] {
        if millis >= size && millis.is_multiple_of(size) {
            return format!("{}{unit}", millis / size);
        }
    }
    format!("{millis}ms")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_is_delayed_and_its_end_is_not() {
        let default = Retention { entries: Some(10), ..Retention::default() };
        let rows = |lifetime| Rule { selector: Selector::Category("row".into()), lifetime };
        let all_but_rows = vec![rows(Lifetime::Forever), Rule::TRUNCATE_OTHERS];
        for (more, less) in [
            (vec![], rows(Lifetime::Truncate)),
            (vec![], Rule::TRUNCATE_OTHERS),
            (all_but_rows, Rule::TRUNCATE_OTHERS),
        ] {
            let less = [less];
            assert_eq!(union_of_rules(&more, &less, default), more);
            assert_eq!(union_of_rules(&less, &more, default), more);
        }
    }

    #[test]
    fn a_category_keeps_its_rule_if_the_rules_for_types_could_shorten_its_streams() {
        let hour = Lifetime::MaxAge(Duration::from_hours(1));
        let jobs = Rule { selector: Selector::Types(vec!["job".into()]), lifetime: hour };
        let rules = |lifetime: Option<Lifetime>| {
            let rows = lifetime.map(|lifetime| Rule { selector: Selector::Category("row".into()), lifetime });
            Vec::from_iter(rows.into_iter().chain([jobs.clone()]))
        };
        let (last, forever) = (Some(Lifetime::KeepLast(1)), Some(Lifetime::Forever));
        for (old, new, expected) in
            [(last, forever, last), (forever, None, forever), (Some(hour), forever, forever)]
        {
            let safe = union_of_rules(&rules(old), &rules(new), Retention::default());
            assert!(lifetimes(&safe) == lifetimes(&rules(expected)), "{old:?} to {new:?}: {safe:?}");
        }
    }
}
