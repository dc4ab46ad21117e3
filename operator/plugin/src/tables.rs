//! Tables of at most 80 columns.

use comfy_table::{ContentArrangement, Table, presets};
use serde_json::Value;

use super::PluginError;

const WIDTH: u16 = 80;

/// A pod's name and its response.
pub(super) type Response = (String, Result<Value, PluginError>);

pub(super) fn table() -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic).set_width(WIDTH);
    table
}

/// A table that splits no cell, so that ids can be copied; wide if names are long.
pub(super) fn unwrapped_table() -> Table {
    let mut table = table();
    table.set_content_arrangement(ContentArrangement::Disabled);
    table
}

pub(super) fn render_table(table: &Table) -> String {
    format!("{}\n", table.trim_fmt())
}

/// Formats a scalar as text; `-` for an empty one.
fn format_scalar(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) if text.is_empty() => "-".into(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn yes_or_no(value: &Value) -> &'static str {
    match value.as_bool() {
        Some(true) => "yes",
        Some(false) => "no",
        None => "-",
    }
}

/// Whether no operator has reconciled the current spec of a PaxosCluster.
pub(super) fn is_unreconciled(object: &Value) -> bool {
    object["status"]["observedGeneration"] != object["metadata"]["generation"]
}

/// The cluster from the operator's view, and each member from its own.
pub(super) fn status(object: &Value, responses: &[Response]) -> String {
    let (spec, status) = (&object["spec"], &object["status"]);
    let mut summary = table();
    let mut row = |name: &str, value: String| {
        summary.add_row(vec![name.to_owned(), value]);
    };
    row(
        "Cluster",
        format!("{} ({})", format_scalar(&object["metadata"]["name"]), format_scalar(&status["clusterId"])),
    );
    if is_unreconciled(object) {
        row("Operator", "none has reconciled the current spec yet; the following may be stale".into());
    }
    let [ready, available, stalled, degraded] =
        ["Ready", "Available", "Stalled", "Degraded"].map(|kind| condition(status, kind));
    let is = |c: &Option<&Value>| c.is_some_and(|c| c["status"] == "True");
    let describe = |c: &Option<&Value>| {
        c.map_or_else(
            || "-".into(),
            |c| format!("{}: {}", format_scalar(&c["reason"]), format_scalar(&c["message"])),
        )
    };
    row("Ready", if is(&ready) { "yes".into() } else { describe(&ready) });
    row(
        "Available",
        if is(&available) {
            format_scalar(&available.unwrap_or(&Value::Null)["message"])
        } else {
            describe(&available)
        },
    );
    for (name, condition) in [("Stalled", stalled), ("Degraded", degraded)] {
        if is(&condition) {
            row(name, describe(&condition));
        }
    }
    row(
        "Members",
        format!(
            "{} wanted, {} vote, {} pods ready",
            format_scalar(&spec["replicas"]),
            format_scalar(&status["voters"]),
            format_scalar(&status["readyReplicas"])
        ),
    );
    let members = status["members"].as_array().into_iter().flatten();
    let zone = members.filter(|m| m["leader"] == true).find_map(|m| m["zone"].as_str());
    let zone = zone.map(|zone| format!(" in zone {zone}")).unwrap_or_default();
    row("Leader", format!("{}{zone}", format_scalar(&status["leader"])));
    row("Configuration", format!("version {}", format_scalar(&status["configVersion"])));
    // The operator's position is up to 30 s old.
    let active = responses.iter().flat_map(|(_, response)| response).filter(|m| m["state"] == "active");
    let indexes = active.map(|member| &member["last_index"]).chain([&status["lastIndex"]]);
    row("Last index", format_scalar(&indexes.filter_map(Value::as_u64).max().into()));
    redundancy(status).chain(succession(status)).for_each(|(name, value)| row(name, value));
    let operation = &status["operation"];
    if operation.is_object() {
        let at = operation["member"].as_str().map(|pod| format!(" of {pod}")).unwrap_or_default();
        row(
            "Operation",
            format!(
                "{}{at}, since {}",
                format_scalar(&operation["type"]),
                format_scalar(&operation["startedAt"])
            ),
        );
        row("Waits for", format_scalar(&operation["waitingFor"]));
    } else {
        row("Operation", "none".into());
    }
    format!("{}\n{}", render_table(&summary), pods_table(responses))
}

/// Rows about the zones, the backup, tiering, and the copies that may have deleted entries.
fn redundancy(status: &Value) -> impl Iterator<Item = (&'static str, String)> {
    let zones = condition(status, "ZoneRedundant").map(|zones| ("Zones", format_scalar(&zones["message"])));
    let backup = condition(status, "BackupReady").map(|backup| ("Backup", backup_state(backup)));
    let history = status.get("history").map(|history| {
        let state = match (history["tiered"] == true, history["dependsOnArchive"] == true) {
            (true, _) => "tiered",
            (false, true) => "being downloaded",
            (false, false) => "not tiered yet",
        };
        let [local, remote] =
            ["localBytes", "remoteBytes"].map(|key| history[key].as_u64().unwrap_or(0).div_ceil(1 << 20));
        ("History", format!("{state}: {local} MiB local, {remote} MiB remote"))
    });
    let unclean = status["retention"]["uncleanCopies"].as_array().into_iter().flatten();
    [zones, backup, history]
        .into_iter()
        .flatten()
        .chain(unclean.map(|copy| ("Not purged", format_scalar(copy))))
}

