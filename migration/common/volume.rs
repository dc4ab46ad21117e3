//! Opens the volumes of stopped members, and finds the end of their log.
//!
//! One volume cannot know that it is behind. But a majority of the voters has accepted each chosen slot, so every majority has it.

use super::Warnings;
use super::release::checkpoints::{self, Integrity};
use super::release::{self, Checkpoint, ClusterId, Effect, Index, LogEntry, SystemState};
use crate::offline::{Directory, stored_system};
use anyhow::{Context, bail, ensure};
use std::collections::BTreeSet;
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
    disk: DurableState,
}

impl Volume {
    /// Returns the volume that has all of the log; the first one, if several have.
    pub(super) fn open_newest(
        dirs: &[PathBuf],
        scratch: &Path,
        warnings: &mut Warnings,
    ) -> anyhow::Result<Volume> {
        let mut volumes = Vec::new();
        for (number, dir) in dirs.iter().enumerate() {
            let volume = Volume::open(dir, &scratch.join(number.to_string()));
            volumes.push(volume.with_context(|| format!("{} cannot be used", dir.display()))?);
        }
        volumes.sort_by_key(|volume| std::cmp::Reverse(volume.state.applied()));
        let newest = volumes.first().context("no volume is named")?;
        newest.check_majority(&volumes)?;
        let mut requests = 0;
        for volume in &volumes {
            requests = requests.max(newest.count_undecided(&volume.disk)?);
        }
        if requests > 0 {
            warnings.push(format!(
                "the last {requests} requests are not kept, because these volumes do not know whether they are chosen. They have \
                 no entries, but a job that one of them has finished runs again"
            ));
        }
        Ok(volumes.swap_remove(0))
    }

    /// Fails unless the volumes are a majority of each configuration that can have chosen a slot after this volume's last one.
    fn check_majority(&self, volumes: &[Volume]) -> anyhow::Result<()> {
        if let Some(other) = volumes.iter().find(|other| other.cluster != self.cluster) {
            bail!("{} and {} belong to different logs", self.dir.display(), other.dir.display());
        }
        let named = BTreeSet::from_iter(volumes.iter().map(|volume| volume.disk.member));
        for configuration in self.state.configurations().from(self.state.applied().next()) {
            let others =
                configuration.members.iter().filter(|(id, member)| member.voter && !named.contains(id));
            ensure!(
                configuration.has_quorum(&named),
                "another voter may have newer entries, so the volumes of {} voters are needed: add a --volume for one or more of {}. \
                 If those are lost, migrate the backup, or run `recover` of the old version and migrate its result",
                configuration.quorum(),
                Vec::from_iter(others.map(|(_, member)| member.name.as_str())).join(", ")
            );
        }
        Ok(())
    }

    fn open(dir: &Path, scratch: &Path) -> anyhow::Result<Volume> {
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
        let mut volume = Volume {
            dir: dir.to_owned(),
            offline,
            cluster,
            state,
            stored_through,
            replayed: Vec::new(),
            disk,
        };
        volume.replay()?;
        Ok(volume)
    }

    /// Whether the next slot is known to be chosen. The vote of a log's only member is a quorum.
    fn is_next_chosen(&self) -> bool {
        let disk = &self.disk;
        let (slot, configuration) = (self.state.applied().next(), self.state.configurations().latest());
        let is_alone =
            configuration.effective_from <= slot && configuration.members.keys().eq([&disk.member]);
        slot <= disk.chosen_through || (is_alone && disk.rows.contains_key(&slot))
    }

    fn replay(&mut self) -> anyhow::Result<()> {
        while self.is_next_chosen() {
            let slot = self.state.applied().next();
            let damaged =
                || format!("slot {slot} cannot be read: migrate the volume of another member or the backup");
            let row =
                self.disk.rows.get(&slot).filter(|row| row.is_intact(self.cluster)).with_context(damaged)?;
            if let Effect::Batch { first, time, entries, .. } =
                self.state.apply(slot, &row.value).with_context(damaged)?
            {
                let logged = entries.into_iter().map(|entry| LogEntry { time, entry });
                self.replayed.extend((first.0..).map(Index).zip(logged));
            }
        }
        Ok(())
    }

    /// Counts the requests that a member has accepted after this volume's last slot. A member can stop before it learns that such a
    /// request is chosen and was acknowledged.
    fn count_undecided(&self, disk: &DurableState) -> anyhow::Result<usize> {
        let (mut state, mut requests) = (self.state.clone(), 0);
        for (slot, row) in disk.rows.range(self.state.applied().next()..) {
            let effect = (*slot == state.applied().next()).then(|| state.apply(*slot, &row.value));
            ensure!(
                matches!(effect, Some(Ok(_))) && state.last_index() == self.state.last_index(),
                "these volumes have entries that may have been acknowledged, but do not know whether they are chosen: add \
                 the volumes of the other members, or start the old log and stop it again while nobody writes"
            );
            if let Some(Ok(Effect::Batch { commands, .. })) = effect {
                requests += commands.len();
            }
        }
        Ok(requests)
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
            "the newest checkpoint of {name:?} is missing or damaged here: name the volume of another member first, or migrate the backup"
        );
        for Checkpoint { index, .. } in lost {
            warnings.push(format!("the older checkpoint of {name:?} at index {index} is missing or damaged here, and is not kept"));
        }
        Ok(intact)
    }
}
