//! The end of the log on a stopped member's volume.

use crate::offline::{Directory, stored_system};
use anyhow::{Context, bail, ensure};
use std::collections::VecDeque;
use std::path::PathBuf;
use synod_archive::Tail;
use synod_log::history::Range;
use synod_log::state_machine::Effect;
use synod_log::value::{Command, LogEntry, Value};
use synod_log::{ClusterId, Index, Slot, SystemState};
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
    /// It keeps a member from starting meanwhile.
    _offline: Offline,
}

/// Opens a volume, and replays the slots that are chosen, but not in its stored state.
pub(super) fn open(directory: &Directory) -> anyhow::Result<(Volume, Tail)> {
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
        "this member was removed, so its log is out of date: export another volume"
    );
    state.check_invariants()?;

    let stored_through = state.last_index();
    let mut unsealed = replay(&disk, genesis.cluster, &mut state)?;
    check_undecided(&disk, state.applied())?;
    let sealed_through = state.history().manifest.sealed_through;
    unsealed.retain(|(index, _)| *index > sealed_through);
    let volume = Volume {
        dir: directory.dir.clone(),
        cluster: genesis.cluster,
        disks: Disks::new(&directory.dir, &[], vec![offline.reader()]),
        slots: Range { after: sealed_through, through: stored_through.max(sealed_through) },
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

/// A member can stop after it has accepted a request, and before it learns that the request is chosen and was acknowledged.
fn check_undecided(disk: &DurableState, applied: Slot) -> anyhow::Result<()> {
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
        "this volume has {entries} entries that may have been acknowledged, but it does not know whether they are chosen: export \
         the volume of another member that has them, or start the log and stop it again while nobody writes. If it cannot start, \
         run `synod admin recover`, and export its result"
    );
    if requests > 0 {
        eprintln!(
            "warning: the export lacks the last {requests} requests, because this volume does not know whether they are chosen. \
             They have no entries, but a job that one of them has finished runs again"
        );
    }
    Ok(())
}
