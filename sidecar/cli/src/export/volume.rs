//! The end of the log on the volumes of stopped members.
//!
//! One volume cannot know that it is behind. But a majority of the voters has accepted each chosen slot, so every majority has it.

use crate::offline::{Directory, stored_system};
use anyhow::{Context, bail, ensure};
use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use synod_archive::Tail;
use synod_log::history::Range;
use synod_log::state_machine::Effect;
use synod_log::value::{Command, LogEntry, Value};
use synod_log::{ClusterId, Index, MemberId, Slot, SystemState};
use synod_member::maintenance::sealing::Disks;
use synod_member::storage::{Offline, SlotRecords};
use synod_paxos::DurableState;

/// An open data directory.
pub(super) struct Volume {
    pub(super) dir: PathBuf,
    pub(super) cluster: ClusterId,
    pub(super) disks: Disks,
    /// The unsealed entries that are read from the disk. Those after them are in the [`Tail`].
    pub(super) slots: Range,
    disk: DurableState,
    /// It keeps a member from starting meanwhile.
    _offline: Offline,
}

/// Returns the volume that has all of the log; the first one, if several have. Each copy gets a folder of its own in `copy_to`.
pub(super) fn open_newest(dirs: &[PathBuf], copy_to: Option<&Path>) -> anyhow::Result<(Volume, Tail)> {
    let mut volumes = Vec::new();
    for (number, dir) in dirs.iter().enumerate() {
        let copy_to = copy_to.map(|to| to.join(number.to_string()));
        let opened = open(&Directory { dir: dir.clone(), copy_to });
        volumes.push(opened.with_context(|| format!("{} cannot be used", dir.display()))?);
    }
    volumes.sort_by_key(|(_, tail)| Reverse(tail.state.applied()));
    let (newest, Tail { state, .. }) = volumes.first().context("no data directory is named")?;
    if let Some((other, _)) = volumes.iter().find(|(other, _)| other.cluster != newest.cluster) {
        bail!("{} and {} belong to different logs", newest.dir.display(), other.dir.display());
    }
    check_majority(state, &volumes.iter().map(|(volume, _)| volume.disk.member).collect())?;
    let mut requests = 0;
    for (volume, _) in &volumes {
        requests = requests.max(count_undecided(&volume.disk, state.applied())?);
    }
    if requests > 0 {
        eprintln!(
            "warning: the export lacks the last {requests} requests, because these volumes do not know whether they are chosen. \
             They have no entries, but a job that one of them has finished runs again"
        );
    }
    Ok(volumes.swap_remove(0))
}

/// Fails unless the named members are a majority of each configuration that can have chosen a slot after those of `state`.
fn check_majority(state: &SystemState, named: &BTreeSet<MemberId>) -> anyhow::Result<()> {
    for configuration in state.configurations().from(state.applied().next()) {
        let others = configuration.members.iter().filter(|(id, member)| member.voter && !named.contains(id));
        ensure!(
            configuration.has_quorum(named),
            "another voter may have newer entries, so the volumes of {} voters are needed: add the data directory of one or more \
             of {}. If those are lost, export the backup, or run `synod admin recover` and export its result",
            configuration.quorum(),
            Vec::from_iter(others.map(|(_, member)| member.name.as_str())).join(", ")
        );
    }
    Ok(())
}

/// Opens a volume, and replays the slots that are chosen, but not in its stored state.
fn open(directory: &Directory) -> anyhow::Result<(Volume, Tail)> {
    let offline = directory.open_or_copy()?;
    if let Some(gap) = offline.wal_gap()? {
        bail!(
            "this volume may lack acknowledged entries, so export that of another member or the backup: {gap}"
        );
    }
    let disk = offline.state(SlotRecords::AboveApplied)?;
    let (Some(genesis), Some(mut state)) = (&disk.genesis, stored_system(&disk)?) else {
        bail!("{} belongs to no log", directory.dir.display());
    };
    if let Some(why) = &disk.quarantined {
        bail!(
            "this volume is quarantined, so export that of another member or run `synod admin recover` first: {why}"
        );
    }
    ensure!(
        disk.tombstone.is_none(),
        "this member was removed, so its log is out of date: leave it out, and name the volumes of the voters"
    );
    state.check_invariants()?;

    let stored_through = state.last_index();
    let mut unsealed = replay(&disk, genesis.cluster, &mut state)?;
    let sealed_through = state.history().manifest.sealed_through;
    unsealed.retain(|(index, _)| *index > sealed_through);
    let volume = Volume {
        dir: directory.dir.clone(),
        cluster: genesis.cluster,
        disks: Disks::new(&directory.dir, &[], vec![offline.reader()]),
        slots: Range { after: sealed_through, through: stored_through.max(sealed_through) },
        disk,
        _offline: offline,
    };
    Ok((volume, Tail { state, unsealed }))
}

/// Whether the next slot is known to be chosen. The vote of a log's only member is a quorum, also if it was killed right after it.
fn is_next_chosen(disk: &DurableState, state: &SystemState) -> bool {
    let (slot, configuration) = (state.applied().next(), state.configurations().latest());
    let is_alone = configuration.effective_from <= slot && configuration.members.keys().eq([&disk.member]);
    slot <= disk.chosen_through || (is_alone && disk.records.contains_key(&slot))
}

/// Applies the chosen slots, and returns their entries.
fn replay(
    disk: &DurableState,
    cluster: ClusterId,
    state: &mut SystemState,
) -> anyhow::Result<VecDeque<(Index, LogEntry)>> {
    let mut added = VecDeque::new();
    while is_next_chosen(disk, state) {
        let slot = state.applied().next();
        let unreadable = || format!("slot {slot} cannot be read: run `synod admin fsck` for details");
        let record =
            disk.records.get(&slot).filter(|record| record.is_intact(cluster)).with_context(unreadable)?;
        if let Effect::Batch { first, time, entries, .. } =
            state.apply(slot, &record.value).with_context(unreadable)?
        {
            added.extend(
                (first.0..).map(Index).zip(entries.into_iter().map(|entry| LogEntry { time, entry })),
            );
        }
    }
    Ok(added)
}

/// Counts the requests that a member has accepted after the slot `applied`. A member can stop before it learns that such a request
/// is chosen and was acknowledged.
fn count_undecided(disk: &DurableState, applied: Slot) -> anyhow::Result<usize> {
    let (mut requests, mut entries) = (0, 0);
    for (slot, record) in disk.records.range(applied.next()..) {
        let value = Value::decode(record.value.clone());
        if let Value::Batch { commands, .. } = value.with_context(|| format!("slot {slot} cannot be read"))? {
            requests += commands.len();
            entries += commands.iter().map(Command::entry_count).sum::<usize>();
        }
    }
    ensure!(
        entries == 0,
        "these volumes have {entries} entries that may have been acknowledged, but do not know whether they are chosen: add \
         the volumes of any other members, or start the log and stop it again while nobody writes. If it cannot start, \
         run `synod admin recover`, and export its result"
    );
    Ok(requests)
}
