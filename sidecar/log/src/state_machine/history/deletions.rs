//! Tombstones as they are applied, and the stages of their purge (docs: history.md, "Purging").

use super::state::Purge;
use crate::entry::{Entry, SystemEntryKind};
use crate::history::Range;
use crate::limits;
use crate::settings::nanos;
use crate::state_machine::SystemState;
use crate::state_machine::grants::Share;
use crate::state_machine::outcome::CommandError;
use crate::terms::category_of;
use crate::types::{Index, MemberId};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

/// What a purge waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PurgeDelay {
    /// It begins by itself after this much log time.
    Schedule(Duration),
    /// This consumer has not passed the last tombstone.
    Consumer(String),
    /// The newest checkpoint of this name is before the last tombstone.
    Checkpoint(String),
    /// The archive lacks files or slots that are to be replaced.
    Archive,
    /// This many files remain to be examined.
    Files(usize),
    /// The log has not been sealed and trimmed yet.
    Trim,
    /// This member has not cleared its volume.
    Member(MemberId),
}

/// How far deletions are purged from the volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeStatus {
    /// No member's volume has what was deleted up to this index.
    pub through: Index,
    /// The same for the archive; `None` if the log has none.
    pub archive_through: Option<Index>,
    /// The newest deletion; all are purged if `through` has reached it.
    pub last_deletion: Index,
    /// The age of the oldest deletion that is not purged, in log time.
    pub age: Option<Duration>,
    /// What the purge waits for.
    pub delays: Vec<PurgeDelay>,
}

impl SystemState {
    /// Each category with a `maxIdle`, and the index up to which a stream's last entry makes it idle.
    pub fn idle_cutoffs(&self) -> impl Iterator<Item = (&String, Index)> {
        self.history.rules.idle_limits().map(|(category, idle)| {
            (category, self.timeline.last_index(|point| self.log_time.saturating_sub(point.log_time) >= idle))
        })
    }

    /// Checks the tombstones among entries that are appended unless this fails, and counts them. `version` is the one that
    /// their append expects, and `share` that of its grant.
    pub(crate) fn admit_tombstones(
        &mut self,
        entries: &[Entry],
        version: Option<Index>,
        share: Option<Share>,
    ) -> Result<(), CommandError> {
        let mut deletions = self.history.deletions;
        for (index, entry) in (self.last_index.next().0..).map(Index).zip(entries) {
            match entry.system_kind() {
                None | Some(SystemEntryKind::Withdrawal) => continue,
                Some(SystemEntryKind::Delete | SystemEntryKind::Erase)
                    if deletions.pending >= limits::TOMBSTONES =>
                {
                    return Err(CommandError::TooManyDeletions);
                }
                Some(SystemEntryKind::Delete | SystemEntryKind::Erase) => {
                    (deletions.last, deletions.pending) = (index, deletions.pending + 1);
                    deletions.waiting_since.get_or_insert(self.log_time);
                }
                Some(SystemEntryKind::Idle)
                    if self.is_idle(entry, version) || mutant!(IdleMarkerUnconditional) => {}
                Some(_) => return Err(CommandError::Marker),
            }
            deletions.last_tombstone = index;
        }
        let before = self.history.deletions.pending;
        if let Some(share) = share
            && !self.deletion_shares.try_add(share, deletions.pending - before, before)
        {
            return Err(CommandError::DeletionShareUsed);
        }
        self.history.deletions = deletions;
        Ok(())
    }

    fn is_idle(&self, marker: &Entry, version: Option<Index>) -> bool {
        let category = marker.tags().next().and_then(category_of);
        let cutoff = self.idle_cutoffs().find(|(name, _)| Some(name.as_str()) == category);
        cutoff.zip(version).is_some_and(|((_, cutoff), version)| version <= cutoff)
    }

    /// Has all deletions so far purged, beginning after `delay`.
    pub(super) fn start_purge(&mut self, delay: Duration) {
        let deletions = &mut self.history.deletions;
        let not_before = Duration::from_nanos(nanos(self.log_time.saturating_add(delay)));
        if let Some(since) = deletions.waiting_since.take() {
            let since = deletions.purge.map_or(since, |unfinished| unfinished.since);
            self.deletion_shares.start_purge();
            deletions.purge = Some(Purge {
                target: deletions.last,
                cursor: Index(0),
                not_before,
                count: deletions.pending,
                since,
            });
        }
        if let Some(purge) = &mut deletions.purge {
            purge.not_before = purge.not_before.min(not_before);
        }
    }

