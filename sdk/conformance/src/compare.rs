//! Whether a response is the one that a case wants: only what the case names is compared.
//!
//! | wanted | matches |
//! |---|---|
//! | an object | one that has these fields, and others; `{}` is anything |
//! | a list | one of the same length, item by item |
//! | `"$x"`, `"$x+1"` | anything the first time, which gives `x` its value; then only that |
//! | `{"$at_least": V}` | a number that is not lower |
//! | `{"$has": [V, ...]}` | a list that has an item for each V |
//! | `{"$contains": "text"}` | a text that has this part |
//! | `{"$other": V}` | anything but V |
//! | `null` | nothing, or a field that is missing |
//! | a number | also a text with its digits, as metadata has it |

use anyhow::{Context, bail};
use serde_json::Value;
use std::collections::BTreeMap;

/// The values that a case has named.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bindings(BTreeMap<String, Value>);

/// `$x+3-1` as `x` and 2.
fn split_expression(expression: &str) -> anyhow::Result<(&str, i64)> {
    let text = expression.trim_start_matches('$');
    let Some(at) = text.find(['+', '-']) else { return Ok((text, 0)) };
    let (name, mut rest) = text.split_at(at);
    let mut sum = 0;
    while !rest.is_empty() {
        let end = rest[1..].find(['+', '-']).map_or(rest.len(), |end| end + 1);
        let number: i64 = rest[..end].parse().with_context(|| format!("{expression} cannot be computed"))?;
        (sum, rest) = (sum + number, &rest[end..]);
    }
    Ok((name, sum))
}

fn number(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str().and_then(|text| text.parse().ok()))
}

impl Bindings {
    /// The value of `$x+1`; none if `x` has none.
    pub(crate) fn value(&self, expression: &str) -> anyhow::Result<Option<Value>> {
        let (name, more) = split_expression(expression)?;
        let Some(value) = self.0.get(name) else { return Ok(None) };
        if more == 0 {
            return Ok(Some(value.clone()));
        }
        let number = number(value).with_context(|| format!("{name} is {value}, not a number"))?;
        Ok(Some((number + more).into()))
    }

    /// Gives `x` the value with which `$x+1` is `value`.
    fn name(&mut self, expression: &str, value: &Value) -> anyhow::Result<()> {
        let (name, more) = split_expression(expression)?;
        let value = match number(value) {
            Some(number) => (number - more).into(),
            None => value.clone(),
        };
        self.0.insert(name.to_owned(), value);
        Ok(())
    }
}

/// Arguments with the values of the names in them.
pub(crate) fn substitute_names(value: &Value, names: &Bindings) -> anyhow::Result<Value> {
    Ok(match value {
        Value::String(text) if text.starts_with('$') => match names.value(text)? {
            Some(value) => value,
            None => bail!("{text} has no value yet"),
        },
        Value::Array(items) => Value::Array(
            items.iter().map(|item| substitute_names(item, names)).collect::<anyhow::Result<_>>()?,
        ),
        Value::Object(fields) => {
            let field = |(key, value): (&String, &Value)| Ok((key.clone(), substitute_names(value, names)?));
            Value::Object(fields.iter().map(field).collect::<anyhow::Result<_>>()?)
        }
        other => other.clone(),
    })
}

/// Returns a description of the first difference, if any.
pub(crate) fn first_difference(
    wanted: &Value,
    got: &Value,
    names: &mut Bindings,
    path: &str,
) -> anyhow::Result<Option<String>> {
    let at = if path.is_empty() { String::new() } else { format!("{path}: ") };
    match wanted {
        Value::String(text) if text.starts_with('$') => match names.value(text)? {
            Some(value) => first_difference(&value, got, names, path),
            None if got.is_null() => Ok(Some(format!("{at}there is no value for {text}"))),
            None => names.name(text, got).map(|()| None),
        },
        Value::Array(items) => {
            let Some(list) = got.as_array() else {
                return Ok(Some(format!("{at}{} is no list", abbreviate(got))));
            };
            if list.len() != items.len() {
                return Ok(Some(format!("{at}{} items, not {}", list.len(), items.len())));
            }
            for (number, (item, got)) in items.iter().zip(list).enumerate() {
                if let Some(difference) = first_difference(item, got, names, &format!("{path}[{number}]"))? {
                    return Ok(Some(difference));
                }
            }
            Ok(None)
        }
        Value::Object(fields) => {
            if let Some((word, value)) = fields.iter().next().filter(|(word, _)| word.starts_with('$')) {
                return match_special_form(word, value, got, names, &at);
            }
            if !got.is_object() && !fields.is_empty() {
                return Ok(Some(format!("{at}{} is no object", abbreviate(got))));
            }
            for (key, item) in fields {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                if let Some(difference) =
                    first_difference(item, got.get(key).unwrap_or(&Value::Null), names, &path)?
                {
                    return Ok(Some(difference));
                }
            }
            Ok(None)
        }
        Value::Number(_) if number(wanted).is_some() && number(wanted) == number(got) => Ok(None),
        other if other == got => Ok(None),
        other => Ok(Some(format!("{at}{}, not {}", abbreviate(got), abbreviate(other)))),
    }
}

