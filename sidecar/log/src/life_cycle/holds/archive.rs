//! The trim hold: the log is not trimmed past what its archive has (docs: reference/backup.md, "The trim hold").

use crate::life_cycle::LifeCycle;
use crate::life_cycle::history::HistoryFile;
use crate::types::Slot;
use minicbor::{Decode, Encode};

/// How far the log may be trimmed while it has an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ArchiveHold {
    /// Identifies the archive: a hash of its location.
    #[n(0)]
    pub destination: u64,
    /// The archive has everything that a restore needs up to this slot.
    #[n(1)]
    pub archived: Slot,
}

/// An operation on the trim hold. Each is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ArchiveOperation {
    /// Makes trims wait for an archive. A new destination has nothing yet.
    #[n(0)]
    Hold {
        /// See [`ArchiveHold::destination`].
        #[n(0)]
        destination: u64,
    },
    /// Raises the hold; no effect unless it is that of the same destination.
    #[n(1)]
    Advance(#[n(0)] ArchiveHold),
    /// Removes the hold.
    #[n(2)]
    Release,
}

impl ArchiveOperation {
    fn apply(self, hold: &mut Option<ArchiveHold>) {
        match self {
            Self::Hold { destination } => {
                let kept = hold.filter(|hold| hold.destination == destination);
                inject!(HoldKeptForNewDestination, kept = *hold);
                *hold =
                    Some(ArchiveHold { destination, archived: kept.map_or(Slot(0), |hold| hold.archived) });
            }
            Self::Advance(next) => {
                if let Some(hold) = hold.as_mut().filter(|hold| hold.destination == next.destination) {
                    hold.archived = hold.archived.max(next.archived);
                }
            }
            Self::Release => *hold = None,
        }
    }
}

impl LifeCycle {
    /// Applies an operation on the trim hold. While the archive has the only copy of a file, the hold can only advance.
    pub(crate) fn change_archive(&mut self, operation: ArchiveOperation) {
        if !matches!(operation, ArchiveOperation::Advance(_)) && self.history.is_pinned() {
            return;
        }
        let former = self.archive.map(|hold| hold.destination);
        operation.apply(&mut self.archive);
        let current = self.archive.map(|hold| hold.destination);
        if current != former {
            self.history.forget_archive();
            self.copies.note_archive_change(former, current);
        }
    }

    /// Whether a trim through `slot` must wait for the archive.
    pub(crate) fn awaits_archive(&self, slot: Slot) -> bool {
        self.archive.is_some_and(|hold| hold.archived < slot)
    }

    /// A report may be about an archive that the log has left since.
    pub(in crate::life_cycle) fn is_current_archive(&self, destination: u64) -> bool {
        self.archive.is_some_and(|hold| hold.destination == destination)
    }

    /// Whether the archive has the file, or the log has no archive. Until then, the file must not be replaced.
    pub(in crate::life_cycle) fn is_archived(&self, file: &HistoryFile) -> bool {
        inject!(UnarchivedFileReplaced, return true);
        self.archive.is_none() || file.version <= self.history.archived
    }

    pub(in crate::life_cycle) fn are_archived(&self, files: &[HistoryFile]) -> bool {
        files.iter().all(|file| self.is_archived(file))
    }
}
