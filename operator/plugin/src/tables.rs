//! Tables of at most 80 columns.

use comfy_table::{ContentArrangement, Table, presets};
use serde_json::Value;
use synod_operator::crd::{Condition, ConditionType, PaxosClusterStatus};

use super::PluginError;
use super::object::{ClusterObject, is_true};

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

/// Formats a value as text; `-` for an absent or empty one.
fn or_dash(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).filter(|text| !text.is_empty()).unwrap_or_else(|| "-".into())
}

fn describe_condition(condition: &Condition) -> String {
    format!("{}: {}", condition.reason, condition.message)
}

/// The cluster from the operator's view, and each member from its own.
pub(super) fn status(object: &ClusterObject, responses: &[Response]) -> String {
    let status = &object.status;
    let mut summary = table();
    let mut row = |name: &str, value: String| {
        summary.add_row(vec![name.to_owned(), value]);
    };
    row("Cluster", format!("{} ({})", object.name(), or_dash(status.cluster_id.as_ref())));
    if !object.is_reconciled() {
        row("Operator", "none has reconciled the current spec yet; the following may be stale".into());
    }
    let ready = object.condition(ConditionType::Ready);
    row("Ready", or_dash(ready.map(|c| if is_true(c) { "yes".into() } else { describe_condition(c) })));
    let available = object.condition(ConditionType::Available);
    row(
        "Available",
        or_dash(available.map(|c| if is_true(c) { c.message.clone() } else { describe_condition(c) })),
    );
    for kind in [ConditionType::Stalled, ConditionType::Degraded] {
        if let Some(condition) = object.condition(kind).filter(|condition| is_true(condition)) {
            row(kind.as_str(), describe_condition(condition));
        }
    }
    let wanted = or_dash(object.spec().ok().map(|spec| spec.replicas));
    let scope = if status.sites.is_some() { " at all sites" } else { "" };
    row(
        "Members",
        format!("{wanted} wanted, {} vote{scope}, {} pods ready", status.voters, status.ready_replicas),
    );
    let zone = status.members.iter().filter(|member| member.leader).find_map(|member| member.zone.as_ref());
    let zone = zone.map(|zone| format!(" in zone {zone}")).unwrap_or_default();
    row("Leader", format!("{}{zone}", or_dash(status.leader.as_ref())));
    row("Configuration", format!("version {}", or_dash(status.config_version)));
    // The operator's position is up to 30 s old.
    let active = responses.iter().flat_map(|(_, response)| response).filter(|m| m["state"] == "active");
    let indexes = active.filter_map(|member| member["last_index"].as_i64()).chain(status.last_index);
    row("Last index", or_dash(indexes.max()));
    for (name, value) in redundancy(object).into_iter().chain(succession(status)) {
        row(name, value);
    }
    if let Some(operation) = &status.operation {
        let at = operation.member.as_ref().map(|pod| format!(" of {pod}")).unwrap_or_default();
        row("Operation", format!("{:?}{at}, since {}", operation.kind, operation.started_at.0));
        row("Waits for", or_dash(Some(&operation.waiting_for)));
    } else {
        row("Operation", "none".into());
    }
    format!("{}\n{}", render_table(&summary), pods_table(responses))
}

/// Rows about the zones, the backup, tiering, and the copies that may have deleted entries.
fn redundancy(object: &ClusterObject) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    rows.extend(object.condition(ConditionType::ZoneRedundant).map(|zones| ("Zones", zones.message.clone())));
    rows.extend(object.condition(ConditionType::BackupReady).map(|backup| ("Backup", backup_state(backup))));
    if let Some(history) = &object.status.history {
        let state = match (history.tiered, history.depends_on_archive) {
            (true, _) => "tiered",
            (false, true) => "being downloaded",
            (false, false) => "not tiered yet",
        };
        let [local, remote] =
            [history.local_bytes, history.remote_bytes].map(|bytes| bytes.unsigned_abs().div_ceil(1 << 20));
        rows.push(("History", format!("{state}: {local} MiB local, {remote} MiB remote")));
    }
    let unclean = object.status.retention.iter().flat_map(|retention| &retention.unclean_copies);
    rows.extend(unclean.map(|copy| ("Not purged", copy.clone())));
    rows
}

/// Rows about the log that takes over from this one, and about the archive that a standby or a restore reads.
fn succession(status: &PaxosClusterStatus) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    if let Some(demotion) = &status.demotion {
        let text =
            format!("{:?} at index {}, for the log {}", demotion.phase, demotion.index, demotion.successor);
        rows.push(("Demotion", text));
    }
    let Some(restore) = &status.restore else { return rows };
    if status.cluster_id.is_none() {
        let (source, log) = (or_dash(Some(&restore.source)), or_dash(restore.source_cluster_id.as_ref()));
        rows.push(("Source", format!("{source} ({log})")));
        let index = or_dash(restore.progress.as_ref().map(|progress| progress.index));
        let mut position = format!("{:?}, at index {index}", restore.phase);
        position.extend(restore.lag_seconds.map(|lag| format!(", {lag} s behind the archive")));
        let silence = restore.source_silence_seconds;
        position.extend(silence.map(|age| format!("; the source has been silent for at least {age} s")));
        rows.push(("Restore", position));
    }
    rows.extend(restore.warnings.iter().map(|text| ("Warning", text.clone())));
    rows
}

/// [`succession`] as lines of text.
pub(super) fn succession_lines(status: &PaxosClusterStatus) -> String {
    succession(status).iter().map(|(name, value)| format!("{name}: {value}\n")).collect()
}

/// The condition `BackupReady` as text.
pub(super) fn backup_state(condition: &Condition) -> String {
    if is_true(condition) { "working".into() } else { describe_condition(condition) }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::example;
    use serde_json::json;

    fn cluster() -> ClusterObject {
        example(json!({
            "metadata": { "name": "demo" },
            "spec": { "replicas": 5 },
            "status": {
                "clusterId": "6f1c0b4e-0000-4000-8000-000000000000", "voters": 3, "readyReplicas": 4,
                "leader": "demo-1", "configVersion": 4, "lastIndex": 20000,
                "operation": {
                    "id": "1", "type": "Grow", "member": "demo-3", "startedAt": "2026-11-22T07:00:00Z",
                    "waitingFor": "demo-3 catches up with the log",
                },
                "conditions": [
                    { "type": "Ready", "status": "False", "reason": "Growing", "message": "demo-3 catches up with the log" },
                    { "type": "Available", "status": "True", "reason": "QuorumAvailable", "message": "3 of 3 voters are reachable" },
                ],
            },
        }))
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
        let restore = json!({
            "phase": "Following", "progress": { "index": 7, "percent": 100 }, "lagSeconds": 90, "newClusterId": "a",
            "memberId": "a1",
        });
        let lines = |status: Value| succession_lines(&serde_json::from_value(status).unwrap());
        assert!(lines(json!({ "restore": restore })).contains("at index 7, 90 s behind"));
        let demotion = json!({ "phase": "Forced", "successor": "b", "index": 9 });
        let later = json!({ "restore": restore, "clusterId": "a", "demotion": demotion });
        assert_eq!(lines(later), "Demotion: Forced at index 9, for the log b\n");
    }
}
