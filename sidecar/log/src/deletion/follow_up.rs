//! The steps of the leader's follow-up work, as apply takes them (docs: design/retention.md, "Follow-up work").
//!
//! Apply never reads entries, so it cannot know which streams expire or which share entries with an erased one. The leader searches
//! from a cursor in the replicated state, and proposes a step that advances the cursor together with the markers that it has found. A
//! step is rejected if the state has changed under its search, so any leader can resume the work, and no step takes effect twice.

use crate::encoding;
use crate::entry::{Entry, JobPosition, SystemEntryKind};
use crate::retention::{Floor, TimerRelease};
use crate::state_machine::{ApplyError, CommandError, SystemState};
use crate::types::Index;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Which cursor of a type or a category an expiry advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Lane {
    /// The floor of a type.
    #[n(0)]
    TypeAge,
    /// The floor of a category.
    #[n(1)]
    CategoryAge,
    /// The search for the idle streams of a category.
    #[n(2)]
    Idle,
    /// The search for those whose timers have delayed their end.
    #[n(3)]
    Timers,
}

/// How far deletions are followed up.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize,
)]
#[serde(default, deny_unknown_fields)]
pub struct DeletionCursor {
    /// All deletions up to this index are.
    #[n(0)]
    pub through: Index,
    /// A deletion at the next index is followed up for its entries up to this one.
    #[n(1)]
    pub entry: Index,
}

/// One step. `checked` is the last index that its search has seen.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum FollowUp {
    /// Advances a cursor of a type or a category.
    #[n(0)]
    Expiry {
        /// The cursor.
        #[n(0)]
        lane: Lane,
        /// The type or the category.
        #[n(1)]
        name: String,
        /// The version of the floors by which the search has decided.
        #[n(2)]
        version: u64,
        /// The new position. Its jiffy is 0, except for timers.
        #[n(3)]
        to: JobPosition,
        /// The end of the search.
        #[n(4)]
        checked: Index,
    },
    /// Advances the cursor of deletions.
    #[n(1)]
    Deletions {
        /// The position at which the search began.
        #[n(0)]
        from: DeletionCursor,
        /// The new position.
        #[n(1)]
        to: DeletionCursor,
        /// The entries that these deletions have redacted.
        #[n(2)]
        redacted: Vec<Index>,
        /// The end of the search.
        #[n(3)]
        checked: Index,
    },
    /// Reports new dead letters. Its entries are the applications' own, and no markers.
    #[n(2)]
    Deaths {
        /// The revision of their queue.
        #[n(0)]
        revision: u64,
        /// The dead letters.
        #[n(1)]
        jobs: Vec<Index>,
        /// The end of the search.
        #[n(2)]
        checked: Index,
    },
}

impl FollowUp {
    /// The encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        encoding::encode(self).len()
    }
}

/// Moves one of the floor's cursors. `next_release` has the timers that are due now.
fn advance(floor: &mut Floor, lane: Lane, to: JobPosition, next_release: TimerRelease) {
    match lane {
        Lane::TypeAge | Lane::CategoryAge => {
            (floor.age_scanned, floor.index) = (to.index, floor.index.max(to.index))
        }
        Lane::Idle => floor.idle_scanned = to.index,
        Lane::Timers if to < floor.timers.due => floor.timers.scanned = to,
        Lane::Timers => floor.timers = TimerRelease { scanned: floor.timers.due, ..next_release },
    }
}

impl SystemState {
    /// Whether a deletion lacks its redaction markers, or may have jobs that are not cancelled yet.
    pub fn has_unfollowed_deletions(&self) -> bool {
        self.history.removals.followed.through < self.history.deletions.last
    }

