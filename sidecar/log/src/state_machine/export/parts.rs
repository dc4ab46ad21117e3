//! The parts of the replicated state that an export has.

use super::erased::ErasureFilter;
use crate::features::checkpoints::Checkpoints;
use crate::features::consumers::Consumers;
use crate::features::keys::IndexedKeys;
use crate::features::locks::Locks;
use crate::features::machines::Machines;
use crate::features::provenance::SpecRecord;
use crate::features::queues::Queues;
use crate::features::schedules::Schedules;
use crate::features::sessions::Sessions;
use crate::life_cycle::deletion::{Boundary, DeletionShares, Tombstones};
use crate::life_cycle::history::{Deletions, History, Manifest};
use crate::life_cycle::retention::{Ages, Overhead, Removals, Rules, Timeline};
use crate::life_cycle::{HoldLimits, LifeCycleParts};
use crate::model::checkpoint::Checkpoint;
use crate::model::entry::LogEntry;
use crate::model::timers::Timers;
use crate::state_machine::SystemState;
use crate::types::settings::Settings;
use crate::types::{Index, Slot, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use serde::{Deserialize, Serialize};

/// One line of the state. A part that an export lacks is as in a new log.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Part(pub(super) Content);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Content {
    Position(Position),
    Settings(Settings),
    Rules(Arc<Rules>),
    Ages(AgeRecords),
    Removals(Removals),
    Watermarks(Watermarks),
    Deletions(DeletionRecords),
    Sessions(Sessions),
    Keys(IndexedKeys),
    Timers(TimerRecords),
    Queues(Queues),
    Schedules(Schedules),
    Locks(Locks),
    Consumers(Consumers),
    Checkpoints(Checkpoints),
    Machines(Machines),
    HoldLimits(HoldLimits),
    SpecRecord(SpecRecord),
}

/// Where the log ends. Fencing epochs continue from `recoveries`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Position {
    pub(super) last_index: Index,
    pub(super) slot: Slot,
    pub(super) stored_bytes: u64,
    pub(super) log_time: Duration,
    pub(super) entry_time: Time,
    pub(super) recoveries: u32,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AgeRecords {
    pub(super) entries: Ages,
    pub(super) timeline: Timeline,
    pub(super) overhead: Overhead,
}

/// The fields of the [`Manifest`] that do not depend on its files.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Watermarks {
    pub(super) last_expired_by_default: Index,
    pub(super) last_changed: Index,
    pub(super) change_count: u64,
    pub(super) purged_through: Index,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeletionRecords {
    pub(super) progress: Deletions,
    pub(super) boundaries: Option<Vec<Boundary>>,
    pub(super) shares: DeletionShares,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TimerRecords {
    pub(super) due_clock: Time,
    pub(super) summary: Timers,
    pub(super) released: BTreeMap<String, Index>,
}

/// Why a log cannot be exported now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExportError {
    /// The leader's follow-up needs the entries as they were appended.
    #[error(
        "the log has not finished the erasure at index {0}, and an export never has erased data: start the log, \
         let it run for a few seconds, and export again"
    )]
    UnfinishedErasure(Index),
    /// A checkpoint may have erased data, and its application would have to replay the erased entries.
    #[error(
        "the newest checkpoint of {name:?} is from before the erasure at index {erasure}, and an export never has erased data: \
         start the log, save a new checkpoint or delete this one, and export again"
    )]
    ErasedCheckpoint {
        /// The name of the checkpoint.
        name: String,
        /// The index of the tombstone.
        erasure: Index,
    },
    /// The source lacks the bytes of a checkpoint.
    #[error(
        "the newest checkpoint of {0:?} is missing or damaged here: name the volume of another member first, or run `synod admin \
         backup flush` and export the backup"
    )]
    MissingCheckpoint(String),
}

/// A log that can be exported. Its entries pass through here, so that neither they nor its state tell anything of erased data.
#[derive(Debug)]
pub struct Export {
    state: SystemState,
    entries: ErasureFilter,
    forgotten_keys: u64,
}

