//! The end of a restore: the slots that turn the source's log into that of a new cluster.

use super::Restore;
use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::replay::slots::Replay;
use crate::restore::deletions::Deletion;
use crate::restore::sink::Sink;
use std::collections::BTreeMap;
use synod_log::backup::{DemotionPhase, Demotions, ProvenanceOperation};
use synod_log::history::Range;
use synod_log::value::{
    Checkpoint, CheckpointOperation, DemotionOperation, HistoryOperation, Operation, Value,
};
use synod_log::{Index, MemberId, SystemState};

/// The end of a restore.
#[derive(Clone, Debug)]
pub struct Completion {
    /// The source's state at the target.
    pub source: SystemState,
    /// The state after the last slot in the sink, whose recovery count the new cluster's first slot raises by one more.
    pub state: SystemState,
    /// Checkpoints that the source listed and the archive lacks.
    pub lost_checkpoints: Vec<Index>,
    /// The [expendable](HistoryOptions::expendable) files that were given up.
    pub lost_history: Vec<Range>,
    /// The source's deletions after the target, whose streams are back. Only a [`Takeover`](crate::Takeover) looks for them.
    pub undone_deletions: Vec<Deletion>,
    /// The number of streams that the restore has erased again.
    pub repeated_erasures: usize,
    /// The ledger that the new log inherits, with indexes of that log.
    pub ledger: Ledger,
}

impl<S: Sink> Restore<S> {
    /// The operations that correct the lists of checkpoints, so that no trim relies on a lost one.
    fn checkpoint_corrections(&self, replay: &Replay) -> Vec<Operation> {
        let substitutes = self.needed_substitutes(replay);
        let is_held = |checkpoint: &Checkpoint| self.checkpoints.contains(checkpoint);
        let mut corrections = Vec::new();
        for (name, listed) in replay.state.checkpoints().by_name() {
            if listed.iter().all(is_held) {
                continue;
            }
            let candidates = listed.iter().chain(substitutes.get(name));
            let checkpoints = candidates.copied().filter(is_held).collect();
            corrections.push(Operation::Checkpoint(CheckpointOperation::Replace {
                name: name.to_owned(),
                checkpoints,
            }));
        }
        corrections
    }

    /// Whether the new log must forget which of the source's files are remote, because its own archive does not have them.
    fn must_reset_tiering(&self, source: &SystemState) -> bool {
        inject!(RestoreKeepsTiering, return false);
        let has_downloaded = source.history().has_remote_files() && self.destination.is_none();
        let is_turned_off = source.history().tiering.is_enabled && !self.history.keeps_tiering;
        has_downloaded || is_turned_off
    }

    /// The slots that follow the restored ones. Every change to the source's state is a slot, so that a replay repeats it.
    fn closing_values(&self, replay: &Replay, recoveries: u32) -> Result<Vec<Value>> {
        let source = &replay.state;
        let batch = |operations: Vec<Operation>| Value::internal_batch(source.highest_ballot(), operations);
        let mut values = Vec::new();
        // The source's demotion ends first, since a demoted log rejects writes.
        if *source.demotions() != Demotions::default() || self.is_copy {
            let mut operations = vec![Operation::Demotion(DemotionOperation::Reset)];
            if self.is_copy {
                operations.push(Operation::Demotion(DemotionOperation::Resume(self.archive.cluster())));
            }
            values.push(batch(operations));
        }
        // The state must not list what the sink lacks.
        let mut corrections = self.checkpoint_corrections(replay);
        for range in &self.lost_history {
            corrections.push(HistoryOperation::Abandon(*range).into());
        }
        if self.must_reset_tiering(source) {
            corrections.push(HistoryOperation::ResetTiering.into());
        }
        if !corrections.is_empty() {
            values.push(batch(corrections));
        }
        // Before the recoveries, so that these tombstones do not pass for erasures of a new generation.
        values.extend(self.erasures.values(source)?);
        // After a switchover the new log has every entry of its source, and records that it continues that log.
        if let Some(demotion) = source.demotions().current()
            && demotion.phase == DemotionPhase::Committed
            && Some(demotion.successor) == self.new_cluster
        {
            let operation = ProvenanceOperation::Continue {
                source: self.archive.cluster(),
                successor: demotion.successor,
            };
            values.push(batch(vec![Operation::Provenance(operation)]));
        }
        // Each recovery counts one, so a higher count takes several, which leave the members as they are.
        let members = source.configurations().latest().members.iter();
        let members: BTreeMap<MemberId, String> =
            members.map(|(id, member)| (*id, member.name.clone())).collect();
        inject!(EpochFalls, recoveries = 0);
        for _ in source.recoveries()..recoveries {
            values.push(Value::Recovered { members: members.clone() });
        }
        if !self.last_operations.is_empty() {
            values.push(batch(self.last_operations.clone()));
        }
        Ok(values)
    }

    /// Ends the log in the sink, so that one more recovery exceeds the count `recoveries`, and returns the sink.
    ///
    /// # Errors
    /// If the last [`Restore::advance`] did not succeed, or the sink fails.
    pub fn complete(mut self, recoveries: u32) -> Result<(Completion, S)> {
        let replay = match self.replay.take() {
            Some(replay) if self.has_reached => replay,
            _ => return Err(Error::local("the restore has not reached its target")),
        };
        let values = self.closing_values(&replay, recoveries)?;
        let source = replay.state;
        let lost =
            source.checkpoints().states().into_iter().filter(|listed| !self.checkpoints.contains(listed));
        let lost_checkpoints: Vec<Index> = lost.map(|checkpoint| checkpoint.index).collect();
        let mut state = source.clone();
        for value in values.iter().map(Value::encode) {
            let effect = state.apply(state.applied().next(), &value).map_err(Error::local)?;
            self.sink.push(&value, &effect, &state)?;
        }
        let repeated_erasures = self.erasures.tags.len();
        if state.last_index() != source.last_index().plus(repeated_erasures as u64) {
            return Err(Error::local("the restored log has rejected an erasure of the ledger"));
        }
        Ok((
            Completion {
                source,
                state,
                lost_checkpoints,
                lost_history: self.lost_history,
                undone_deletions: self.erasures.undone,
                repeated_erasures,
                ledger: self.erasures.ledger,
            },
            self.sink,
        ))
    }
}