    /// Applies a step, and gives its markers their indexes. It fails with [`ApplyError::Recheck`] if its search is out of date.
    pub(crate) fn follow_up(&mut self, step: &FollowUp, markers: &[Entry]) -> Result<(), ApplyError> {
        self.check_writable()?;
        self.check_step(step, markers)?;
        let first = self.last_index.next();
        self.index_entries(first, markers);
        self.last_index = self.last_index.plus(markers.len() as u64);
        let next_release =
            TimerRelease { due: self.due_end().timer, noted_at: self.log_time, ..TimerRelease::default() };
        let removals = &mut self.history.removals;
        match step {
            FollowUp::Expiry { lane, name, to, .. } => {
                let floors = Arc::make_mut(&mut removals.floors);
                let records = if *lane == Lane::TypeAge { &mut floors.types } else { &mut floors.categories };
                if let Some(floor) = records.get_mut(name) {
                    advance(floor, *lane, *to, next_release);
                }
                for (index, tag) in (first.0..).map(Index).zip(markers.iter().flat_map(Entry::tags)) {
                    floors.note_marker(tag, index);
                    self.history.deletions.last_tombstone = index;
                }
                floors.note_change(self.last_index);
            }
            FollowUp::Deaths { revision, jobs, .. } => self.queues.note_reported(*revision, jobs),
            FollowUp::Deletions { to, redacted, .. } => {
                removals.followed = *to;
                if !markers.is_empty() {
                    removals.last_redaction_marker = self.last_index;
                }
                self.queues.revoke_receipts(redacted);
            }
        }
        Ok(())
    }

    fn check_reports(
        &self,
        revision: u64,
        jobs: &[Index],
        checked: Index,
        reports: &[Entry],
    ) -> Result<(), ApplyError> {
        if reports
            .iter()
            .any(|report| !report.is_death_report() || report.system_kind().is_some() || report.has_due())
        {
            return Err(CommandError::Marker.into());
        }
        if !self.queues.are_unreported(revision, jobs) {
            return Err(ApplyError::Recheck);
        }
        inject!(DeathRevivesStream, return Ok(()));
        if self.history.deletions.last_tombstone <= checked {
            return Ok(());
        }
        // A report must not revive a stream that has ended since the search.
        for tag in reports.iter().flat_map(Entry::tags) {
            if self.conflicts.search(checked)?.contains(self.hasher.tag(tag).tombstone())? {
                return Err(ApplyError::Recheck);
            }
        }
        Ok(())
    }

    fn check_step(&self, step: &FollowUp, markers: &[Entry]) -> Result<(), ApplyError> {
        let removals = &self.history.removals;
        let (is_current, kind, checked) = match step {
            FollowUp::Expiry { version, to, checked, .. } => {
                let has_same_rules = *version == removals.floors.version;
                inject!(ExpiryIgnoresNewRules, has_same_rules = true);
                (has_same_rules && to.index <= self.last_index, SystemEntryKind::Idle, *checked)
            }
            FollowUp::Deaths { revision, jobs, checked } => {
                return self.check_reports(*revision, jobs, *checked, markers);
            }
            FollowUp::Deletions { from, to, checked, .. } => {
                let is_next =
                    *from == removals.followed && from <= to && to.through <= self.history.deletions.last;
                (is_next, SystemEntryKind::Redaction, *checked)
            }
        };
        if markers.iter().any(|marker| marker.system_kind() != Some(kind)) {
            return Err(CommandError::Marker.into());
        }
        if !is_current {
            return Err(ApplyError::Recheck);
        }
        inject!(IdleMarkerUnconditional, return Ok(()));
        for marker in markers {
            // A stream that has grown since the search has not expired, and one that was deleted must not be named again.
            let conflict = match marker.redacted_stream() {
                Some(_) if self.history.deletions.last <= checked => continue,
                Some(tag) => self.hasher.tag(tag).tombstone(),
                None => self.hasher.tag(marker.tags().next().unwrap_or_default()),
            };
            if self.conflicts.search(checked)?.contains(conflict)? {
                return Err(ApplyError::Recheck);
            }
        }
        Ok(())
    }
}
