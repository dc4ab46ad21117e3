//! A queue's records of the jobs that have ended without success.

use crate::codec::{DecodeError, Reader, Writer};
use crate::history::stored::{Stored, stored};
use crate::types::Index;
use alloc::collections::BTreeMap;

/// An outcome that needs a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exception {
    Discarded,
    Cancelled,
}

impl Stored for Exception {
    fn write(&self, w: &mut Writer) {
        w.bool(*self == Exception::Cancelled);
    }

    fn read(r: &mut Reader) -> Result<Exception, DecodeError> {
        Ok(if r.bool()? { Exception::Cancelled } else { Exception::Discarded })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Outcomes {
    /// The [`QUEUE_OUTCOMES`](crate::limits::QUEUE_OUTCOMES) exceptions with the highest indexes.
    pub(super) records: BTreeMap<Index, Exception>,
    /// A job up to this index may have ended without success, and without a record.
    pub(super) incomplete_through: Index,
}
stored!(Outcomes: records, incomplete_through);
