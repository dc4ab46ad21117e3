//! Opens a stopped member's volume, and finds the end of its log.

use super::Warnings;
use super::release::checkpoints::{self, Integrity};
use super::release::{self, Checkpoint, ClusterId, Effect, Index, LogEntry, SystemState};
use crate::offline::{Directory, stored_system};
use anyhow::{Context, bail, ensure};
use std::path::{Path, PathBuf};
use synod_member::storage::{Offline, Rows, StorageError};
use synod_paxos::DurableState;

/// A log that does not change.
pub(super) struct Volume {
    /// Where its history files and checkpoints are.
    pub(super) dir: PathBuf,
    /// It keeps a member from starting meanwhile.
    pub(super) offline: Offline,
    pub(super) cluster: ClusterId,
    /// The state after the last chosen slot.
    pub(super) state: SystemState,
    /// The entries up to this index are read from the disk.
    pub(super) stored_through: Index,
    /// The later entries, which a replay has found.
    pub(super) replayed: Vec<(Index, LogEntry)>,
}

impl Volume {
    pub(super) fn open(dir: &Path, scratch: &Path, warnings: &mut Warnings) -> anyhow::Result<Volume> {
        let offline = match Offline::open(dir, None) {
            // The files of a killed member need a repair, which writes to them.
            Err(StorageError::Unclean { .. }) => {
                eprintln!("The member was killed, so its volume is copied and the copy is repaired");
                Directory { dir: dir.to_owned(), copy_to: Some(scratch.to_owned()) }.open_or_copy()?
            }
            opened => opened?,
        };
        if let Some(gap) = offline.wal_gap()? {
            bail!(
                "this volume may lack acknowledged entries, so migrate that of another member or the backup: {gap}"
            );
        }
        let disk = offline.state(Rows::AboveApplied)?;
        let (Some(genesis), Some(state)) = (&disk.genesis, stored_system(&disk)?) else {
            bail!("{} belongs to no log", dir.display());
        };
        if let Some(why) = release::quarantine(&disk) {
            bail!("this volume is quarantined, so migrate that of another member or the backup: {why}");
        }
        ensure!(
            disk.tombstone.is_none(),
            "this member was removed, so its log is out of date: migrate another volume"
        );

        let (cluster, stored_through) = (genesis.cluster, state.last_index());
        let mut volume =
            Volume { dir: dir.to_owned(), offline, cluster, state, stored_through, replayed: Vec::new() };
        volume.replay(&disk)?;
        volume.check_undecided(&disk, warnings)?;
        Ok(volume)
    }

    /// Whether the next slot is known to be chosen. The vote of a log's only member is a quorum.
    fn is_next_chosen(&self, disk: &DurableState) -> bool {
        let (slot, configuration) = (self.state.applied().next(), self.state.configurations().latest());
        let is_alone =
            configuration.effective_from <= slot && configuration.members.keys().eq([&disk.member]);
        slot <= disk.chosen_through || (is_alone && disk.rows.contains_key(&slot))
    }

    fn replay(&mut self, disk: &DurableState) -> anyhow::Result<()> {
        while self.is_next_chosen(disk) {
            let slot = self.state.applied().next();
            let damaged =
                || format!("slot {slot} cannot be read: migrate the volume of another member or the backup");
            let row = disk.rows.get(&slot).filter(|row| row.is_intact(self.cluster)).with_context(damaged)?;
            if let Effect::Batch { first, time, entries, .. } =
                self.state.apply(slot, &row.value).with_context(damaged)?
            {
                let logged = entries.into_iter().map(|entry| LogEntry { time, entry });
                self.replayed.extend((first.0..).map(Index).zip(logged));
            }
        }
        Ok(())
    }

    /// A member can stop after it has accepted a request, and before it learns that the request is chosen and was acknowledged.
    fn check_undecided(&self, disk: &DurableState, warnings: &mut Warnings) -> anyhow::Result<()> {
        let (mut state, mut requests) = (self.state.clone(), 0);
        for (slot, row) in disk.rows.range(self.state.applied().next()..) {
            let effect = (*slot == state.applied().next()).then(|| state.apply(*slot, &row.value));
            ensure!(
                matches!(effect, Some(Ok(_))) && state.last_index() == self.state.last_index(),
                "this volume has entries that may have been acknowledged, but it does not know whether they are chosen: migrate \
                 the volume of another member, or start the old log and stop it again while nobody writes"
            );
            if let Some(Ok(Effect::Batch { commands, .. })) = effect {
                requests += commands.len();
            }
        }
        if requests > 0 {
            warnings.push(format!(
                "the last {requests} requests are not kept, because this volume does not know whether they are chosen. They have \
                 no entries, but a job that one of them has finished runs again"
            ));
        }
        Ok(())
    }

    /// Those checkpoints of one name that the volume has. Without the newest, an application could not continue.
    pub(super) fn intact_checkpoints(
        &self,
        name: &str,
        listed: &[Checkpoint],
        warnings: &mut Warnings,
    ) -> anyhow::Result<Vec<Checkpoint>> {
        let (intact, lost): (Vec<Checkpoint>, Vec<Checkpoint>) = listed
            .iter()
            .partition(|checkpoint| checkpoints::verify(&self.dir, checkpoint, drop) == Integrity::Intact);
        ensure!(
            intact.last() == listed.last(),
            "the newest checkpoint of {name:?} is missing or damaged here: migrate the volume of another member or the backup"
        );
        for Checkpoint { index, .. } in lost {
            warnings.push(format!("the older checkpoint of {name:?} at index {index} is missing or damaged here, and is not kept"));
        }
        Ok(intact)
    }
}
