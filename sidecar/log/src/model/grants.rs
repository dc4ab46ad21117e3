//! Grants, as far as the log knows them: the owner of an entry or a record, and its share of each table (docs:
//! reference/remote-access.md, "Quotas").
//!
//! Members load the access file at different times, so apply never reads it. A command carries its grant's share, and the leader
//! replicates the limits of holds.

use alloc::string::String;
use alloc::sync::Arc;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A grant, and its share of each table.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Share {
    /// The grant.
    #[cbor(n(0), with = "crate::model::encoding::shared")]
    pub grant: GrantName,
    /// 1 to 100: the part of the records that all others leave free. Below 100 a table always has room for one more owner
    /// (dynamic thresholds, after Choudhury and Hahne).
    #[n(1)]
    pub percent: u8,
}

impl Share {
    /// The records that an owner with this share may have, in a table in which others have `others`.
    pub(crate) fn records(share: Option<&Share>, others: usize, capacity: usize) -> usize {
        // The capacity of a table can be lowered below its records.
        let free = capacity.saturating_sub(others);
        share.map_or(free, |share| Share::part(free, share.percent.into()))
    }

    /// This percentage of the `free` records, and at least one unless that is the last.
    pub(crate) fn part(free: usize, percent: usize) -> usize {
        (free * percent / 100).max(usize::from(free > 1))
    }
}

/// The name of a grant: 1 to [`crate::limits::GRANT_NAME_BYTES`] bytes. It is a thin pointer, because every entry has one.
pub type GrantName = Arc<String>;

/// A remote client's grant; `None` for the clients of a member's own socket.
pub type Owner = Option<GrantName>;
