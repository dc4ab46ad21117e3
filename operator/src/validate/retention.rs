//! Validates the rules in `spec.retention`.

use synod_types::retention::{Policy, PolicyError, RuleFields};

use crate::crd::Retention;

/// Parses the duration in a field, if the field is given.
fn parse_millis(field: &str, text: Option<&str>) -> Result<Option<u64>, PolicyError> {
    let millis = text.map(synod_input::parse_millis).transpose();
    millis.map_err(|why| PolicyError { field: field.to_owned(), problem: why.to_string() })
}

pub(super) fn policy(spec: Option<&Retention>) -> Result<Policy, PolicyError> {
    let Some(spec) = spec else { return Ok(Policy::default()) };
    let mut rules = Vec::new();
    for (position, rule) in spec.rules.iter().enumerate() {
        rules.push(RuleFields {
            types: rule.types.clone(),
            category: rule.category.clone(),
            max_age_ms: parse_millis(&format!("rules[{position}].maxAge"), rule.max_age.as_deref())?,
            max_idle_ms: parse_millis(&format!("rules[{position}].maxIdle"), rule.max_idle.as_deref())?,
            // A negative number is as invalid as 0.
            keep_last: rule.keep_last.map(|count| count.try_into().unwrap_or(0)),
            forever: rule.keep.is_some(),
            truncate: rule.truncate == Some(true),
        });
    }
    let grace_period = parse_millis("gracePeriod", spec.grace_period.as_deref())?;
    Policy::from_fields(rules, grace_period, parse_millis("purgeWithin", spec.purge_within.as_deref())?)
}
