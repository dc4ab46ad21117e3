//! Demotion stops a log from accepting writes, so that another one can take over without both being written (docs: design/backup.md,
//! "Demotion"). This table has the phase and the successor. The state machine asks it before every write.
//!
//! ```text
//!   writable --prepare--> Prepared --commit--> Committed
//!     |  ^                  |  |
//!     |  +------abort-------+  +--force--+         resume: from any phase to writable
//!     +--------------force---------------+--> Forced
//! ```
//!
//! A switchover is a two-phase commit in the source's log, so that an abort and the successor's promotion cannot race.

use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::{ClusterId, Index};
use alloc::vec::Vec;
use core::fmt;
use minicbor::{Decode, Encode};

/// How far a demotion has come. The log rejects writes in each phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum DemotionPhase {
    /// A switchover has begun, and can be aborted.
    #[n(0)]
    Prepared = 0,
    /// The successor may take over as soon as it has replayed this.
    #[n(1)]
    Committed = 1,
    /// The successor has taken over without waiting for this log.
    #[n(2)]
    Forced = 2,
}

/// Why a log accepts no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Demotion {
    /// Its phase.
    #[n(0)]
    pub phase: DemotionPhase,
    /// The log that takes over.
    #[n(1)]
    pub successor: ClusterId,
    /// The last index that the successor has of this log.
    #[n(2)]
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
    pub(crate) fn advice(&self) -> &'static str {
        match self.phase {
            DemotionPhase::Prepared => "retry, and write to that log once it is promoted",
            DemotionPhase::Committed | DemotionPhase::Forced => "write to that log",
        }
    }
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
    #[error(
        "{0}, so that log may accept writes: use it, or stop it and run `synod admin demotion resume` here"
    )]
    TooLate(Demotion),
}

/// A change of the demotion. Each names the successor, and is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum DemotionOperation {
    /// Stops writes for a switchover. The successor is no longer dismissed.
    #[n(0)]
    Prepare(#[n(0)] ClusterId),
    /// Lets the successor of a prepared demotion take over.
    #[n(1)]
    Commit(#[n(0)] ClusterId),
    /// Ends a prepared demotion.
    #[n(2)]
    Abort(#[n(0)] ClusterId),
    /// Stops writes, unless the successor is dismissed. Replaces a prepared demotion, and no other.
    #[n(3)]
    Force {
        /// The log that has taken over.
        #[n(0)]
        successor: ClusterId,
        /// See [`Demotion::index`].
        #[n(1)]
        index: Index,
    },
    /// Dismisses the successor, and ends its demotion in any phase.
    #[n(4)]
    Resume(#[n(0)] ClusterId),
    /// Forgets the demotion and the dismissed successors, which are those of the source. Only a restore writes this.
    #[n(5)]
    Reset,
}

/// The log's relation to its successors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Demotions {
    /// `None` if the log accepts writes.
    #[n(0)]
    current: Option<Demotion>,
    /// Successors that cannot force a demotion: the newest [`limits::DISMISSED_SUCCESSORS`], oldest first.
    #[n(1)]
    dismissed: Vec<ClusterId>,
}

impl Demotions {
    /// The demotion in force; `None` if the log accepts writes.
    pub fn current(&self) -> Option<Demotion> {
        self.current
    }

    /// The successors that cannot force a demotion, oldest first.
    pub fn dismissed(&self) -> &[ClusterId] {
        &self.dismissed
    }

    pub(crate) fn apply(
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

    pub(crate) fn check_invariants(&self, last_index: Index) -> Result<(), Violation> {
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

    /// Whether the log rejects the writes of clients.
    pub(crate) fn is_demoted(&self) -> bool {
        self.current.is_some()
    }
}
