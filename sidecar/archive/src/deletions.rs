//! The deletions that a restore to an earlier point undoes.

use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::replay::{ObjectReader, Replay};
use crate::store::Archive;
use crate::target::Target;
use synod_log::state_machine::Effect;
use synod_log::value::SystemEntryKind;
use synod_log::{Index, Slot, SystemState, limits};

/// A tombstone in an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// Its index in the archived log.
    pub index: Index,
    /// The stream.
    pub stream: String,
    /// Whether the stream was erased.
    pub is_erasure: bool,
}

/// Adds the deletions after `restored` to `found`, by a replay up to the end of the archive. After an error, there may be more.
pub(crate) async fn find_later(
    archive: &Archive,
    catalog: &Catalog,
    restored: &SystemState,
    found: &mut Vec<Deletion>,
) -> Result<()> {
    let gap = || Error::Gap("the archive has a gap after the target".to_owned());
    // The restore may have cut its last slot short.
    let before = restored.applied().previous();
    let starts = catalog.runs().into_iter().flat_map(|run| run.starts);
    let mut replay = Replay::new(match starts.filter(|start| *start <= before).max().ok_or_else(gap)? {
        Slot(0) => SystemState::new(&archive.get_genesis(catalog).await?),
        slot => archive.get_snapshot(archive.find_snapshot(catalog, slot).await?.ok_or_else(gap)?).await?,
    });
    let mut reader = ObjectReader::new(archive, catalog, replay.state.applied());
    while let Some((name, slots)) = reader.next(replay.state.applied()).await? {
        replay.apply(&reader, name, slots, Target::End, &mut |_, effect, _| {
            let Effect::Batch { first, entries, .. } = effect else { return Ok(()) };
            for (index, entry) in (first.0..).map(Index).zip(entries) {
                if index > restored.last_index()
                    && entry.system_kind().is_some_and(SystemEntryKind::is_deletion)
                {
                    let is_erasure = entry.system_kind() == Some(SystemEntryKind::Erase);
                    found.push(Deletion { index, stream: entry.tags().collect(), is_erasure });
                }
            }
            if found.len() as u64 > limits::TOMBSTONES {
                Err(Error::local("there are too many to list"))
            } else {
                Ok(())
            }
        })?;
    }
    if catalog.last().is_some_and(|last| last.last > replay.state.applied()) { Err(gap()) } else { Ok(()) }
}