fn match_special_form(
    word: &str,
    value: &Value,
    got: &Value,
    names: &mut Bindings,
    at: &str,
) -> anyhow::Result<Option<String>> {
    match word {
        "$at_least" => {
            let least = substitute_names(value, names)?;
            let holds = number(got).zip(number(&least)).is_some_and(|(got, least)| got >= least);
            Ok((!holds).then(|| format!("{at}{}, not at least {least}", abbreviate(got))))
        }
        "$contains" => {
            let holds = got.as_str().zip(value.as_str()).is_some_and(|(got, part)| got.contains(part));
            Ok((!holds).then(|| format!("{at}{}, without {value}", abbreviate(got))))
        }
        "$other" => {
            let same = first_difference(value, got, &mut names.clone(), "")?.is_none();
            Ok(same.then(|| format!("{at}{} again", abbreviate(got))))
        }
        "$has" => {
            let list = got.as_array().cloned().unwrap_or_default();
            for item in value.as_array().context("`$has` is a list")? {
                let mut found = false;
                for got in &list {
                    let mut tried = names.clone();
                    if first_difference(item, got, &mut tried, "")?.is_none() {
                        (*names, found) = (tried, true);
                        break;
                    }
                }
                if !found {
                    return Ok(Some(format!("{at}there is no {}", abbreviate(item))));
                }
            }
            Ok(None)
        }
        other => anyhow::bail!("{other} is no comparison"),
    }
}

/// Formats a value, shortened to fit one line.
pub(crate) fn abbreviate(value: &Value) -> String {
    const MAX_CHARS: usize = 300;
    let text = value.to_string();
    if text.len() <= MAX_CHARS {
        return text;
    }
    let begin: String = text.chars().take(MAX_CHARS).collect();
    format!("{begin}... ({} bytes)", text.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(wanted: Value, got: Value, names: &mut Bindings) -> Option<String> {
        first_difference(&wanted, &got, names, "").expect("the comparison is well formed")
    }

    #[test]
    fn a_name_has_its_first_value() {
        let mut names = Bindings::default();
        assert_eq!(check(json!({"index": "$a+1"}), json!({"index": 8, "more": 1}), &mut names), None);
        assert_eq!(check(json!("$a"), json!(7), &mut names), None);
        assert_eq!(check(json!("$a"), json!("7"), &mut names), None);
        assert_eq!(check(json!("$a+10-2"), json!(15), &mut names), None);
        assert_eq!(check(json!(["$a+2"]), json!([8]), &mut names).as_deref(), Some("[0]: 8, not 9"));
    }

    #[test]
    fn mismatches_are_reported() {
        let mut names = Bindings::default();
        let mut is_wrong = |wanted, got| check(wanted, got, &mut names).is_some();
        assert!(is_wrong(json!({"a": 1}), json!({})));
        assert!(is_wrong(json!({"a": null}), json!({"a": 1})));
        assert!(is_wrong(json!([1]), json!([1, 2])));
        assert!(is_wrong(json!({"$has": [{"a": 1}]}), json!([{"a": 2}])));
        assert!(is_wrong(json!({"$at_least": 3}), json!(2)));
        assert!(is_wrong(json!({"$other": 3}), json!(3)));
        assert!(is_wrong(json!("$b"), Value::Null));
        assert!(!is_wrong(json!({"$has": [{"a": 1}]}), json!([{"a": 2}, {"a": 1, "b": 2}])));
        assert!(!is_wrong(json!({"a": null}), json!({})));
    }
}
