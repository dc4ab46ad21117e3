//! The description of an application's saved state.

use crate::types::{Digest, Index};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// An application's state at an index, as the log lists it. Its bytes are stored outside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    /// The last entry that the state includes.
    #[n(0)]
    pub index: Index,
    /// Length of the state, in bytes.
    #[n(1)]
    pub length: u64,
    /// The SHA-256 of the state.
    #[n(2)]
    pub digest: Digest,
}
