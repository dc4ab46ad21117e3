//! The tombstones in an archive's slots.

use crate::error::{Error, Result};
use crate::ledger::{Ledger, Salt};
use crate::replay::slots::{ObjectReader, Replay};
use crate::replay::target::Target;
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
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

/// What a replay has found.
#[derive(Debug, Default)]
pub(crate) struct FoundDeletions {
    pub(crate) deletions: Vec<Deletion>,
    /// The records of the erasures among them. They stand in for objects that the ledger has lost.
    pub(crate) ledger: Ledger,
}

impl FoundDeletions {
    /// Adds the deletions after the index `after`, by a replay from before the slot `from` to the end of the archive. After an
    /// error, there may be more.
    pub(crate) async fn search(
        &mut self,
        archive: &Archive,
        catalog: &Catalog,
        from: Slot,
        after: Index,
    ) -> Result<()> {
        let gap = || Error::Gap("the archive has a gap after the target".to_owned());
        let starts = Vec::from_iter(catalog.runs().into_iter().flat_map(|run| run.starts));
        let start = *starts.iter().rfind(|start| **start < from).or(starts.first()).ok_or_else(gap)?;
        let mut replay = Replay::new(archive.get_state(catalog, start).await?);
        let mut reader = ObjectReader::new(archive, catalog, start);
        let mut observe = |effect: &Effect, state: &SystemState| {
            let Effect::Batch { first, entries, .. } = effect else { return Ok(()) };
            for (index, entry) in (first.0..).map(Index).zip(entries) {
                if index > after && entry.system_kind().is_some_and(SystemEntryKind::is_deletion) {
                    let is_erasure = entry.system_kind() == Some(SystemEntryKind::Erase);
                    let stream: String = entry.tags().collect();
                    if is_erasure {
                        self.ledger.add(&Salt::new(state), state, index, &stream);
                    }
                    self.deletions.push(Deletion { index, stream, is_erasure });
                }
            }
            if self.deletions.len() as u64 > limits::TOMBSTONES {
                return Err(Error::local("there are too many to list"));
            }
            Ok(())
        };
        while let Some((name, slots)) = reader.next(replay.state.applied()).await? {
            replay
                .apply(&reader, name, slots, Target::End, &mut |_, effect, state| observe(effect, state))?;
        }
        // The reader stops silently at a gap.
        if catalog.last().is_some_and(|last| last.last > replay.state.applied()) {
            return Err(gap());
        }
        Ok(())
    }
}
