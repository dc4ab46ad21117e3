//! What a feature may know of the log while it applies an operation.

use crate::model::errors::PositionError;
use crate::model::grants::{Owner, Share};
use crate::types::Index;
use crate::types::settings::Limits;
use core::time::Duration;

/// What a feature may read of the rest of the state while it applies an operation.
#[derive(Debug)]
pub(crate) struct Context {
    /// The client's grant, if it is remote and the operation may add records.
    pub(crate) share: Option<Share>,
    /// Log time.
    pub(crate) now: Duration,
    pub(crate) limits: Limits,
    /// See [`Settings::format_level`](crate::Settings::format_level).
    pub(crate) format_level: u32,
    /// See [`Manifest::min_reader_position`](crate::history::Manifest::min_reader_position).
    pub(crate) min_reader_position: Index,
    /// See [`Manifest::last_changed`](crate::history::Manifest::last_changed).
    pub(crate) last_changed: Index,
    /// The archive may have allowed a removal up to this index already, without knowing of the operation.
    pub(crate) archived: Index,
    /// See [`JobFilter::earlier_deletions`](crate::queues::JobFilter::earlier_deletions).
    pub(crate) unfollowed_deletion: Index,
    /// Files may have lost what the deletions up to this index hide.
    pub(crate) purging_through: Index,
    pub(crate) last_index: Index,
}

impl Context {
    /// The owner of the records that the operation adds.
    pub(crate) fn owner(&self) -> Owner {
        self.share.as_ref().map(|share| share.grant.clone())
    }

    /// Whether the client may have `own` records of a table in which all others have `others`.
    pub(crate) fn admits(&self, own: usize, others: usize, capacity: usize) -> bool {
        own <= Share::records(self.share.as_ref(), others, capacity)
    }

    /// Checks that a reader can continue after `index`.
    pub(crate) fn check_retained(&self, index: Index) -> Result<(), PositionError> {
        if index > self.last_index {
            return Err(PositionError::BeyondTail { tail: self.last_index });
        }
        if index < self.min_reader_position {
            return Err(PositionError::Compacted { first: self.min_reader_position.next() });
        }
        Ok(())
    }
}