impl Export {
    /// Leaves out the checkpoints that may have erased data, as a purge does, and the older ones that the source lacks. The digests
    /// of such data in sessions and machines go too. `tombstones` has at least the erasures that are not purged.
    ///
    /// # Errors
    /// If the log could not continue without one of them, or without erased entries.
    pub fn new(
        mut state: SystemState,
        tombstones: Tombstones,
        has_checkpoint: impl Fn(&Checkpoint) -> bool,
    ) -> Result<Export, ExportError> {
        let removals = &state.history().removals;
        if removals.followed.through < removals.last_erasure {
            return Err(ExportError::UnfinishedErasure(removals.last_erasure));
        }
        let names: Vec<String> = state.checkpoints.by_name().map(|(name, _)| name.into()).collect();
        for name in names {
            let erasure = state.last_erasure_for(&name);
            let is_purged = erasure <= state.history().manifest.purged_through;
            if !is_purged && state.checkpoints.usable(&name, erasure).is_empty() {
                return Err(ExportError::ErasedCheckpoint { name, erasure });
            }
            state.checkpoints.remove_before(&name, erasure);
            let present =
                Vec::from_iter(state.checkpoints.get(&name).iter().copied().filter(&has_checkpoint));
            if present.last() != state.checkpoints.get(&name).last() {
                return Err(ExportError::MissingCheckpoint(name));
            }
            state.checkpoints.retain(&name, |checkpoint| present.contains(checkpoint));
        }
        let last_erasure = state.history().removals.last_erasure;
        if last_erasure > Index(0) {
            state.sessions.forget_outcomes_through(last_erasure);
            state.machines.forget_erased_fingerprints(last_erasure);
        }
        Ok(Export { state, entries: ErasureFilter::new(tombstones, last_erasure), forgotten_keys: 0 })
    }

    /// Adds the next stored entry.
    pub fn push_entry(&mut self, index: Index, logged: LogEntry) {
        if self.entries.push(index, logged) {
            // As after a purge, a retry that says when its key was made is rejected, and not appended again.
            self.state.keys.note_dropped(index);
            self.forgotten_keys += u64::from(!self.state.is_past_deduplication(index));
        }
    }

    /// Declares that all entries were added.
    pub fn end_entries(&mut self) {
        self.entries.end();
    }

    /// The next entry as the export has it; `None` if more entries must be added first.
    pub fn pop_entry(&mut self) -> Option<(Index, LogEntry)> {
        self.entries.pop()
    }

    /// The number of idempotency keys that were left out, although the log would still have recognized their retries.
    pub fn forgotten_keys(&self) -> u64 {
        self.forgotten_keys
    }

    /// The state, which lists only the checkpoints that the export has.
    pub fn state(&self) -> &SystemState {
        &self.state
    }

    /// The lines of the state.
    pub fn into_parts(self) -> Vec<Part> {
        parts_of(self.state)
    }
}

/// The patterns name every field, so that a new one does not compile until it is exported or left out on purpose.
pub(super) fn parts_of(state: SystemState) -> Vec<Part> {
    let SystemState {
        applied: slot,
        last_index,
        stored_bytes,
        log_time,
        entry_time,
        clock,
        settings,
        recoveries,
        sessions,
        keys,
        queues,
        locks,
        schedules,
        consumers,
        checkpoints,
        life_cycle,
        machines,
        provenance,
        // The header has the key, because the entries are indexed with it.
        hasher: _,
        // The members' indexes have the same terms.
        conflicts: _,
        // These describe the members, the slots and the successors of the old log.
        configurations: _,
        leaders: _,
        chain: _,
        demotions: _,
    } = state;
    let LifeCycleParts {
        history,
        timeline,
        ages,
        overhead,
        deletion_shares,
        hold_limits,
        // These describe the slots, the archive and the copies of the old log.
        trimming: _,
        archive: _,
        copies: _,
    } = life_cycle.into_parts();
    let contents = [
        Content::Position(Position { last_index, slot, stored_bytes, log_time, entry_time, recoveries }),
        Content::Settings(settings),
        Content::Ages(AgeRecords { entries: ages, timeline, overhead }),
        Content::Sessions(sessions),
        Content::Keys(keys),
        Content::Timers(TimerRecords {
            due_clock: clock.reached(),
            summary: clock.timers(),
            released: clock.released().clone(),
        }),
        Content::Queues(queues),
        Content::Schedules(schedules),
        Content::Locks(locks),
        Content::Consumers(consumers),
        Content::Checkpoints(checkpoints),
        Content::Machines(machines),
        Content::HoldLimits(hold_limits),
        Content::SpecRecord(provenance.record().clone()),
    ];
    contents.into_iter().chain(contents_of_history(history, deletion_shares)).map(Part).collect()
}

fn contents_of_history(history: History, shares: DeletionShares) -> [Content; 4] {
    let History {
        manifest,
        rules,
        deletions,
        removals,
        purge_boundaries,
        // These describe files, of which an import writes its own.
        sealed_point: _,
        task: _,
        reports: _,
        last_task: _,
        failed: _,
        was_seal_outdated: _,
        progress: _,
        archived: _,
        tiering: _,
    } = history;
    let Manifest {
        last_expired_by_default,
        last_changed,
        change_count,
        purged_through,
        version: _,
        files: _,
        sealed_through: _,
    } = *manifest;

    [
        Content::Rules(rules),
        Content::Removals(removals),
        Content::Watermarks(Watermarks {
            last_expired_by_default,
            last_changed,
            change_count,
            purged_through,
        }),
        Content::Deletions(DeletionRecords { progress: deletions, boundaries: purge_boundaries, shares }),
    ]
}
