//! The part of the log that is no application's entries (docs: design/retention.md, "The default retention").
//!
//! Retention by entries or bytes leaves it out. Otherwise a client that may not append could expire the entries of others, with
//! requests that only take slots, or with system entries.

use super::timeline::SnapshotPoint;
use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::{Index, Slot};
use alloc::collections::{BTreeMap, BTreeSet};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// What an entry counts beside its size, in a slot that also has other requests.
const ENTRY_FRAMING_BYTES: u64 = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Totals {
    #[n(0)]
    system_entries: u64,
    #[n(1)]
    bytes: u64,
}

/// The running totals of what retention does not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Overhead {
    #[n(0)]
    now: Totals,
    /// The totals at each snapshot point that the state has.
    #[n(1)]
    at_points: BTreeMap<Slot, Totals>,
}

impl Overhead {
    /// Records a slot of this size, which has added `entries`.
    pub(crate) fn add_slot(&mut self, bytes: u64, entries: &[Entry]) {
        let mut counted = 0;
        for entry in entries {
            if entry.is_system() || entry.system_kind() == Some(SystemEntryKind::Idle) {
                self.now.system_entries = self.now.system_entries.saturating_add(1);
            } else {
                counted += entry.size() as u64 + ENTRY_FRAMING_BYTES;
            }
        }
        // The framing is an estimate, which may exceed that of a compact batch.
        self.now.bytes = self.now.bytes.saturating_add(bytes.saturating_sub(counted));
    }

    /// Records the totals at a new snapshot point, and forgets the points that are no longer `in_use`.
    pub(crate) fn add_point(&mut self, slot: Slot, in_use: &BTreeSet<Slot>) {
        self.at_points.retain(|point, _| in_use.contains(point));
        self.at_points.insert(slot, self.now);
    }

    /// The `end` of the log, as if it had got only applications' entries since `point`.
    ///
    /// The invariants keep these differences from being negative. They saturate even in a debug build, because this runs for every
    /// slot, and the fuzzer applies a slot to any state that can be decoded.
    pub(crate) fn discount(&self, point: &SnapshotPoint, end: SnapshotPoint) -> SnapshotPoint {
        let then = self.at_points.get(&point.slot).copied().unwrap_or_default();
        let system_entries = self.now.system_entries.saturating_sub(then.system_entries);
        let bytes = self.now.bytes.saturating_sub(then.bytes);
        SnapshotPoint {
            index: Index(end.index.0.saturating_sub(system_entries)),
            stored_bytes: end.stored_bytes.saturating_sub(bytes),
            ..end
        }
    }

    pub(crate) fn check_invariants(&self, end: &SnapshotPoint) -> Result<(), Violation> {
        const PART: &str = "overhead";
        ensure_le!(PART, self.now.system_entries, end.index.0);
        ensure_le!(PART, self.now.bytes, end.stored_bytes);
        let totals = self.at_points.values().chain([&self.now]);
        let only_rise = totals
            .is_sorted_by(|one, next| one.system_entries <= next.system_entries && one.bytes <= next.bytes);
        ensure!(PART, only_rise, "a running total has fallen");
        Ok(())
    }
}
