//! Trimming: the snapshot points of the log, and the one at which it begins (docs: protocol.md, "Snapshots").

use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use crate::settings::nanos;
use crate::types::{Index, Slot};
use alloc::vec::Vec;
use core::time::Duration;

/// A slot at which every member takes a snapshot, with the position of the log there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The slot.
    pub slot: Slot,
    /// The last index at that slot.
    pub index: Index,
    /// See [`SystemState::stored_bytes`](super::SystemState::stored_bytes).
    pub stored_bytes: u64,
    /// Log time at that slot.
    pub log_time: Duration,
}

impl SnapshotPoint {
    fn write(&self, w: &mut Writer) {
        w.u64(self.slot.0);
        w.u64(self.index.0);
        w.u64(self.stored_bytes);
        w.u64(nanos(self.log_time));
    }

    fn read(r: &mut Reader) -> Result<SnapshotPoint, DecodeError> {
        Ok(SnapshotPoint {
            slot: Slot(r.u64()?),
            index: Index(r.u64()?),
            stored_bytes: r.u64()?,
            log_time: Duration::from_nanos(r.u64()?),
        })
    }
}

/// Where the log begins, and where it may begin next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trimming {
    /// The snapshot point to which the log was trimmed.
    pub base: SnapshotPoint,
    /// Snapshot points to which the log may be trimmed: ascending, above `base`.
    pub points: Vec<SnapshotPoint>,
    /// For the first points, which are beyond the retention: the log time since which each is.
    pub(super) due_since: Vec<Duration>,
}

impl Trimming {
    /// The snapshot point above `base` that is at `slot`.
    pub fn point_at(&self, slot: Slot) -> Option<SnapshotPoint> {
        self.points.iter().find(|point| point.slot == slot).copied()
    }

    /// The points that are beyond the retention, each with the log time since which it is.
    pub(super) fn due_points(&self) -> impl Iterator<Item = (&SnapshotPoint, Duration)> {
        self.points.iter().zip(self.due_since.iter().copied())
    }

    /// Adds a snapshot point. Returns false if the list is full.
    pub(super) fn add(&mut self, point: SnapshotPoint) -> bool {
        let fits = self.points.len() < limits::SNAPSHOT_POINTS;
        self.points.extend(fits.then_some(point));
        fits
    }

    /// Trims the log and returns the new base. It does so only to a snapshot point and never past `limit`, whatever the
    /// proposer assumed.
    pub(super) fn trim(&mut self, through: Slot, limit: Index) -> Option<SnapshotPoint> {
        self.base =
            self.point_at(through).filter(|point| point.index <= limit || mutant!(TrimPastConsumer))?;
        let count = self.points.partition_point(|point| point.slot <= through);
        self.points.drain(..count);
        self.due_since.drain(..count.min(self.due_since.len()));
        Some(self.base)
    }

    pub(super) fn write(&self, w: &mut Writer) {
        self.base.write(w);
        w.list(&self.points, |w, point| point.write(w));
        w.list(&self.due_since, |w, since| w.u64(nanos(*since)));
    }

    pub(super) fn read(r: &mut Reader) -> Result<Trimming, DecodeError> {
        let base = SnapshotPoint::read(r)?;
        Ok(Trimming {
            base,
            points: r.list("snapshot points", limits::SNAPSHOT_POINTS, 32, SnapshotPoint::read)?,
            due_since: r
                .list("due points", limits::SNAPSHOT_POINTS, 8, |r| r.u64().map(Duration::from_nanos))?,
        })
    }
}
