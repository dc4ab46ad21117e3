//! Expands the shorthand of the cases.
//!
//! | in a case | becomes |
//! |---|---|
//! | `{"$text": 5}` | the text `xxxxx` |
//! | `{"$times": 3, "of": V}` in a list | V three times, with `{i}` in its texts as 0, 1 and 2 |
//! | `{"$fields": 2, "name": "h{f}", "of": V}` | an object with the fields `h0` and `h1`, each V |
//! | `{n}` in a text | the number of a repeated call, from 0 |
//! | `"$x"`, `"$x+1"`, `"$x-1"` | a value that a response gave, or a number computed with it |

use anyhow::Context;
use serde_json::{Map, Value};

/// A value with its lists and long texts written out, and `{n}` as `number`.
pub(crate) fn expand_shorthand(value: &Value, number: u64) -> anyhow::Result<Value> {
    replace_placeholder(value, "{n}", number)
}

fn replace_placeholder(value: &Value, placeholder: &str, number: u64) -> anyhow::Result<Value> {
    Ok(match value {
        Value::String(text) if text.contains(placeholder) => {
            Value::String(text.replace(placeholder, &number.to_string()))
        }
        Value::Array(items) => {
            let mut list = Vec::new();
            for item in items {
                match item.get("$times") {
                    Some(times) => {
                        let times = times.as_u64().context("`$times` is a number")?;
                        let one = replace_placeholder(
                            item.get("of").context("`$times` needs `of`")?,
                            placeholder,
                            number,
                        )?;
                        for number in 0..times {
                            list.push(replace_placeholder(&one, "{i}", number)?);
                        }
                    }
                    None => list.push(replace_placeholder(item, placeholder, number)?),
                }
            }
            Value::Array(list)
        }
        Value::Object(fields) if fields.contains_key("$fields") => {
            let count = value["$fields"].as_u64().context("`$fields` is a number")?;
            let name = value["name"].as_str().context("`$fields` needs a `name`")?;
            (0..count).map(|field| (name.replace("{f}", &field.to_string()), value["of"].clone())).collect()
        }
        Value::Object(fields) => match fields.get("$text") {
            Some(length) => {
                let length = length.as_u64().context("`$text` is a number")?;
                Value::String("x".repeat(usize::try_from(length)?))
            }
            None => {
                let field = |(key, value): (&String, &Value)| {
                    Ok((
                        key.replace(placeholder, &number.to_string()),
                        replace_placeholder(value, placeholder, number)?,
                    ))
                };
                Value::Object(fields.iter().map(field).collect::<anyhow::Result<Map<_, _>>>()?)
            }
        },
        other => other.clone(),
    })
}
