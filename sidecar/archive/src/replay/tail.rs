//! The end of an archived log, for a reader that wants its entries and no data directory.

use crate::error::{Error, Result};
use crate::replay::slots::{ObjectReader, Replay};
use crate::replay::target::Target;
use crate::store::archive::Archive;
use crate::survey::listing::Listing;
use std::collections::VecDeque;
use synod_log::state_machine::Effect;
use synod_log::value::LogEntry;
use synod_log::{Index, Slot, SystemState};

/// What an archived log has besides its history files.
#[derive(Debug)]
pub struct Tail {
    /// The state after the last archived slot. Its manifest lists the files.
    pub state: SystemState,
    /// The entries after those files, ascending, including deleted ones. The log bounds their size.
    pub unsealed: VecDeque<(Index, LogEntry)>,
}

/// Replays the archive from the log's trim point to its end.
///
/// # Errors
/// If the store fails, or an object that the replay needs is missing or damaged.
pub async fn read_tail(archive: &Archive) -> Result<Tail> {
    let gap =
        || Error::Gap("the archive lacks a part of the log: run `synod admin backup verify`".to_owned());
    let listing = Listing::load(archive).await?;
    let catalog = listing.select(archive)?;
    let summary = listing.summary(archive.cluster(), Some(catalog));
    let plan = Target::End.plan(catalog, &listing.liveness_of(catalog), &summary)?;
    let mut replay = Replay::new(match *plan.starts.first().ok_or_else(gap)? {
        Slot(0) => SystemState::new(&archive.get_genesis(catalog).await?),
        slot => archive.get_snapshot(archive.find_snapshot(catalog, slot).await?.ok_or_else(gap)?).await?,
    });
    let (start, mut unsealed) = (replay.state.last_index(), VecDeque::new());
    let mut reader = ObjectReader::new(archive, catalog, replay.state.applied());
    while let Some((name, slots)) = reader.next(replay.state.applied()).await? {
        replay.apply(&reader, name, slots, Target::End, &mut |_, effect, state| {
            track_unsealed(&mut unsealed, effect, state);
            Ok(())
        })?;
    }
    let has_reached_end = replay.state.applied() >= plan.run.end.last;
    // The entries before the replay's start must all be in history files.
    let joins_history = replay.state.history().manifest.sealed_through >= start;
    if !has_reached_end || !joins_history {
        return Err(reader.failures.pop().map_or_else(gap, |(_, error)| error));
    }
    Ok(Tail { state: replay.state, unsealed })
}

/// Adds the entries of a slot, and drops those that are sealed in the state after it.
pub(crate) fn track_unsealed(
    unsealed: &mut VecDeque<(Index, LogEntry)>,
    effect: &Effect,
    state: &SystemState,
) {
    if let Effect::Batch { first, time, entries, .. } = effect {
        let entries = entries.iter().map(|entry| LogEntry { time: *time, entry: entry.clone() });
        unsealed.extend((first.0..).map(Index).zip(entries));
    }
    let sealed_through = state.history().manifest.sealed_through;
    let sealed = unsealed.partition_point(|(index, _)| *index <= sealed_through);
    unsealed.drain(..sealed);
}
