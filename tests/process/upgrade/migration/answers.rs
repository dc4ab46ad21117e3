//! Compares the responses of a migrated log with those that an old program has recorded.
//!
//! The shapes of some responses have changed since. So each field of an old response is looked up under its present name, also in
//! the objects into which it has moved.

use super::super::run;
use crate::common::{Member, until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// The objects that have taken over fields of their parents.
const WRAPPERS: [&str; 4] = ["queue", "config", "entry", "checkpoint"];
/// Old names of fields, with their present ones.
const RENAMED: [(&str, &str); 5] = [
    ("dead_letters", "jobs"),
    ("delayed", "retrying"),
    ("job_timeout_ms", "timeout_ms"),
    ("row_limit", "record_limit"),
    ("rows", "records"),
];
/// Fields that follow the clock, a leader's progress, or the end of the log, to which the new leader may append markers.
const VOLATILE: [&str; 7] = ["lag", "last_index", "next", "next_time", "scanned", "start_time", "through"];
/// The wording of an error, a lock's token, which must rise, and the fields of reads that a position has replaced.
const REPLACED: [&str; 5] = ["detail", "token", "restarted", "resume_token", "version"];

fn find<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object.get(name).or_else(|| WRAPPERS.iter().find_map(|wrapper| find(object.get(wrapper)?, name)))
}

fn is_empty(value: &Value) -> bool {
    value == ""
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(|fields| fields.is_empty())
}

/// Returns the number of values that are equal, or the first difference.
fn compare(actual: &Value, recorded: &Value) -> Result<usize, String> {
    match (actual, recorded) {
        (Value::Object(_), Value::Object(fields)) => fields
            .iter()
            .map(|(name, field)| compare_field(actual, name, field).map_err(|why| format!("{name}: {why}")))
            .sum(),
        // A query was the list of its items.
        (Value::Object(query), Value::Array(_)) if query.contains_key("items") => {
            compare(&query["items"], recorded)
        }
        (Value::Array(actual), Value::Array(recorded)) if actual.len() == recorded.len() => {
            actual.iter().zip(recorded).map(|(actual, recorded)| compare(actual, recorded)).sum()
        }
        _ if actual == recorded => Ok(1),
        _ => Err(format!("{actual} instead of {recorded}")),
    }
}

fn compare_field(actual: &Value, name: &str, recorded: &Value) -> Result<usize, String> {
    // The version of a table's row is still a field.
    if VOLATILE.contains(&name)
        || REPLACED.contains(&name) && !(name == "version" && actual.get(name).is_some())
    {
        return Ok(0);
    }
    let renamed = || find(actual, RENAMED.iter().find(|(old, _)| *old == name)?.1);
    match find(actual, name).or_else(renamed) {
        Some(field) => compare(field, recorded),
        None if is_empty(recorded) => Ok(0),
        None => Err(format!("it is missing in {actual}")),
    }
}

/// Asks each question of a recording, and returns their number and that of the values in their answers.
pub(super) async fn assert_same(member: &Member, recording: &Path) -> (usize, usize) {
    let text = std::fs::read_to_string(recording.join("answers.txt")).unwrap();
    let mut values = 0;
    for line in text.lines() {
        let (request, response) = line.split_once(' ').unwrap();
        let (url, recorded) = (format!("http://synod/v1/{request}"), serde_json::from_str(response).unwrap());
        // A member builds its indexes after a start.
        values += until(request, || async {
            let text = run(Command::new("curl").args(["-sS", "--unix-socket"]).arg(&member.socket).arg(&url));
            compare(&serde_json::from_str(&text).unwrap(), &recorded)
        })
        .await;
    }
    (text.lines().count(), values)
}
