//! The file of retention rules: `spec.retention` of a PaxosCluster, as YAML or JSON.

use crate::units;
use anyhow::{Context, anyhow, ensure};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;
use synod_api::retention_status::policy_from_proto;
use synod_log::types::settings::MAX_DURATION;
use synod_proto::v1;

/// The valid content of a file.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Retention {
    pub(super) policy: v1::RetentionPolicy,
    pub(super) default: v1::Retention,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "the fields of spec.retention")]
pub(super) struct Document {
    #[serde(default)]
    rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_age: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_entries: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<String>,
    grace_period: Option<String>,
    purge_within: Option<String>,
    deduplication_window: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "a rule")]
struct Rule {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    types: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    category: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_age: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_idle: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_last: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep: Option<Keep>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    truncate: bool,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
enum Keep {
    Forever,
}

/// Reads a file, or standard input for `-`.
pub(crate) fn read(path: &Path) -> anyhow::Result<Retention> {
    let text = match path.to_str() {
        Some("-") => synod_input::text::read(std::io::stdin()),
        _ => synod_input::text::read_file(path),
    };
    parse(&text.with_context(|| format!("cannot read {}", path.display()))?).context("invalid retention")
}

fn parse(text: &str) -> anyhow::Result<Retention> {
    // A command that failed before a pipe must not remove all rules.
    ensure!(!text.trim().is_empty(), "the file is empty: write {{}} to keep all entries");
    let document: Document = serde_yaml::from_str(text)?;
    let mut policy = v1::RetentionPolicy {
        rules: Vec::new(),
        grace_period_ms: parse_millis("gracePeriod", document.grace_period.as_deref())?,
        purge_within_ms: parse_millis("purgeWithin", document.purge_within.as_deref())?,
    };
    for (position, rule) in document.rules.into_iter().enumerate() {
        policy.rules.push(v1::RetentionRule {
            types: rule.types,
            category: rule.category,
            max_age_ms: parse_millis(&format!("rules[{position}].maxAge"), rule.max_age.as_deref())?,
            max_idle_ms: parse_millis(&format!("rules[{position}].maxIdle"), rule.max_idle.as_deref())?,
            keep_last: rule.keep_last,
            forever: rule.keep.is_some(),
            truncate: rule.truncate,
        });
    }
    policy_from_proto(policy.clone())?;
    let bytes = document.max_bytes.as_deref().map(units::parse_bytes).transpose();
    let default = v1::Retention {
        entries: document.max_entries,
        bytes: bytes.map_err(|why| anyhow!("maxBytes: {why}"))?,
        age_ms: parse_millis("maxAge", document.max_age.as_deref())?,
        deduplication_window_ms: parse_millis(
            "deduplicationWindow",
            document.deduplication_window.as_deref(),
        )?,
    };
    for (field, bound) in
        [("maxEntries", default.entries), ("maxBytes", default.bytes), ("maxAge", default.age_ms)]
    {
        ensure!(bound != Some(0), "{field}: give more than 0, or omit it for no limit");
    }
    ensure!(
        default.age_ms.map(Duration::from_millis) <= Some(MAX_DURATION),
        "maxAge: give at most 100 years"
    );
    Ok(Retention { policy, default })
}

/// Parses the duration in a field, if the field is given.
fn parse_millis(field: &str, text: Option<&str>) -> anyhow::Result<Option<u64>> {
    text.map(synod_input::parse_millis).transpose().map_err(|why| anyhow!("{field}: {why}"))
}

/// Formats milliseconds in the largest unit that divides them.
fn format_millis(millis: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
    let unit = units.into_iter().find(|(_, size)| millis >= *size && millis.is_multiple_of(*size));
    let (name, size) = unit.unwrap_or(("ms", 1));
    format!("{}{name}", millis / size)
}

impl From<Retention> for Document {
    fn from(Retention { policy, default }: Retention) -> Document {
        let rules = policy.rules.into_iter().map(|rule| Rule {
            types: rule.types,
            category: rule.category,
            max_age: rule.max_age_ms.map(format_millis),
            max_idle: rule.max_idle_ms.map(format_millis),
            keep_last: rule.keep_last,
            keep: rule.forever.then_some(Keep::Forever),
            truncate: rule.truncate,
        });
        Document {
            rules: rules.collect(),
            max_age: default.age_ms.map(format_millis),
            max_entries: default.entries,
            max_bytes: default.bytes.map(|bytes| bytes.to_string()),
            grace_period: policy.grace_period_ms.map(format_millis),
            purge_within: policy.purge_within_ms.map(format_millis),
            deduplication_window: default.deduplication_window_ms.map(format_millis),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_retention_can_be_set_again() {
        let text = "{rules: [{types: [a, b], maxAge: 36h}, {category: c, maxIdle: 1500ms}, {category: d, keepLast: 2}, \
                    {category: e, keep: forever}, {truncate: true}], maxAge: 30d, maxEntries: 5, maxBytes: 1Gi, gracePeriod: 0s, purgeWithin: 1d}";
        let retention = parse(text).unwrap();
        assert_eq!(retention.policy.rules[0].max_age_ms, Some(36 * 3_600_000));
        let printed = serde_yaml::to_string(&Document::from(retention.clone())).unwrap();
        assert_eq!(parse(&printed).unwrap(), retention);
    }

    #[test]
    fn durations_are_those_of_the_options() {
        let spelled = parse("{maxAge: 2w, gracePeriod: 1h30m}").unwrap();
        assert_eq!(spelled, parse("{maxAge: 14d, gracePeriod: 90m}").unwrap());
    }

    #[test]
    fn errors_name_the_field() {
        for (text, field) in [
            ("rules: [{category: a, maxAge: 7}]", "rules[0].maxAge"),
            ("rules: [{category: a, maxage: 7d}]", "maxage"),
            ("rules: [{category: a}]", "rules[0]: give exactly one"),
            ("rules: [{category: a, keepLast: 1, maxAge: 1d}]", "rules[0]: give exactly one"),
            ("rules: [{category: a, types: [b], maxAge: 1d}]", "rules[0]: give either"),
            ("rules: [{types: [a], keepLast: 1}]", "rules[0].keepLast"),
            ("rules: [{category: a, keepLast: -1}]", "rules[0].keepLast"),
            ("rules: [{category: a, keep: never}]", "rules[0].keep"),
            ("rules: [{category: 'a:*', keep: forever}]", "rules[0].category"),
            ("rules: [{types: [a], truncate: true}]", "rules[0].truncate"),
            ("rules: [{maxAge: 1d}]", "rules[0]: give either"),
            ("maxAge: 15M", "maxAge: the unit M is ambiguous"),
            ("maxAge: 0s", "maxAge"),
            ("maxBytes: much", "maxBytes"),
            ("purgeWithin: 0s", "purgeWithin"),
            ("\n", "empty"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(field), "{text}: {error}");
        }
    }
}
