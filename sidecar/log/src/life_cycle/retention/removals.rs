//! The part of the replicated state that gives removal its meaning.

use super::floors::Floors;
use super::gaps::Gaps;
use crate::life_cycle::deletion::DeletionCursor;
use crate::types::Index;
use alloc::sync::Arc;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// What has expired, what is missing, and how far the leader has followed up on deletions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Removals {
    /// What state reads hide.
    #[cbor(n(0), with = "crate::model::encoding::shared")]
    pub floors: Arc<Floors>,
    /// What files have dropped.
    #[cbor(n(1), with = "crate::model::encoding::shared")]
    pub gaps: Arc<Gaps>,
    /// The deletions that have their redaction markers, and whose jobs are cancelled.
    #[n(2)]
    pub followed: DeletionCursor,
    /// The newest erasure.
    #[n(3)]
    pub last_erasure: Index,
    /// The newest redaction marker.
    #[n(4)]
    pub last_redaction_marker: Index,
    /// [`History::change_count`](crate::history::History::change_count) after the last change of the rules in force, or the last loss.
    #[n(5)]
    pub(crate) rules_changed_at: u64,
    /// Whether the log has ever had an entry with a tag. From then on, slots cannot be dropped unread.
    #[n(6)]
    pub(crate) has_streams: bool,
    /// Whether it has ever had an entry with a type.
    #[n(7)]
    pub(crate) has_types: bool,
}
