//! How the life cycle checks and takes the steps of the leader's follow-up work.

use super::deletion::{FollowUp, Lane};
use super::retention::{Floor, TimerRelease};
use crate::model::entry::{Entry, JobPosition, SystemEntryKind};
use crate::model::errors::CommandError;
use crate::state_machine::{ApplyError, SystemState};

/// Moves one of the floor's cursors. `next_release` has the timers that are due now.
pub(crate) fn advance(floor: &mut Floor, lane: Lane, to: JobPosition, next_release: TimerRelease) {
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

    pub(crate) fn check_step(&self, step: &FollowUp, markers: &[Entry]) -> Result<(), ApplyError> {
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