/// Rows about the log that takes over from this one, and about the archive that a standby or a restore reads.
fn succession(status: &Value) -> Vec<(&'static str, String)> {
    let (demotion, restore, mut rows) = (&status["demotion"], &status["restore"], Vec::new());
    if demotion.is_object() {
        let [phase, successor, index] =
            ["phase", "successor", "index"].map(|key| format_scalar(&demotion[key]));
        rows.push(("Demotion", format!("{phase} at index {index}, for the log {successor}")));
    }
    if restore.is_object() && status["clusterId"].is_null() {
        let [source, log, phase] =
            ["source", "sourceClusterId", "phase"].map(|key| format_scalar(&restore[key]));
        rows.push(("Source", format!("{source} ({log})")));
        let mut position = format!("{phase}, at index {}", format_scalar(&restore["progress"]["index"]));
        position.extend(restore["lagSeconds"].as_u64().map(|lag| format!(", {lag} s behind the archive")));
        position.extend(
            restore["sourceSilenceSeconds"]
                .as_u64()
                .map(|age| format!("; the source has been silent for at least {age} s")),
        );
        rows.push(("Restore", position));
    }
    rows.extend(
        restore["warnings"].as_array().into_iter().flatten().map(|text| ("Warning", format_scalar(text))),
    );
    rows
}

/// [`succession`] as lines of text.
pub(super) fn succession_lines(status: &Value) -> String {
    succession(status).iter().map(|(name, value)| format!("{name}: {value}\n")).collect()
}

/// The condition `BackupReady` as text.
pub(super) fn backup_state(condition: &Value) -> String {
    let text = |key: &str| condition[key].as_str().unwrap_or_default();
    if text("status") == "True" {
        "working".into()
    } else {
        format!("{}: {}", text("reason"), text("message"))
    }
}

/// A row for each pod, and below them why a member is not ready.
fn pods_table(responses: &[Response]) -> String {
    let mut pods = unwrapped_table();
    pods.set_header(vec!["POD", "MEMBER", "STATE", "ROLE", "READY", "STARTS", "INDEX"]);
    for (pod, response) in responses {
        match response {
            Ok(m) => pods.add_row(vec![
                pod.clone(),
                format_scalar(&m["member"]),
                format_scalar(&m["state"]),
                format_scalar(&m["role"]),
                yes_or_no(&m["ready"]).into(),
                format_scalar(&m["incarnation"]),
                format_scalar(&m["last_index"]),
            ]),
            Err(_) => pods.add_row(vec![pod.as_str(), "-", "no answer", "-", "no", "-", "-"]),
        };
    }
    let mut text = render_table(&pods);
    for (pod, response) in responses {
        match response {
            Err(why) => text.push_str(&format!("{pod}: {why}\n")),
            Ok(m) if m["ready"] == false => {
                text.push_str(&format!("{pod}: {}\n", format_scalar(&m["reason"])))
            }
            Ok(_) => {}
        }
    }
    text
}

pub(super) fn condition<'a>(status: &'a Value, kind: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|c| c["type"] == kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn cluster() -> Value {
        json!({
            "metadata": { "name": "demo" },
            "spec": { "replicas": 5 },
            "status": {
                "clusterId": "6f1c0b4e-0000-4000-8000-000000000000", "voters": 3, "readyReplicas": 4,
                "leader": "demo-1", "configVersion": 4, "lastIndex": 20000,
                "operation": {
                    "type": "Grow", "member": "demo-3", "startedAt": "2026-11-22T07:00:00Z",
                    "waitingFor": "demo-3 catches up with the log",
                },
                "conditions": [
                    { "type": "Ready", "status": "False", "reason": "Growing", "message": "demo-3 catches up with the log" },
                    { "type": "Available", "status": "True", "reason": "QuorumAvailable", "message": "3 of 3 voters are reachable" },
                ],
            },
        })
    }

    #[test]
    fn status_says_what_the_operator_waits_for_and_fits_the_terminal() {
        let member = json!({
            "member": "00000000000000a1", "state": "active", "role": "leader", "ready": true,
            "incarnation": 1, "last_index": 1_234_567,
        });
        let responses = vec![
            ("payments-1".to_owned(), Ok(member)),
            ("demo-2".to_owned(), Err(PluginError::Kubectl("gone".into()))),
        ];
        let text = status(&cluster(), &responses);
        assert!(text.contains("demo-3 catches up with the log"), "{text}");
        assert!(text.contains(" 00000000000000a1 "), "an id cannot be copied: {text}");
        assert!(text.lines().any(|line| line.contains("Last index") && line.ends_with(" 1234567")), "{text}");
        assert!(text.contains("no answer") && text.contains("demo-2: gone"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }

    #[test]
    fn lag_is_shown_until_the_standby_has_a_log() {
        let restore = json!({ "phase": "Following", "progress": { "index": 7 }, "lagSeconds": 90 });
        assert!(succession_lines(&json!({ "restore": restore })).contains("at index 7, 90 s behind"));
        let demotion = json!({ "phase": "Forced", "successor": "b", "index": 9 });
        let later = json!({ "restore": restore, "clusterId": "a", "demotion": demotion });
        assert_eq!(succession_lines(&later), "Demotion: Forced at index 9, for the log b\n");
    }
}
