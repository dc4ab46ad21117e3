//! The trim hold: the log is not trimmed past what its archive has (docs: backup.md, "The trim hold").

use super::outcome::Reply;
use crate::codec::{DecodeError, Reader, Writer};
use crate::types::Slot;

const HOLD: u8 = 48;
const ADVANCE: u8 = 49;
const RELEASE: u8 = 50;

/// How far the log may be trimmed while it has an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveHold {
    /// Identifies the archive: a hash of its location.
    pub destination: u64,
    /// The archive has everything that a restore needs up to this slot.
    pub archived: Slot,
}

impl ArchiveHold {
    pub(super) fn write(&self, w: &mut Writer) {
        w.u64(self.destination);
        w.u64(self.archived.0);
    }

    pub(super) fn read(r: &mut Reader) -> Result<ArchiveHold, DecodeError> {
        Ok(ArchiveHold { destination: r.u64()?, archived: Slot(r.u64()?) })
    }
}

/// An operation on the trim hold. Each is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveOperation {
    /// Makes trims wait for an archive. A new destination has nothing yet.
    Hold {
        /// See [`ArchiveHold::destination`].
        destination: u64,
    },
    /// Raises the hold; no effect unless it is that of the same destination.
    Advance(ArchiveHold),
    /// Removes the hold.
    Release,
}

impl ArchiveOperation {
    pub(super) fn apply(self, hold: &mut Option<ArchiveHold>) -> Reply {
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
        Reply::Done
    }

    pub(super) fn write(&self, w: &mut Writer) {
        match self {
            Self::Hold { destination } => {
                w.u8(HOLD);
                w.u64(*destination);
            }
            Self::Advance(hold) => {
                w.u8(ADVANCE);
                hold.write(w);
            }
            Self::Release => w.u8(RELEASE),
        }
    }

    pub(super) fn read(tag: u8, r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match tag {
            HOLD => Self::Hold { destination: r.u64()? },
            ADVANCE => Self::Advance(ArchiveHold::read(r)?),
            RELEASE => Self::Release,
            _ => return Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        })
    }
}
