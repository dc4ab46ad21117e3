//! History's part of the replicated state.

use super::manifest::{HistoryFile, LocalCopy, Manifest, RemoteCopy};
use super::task::Task;
use crate::life_cycle::deletion::Boundary;
use crate::life_cycle::retention::{Gap, Removals, Rules, SnapshotPoint};
use crate::model::configuration::Configuration;
use crate::model::footprint::Footprint;
use crate::model::range::Range;
use crate::types::retention::Lifetime;
use crate::types::{Digest, Index, MemberId, Slot};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// What a member has reported of its volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Progress {
    /// It has stored each listed file up to this version of the manifest.
    #[n(0)]
    pub version: u64,
    /// Whether it has lost one of them since. That stops no trim, or a file that is lost everywhere would fill the disks.
    #[n(1)]
    pub has_damage: bool,
    /// Its volume has no byte of what was deleted up to this index.
    #[n(2)]
    pub cleared_through: Index,
    /// The last [`Tiering::epoch`] in which it had all that was [required](History::required).
    #[n(3)]
    pub epoch: u64,
}

/// The settings of tiering.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Tiering {
    /// Whether members may evict verified files.
    #[n(0)]
    pub is_enabled: bool,
    /// The most data of such files that a member keeps, in bytes; `None`: what its volume allows.
    #[n(1)]
    pub local_bytes: Option<u64>,
    /// Raised whenever tiering is turned on or off.
    #[n(2)]
    pub epoch: u64,
    /// The epoch of the last completed recall. A report from before it may have counted tables as files.
    #[n(3)]
    pub recalled: u64,
}

/// One sweep over the files, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Purge {
    /// It applies the deletions up to this index.
    #[n(0)]
    pub target: Index,
    /// It has passed the entries up to this index.
    #[n(1)]
    pub cursor: Index,
    /// The log time at which it may begin.
    #[n(2)]
    pub not_before: Duration,
    /// The number of its tombstones.
    #[n(3)]
    pub count: u64,
    /// The log time of the oldest.
    #[n(4)]
    pub since: Duration,
}

/// The progress of deletions. Its size does not depend on their number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Deletions {
    /// The newest deletion.
    #[n(0)]
    pub last: Index,
    /// The newest tombstone of any kind.
    #[n(1)]
    pub last_tombstone: Index,
    /// The number of deletions that the files do not reflect yet.
    #[n(2)]
    pub pending: u64,
    /// The log time of the oldest deletion that no purge has taken.
    #[n(3)]
    pub waiting_since: Option<Duration>,
    /// The log time of the oldest deletion that a sweep has passed, until every member has cleared its volume.
    #[n(4)]
    pub clearing_since: Option<Duration>,
    /// The sweep in progress.
    #[n(5)]
    pub purge: Option<Purge>,
    /// The slot at which the last sweep ended. Earlier slots and snapshots may have deleted bytes.
    #[n(6)]
    pub swept_at: Slot,
    /// No retained slot or snapshot, and no listed file, has what was deleted up to this index.
    #[n(7)]
    pub trimmed: Index,
    /// The same for the objects in the archive of the trim hold.
    #[n(8)]
    #[serde(skip)]
    pub archive_purged: Index,
    /// How often a file was given up that may have had pending tombstones. Each member then reloads its table.
    #[n(9)]
    pub losses: u64,
}

impl Deletions {
    /// The log time of the oldest deletion that is not purged from every volume.
    pub(crate) fn oldest(&self) -> Option<Duration> {
        self.clearing_since.or(self.purge.map(|purge| purge.since)).or(self.waiting_since)
    }
}

/// The manifest, the rules, and the work on them. Its large parts are shared, so a clone is cheap to make and to compare.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct History {
    /// The files.
    #[cbor(n(0), with = "crate::model::encoding::shared")]
    pub manifest: Arc<Manifest>,
    /// The snapshot point at which the last seal ended. The log may be trimmed up to it.
    #[n(1)]
    pub sealed_point: SnapshotPoint,
    /// The retention rules.
    #[cbor(n(2), with = "crate::model::encoding::shared")]
    pub rules: Arc<Rules>,
    /// The task in progress.
    #[cbor(n(3), with = "crate::model::encoding::shared")]
    pub task: Option<Arc<Task>>,
    /// The digest of each member's outcome of that task; `None` if it has failed.
    #[n(4)]
    pub(crate) reports: BTreeMap<MemberId, Option<Digest>>,
    /// The id of the newest task.
    #[n(5)]
    pub last_task: u64,
    /// The range of the newest task, if it was abandoned.
    #[n(6)]
    pub failed: Option<Range>,
    /// Whether the last seal was abandoned because it removed too much. The next one then removes nothing, so that no client
    /// can keep the log from being sealed.
    #[n(7)]
    pub(crate) was_seal_outdated: bool,
    /// What each member has reported.
    #[n(8)]
    pub progress: BTreeMap<MemberId, Progress>,
    /// The archive of the trim hold has the listed files up to this version.
    #[n(9)]
    pub archived: u64,
    /// Deletions and their purge.
    #[n(10)]
    pub deletions: Deletions,
    /// Whether files are evicted to the archive.
    #[n(11)]
    pub tiering: Tiering,
    /// What has expired, and what is missing.
    #[n(12)]
    pub removals: Removals,
    /// Where a purge of only the older deletions can end, in ascending order.
    #[n(13)]
    pub(crate) purge_boundaries: Option<Vec<Boundary>>,
}

