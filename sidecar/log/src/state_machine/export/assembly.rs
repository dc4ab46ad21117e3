//! Builds the state of an imported log from its parts.
//!
//! An import has no slots to replay, so it puts every entry into a history file, and makes the state look as if the old log had just
//! been sealed and trimmed to its end. The new files count as never examined, so the new log applies its retention to them.

use super::parts::{AgeRecords, Content, DeletionRecords, Part, Position, TimerRecords, Watermarks};
use crate::features::membership::Genesis;
use crate::features::provenance::Provenance;
use crate::features::timers::DueClock;
use crate::life_cycle::history::HistoryFile;
use crate::life_cycle::{LifeCycle, LifeCycleParts};
use crate::model::conflicts::ConflictWindow;
use crate::model::encoding::DecodeError;
use crate::model::terms::TermHasher;
use crate::model::violation::Violation;
use crate::state_machine::SystemState;
use crate::types::{Ballot, Index};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::{Discriminant, discriminant};

/// Why the parts give no state.
#[derive(Debug, thiserror::Error)]
pub enum AssemblyError {
    /// The export has a part twice.
    #[error("an earlier line has the same part of the state")]
    RepeatedPart,
    /// The entries go further than the state.
    #[error("the file has entry {found}, but its `position` ends the log at index {last}")]
    BeyondEnd {
        /// The index of the last entry.
        found: Index,
        /// The last index of the state.
        last: Index,
    },
    /// An entry is missing, although the state does not say that it was removed.
    #[error("the file lacks entry {0}, which the log had not removed")]
    MissingEntry(Index),
    /// The state is beyond its bounds.
    #[error("the state is invalid: {0}")]
    Bounds(DecodeError),
    /// The parts contradict each other.
    #[error(transparent)]
    Violation(Violation),
}

/// The entries of an import.
#[derive(Debug, Default)]
pub struct SealedEntries {
    /// Their files, ascending and without a version.
    pub files: Vec<HistoryFile>,
    /// The highest index before the last entry that has none; 0 if there is no such gap.
    pub last_gap: Index,
}

/// The parts that have been read so far.
#[derive(Debug)]
pub struct Assembly {
    state: SystemState,
    /// The life cycle of `state`, until all its parts are there.
    life_cycle: LifeCycleParts,
    added: Vec<Discriminant<Content>>,
}

impl Assembly {
    /// Begins with the state of a new log.
    pub fn new(genesis: &Genesis, hasher: TermHasher) -> Assembly {
        Assembly {
            state: SystemState { hasher, ..SystemState::new(genesis) },
            life_cycle: LifeCycleParts::default(),
            added: Vec::new(),
        }
    }

    /// Adds a part.
    ///
    /// # Errors
    /// If it was added before.
    pub fn add(&mut self, Part(content): Part) -> Result<(), AssemblyError> {
        if self.added.contains(&discriminant(&content)) {
            return Err(AssemblyError::RepeatedPart);
        }
        self.added.push(discriminant(&content));
        let (state, life_cycle) = (&mut self.state, &mut self.life_cycle);
        match content {
            Content::Position(Position {
                last_index,
                slot,
                stored_bytes,
                log_time,
                entry_time,
                recoveries,
            }) => {
                (state.last_index, state.applied, state.stored_bytes) = (last_index, slot, stored_bytes);
                (state.log_time, state.entry_time, state.recoveries) = (log_time, entry_time, recoveries);
            }
            Content::Settings(settings) => state.settings = settings,
            Content::Rules(rules) => life_cycle.history.rules = rules,
            Content::Ages(AgeRecords { entries, timeline, overhead }) => {
                (life_cycle.ages, life_cycle.timeline, life_cycle.overhead) = (entries, timeline, overhead);
            }
            Content::Removals(removals) => life_cycle.history.removals = removals,
            Content::Watermarks(Watermarks {
                last_expired_by_default,
                last_changed,
                change_count,
                purged_through,
            }) => {
                let manifest = Arc::make_mut(&mut life_cycle.history.manifest);
                (manifest.last_expired_by_default, manifest.last_changed) =
                    (last_expired_by_default, last_changed);
                (manifest.change_count, manifest.purged_through) = (change_count, purged_through);
            }
            Content::Deletions(DeletionRecords { progress, boundaries, shares }) => {
                (life_cycle.history.deletions, life_cycle.history.purge_boundaries) = (progress, boundaries);
                life_cycle.deletion_shares = shares;
            }
            Content::Sessions(sessions) => state.sessions = sessions,
            Content::Keys(keys) => state.keys = keys,
            Content::Timers(TimerRecords { due_clock, summary, released }) => {
                state.clock = DueClock::new(due_clock, summary, released);
            }
            Content::Queues(queues) => state.queues = queues,
            Content::Schedules(schedules) => state.schedules = schedules,
            Content::Locks(locks) => state.locks = locks,
            Content::Consumers(consumers) => state.consumers = consumers,
            Content::Checkpoints(checkpoints) => state.checkpoints = checkpoints,
            Content::Machines(machines) => state.machines = machines,
            Content::HoldLimits(limits) => life_cycle.hold_limits = limits,
            Content::SpecRecord(record) => state.provenance = Provenance::imported(record),
        }
        Ok(())
    }

    /// Returns the state at a snapshot point to which the log is sealed and trimmed.
    ///
    /// # Errors
    /// If the state violates an invariant, or does not fit the entries.
    pub fn finish(self, entries: SealedEntries) -> Result<SystemState, AssemblyError> {
        let mut state = SystemState { life_cycle: LifeCycle::from_parts(self.life_cycle), ..self.state };
        check_complete(&state, &entries)?;
        state.conflicts = ConflictWindow::after(state.last_index);
        state.applied = state.applied.next();
        // Without a leadership, the first leader of a log without entries would replace the key of its hashes.
        let member = state.configurations.latest().members.keys().next().copied();
        state
            .leaders
            .start(state.applied, Ballot { round: 1, member: member.unwrap_or(Ballot::ZERO.member) });
        // The decoder checks the bounds on which the code below relies, and builds the derived indexes.
        let mut state = SystemState::decode(state.encode()).map_err(AssemblyError::Bounds)?;

        let point = state.end_point();
        state.life_cycle.list_imported_files(entries.files, point);
        state.check_invariants().map_err(AssemblyError::Violation)?;

        state.life_cycle.finish_import(point);
        state.keys.note_snapshot_point();
        state.keys.note_trim(point.index);
        Ok(state)
    }
}

/// Readers trust the log to have every entry after the last one that was changed.
fn check_complete(state: &SystemState, entries: &SealedEntries) -> Result<(), AssemblyError> {
    let found = entries.files.last().map_or(Index(0), |file| file.through);
    if found > state.last_index {
        return Err(AssemblyError::BeyondEnd { found, last: state.last_index });
    }
    let missing = if found < state.last_index { state.last_index } else { entries.last_gap };
    if missing > state.history().manifest.last_changed {
        return Err(AssemblyError::MissingEntry(missing));
    }
    Ok(())
}
