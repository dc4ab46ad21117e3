//! Idempotency keys let a client retry an append without a session (docs: design/appends.md, "Conditions and keys").
//!
//! A key is stored in the first entry of its append, and members find it there through their tag indexes, so the replicated state has
//! no table of keys. It only records where the newest keyed entries are. That is enough for two decisions: which entries must stay
//! because their keys are within the deduplication window, and whether a key is so old that its entry may be gone, in which case a
//! retry must be rejected.

use crate::model::arithmetic::Minus;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::Index;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A keyed entry: its index and its log time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct KeyedEntry {
    #[n(0)]
    index: Index,
    #[n(1)]
    time: Duration,
}

/// The newest keyed entry of the log, and the newest one before each snapshot point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IndexedKeys {
    #[n(0)]
    newest: KeyedEntry,
    /// Ascending.
    #[n(1)]
    before_points: Vec<KeyedEntry>,
    /// The newest keyed entry that was trimmed.
    #[n(2)]
    trimmed: Index,
}

impl IndexedKeys {
    /// Whether a key that was minted at this index may have been used and trimmed.
    pub(crate) fn may_be_trimmed(&self, minted_at: Index) -> bool {
        minted_at < self.trimmed
    }

    /// Whether any key is younger than `window` at the log time `now`.
    pub fn has_recent(&self, now: Duration, window: Duration) -> bool {
        self.newest.index > self.trimmed && now.minus(self.newest.time) < window
    }

    pub(crate) fn record(&mut self, index: Index, time: Duration) {
        self.newest = KeyedEntry { index, time };
    }

    pub(crate) fn note_snapshot_point(&mut self) {
        if self.newest.index > self.before_points.last().map_or(self.trimmed, |last| last.index) {
            self.before_points.push(self.newest);
        }
    }

    /// The snapshot points up to this index are gone, so only the newest key before them can still limit a trim.
    pub(crate) fn note_trim(&mut self, through: Index) {
        self.before_points
            .drain(..self.before_points.partition_point(|keyed| keyed.index <= through).saturating_sub(1));
    }

    /// The key record at this index, and maybe earlier ones, were dropped from history.
    pub(crate) fn note_dropped(&mut self, index: Index) {
        inject!(KeyHorizonStays, return);
        self.trimmed = self.trimmed.max(index);
    }

    /// All entries up to the snapshot point at this index are gone.
    pub(crate) fn drop_through(&mut self, through: Index) {
        let count = self.before_points.partition_point(|keyed| keyed.index <= through);
        self.trimmed =
            self.before_points.drain(..count).map(|keyed| keyed.index).fold(self.trimmed, Index::max);
    }

    /// The highest index of a snapshot point to which the log may be trimmed without losing a key younger than `window`.
    pub(crate) fn trim_limit(&self, now: Duration, window: Duration) -> Option<Index> {
        let young = self.before_points.iter().find(|keyed| now.minus(keyed.time) < window);
        inject!(KeyTrimmedEarly, return None);
        young.map(|keyed| keyed.index.previous())
    }

    pub(crate) fn check_invariants(&self, last_index: Index, log_time: Duration) -> Result<(), Violation> {
        const PART: &str = "idempotency keys";
        ensure_le!(PART, self.trimmed, last_index);
        ensure_le!(PART, self.newest.index, last_index);
        ensure_le!(PART, self.newest.time, log_time);
        let all = self.before_points.iter().chain([&self.newest]);
        let is_ordered = all.is_sorted_by(|one, next| one.index <= next.index && one.time <= next.time);
        ensure!(PART, is_ordered, "their entries are out of order");
        Ok(())
    }
}
