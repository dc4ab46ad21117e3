//! Translates a log of 0.3.0, or one that 0.3.0 has converted from 0.2.0.
//!
//! The patch makes the types of the state serializable under today's names. So these modules only deal with what has changed its
//! meaning, or was added since.

mod entries;
mod erased;
mod retention;
mod terms;

pub(super) use synod_log::state_machine::Effect;
pub(super) use synod_log::value::{Checkpoint, Entry, LogEntry};
pub(super) use synod_log::{ClusterId, Index, SystemState, Time};
pub(super) use synod_member::maintenance::checkpoints;

use super::Warnings;
use super::lines::Lines;
use super::volume::Volume;
use anyhow::{Context, ensure};
use entries::Summary;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use synod_log::Ballot;
use synod_log::query::{TermHasher, TermKey};
use synod_paxos::DurableState;
use terms::Terms;

pub(super) fn quarantine(disk: &DurableState) -> Option<&String> {
    disk.quarantined.as_ref()
}

pub(super) fn export(mut volume: Volume, lines: &mut Lines, warnings: &mut Warnings) -> anyhow::Result<()> {
    ensure!(!volume.offline.is_v0_2()?, "version 0.2.0 has written this volume: name that version");
    let key = match volume.state.hasher() {
        TermHasher::Keyed(key) => key,
        TermHasher::Unkeyed => TermKey(uuid::Uuid::new_v4().into_bytes()),
    };
    finish_conversion(&mut volume.state, key)?;
    let state = &volume.state;
    state.check_invariants()?;
    let erasures = entries::find_erasures(&volume)?;
    let mut kept = BTreeMap::new();
    for (name, listed) in state.checkpoints().by_name() {
        let clean = erased::clean_checkpoints(state, &erasures, name, listed, warnings)?;
        kept.insert(name, volume.intact_checkpoints(name, clean, warnings)?);
    }
    let mut queues = queues(state);
    let mut terms = Terms::new(state, key, &mut queues);

    lines.header(volume.cluster, state.history().manifest.empty_through().next(), key.0)?;
    let summary = entries::write(&volume, erasures, &mut terms, lines, warnings)?;
    lines.checkpoints(&volume.dir, kept.values().flatten())?;

    terms.rename_groups(&mut queues);
    lines.part("queues", queues)?;
    let mut series = json!(state.checkpoints());
    for (name, intact) in kept {
        series[name]["checkpoints"] = json!(intact);
    }
    lines.part("checkpoints", series)?;
    write_other_parts(state, &summary, lines)?;
    retention::write(state, &summary, &terms, lines, warnings)?;
    warn_of_surroundings(state, warnings);
    Ok(())
}

/// The state of a converted log takes the form of 0.3.0 when its first leader starts. That happens here, and only in memory.
fn finish_conversion(state: &mut SystemState, key: TermKey) -> anyhow::Result<()> {
    if state.overhead().is_none() {
        let start = state.leader_start(Ballot { round: u64::MAX, ..Ballot::ZERO }, Some(key));
        state.apply_decoded(state.applied().next(), &start.encode(), start);
    }
    state.overhead().map(drop).context("the state of version 0.2.0 cannot be converted")
}

fn queues(state: &SystemState) -> Value {
    let mut queues = json!(state.queues());
    for (name, queue) in state.queues().all() {
        // Today a queue knows its last acknowledged job, so that a new queue does not repeat it. No such job is beyond the cursor.
        let passed = queue.scanned.index.max(queue.scanned.timer.index);
        queues["by_name"][name]["last_acknowledged"] =
            json!(if queue.acknowledged > 0 { passed } else { Index(0) });
    }
    queues
}

fn write_other_parts(state: &SystemState, summary: &Summary, lines: &mut Lines) -> anyhow::Result<()> {
    let position = json!({
        "last_index": state.last_index(),
        "slot": state.applied(),
        "stored_bytes": state.stored_bytes(),
        "log_time": state.log_time(),
        "entry_time": state.entry_time(),
        "recoveries": state.recoveries(),
    });
    lines.part("position", position)?;
    lines.part("settings", state.settings())?;
    lines.part("sessions", erased::sessions(state))?;
    lines.part("locks", state.locks())?;
    lines.part("hold_limits", state.hold_limits())?;
    lines.part("spec_record", &state.provenance().record)?;
    let timers = json!({"due_clock": state.due_clock(), "summary": state.timers(), "released": state.released_timers()});
    lines.part("timers", timers)?;

    // A retry of a key that is not kept must fail as one of an expired key does.
    let mut keys = json!(state.keys());
    keys["trimmed"] = json!(number(&keys["trimmed"]).max(summary.last_lost_key.0));
    lines.part("keys", keys)?;

    let mut schedules = json!(state.schedules());
    for (name, schedule) in state.schedules().all() {
        schedules["by_name"][name]["config"]["entry"] =
            json!(entries::line_of_schedule(&schedule.config.entry));
    }
    lines.part("schedules", schedules)?;

    // A deletion hid its entries from every consumer. Today it does so only if it precedes the consumer's registration.
    let mut consumers = json!(state.consumers());
    let registered_at = state.consumers().positions.keys().map(|name| (name, state.last_index()));
    consumers["registered_at"] = json!(BTreeMap::from_iter(registered_at));
    Ok(lines.part("consumers", consumers)?)
}

/// What belongs to the old log's place, and not to its content.
fn warn_of_surroundings(state: &SystemState, warnings: &mut Warnings) {
    if state.history().tiering.is_enabled {
        warnings.push(
            "tiering is off in the new log, so all history must fit its volumes until you enable it again"
                .into(),
        );
    }
    if state.is_demoted() {
        warnings.push("the old log was demoted, but the new one accepts writes: make sure that you have migrated its successor".into());
    }
    if state.history().deletions.last > Index(0) {
        warnings.push(
            "the new log does not know the volumes, archives and standbys of the old one, which may have deleted and erased \
             entries: delete them yourself"
                .into(),
        );
    }
}

/// A number of the serialized state.
fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}