impl History {
    pub(crate) fn purge_boundaries(&self) -> &[Boundary] {
        self.purge_boundaries.as_deref().unwrap_or_default()
    }

    /// The highest index at which a purge has dropped the tombstone of a deletion; 0 if none has.
    pub fn last_purged_tombstone(&self) -> Index {
        self.dropped_tombstone(&Footprint::default())
    }

    /// Raised whenever entries are removed, changed or hidden, so that apply can tell whether a member's search is out of date.
    pub fn change_count(&self) -> u64 {
        self.manifest.change_count.wrapping_add(self.removals.floors.version)
    }

    /// Whether the default retention decides on every entry, so that old slots and files can be dropped unread.
    pub fn has_only_default_retention(&self) -> bool {
        let keeps_streams = self.removals.has_streams && !self.removals.floors.are_others_truncated;
        !keeps_streams && self.rules.sets().flatten().all(|rule| rule.lifetime == Lifetime::Truncate)
    }

    /// Records that the default retention has dropped the entries up to this index unread, so that their names are unknown.
    pub(crate) fn note_unread_truncation(&mut self, through: Index) {
        let removals = &mut self.removals;
        let may_have_streams = removals.has_streams && removals.floors.are_others_truncated;
        let gap = Gap {
            truncated_stream: if may_have_streams { through } else { Index(0) },
            truncated_type: if removals.has_types { through } else { Index(0) },
            ..Gap::default()
        };
        Arc::make_mut(&mut removals.gaps).add_to_all(gap);
    }

    /// The highest index that the default retention has removed.
    pub(crate) fn truncated_through(&self) -> Index {
        self.removals.gaps.truncated_through.unwrap_or(self.manifest.last_expired_by_default)
    }

    /// The highest index at which a match may be missing although no rule or deletion has asked for that.
    ///
    /// Suppose that a rule truncates the category `cart`, and the default retention has removed its entries up to index 50.
    /// This is 0 for `order:9`, and 50 for `cart:7`.
    pub fn missing_match(&self, names: &Footprint) -> Index {
        let gaps = &self.removals.gaps;
        let truncated = gaps.truncated_match(names, self.truncated_through());
        inject!(RuleHidesLoss, return truncated);
        truncated.max(gaps.unaccepted_loss)
    }

    /// The highest index at which a match may have expired, or a tombstone or marker for the query may have been dropped.
    pub(crate) fn removed_match(&self, names: &Footprint, has_notices: bool) -> Index {
        let dropped = self.removals.gaps.dropped_markers(names, has_notices, None);
        self.removals.gaps.expired_match(names, None).max(dropped.tombstone).max(dropped.expiry_marker)
    }

    /// The highest index at which a match may not be as it was appended, for any reason.
    pub fn changed_match(&self, names: &Footprint) -> Index {
        if names.matches_all() {
            return self.manifest.last_changed;
        }
        let gaps = &self.removals.gaps;
        gaps.changed_match(names).max(gaps.lost_through).max(self.missing_match(names))
    }

    /// As [`History::changed_match`], for a replica that also needs the tombstones of other streams. One of those can have
    /// concerned it only if a match has changed.
    pub fn changed_match_or_deletion(&self, names: &Footprint) -> Index {
        let changed = self.changed_match(names);
        if changed > Index(0) { changed.max(self.dropped_tombstone(&Footprint::default())) } else { changed }
    }

    /// The highest index at which a tombstone in one of these categories may have been dropped; without any, in all.
    pub(crate) fn dropped_tombstone(&self, names: &Footprint) -> Index {
        self.removals.gaps.dropped_markers(names, false, None).tombstone
    }

