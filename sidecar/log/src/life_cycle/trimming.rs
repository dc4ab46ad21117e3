//! Trimming: the snapshot points of the log, the one at which it begins, and when it may begin at a later one (docs:
//! design/protocol.md, "Snapshots").

use super::LifeCycle;
use super::holds::Holds;
use super::log_view::LogView;
use super::retention::SnapshotPoint;
use super::side_effects::{SideEffect, SideEffects};
use crate::model::limits;
use crate::model::range::Range;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::Slot;
use alloc::sync::Arc;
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

impl LifeCycle {
    /// Whether the state no longer needs the slots up to `point`. The leader must also consider the members' progress.
    pub(crate) fn is_trim_due(&self, point: &SnapshotPoint, log: &LogView<'_>, holds: &impl Holds) -> bool {
        let is_sealed = point.slot <= self.history.sealed_point.slot;
        if !is_sealed && !self.exceeds_retention(point, 1, log) {
            return false;
        }
        self.may_trim(point, log, holds) && !self.awaits_archive(point.slot)
    }

    /// Trims only to a snapshot point, and only what may go, whatever the proposer assumed.
    pub(crate) fn trim(
        &mut self,
        through: Slot,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) -> Option<SnapshotPoint> {
        let awaits_archive = self.awaits_archive(through);
        inject!(HoldOnlyAtProposer, awaits_archive = false);
        if awaits_archive {
            return None;
        }
        let point = self.trimming.point_at(through).filter(|point| self.may_trim(point, log, holds))?;
        self.trimming.trim(point);
        self.note_trim(point, true, log, holds, effects);
        Some(point)
    }

    /// Whether the slots up to this point can be dropped without losing an entry that a rule, a timer, a reader or a queue needs.
    /// If they have unsealed entries, the caller must know that the default retention has expired them.
    fn may_trim(&self, point: &SnapshotPoint, log: &LogView<'_>, holds: &impl Holds) -> bool {
        if point.index > self.history.manifest.sealed_through {
            return self.may_trim_unsealed(point, log, holds);
        }
        // After the trim, the files are the only copy of these entries.
        inject!(TrimWithoutHistoryQuorum, return true);
        self.history.is_stored(log.configuration())
    }

    /// A trim past unsealed entries drops them unread, and all files with them. It needs no space for a seal, so it works on a full
    /// disk. But it cannot keep single entries, as rules, streams and timers do.
    fn may_trim_unsealed(&self, point: &SnapshotPoint, log: &LogView<'_>, holds: &impl Holds) -> bool {
        let has_rules = !self.history.has_only_default_retention();
        inject!(TrimIgnoresRules, has_rules = false);
        let has_timers = self.has_unfinished_timers(log, holds);
        inject!(TrimPastTimer, has_timers = false);
        if has_rules || has_timers {
            return false;
        }
        let is_held = point.index > self.trim_limit(log, holds);
        inject!(TrimPastConsumer, is_held = false);
        !is_held && self.are_archived(&self.history.manifest.files)
    }

    /// Records that the slots up to `point` are gone, and so are their unsealed entries. Those have either expired, or were lost in
    /// a recovery or restore.
    fn note_trim(
        &mut self,
        point: SnapshotPoint,
        have_expired: bool,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) {
        let has_unsealed_entries = point.index > self.history.manifest.sealed_through;
        if has_unsealed_entries {
            if !have_expired {
                self.note_loss(
                    Range { after: self.history.manifest.sealed_through, through: point.index },
                    log,
                    holds,
                    effects,
                );
            }
            // The task in progress may have lost its input.
            self.history.end_task();
            let manifest = Arc::make_mut(&mut self.history.manifest);
            manifest.sealed_through = point.index;
            if have_expired {
                // The entries in the files are older still.
                manifest.files.clear();
                self.history.note_unread_truncation(point.index);
            }
            self.note_removal(point.index, point.index, effects);
            effects.push(SideEffect::UnsealedEntriesDropped { through: point.index });
        }
        effects.push(SideEffect::SlotsTrimmed { through: point.index });
        self.history.advance_sealed_point(point);
        // The timeline must keep the points that tell the age of entries in files.
        let empty_through = self.history.manifest.empty_through();
        self.timeline.forget(|old| old.slot <= point.slot && old.index <= empty_through);
        self.advance_history(log, holds, effects);
    }

    /// Trims to a snapshot point whatever holds it back, because its entries are lost. Returns false if there is no such point.
    pub(crate) fn force_trim(
        &mut self,
        through: Slot,
        log: &LogView<'_>,
        holds: &impl Holds,
        effects: &mut SideEffects,
    ) -> bool {
        let Some(point) = self.trimming.point_at(through) else { return false };
        self.trimming.trim(point);
        self.note_trim(point, false, log, holds, effects);
        true
    }
}
