//! The CRDs accept every object that those of the last release accept, and give it the same meaning
//! (docs: design/compatibility.md, "Schemas").

use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const BASELINE: &str = include_str!("baseline-crd.yaml");
const CURRENT: &str = include_str!("../../manifests/crd.yaml");

/// Conditions of old rules, each with the weaker condition that has replaced it. The test cannot prove that one CEL expression
/// implies another, so a reviewer must.
const WEAKENED: [(&str, &str); 3] = [
    // No old object has `backup.name`.
    (
        "oldSelf.spec.backup.url && ",
        "oldSelf.spec.backup.url && has(self.spec.backup.name) == has(oldSelf.spec.backup.name) \
         && (!has(self.spec.backup.name) || self.spec.backup.name == oldSelf.spec.backup.name) && ",
    ),
    ("(m.name != 'data' && !m.name.startsWith('synod-'))", "!m.name.startsWith('synod-')"),
    ("(v.name != 'data' && !v.name.startsWith('synod-'))", "!v.name.startsWith('synod-')"),
];

/// The patterns that durations had in the last release, of which today's grammar is a superset.
const OLD_DURATIONS: [&str; 7] = [
    "^[0-9]{1,5}(ms|s)$",
    "^[0-9]{1,6}(s|m|h)$",
    "^[0-9]{1,7}(ms|s|m|h)$",
    "^[0-9]{1,9}(ms|s|m|h|d)$",
    "^[1-9][0-9]{0,4}(h|d)$",
    "^[1-9][0-9]{0,5}(s|m|h)$",
    "^[1-9][0-9]{0,8}(ms|s|m|h|d)$",
];

fn parse(text: &str) -> Vec<Value> {
    let documents = serde_yaml::Deserializer::from_str(text);
    documents.map(|document| Value::deserialize(document).unwrap()).filter(Value::is_object).collect()
}