    /// Whether a match that had tags may be gone although its stream was not deleted.
    pub(crate) fn may_have_expired_with_tags(&self, names: &Footprint) -> bool {
        let gaps = &self.removals.gaps;
        let may_be_truncated = gaps.has_truncated_a_stream() && self.changed_match(names) > Index(0);
        self.removals.has_streams
            && (may_be_truncated || gaps.has_removed_by_rule(names) || gaps.lost_through > Index(0))
    }

    /// A state read must see the log at least up to this index: it has the markers of the floors, and the entries for which files
    /// have dropped earlier ones.
    pub fn min_state_index(&self) -> Index {
        self.removals.floors.changed_at.max(self.manifest.sealed_through)
    }

    /// Files may have lost what the deletions up to this index hide.
    pub(crate) fn purging_through(&self) -> Index {
        self.deletions.purge.map_or(self.manifest.purged_through, |purge| purge.target)
    }

    /// What a member has reported.
    pub fn progress_of(&self, member: MemberId) -> Progress {
        self.progress.get(&member).copied().unwrap_or_default()
    }

    /// Whether a quorum of `configuration` has stored every file.
    pub fn is_stored(&self, configuration: &Configuration) -> bool {
        self.is_on_quorum(configuration, |_| true)
    }

    /// Whether a quorum of `configuration` has every file now.
    pub fn is_intact(&self, configuration: &Configuration) -> bool {
        let epoch = self.tiering.recalled;
        inject!(TablesCountAfterRecall, epoch = 0);
        self.is_intact_since(epoch, configuration)
    }

    pub(crate) fn is_intact_since(&self, epoch: u64, configuration: &Configuration) -> bool {
        self.is_on_quorum(configuration, |progress| !progress.has_damage && progress.epoch >= epoch)
    }

    /// What a member must fetch of a file. During a recall, that is more than [`HistoryFile::minimum`].
    pub fn required(&self, file: &HistoryFile) -> LocalCopy {
        if self.tiering.is_enabled { file.minimum() } else { LocalCopy::Whole }
    }

    /// Whether object storage may have the only copy of an entry.
    pub fn has_remote_files(&self) -> bool {
        self.manifest.files.iter().any(HistoryFile::is_remote)
    }

    /// Whether tiering is off, and the members are still downloading.
    pub fn is_recalling(&self) -> bool {
        !self.tiering.is_enabled && self.has_remote_files()
    }

    /// Whether the trim hold can neither be released nor moved. A restored or recovered log is pinned to the first archive
    /// that has all its files, so a wrong URL can be corrected.
    pub fn is_pinned(&self) -> bool {
        inject!(TierReleased, return false);
        self.archived > 0 && self.has_remote_files()
    }

    pub(crate) fn forget_remote_copies(&mut self) {
        Arc::make_mut(&mut self.manifest).files.iter_mut().for_each(|file| file.remote = RemoteCopy::None);
        self.tiering.recalled = self.tiering.epoch;
    }

    fn is_on_quorum(&self, configuration: &Configuration, counts: impl Fn(&Progress) -> bool) -> bool {
        let newest = self.manifest.newest_version();
        let holders =
            self.progress.iter().filter(|(_, progress)| progress.version >= newest && counts(progress));
        newest == 0 || configuration.has_quorum(&holders.map(|(member, _)| *member).collect())
    }

    /// Whether a learner has fetched the history. It may lack the newest files, as it may lack the newest slots.
    pub fn is_fetched_by(&self, member: MemberId) -> bool {
        self.manifest.files.is_empty() || self.progress_of(member).version > 0
    }

    /// Forgets what is known of the members and the archive of a former cluster id.
    pub(crate) fn recover(&mut self) {
        self.end_task();
        self.progress.clear();
        self.forget_archive();
        inject!(ParentsCopyCounts, return);
        // The verified copies belong to the former log, which may delete them.
        for file in &mut Arc::make_mut(&mut self.manifest).files {
            if file.remote == RemoteCopy::Verified {
                file.remote = RemoteCopy::Inherited;
            }
        }
    }

    /// The point never moves back: a trim over slots without entries can overtake the seal in progress.
    pub(crate) fn advance_sealed_point(&mut self, point: SnapshotPoint) {
        if point.slot >= self.sealed_point.slot {
            self.sealed_point = point;
        }
    }

    pub(crate) fn forget_archive(&mut self) {
        (self.archived, self.deletions.archive_purged) = (0, Index(0));
    }

    pub(crate) fn end_task(&mut self) {
        self.task = None;
        self.reports.clear();
    }
}
