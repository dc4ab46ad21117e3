//! Translates a log of 0.1.0.
//!
//! That version had entries, idempotency keys, queues, consumers and checkpoints, and removed only a prefix of the log.

mod entries;
mod queues;

pub(super) use synod_member::checkpoints;
pub(super) use synod_paxos::state_machine::Effect;
pub(super) use synod_paxos::value::{Checkpoint, Entry, LogEntry};
pub(super) use synod_paxos::{ClusterId, Index, SystemState, Time};

use super::lines::Lines;
use super::volume::Volume;
use super::{STREAMS_WARNING, Warnings, gaps_warning};
use entries::Summary;
use queues::Groups;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use synod_paxos::DurableState;
use synod_paxos::settings::Retention;

pub(super) fn quarantine(disk: &DurableState) -> Option<&String> {
    disk.fenced.as_ref()
}

pub(super) fn export(volume: Volume, lines: &mut Lines, warnings: &mut Warnings) -> anyhow::Result<()> {
    let state = &volume.state;
    let kept = volume.intact_checkpoints("default", state.checkpoints.as_slice(), warnings)?;
    let mut groups = Groups::new(state);

    lines.header(volume.cluster, state.trimming.base.index.next(), groups.hash_key)?;
    let summary = entries::write(&volume, &mut groups, lines, warnings)?;
    lines.checkpoints(&volume.dir, kept.iter())?;

    lines.part("queues", queues::translate(state, &groups, warnings))?;
    if !kept.is_empty() {
        let series =
            json!({"owner": null, "trimmed_at_start": state.trimming.base.index, "checkpoints": kept});
        lines.part("checkpoints", json!({"default": series}))?;
        warnings.push("the checkpoints have the name `default`, which a remote client must now name and be allowed to use".into());
    }
    write_position(state, lines)?;
    write_clients(state, &summary, lines, warnings)?;
    write_retention(state, lines, warnings)
}

fn write_position(state: &SystemState, lines: &mut Lines) -> anyhow::Result<()> {
    let position = json!({
        "last_index": state.last_index,
        "slot": state.applied,
        "stored_bytes": state.payload_bytes,
        "log_time": state.log_time,
        "entry_time": state.entry_time,
        "recoveries": state.recoveries,
    });
    lines.part("position", position)?;
    lines.part("settings", state.settings)?;

    // Only the snapshot points have a log time. An entry takes that of the next point, so it never looks older than it is.
    let points = state.trimming.points.iter().map(|point| (point.index, point.log_time));
    let ends = points.chain([(state.last_index, state.log_time)]);
    let buckets = Value::from_iter(
        ends.map(|(through, time)| json!({"through": through, "first": time, "last": time})),
    );
    Ok(lines.part(
        "ages",
        json!({"entries": {"buckets": buckets}, "timeline": {"points": state.trimming.points}}),
    )?)
}

fn write_clients(
    state: &SystemState,
    summary: &Summary,
    lines: &mut Lines,
    warnings: &mut Warnings,
) -> anyhow::Result<()> {
    let mut consumers = json!(state.consumers);
    consumers["registered_at"] =
        json!(BTreeMap::from_iter(state.consumers.positions.keys().map(|name| (name, state.last_index))));
    lines.part("consumers", consumers)?;

    let mut keys = json!(state.keys);
    keys["trimmed"] = json!(keys["trimmed"].as_u64().max(Some(summary.last_lost_key.0)));
    if keys["newest"]["index"].as_u64() < Some(summary.last_key.0) {
        keys["newest"] = json!({"index": summary.last_key, "time": state.log_time});
    }
    lines.part("keys", keys)?;

    // A session has only the digests of its appends, and those were computed differently.
    lines.part("sessions", json!({"last_id": state.sessions.last_id()}))?;
    if let sessions @ 1.. = state.sessions.open_session_count() {
        warnings.push(format!("{sessions} open sessions are not kept: a retry in one fails with SESSION_EXPIRED, and is not appended again"));
    }
    Ok(())
}

fn write_retention(state: &SystemState, lines: &mut Lines, warnings: &mut Warnings) -> anyhow::Result<()> {
    let trimmed = state.trimming.base.index;
    lines.part("watermarks", json!({"last_expired_by_default": trimmed, "last_changed": trimmed}))?;

    let (first_indexed, _) = state.conflicts.indexed_range();
    let has_names = first_indexed > Index(0);
    let truncated = if has_names && first_indexed <= trimmed { trimmed } else { Index(0) };
    let removals = json!({
        "has_streams": has_names,
        "has_types": has_names,
        "gaps": {"table": {"others": {"truncated_type": truncated, "truncated_stream": truncated}}},
    });
    lines.part("removals", removals)?;
    if truncated > Index(0) {
        warnings.push(gaps_warning(truncated));
    }
    if has_names && state.settings.retention != Retention::default() {
        warnings.push(STREAMS_WARNING.into());
    }
    if state.settings.retention.bytes.is_some() {
        warnings.push("the retention by bytes counted only payloads. For new entries it counts all that is stored, so it keeps fewer".into());
    }
    Ok(())
}
