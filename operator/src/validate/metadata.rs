//! Checks labels and annotations from the spec. With an invalid one the API server would reject every object, including the
//! certificates and the disruption budget. Source of the syntax: Kubernetes, "Labels and Selectors".

use super::{Invalid, Part};
use crate::crd::{CustomMetadata, PaxosClusterSpec};
use crate::model::names::LABEL_MANAGED_BY;

/// The metadata for every object, and that for the PVCs.
pub(super) fn resolve(
    spec: &PaxosClusterSpec,
    mut spec_error: impl FnMut(Part, Invalid),
) -> (CustomMetadata, CustomMetadata) {
    let mut valid_part = |part, field, metadata: &Option<CustomMetadata>| {
        let (valid, error) = check(field, metadata.as_ref());
        if let Some(why) = error {
            spec_error(part, why);
        }
        valid
    };
    let common = valid_part(Part::Template, "commonMetadata", &spec.common_metadata);
    let own = valid_part(Part::Storage, "storage.metadata", &spec.storage.metadata);
    let mut pvc = common.clone();
    pvc.labels.extend(own.labels);
    pvc.annotations.extend(own.annotations);
    (common, pvc)
}

/// The valid entries, and an error for the first invalid one.
fn check(field: &'static str, metadata: Option<&CustomMetadata>) -> (CustomMetadata, Option<Invalid>) {
    let mut valid = metadata.cloned().unwrap_or_default();
    let mut error = None;
    for (entries, is_label) in [(&mut valid.labels, true), (&mut valid.annotations, false)] {
        entries.retain(|key, value| {
            let hint = if key.starts_with("synod.dev/") || (is_label && key == LABEL_MANAGED_BY) {
                "this key is reserved"
            } else if !is_valid_key(key) {
                "a key is an optional DNS name with a slash, and 1 to 63 letters, digits, '-', '_' or '.'"
            } else if is_label && !value.is_empty() && !is_valid_name(value) {
                "a label value has at most 63 letters, digits, '-', '_' or '.', and a letter or digit at both ends"
            } else {
                return true;
            };
            error.get_or_insert(Invalid::Malformed { field, value: format!("{key}: {value}"), hint });
            false
        });
    }
    (valid, error)
}

fn is_valid_key(key: &str) -> bool {
    let is_dns_label = |part: &str| is_alphanumeric_with(part, "-") && part == part.to_ascii_lowercase();
    match key.split_once('/') {
        Some((prefix, name)) => {
            prefix.len() <= 253 && prefix.split('.').all(is_dns_label) && is_valid_name(name)
        }
        None => is_valid_name(key),
    }
}

fn is_valid_name(text: &str) -> bool {
    text.len() <= 63 && is_alphanumeric_with(text, "-_.")
}

/// Whether a text consists of letters and digits, with `inner` characters only between them.
fn is_alphanumeric_with(text: &str, inner: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|c| is_alphanumeric(c) || inner.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_labels_are_reported_and_left_out() {
        let long = "a".repeat(64);
        for (key, value, is_valid) in [
            ("team", "", true),
            ("example.com/Cost_center", "a.1", true),
            ("synod.dev/cluster", "x", false),
            (LABEL_MANAGED_BY, "helm", false),
            ("Example.com/a", "x", false),
            ("a/b/c", "x", false),
            ("", "x", false),
            ("team", "two words", false),
            ("team", &long, false),
        ] {
            let labels = [(key.to_owned(), value.to_owned())].into();
            let (valid, error) = check("x", Some(&CustomMetadata { labels, ..CustomMetadata::default() }));
            assert_eq!((valid.labels.len() == 1, error.is_none()), (is_valid, is_valid), "{key}: {value}");
        }
    }
}
