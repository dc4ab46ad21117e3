//! Demotion: a log stops accepting writes, so that another one can take over (docs: protocol.md, "Demotion").
//!
//! ```text
//!   writable --prepare--> Prepared --commit--> Committed
//!     |  ^                  |  |
//!     |  +------abort-------+  +--force--+         resume: from any phase to writable
//!     +--------------force---------------+--> Forced
//! ```
//!
//! A switchover is a two-phase commit in the source's log, so that an abort and the successor's promotion cannot race.

use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use crate::types::{ClusterId, Index};
use crate::violation::{Violation, ensure, ensure_le};
use alloc::vec::Vec;
use core::fmt;

const PREPARE: u8 = 80;
const COMMIT: u8 = 81;
const ABORT: u8 = 82;
const FORCE: u8 = 83;
const RESUME: u8 = 84;
const RESET: u8 = 85;

/// How far a demotion has come. The log rejects writes in each phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DemotionPhase {
    /// A switchover has begun, and can be aborted.
    Prepared = 0,
    /// The successor may take over as soon as it has replayed this.
    Committed = 1,
    /// The successor has taken over without waiting for this log.
    Forced = 2,
}

/// Why a log accepts no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demotion {
    /// Its phase.
    pub phase: DemotionPhase,
    /// The log that takes over.
    pub successor: ClusterId,
    /// The last index that the successor has of this log.
    pub index: Index,
}

impl fmt::Display for Demotion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let successor = self.successor;
        match self.phase {
            DemotionPhase::Prepared => write!(f, "a switchover to the log {successor} is in progress"),
            DemotionPhase::Committed => write!(f, "the switchover to the log {successor} is committed"),
            DemotionPhase::Forced => write!(f, "the log {successor} has taken over by force"),
        }
    }
}

impl Demotion {
    /// What a client should do about a rejected write.
    pub(super) fn advice(&self) -> &'static str {
        match self.phase {
            DemotionPhase::Prepared => "retry, and write to that log once it is promoted",
            DemotionPhase::Committed | DemotionPhase::Forced => "write to that log",
        }
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.u8(self.phase as u8);
        w.array(&self.successor.0);
        w.u64(self.index.0);
    }

    fn read(r: &mut Reader) -> Result<Demotion, DecodeError> {
        let phase = match r.u8()? {
            0 => DemotionPhase::Prepared,
            1 => DemotionPhase::Committed,
            2 => DemotionPhase::Forced,
            found => return Err(DecodeError::Unknown { what: "demotion phase", found: found.into() }),
        };
        Ok(Demotion { phase, successor: read_id(r)?, index: Index(r.u64()?) })
    }
}

fn read_id(r: &mut Reader) -> Result<ClusterId, DecodeError> {
    r.array().map(ClusterId)
}

/// Why a [`DemotionOperation`] changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DemotionRejected {
    /// There is nothing to commit.
    #[error("no switchover is prepared, or it was aborted: prepare it first")]
    NotPrepared,
    /// The log is demoted for another successor.
    #[error("{0}: name that log as the successor, or end its demotion first")]
    OtherSuccessor(Demotion),
    /// The demotion is past the phase that the operation needs.
    #[error("{0}, so that log may accept writes: use it, or stop it and run `synod demotion resume` here")]
    TooLate(Demotion),
}

/// A change of the demotion. Each names the successor, and is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DemotionOperation {
    /// Stops writes for a switchover. The successor is no longer dismissed.
    Prepare(ClusterId),
    /// Lets the successor of a prepared demotion take over.
    Commit(ClusterId),
    /// Ends a prepared demotion.
    Abort(ClusterId),
    /// Stops writes, unless the successor is dismissed. Replaces a prepared demotion, and no other.
    Force {
        /// The log that has taken over.
        successor: ClusterId,
        /// See [`Demotion::index`].
        index: Index,
    },
    /// Dismisses the successor, and ends its demotion in any phase.
    Resume(ClusterId),
    /// Forgets the demotion and the dismissed successors, which are those of the source. Only a restore writes this.
    Reset,
}

