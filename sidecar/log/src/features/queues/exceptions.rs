//! A queue's records of the jobs that have ended without success.

use crate::types::Index;
use alloc::collections::BTreeMap;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// An outcome that needs a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
pub(super) enum Exception {
    #[n(0)]
    Discarded,
    #[n(1)]
    Cancelled,
    /// A dead letter that was cancelled by its index, or with its stream.
    #[n(2)]
    CancelledDead,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Outcomes {
    /// The [`QUEUE_OUTCOMES`](crate::limits::QUEUE_OUTCOMES) exceptions with the highest indexes.
    #[n(0)]
    pub(super) records: BTreeMap<Index, Exception>,
    /// A job up to this index may have ended without success, and without a record.
    #[n(1)]
    pub(super) incomplete_through: Index,
}
