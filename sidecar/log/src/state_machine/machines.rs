//! Where machines meet checkpoints and the life cycle.

use super::SystemState;
use super::errors::ApplyError;
use super::outcome::{Reply, respond};
use crate::features::checkpoints::{CheckpointOperation, Checkpoints};
use crate::features::machines::{
    CheckpointList, Discard, Log, MachineAction, MachineOperation, RemovalRecord, Ticket,
};
use crate::life_cycle::history::History;
use crate::model::checkpoint::Checkpoint;
use crate::model::footprint::Footprint;
use crate::model::grants::Share;
use crate::types::settings::Settings;
use crate::types::{Digest, Index};
use alloc::string::String;
use alloc::vec::Vec;

impl SystemState {
    pub(super) fn change_machine(
        &mut self,
        operation: MachineOperation,
        share: Option<Share>,
    ) -> Result<Reply, ApplyError> {
        let MachineOperation { name, action } = operation;
        if let MachineAction::Save { checkpoint, ticket, fingerprint } = action {
            return self.save_checkpoint(name, checkpoint, Some((ticket, fingerprint)), share);
        }
        let log = Log {
            context: self.context(share),
            history: self.life_cycle.history(),
            conflicts: &self.conflicts,
            hasher: self.hasher,
            checkpoints: self.checkpoints.get(&name),
        };
        let wrong = self.machines.apply(&name, action, &log)?;
        self.discard_checkpoints(&name, &wrong);
        Ok(Reply::Done)
    }

    pub(super) fn change_checkpoints(
        &mut self,
        operation: CheckpointOperation,
        share: Option<Share>,
    ) -> Result<Reply, ApplyError> {
        match operation {
            CheckpointOperation::Save { name, checkpoint } => {
                return self.save_checkpoint(name, checkpoint, None, share);
            }
            CheckpointOperation::Delete { ref name } => self.machines.remove(name),
            CheckpointOperation::Prune { .. } | CheckpointOperation::Replace { .. } => {}
        }
        respond(self.checkpoints.apply(operation, &self.context(share)))
    }

    /// Fails if a save at `index` is certain to be rejected, so that no member need store its bytes.
    pub(super) fn check_machine_save(
        &self,
        name: &str,
        index: Index,
        ticket: Option<&Ticket>,
    ) -> Result<(), ApplyError> {
        Ok(self.machines.check_save(name, index, ticket, !self.checkpoints.get(name).is_empty())?)
    }

    fn save_checkpoint(
        &mut self,
        name: String,
        checkpoint: Checkpoint,
        source: Option<(Ticket, Option<Digest>)>,
        share: Option<Share>,
    ) -> Result<Reply, ApplyError> {
        self.check_machine_save(&name, checkpoint.index, source.as_ref().map(|(ticket, _)| ticket))?;
        let save = CheckpointOperation::Save { name: name.clone(), checkpoint };
        let reply = self.checkpoints.apply(save, &self.context(share))?;
        let source = source.map(|(ticket, fingerprint)| (ticket.author, fingerprint, self.entry_time));
        if let Some(kept) =
            self.machines.note_save(&name, checkpoint.index, source, self.checkpoints.get(&name))
        {
            self.checkpoints.retain(&name, |listed| kept.contains(&listed.index));
            // A point that was added during the upload found the machine busy, and an idle log adds no other.
            if let Some(point) = self.trimming().points.last() {
                self.extend_idle_checkpoints(point.index);
            }
        }
        Ok(reply.into())
    }

    /// Removes the checkpoints of a replica that has diverged, unless no replica could start without them.
    fn discard_checkpoints(&mut self, name: &str, wrong: &Discard) {
        if wrong.is_empty() {
            return;
        }
        let manifest = &self.history().manifest;
        let usable = self.checkpoints.usable(name, manifest.last_changed.max(manifest.min_reader_position()));
        if usable.iter().any(|checkpoint| !wrong.contains(&checkpoint.index)) {
            self.checkpoints.retain(name, |checkpoint| !wrong.contains(&checkpoint.index));
        }
    }

    /// Lets the newest checkpoint of each machine that has had no input since stand for the end of the log, if it ends before `needed`.
    /// That happens only when a trim or a purge needs it, because every change of the list wakes the members' workers.
    pub(crate) fn extend_idle_checkpoints(&mut self, needed: Index) {
        for machine in self.machines.all() {
            let name = machine.name();
            let Some(newest) = self.checkpoints.get(name).last().map(|newest| newest.index) else { continue };
            let valid_through = self.checkpoints.valid_through(name, newest);
            if valid_through < needed && machine.is_idle_after(valid_through, self.last_index) {
                self.checkpoints.extend_newest(name, self.last_index);
            }
        }
    }

    /// Removes the checkpoints that may have what the erasures up to `purged` have erased.
    pub(crate) fn remove_erased_checkpoints(&mut self, purged: Index) {
        if self.settings.format_level < Settings::MACHINES_LEVEL {
            return;
        }
        let names: Vec<String> = self.checkpoints.by_name().map(|(name, _)| name.into()).collect();
        for name in &names {
            self.checkpoints.remove_before(name, self.last_erasure_for(name).min(purged));
        }
    }

    /// The last erasure that can concern the checkpoints of this name; 0 if there is none.
    pub(crate) fn last_erasure_for(&self, name: &str) -> Index {
        let last_erasure = self.history().removals.last_erasure;
        self.machines.get(name).map_or(last_erasure, |machine| machine.last_erasure(last_erasure))
    }
}

impl RemovalRecord for History {
    fn last_changed(&self) -> Index {
        self.manifest.last_changed
    }

    fn min_reader_position(&self) -> Index {
        self.manifest.min_reader_position()
    }

    fn changed_match(&self, names: &Footprint) -> Index {
        History::changed_match(self, names)
    }

    fn missing_match(&self, names: &Footprint) -> Index {
        History::missing_match(self, names)
    }

    fn dropped_tombstone(&self, names: &Footprint) -> Index {
        History::dropped_tombstone(self, names)
    }

    fn may_have_expired_with_tags(&self, names: &Footprint) -> bool {
        History::may_have_expired_with_tags(self, names)
    }

    fn has_streams(&self) -> bool {
        self.removals.has_streams
    }

    fn last_deletion(&self) -> Index {
        self.deletions.last
    }

    fn last_erasure(&self) -> Index {
        self.removals.last_erasure
    }

    fn purge_target(&self) -> Option<Index> {
        self.deletions.purge.map(|purge| purge.target)
    }
}

impl CheckpointList for Checkpoints {
    fn listed(&self, name: &str) -> &[Checkpoint] {
        self.get(name)
    }

    fn valid_through(&self, name: &str, index: Index) -> Index {
        Checkpoints::valid_through(self, name, index)
    }
}