impl DemotionOperation {
    pub(super) fn write(self, w: &mut Writer) {
        let (tag, successor) = match self {
            Self::Prepare(successor) => (PREPARE, successor),
            Self::Commit(successor) => (COMMIT, successor),
            Self::Abort(successor) => (ABORT, successor),
            Self::Force { successor, .. } => (FORCE, successor),
            Self::Resume(successor) => (RESUME, successor),
            Self::Reset => return w.u8(RESET),
        };
        w.u8(tag);
        w.array(&successor.0);
        if let Self::Force { index, .. } = self {
            w.u64(index.0);
        }
    }

    pub(super) fn read(tag: u8, r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match tag {
            PREPARE => Self::Prepare(read_id(r)?),
            COMMIT => Self::Commit(read_id(r)?),
            ABORT => Self::Abort(read_id(r)?),
            FORCE => Self::Force { successor: read_id(r)?, index: Index(r.u64()?) },
            RESUME => Self::Resume(read_id(r)?),
            RESET => Self::Reset,
            _ => return Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        })
    }
}

/// The log's relation to its successors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demotions {
    /// `None` if the log accepts writes.
    pub current: Option<Demotion>,
    /// Successors that cannot force a demotion: the newest [`limits::DISMISSED_SUCCESSORS`], oldest first.
    pub dismissed: Vec<ClusterId>,
}

impl Demotions {
    pub(super) fn apply(
        &mut self,
        operation: DemotionOperation,
        last_index: Index,
    ) -> Result<(), DemotionRejected> {
        use DemotionPhase::{Committed, Forced, Prepared};
        match operation {
            DemotionOperation::Prepare(successor) => {
                let prepared = Demotion { phase: Prepared, successor, index: last_index };
                self.current = self.current_for(successor)?.or(Some(prepared));
                self.dismissed.retain(|dismissed| *dismissed != successor);
            }
            DemotionOperation::Commit(successor) => match self.current_for(successor)? {
                None => return Err(DemotionRejected::NotPrepared),
                Some(current) if current.phase == Forced => return Err(DemotionRejected::TooLate(current)),
                Some(current) => self.current = Some(Demotion { phase: Committed, ..current }),
            },
            DemotionOperation::Abort(successor) => match self.current_for(successor)? {
                Some(current) if current.phase != Prepared => return Err(DemotionRejected::TooLate(current)),
                Some(_) | None => self.current = None,
            },
            DemotionOperation::Force { successor, index } => {
                if !self.dismissed.contains(&successor)
                    && self.current.is_none_or(|current| current.phase == Prepared)
                {
                    self.current = Some(Demotion { phase: Forced, successor, index });
                }
            }
            DemotionOperation::Resume(successor) => {
                self.current.take_if(|current| current.successor == successor);
                self.dismissed.retain(|dismissed| *dismissed != successor);
                self.dismissed.push(successor);
                self.dismissed.drain(..self.dismissed.len().saturating_sub(limits::DISMISSED_SUCCESSORS));
            }
            DemotionOperation::Reset => *self = Demotions::default(),
        }
        Ok(())
    }

    /// The current demotion. Fails if it is for another successor.
    fn current_for(&self, successor: ClusterId) -> Result<Option<Demotion>, DemotionRejected> {
        match self.current {
            Some(current) if current.successor != successor => Err(DemotionRejected::OtherSuccessor(current)),
            current => Ok(current),
        }
    }

    pub(super) fn check_invariants(&self, last_index: Index) -> Result<(), Violation> {
        const PART: &str = "demotion";
        ensure_le!(PART, self.dismissed.len(), limits::DISMISSED_SUCCESSORS);
        let Some(Demotion { phase, successor, index }) = self.current else { return Ok(()) };
        ensure!(PART, !self.dismissed.contains(&successor), "its successor {successor} is dismissed");
        // A switchover loses no entry. Only a forced takeover leaves some behind.
        if phase != DemotionPhase::Forced {
            ensure!(PART, index == last_index, "writes stopped at {index}, but the log ends at {last_index}");
        }
        Ok(())
    }

    /// Encodes both fields.
    pub fn write(&self, w: &mut Writer) {
        w.option(self.current, |w, current| current.write(w));
        w.list(&self.dismissed, |w, successor| w.array(&successor.0));
    }

    /// Decodes the output of [`Demotions::write`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not such an encoding.
    pub fn read(r: &mut Reader) -> Result<Demotions, DecodeError> {
        Ok(Demotions {
            current: r.option(Demotion::read)?,
            dismissed: r.list("dismissed successors", limits::DISMISSED_SUCCESSORS, 16, read_id)?,
        })
    }
}
