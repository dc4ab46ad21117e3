//! Trimming: the snapshot points of the log, and the one at which it begins (docs: design/protocol.md, "Snapshots").

use crate::limits;
use crate::retention::SnapshotPoint;
use crate::types::Slot;
use crate::violation::{Violation, ensure, ensure_le};
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// Where the log begins, and where it may begin next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Trimming {
    /// The snapshot point to which the log was trimmed.
    #[n(0)]
    pub base: SnapshotPoint,
    /// Snapshot points to which the log may be trimmed: ascending, above `base`.
    #[n(1)]
    pub points: Vec<SnapshotPoint>,
}

impl Trimming {
    /// The snapshot point above `base` that is at `slot`.
    pub fn point_at(&self, slot: Slot) -> Option<SnapshotPoint> {
        self.points.iter().find(|point| point.slot == slot).copied()
    }

    /// Adds a snapshot point. Returns false if the list is full.
    pub(crate) fn add(&mut self, point: SnapshotPoint) -> bool {
        let fits = self.points.len() < limits::SNAPSHOT_POINTS;
        self.points.extend(fits.then_some(point));
        fits
    }

    /// Trims the log to one of its snapshot points.
    pub(crate) fn trim(&mut self, base: SnapshotPoint) {
        self.base = base;
        self.points.retain(|point| point.slot > base.slot);
    }

    pub(crate) fn check_invariants(&self, end: &SnapshotPoint) -> Result<(), Violation> {
        const PART: &str = "snapshot points";
        ensure_le!(PART, self.points.len(), limits::SNAPSHOT_POINTS);
        let mut previous = &self.base;
        for point in &self.points {
            ensure!(
                PART,
                previous.slot < point.slot && previous.is_at_or_before(point),
                "{point:?} follows {previous:?}"
            );
            previous = point;
        }
        ensure!(PART, previous.is_at_or_before(end), "{previous:?} is after the end of the log, {end:?}");
        Ok(())
    }
}