    /// The log time until the next purge starts by itself. An eighth of the deadline is left for the work.
    pub(super) fn time_to_purge(&self) -> Option<Duration> {
        let waited = self.log_time.saturating_sub(self.history.deletions.waiting_since?);
        Some((self.history.rules.policy.purge_within / 8 * 7).saturating_sub(waited))
    }

    /// The purge, if it may remove entries while readers hold those after `hold`.
    pub(super) fn ready_purge(&self, hold: Index) -> Option<Purge> {
        self.history.deletions.purge.filter(|purge| purge.not_before <= self.log_time && purge.target <= hold)
    }

    pub(super) fn advance_purge(&mut self) {
        let deletions = self.history.deletions;
        let is_due = self.time_to_purge() == Some(Duration::ZERO)
            || deletions.pending >= limits::TOMBSTONES / 8 * 7
            || self.deletion_shares.is_any_nearly_used(deletions.pending);
        if is_due && deletions.purge.is_none() && deletions.trimmed == self.history.manifest.purged_through {
            // Subscribers and conditions in flight must get to see the newest tombstones.
            self.start_purge(
                self.settings.deduplication_window.min(self.history.rules.policy.purge_within / 32),
            );
        }
        let (manifest, deletions) = (&mut self.history.manifest, &mut self.history.deletions);
        if let Some(purge) = &mut deletions.purge {
            let rest = manifest.files_in(Range { after: purge.cursor, through: manifest.sealed_through });
            purge.cursor = purge.cursor.max(rest.first().map_or(manifest.sealed_through, |file| file.after));
        }
        if let Some(purge) = deletions.purge.take_if(|purge| purge.cursor >= purge.target) {
            Arc::make_mut(manifest).purged_through = purge.target;
            deletions.pending = deletions.pending.saturating_sub(purge.count);
            self.deletion_shares.finish_purge();
            deletions.clearing_since.get_or_insert(purge.since);
            deletions.swept_at = self.applied.next();
        }
        if self.trimming.base.slot >= deletions.swept_at || mutant!(PurgeSkipsSlots) {
            deletions.trimmed = manifest.purged_through;
        }
        if deletions.clearing_since.is_some()
            && self.cleared_through() >= self.history.manifest.purged_through
        {
            self.history.deletions.clearing_since = None;
        }
    }

    fn cleared_through(&self) -> Index {
        let members = self.configurations.latest().members.keys();
        members
            .map(|member| self.history.progress_of(*member).cleared_through)
            .fold(self.history.deletions.trimmed, Index::min)
    }

    /// How far deletions are purged, and what delays the rest.
    pub fn purge_status(&self) -> PurgeStatus {
        let (deletions, manifest) = (&self.history.deletions, &self.history.manifest);
        let mut delays = Vec::new();
        let wait = deletions
            .purge
            .map(|purge| purge.not_before.saturating_sub(self.log_time))
            .or(self.time_to_purge());
        delays.extend(wait.filter(|wait| !wait.is_zero()).map(PurgeDelay::Schedule));
        if let Some(Purge { target, cursor, .. }) = deletions.purge {
            let holds_it = |owner, index| self.reader_limit(owner, index) < target;
            let consumers = self.consumers.holds().filter(|(_, owner, index)| holds_it(*owner, *index));
            delays.extend(consumers.map(|(name, ..)| PurgeDelay::Consumer(name.into())));
            let checkpoints = self.checkpoints.holds().filter(|(_, owner, index)| holds_it(*owner, *index));
            delays.extend(checkpoints.map(|(name, ..)| PurgeDelay::Checkpoint(name.into())));
            let files = manifest.files_in(Range { after: cursor, through: target });
            delays.push(match files.first() {
                Some(next) if !self.is_archived(next) => PurgeDelay::Archive,
                Some(_) => PurgeDelay::Files(files.len()),
                None => PurgeDelay::Trim,
            });
        } else if deletions.trimmed < manifest.purged_through {
            delays.push(if self.awaits_archive(deletions.swept_at) {
                PurgeDelay::Archive
            } else {
                PurgeDelay::Trim
            });
        }
        let members = self.configurations.latest().members.keys().copied();
        let is_behind =
            |member: &MemberId| self.history.progress_of(*member).cleared_through < deletions.trimmed;
        delays.extend(members.filter(is_behind).map(PurgeDelay::Member));
        let age = deletions.oldest().map(|since| self.log_time.saturating_sub(since));
        PurgeStatus {
            through: self.cleared_through(),
            archive_through: self.archive.map(|_| deletions.archive_purged),
            last_deletion: deletions.last,
            age,
            delays,
        }
    }
}