/// The items of an array; none if it is absent.
fn items(array: &Value) -> &[Value] {
    array.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The keys of an object; none if it is absent.
fn keys(object: &Value) -> BTreeSet<&str> {
    object.as_object().into_iter().flat_map(|fields| fields.keys()).map(String::as_str).collect()
}

fn is_subset(part: &Value, whole: &Value) -> bool {
    items(part).iter().all(|item| items(whole).contains(item))
}

fn is_at_most(low: &Value, high: &Value) -> bool {
    low.as_f64().zip(high.as_f64()).is_some_and(|(low, high)| low <= high)
}

fn weakened(rule: &str) -> String {
    WEAKENED.iter().fold(rule.to_owned(), |rule, (old, new)| rule.replace(old, new))
}

/// Whether a rule for durations follows from the old schema's pattern or rules.
fn is_implied_duration_rule(rule: &str, old: &Value) -> bool {
    let known = Vec::from_iter(
        items(&old["x-kubernetes-validations"]).iter().filter_map(|known| known["rule"].as_str()),
    );
    let pattern = OLD_DURATIONS.into_iter().find(|pattern| {
        old["pattern"] == *pattern
            || known.iter().any(|known| known.starts_with(&format!("self.matches('{pattern}')")))
    });
    // Bounds now apply only to the durations that CEL can compute with.
    if let Some((_, bounds)) = rule.rsplit_once("(ms|s|m|h))+$') || ") {
        let as_before = pattern.map(|pattern| format!("self.matches('{pattern}') && {bounds}"));
        return known.contains(&as_before.as_deref().unwrap_or(bounds))
            || (pattern == Some("^[1-9][0-9]{0,4}(h|d)$") && bounds == "duration(self) >= duration('1h')");
    }
    let Some(pattern) = pattern else { return false };
    if rule == "self.matches('[1-9]')" {
        return pattern.starts_with("^[1-9]");
    }
    let grammar = rule.strip_prefix("self.matches('").and_then(|rest| rest.strip_suffix("')"));
    let Some(Ok(grammar)) = grammar.map(regex::Regex::new) else { return false };
    let numbers = ["0", "1", "007", "999999999"];
    numbers.iter().all(|number| {
        ["ms", "s", "m", "h", "d"].iter().all(|unit| grammar.is_match(&format!("{number}{unit}")))
    })
}

/// Whether a validation rule holds for every old object: it is an old rule, perhaps [weakened](WEAKENED), or begins with
/// `!has(self.FIELD) ||` for a new field without a default.
fn is_compatible_rule(rule: &Value, old: &Value, new: &Value) -> bool {
    let text = rule["rule"].as_str().unwrap_or_default();
    let mut known = items(&old["x-kubernetes-validations"]).iter().filter_map(|known| known["rule"].as_str());
    if known.any(|known| known == text || weakened(known) == text) || is_implied_duration_rule(text, old) {
        return true;
    }
    let Some((field, rest)) = text.strip_prefix("!has(self.").and_then(|text| text.split_once(") ||")) else {
        return false;
    };
    let is_new = old["properties"][field].is_null() && new["properties"][field].is_object();
    // The conditional operator binds less tightly than `||`.
    is_new && new["properties"][field]["default"].is_null() && !rest.contains(" ? ")
}

/// Whether a keyword that differs between two schemas is still compatible. That of an unknown keyword is not.
fn is_compatible_change(keyword: &str, old: &Value, new: &Value) -> bool {
    let (before, after) = (&old[keyword], &new[keyword]);
    match keyword {
        "description" => true,
        "required" => is_subset(after, before),
        "enum" => after.is_null() || (before.is_array() && is_subset(before, after)),
        "maximum" | "maxLength" | "maxItems" | "maxProperties" => {
            after.is_null() || is_at_most(before, after)
        }
        "minimum" | "minLength" | "minItems" | "minProperties" => {
            after.is_null() || is_at_most(after, before)
        }
        "pattern" => after.is_null(),
        "nullable" => after.as_bool() == Some(true),
        "x-kubernetes-validations" => items(after).iter().all(|rule| is_compatible_rule(rule, old, new)),
        _ => false,
    }
}

/// Adds the incompatible changes of a schema to `found`.
fn compare_schemas(path: &str, old: &Value, new: &Value, found: &mut Vec<String>) {
    if new.is_null() {
        found.push(format!("{path}: removed"));
        return;
    }
    let mut keywords = keys(old);
    keywords.extend(keys(new));
    for keyword in keywords {
        let (before, after) = (&old[keyword], &new[keyword]);
        match keyword {
            "properties" if before.is_object() => {
                for name in keys(before) {
                    compare_schemas(&format!("{path}.{name}"), &before[name], &after[name], found);
                }
            }
            "items" | "additionalProperties" if before.is_object() => {
                compare_schemas(&format!("{path}[]"), before, after, found);
            }
            _ if before == after || is_compatible_change(keyword, old, new) => {}
            _ => found.push(format!("{path}: {keyword} was {before}, is {after}")),
        }
    }
}

fn incompatible_changes(baseline: &[Value], current: &[Value]) -> Vec<String> {
    let mut found = Vec::new();
    for old in baseline {
        let name = old["metadata"]["name"].as_str().unwrap();
        let Some(new) = current.iter().find(|new| new["metadata"]["name"] == name) else {
            found.push(format!("{name}: removed"));
            continue;
        };
        for pointer in ["/spec/scope", "/spec/names/kind"] {
            if old.pointer(pointer) != new.pointer(pointer) {
                found.push(format!("{name}: {pointer} has changed"));
            }
        }
        for before in items(&old["spec"]["versions"]) {
            let path = format!("{name}/{}", before["name"].as_str().unwrap());
            let is_served = |after: &&Value| after["name"] == before["name"] && after["served"] == true;
            let Some(after) = items(&new["spec"]["versions"]).iter().find(is_served) else {
                found.push(format!("{path}: not served"));
                continue;
            };
            if before["subresources"] != after["subresources"] {
                found.push(format!("{path}: the subresources have changed"));
            }
            let (before, after) = (&before["schema"]["openAPIV3Schema"], &after["schema"]["openAPIV3Schema"]);
            compare_schemas(&path, before, after, &mut found);
        }
    }
    found
}

#[test]
fn crds_are_compatible_with_the_last_release() {
    let baseline = parse(BASELINE);
    assert!(!baseline.is_empty());
    let found = incompatible_changes(&baseline, &parse(CURRENT));
    assert!(found.is_empty(), "objects of the last release may break:\n{}", found.join("\n"));
}

#[test]
fn incompatible_changes_of_a_crd_are_found() {
    let baseline = parse(BASELINE);
    let changes = [
        ("/metadata/name", json!("other")),
        ("/spec/scope", json!("Cluster")),
        ("/spec/versions/0/served", json!(false)),
        ("/spec/versions/0/subresources", json!({})),
        ("/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/replicas/type", json!("string")),
    ];
    for (pointer, value) in changes {
        let mut changed = baseline.clone();
        *changed[0].pointer_mut(pointer).unwrap() = value;
        assert_eq!(incompatible_changes(&baseline, &changed).len(), 1, "{pointer}");
    }
}

/// The number of incompatible changes between two schemas of the items of an array.
fn count_changes(old: &Value, new: &Value) -> usize {
    let mut found = Vec::new();
    compare_schemas("", &json!({ "items": old }), &json!({ "items": new }), &mut found);
    found.len()
}

#[test]
fn a_schema_may_widen_but_not_narrow() {
    let wide_and_narrow = [
        (json!({ "properties": { "a": {}, "b": {} } }), json!({ "properties": { "a": {} } })),
        (json!({}), json!({ "required": ["a"] })),
        (json!({ "enum": ["a", "b"] }), json!({ "enum": ["a"] })),
        (json!({}), json!({ "enum": ["a"] })),
        (json!({ "maximum": 9 }), json!({ "maximum": 8 })),
        (json!({}), json!({ "maxLength": 8 })),
        (json!({ "minItems": 1 }), json!({ "minItems": 2 })),
        (json!({}), json!({ "pattern": "^a$" })),
        (json!({ "nullable": true }), json!({})),
        (json!({}), json!({ "x-kubernetes-validations": [{ "rule": "self > 1" }] })),
    ];
    for (wide, narrow) in wide_and_narrow {
        assert_eq!(count_changes(&narrow, &wide), 0, "{narrow} to {wide}");
        assert_eq!(count_changes(&wide, &narrow), 1, "{wide} to {narrow}");
    }
}

#[test]
fn a_duration_must_not_gain_a_bound() {
    let old = json!({ "pattern": "^[0-9]{1,6}(s|m|h)$" });
    let bound = "!self.matches('^([0-9]+(ms|s|m|h))+$') || duration(self) >= duration('1h')";
    for rule in ["self.matches('[1-9]')", "self.matches('^[0-9]+s$')", bound] {
        assert_eq!(
            count_changes(&old, &json!({ "x-kubernetes-validations": [{ "rule": rule }] })),
            1,
            "{rule}"
        );
    }
}

#[test]
fn types_and_defaults_must_not_change() {
    let pairs = [
        (json!({ "type": "integer" }), json!({ "type": "string" })),
        (json!({ "default": 3 }), json!({ "default": 5 })),
        (json!({}), json!({ "default": 3 })),
        (json!({}), json!({ "x-kubernetes-list-type": "set" })),
    ];
    for (one, other) in pairs {
        assert_eq!((count_changes(&one, &other), count_changes(&other, &one)), (1, 1), "{one} and {other}");
    }
}

#[test]
fn a_new_rule_must_depend_on_a_new_field() {
    let old = json!({ "properties": { "old": {} } });
    let cases = [
        ("!has(self.added) || self.old > 1", 0),
        ("!has(self.old) || self.old > 1", 1),
        ("!has(self.defaulted) || self.old > 1", 1),
        ("!has(self.added) || self.old > 1 ? false : true", 1),
        ("has(self.added)", 1),
    ];
    for (rule, expected) in cases {
        let properties = json!({ "old": {}, "added": {}, "defaulted": { "default": 1 } });
        let new = json!({ "properties": properties, "x-kubernetes-validations": [{ "rule": rule }] });
        assert_eq!(count_changes(&old, &new), expected, "{rule}");
    }
}
