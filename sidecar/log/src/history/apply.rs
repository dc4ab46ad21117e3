//! Applies the operations on history, and the changes of the manifest that need no task: trims and abandoned files.

use super::command::HistoryOperation;
use super::manifest::Range;
use crate::limits;
use crate::retention::{Floors, Policy, PolicyError, Preview, Rules, SnapshotPoint};
use crate::settings::Retention;
use crate::state_machine::{ApplyError, CommandError, SystemState};
use crate::types::{Index, Time};
use alloc::sync::Arc;
use core::time::Duration;

impl SystemState {
    pub(crate) fn change_history(&mut self, operation: HistoryOperation) -> Result<(), ApplyError> {
        match operation {
            HistoryOperation::SetPolicy(policy) => self.set_policy(policy)?,
            HistoryOperation::Purge => self.start_purge(Duration::ZERO),
            HistoryOperation::Begin(work) => self.begin_task(work),
            HistoryOperation::Report(report) => self.record_report(*report),
            HistoryOperation::Progress(member, mut progress) => {
                // A commit may have raised it since the member read its state.
                progress.version = progress.version.max(self.history.progress_of(member).version);
                self.history.progress.insert(member, progress);
            }
            HistoryOperation::SetEpochTime(time) => self.set_epoch_time(time),
            HistoryOperation::Restored(record) => self.record_restore(&record),
            HistoryOperation::Inventory(inventory) => {
                self.copies.record_inventory(inventory, self.history.deletions.trimmed, self.log_time)
            }
            HistoryOperation::ForgetCopy(name) => self.forget_copy(&name),
            HistoryOperation::Archived { destination, version } => {
                if self.is_current_archive(destination) {
                    self.history.archived = self.history.archived.max(version);
                }
            }
            HistoryOperation::ArchivePurged { destination, through } => {
                if self.is_current_archive(destination) {
                    self.history.deletions.archive_purged = through;
                }
            }
            HistoryOperation::Abandon(range) => self.abandon(range),
            HistoryOperation::AcceptLoss(loss) => self.accept_loss(&loss),
            HistoryOperation::FollowUp(step) => self.follow_up(&step, &[])?,
            HistoryOperation::SetTiering { is_enabled, local_bytes } => {
                self.set_tiering(is_enabled, local_bytes)
            }
            HistoryOperation::Checked(check) => self.record_check(check),
            HistoryOperation::ResetTiering => {
                self.set_tiering(false, None);
                self.history.forget_remote_copies();
            }
        }
        self.finish_recall();
        let members = &self.configurations.latest().members;
        self.history.progress.retain(|member, _| members.contains_key(member));
        self.advance_history();
        Ok(())
    }

    /// A report may be about an archive that the log has left since.
    pub(crate) fn is_current_archive(&self, destination: u64) -> bool {
        self.archive.is_some_and(|hold| hold.destination == destination)
    }

    /// Ends grace periods, and advances the purge.
    pub(crate) fn advance_history(&mut self) {
        if self.history.rules.lapsed(self.log_time) > 0 {
            Arc::make_mut(&mut self.history.rules).end_grace(self.log_time);
            self.follow_rules();
        }
        if self.history.deletions.last > Index(0) {
            self.advance_purge();
        }
    }

    fn set_policy(&mut self, policy: Policy) -> Result<(), CommandError> {
        self.check_room_for_floors(&policy)?;
        let rules = Arc::make_mut(&mut self.history.rules);
        let policy = rules.configure(policy);
        if policy.rules != rules.policy.rules {
            // The grace period gives an administrator time to undo a change that would remove entries.
            let may_remove_more = self.last_index > Index(0) && !rules.only_protects_more(&policy.rules);
            if may_remove_more {
                rules.begin_grace(self.settings.retention, self.log_time);
            }
            rules.version = rules.version.wrapping_add(1);
        }
        rules.policy = policy;
        self.follow_rules();
        Ok(())
    }

    /// A floor outlives its rule, so a long series of rules for different names could grow the state without a bound.
    fn check_room_for_floors(&self, policy: &Policy) -> Result<(), CommandError> {
        let mut rules = Rules::clone(&self.history.rules);
        rules.policy.rules.extend_from_slice(&policy.rules);
        let mut floors = Floors::clone(&self.history.removals.floors);
        floors.follow(&rules, self.history.manifest.empty_through());
        if floors.count() <= limits::FLOORS {
            return Ok(());
        }
        let problem = "the log remembers the expiry of at most 4,096 types and categories: reuse the names of former rules";
        Err(CommandError::Policy(PolicyError { field: "rules".into(), problem: problem.into() }.into()))
    }

    /// In a log with rules, a lower default retention has their grace period too.
    pub(crate) fn note_default_retention(&mut self, former: Retention) {
        fn is_lower<T: Ord>(new: Option<T>, old: Option<T>) -> bool {
            new.is_some_and(|new| old.is_none_or(|old| new < old))
        }
        let Retention { entries, bytes, age } = self.settings.retention;
        let is_stricter =
            is_lower(entries, former.entries) || is_lower(bytes, former.bytes) || is_lower(age, former.age);
        if is_stricter && self.last_index > Index(0) && !self.history.rules.is_empty() {
            Arc::make_mut(&mut self.history.rules).begin_grace(former, self.log_time);
            self.follow_rules();
            self.advance_history();
        }
    }

    /// This policy and default retention at the wall clock's time `now`, for [`plan`](crate::retention::plan).
    pub fn preview(&self, policy: Policy, retention: &Retention, now: Time) -> Preview {
        // Both differences saturate for a log that is smaller than its retention.
        let by_entries = retention.entries.map(|count| Index(self.last_index.0.saturating_sub(count)));
        let by_bytes = retention
            .bytes
            .map(|bytes| self.timeline.index_at(self.stored_bytes.saturating_sub(bytes), &self.end_point()));
        Preview {
            policy,
            default_cutoff: by_entries.max(by_bytes).unwrap_or_default(),
            age: retention.age,
            now,
        }
    }

    /// Records that entries were removed or changed, of which `last_changed` is the last; 0 for none.
    pub(crate) fn note_removal(&mut self, last_changed: Index, last_expired_by_default: Index) {
        if last_changed == Index(0) {
            return;
        }
        let manifest = Arc::make_mut(&mut self.history.manifest);
        manifest.last_changed = manifest.last_changed.max(last_changed);
        manifest.last_expired_by_default = manifest.last_expired_by_default.max(last_expired_by_default);
        if self.history.removals.gaps.truncated_through.is_some_and(|index| index < last_expired_by_default) {
            Arc::make_mut(&mut self.history.removals.gaps).truncated_through = Some(last_expired_by_default);
        }
        inject!(RemovalKeepsChecks, return);
        // No condition may fail because of an entry that is gone. So searches in flight become out of date, and the conflict
        // window forgets these entries.
        manifest.change_count = manifest.change_count.wrapping_add(1);
        self.conflicts.evict_through(last_changed);
    }

    /// Gives up lost files.
    fn abandon(&mut self, range: Range) {
        if self.whole_files(range).is_none() {
            return;
        }
        self.note_loss(range);
        // The task in progress may depend on these files.
        self.history.end_task();
        let manifest = Arc::make_mut(&mut self.history.manifest);
        let former_min_position = manifest.min_reader_position();
        manifest.files.drain(manifest.positions(range));
        manifest.last_expired_by_default = manifest.last_expired_by_default.max(range.through);
        // Some members may have loaded tombstones from the files, and others not. All must hide the same entries.
        let deletions = &mut self.history.deletions;
        let may_lose_tombstones =
            range.after.max(manifest.purged_through) < range.through.min(deletions.last);
        if may_lose_tombstones {
            deletions.losses = deletions.losses.wrapping_add(1);
        }
        self.keys.note_dropped(range.through);
        self.note_removal(range.through, Index(0));
        self.queues.skip_removed(former_min_position, self.history.manifest.min_reader_position());
    }

    /// Whether the slots up to this point can be dropped without losing an entry that a rule, a timer, a reader or a queue needs.
    /// If they have unsealed entries, the caller must know that the default retention has expired them.
    pub fn may_trim(&self, point: &SnapshotPoint) -> bool {
        if point.index > self.history.manifest.sealed_through {
            return self.may_trim_unsealed(point);
        }
        // After the trim, the files are the only copy of these entries.
        inject!(TrimWithoutHistoryQuorum, return true);
        self.history.is_stored(self.configurations.latest())
    }

    /// A trim past unsealed entries drops them unread, and all files with them. It needs no space for a seal, so it works on a full
    /// disk. But it cannot keep single entries, as rules, streams and timers do.
    fn may_trim_unsealed(&self, point: &SnapshotPoint) -> bool {
        let has_rules = !self.history.has_only_default_retention();
        inject!(TrimIgnoresRules, has_rules = false);
        let has_timers = self.has_unfinished_timers();
        inject!(TrimPastTimer, has_timers = false);
        if has_rules || has_timers {
            return false;
        }
        let is_held = point.index > self.trim_limit();
        inject!(TrimPastConsumer, is_held = false);
        !is_held && self.are_archived(&self.history.manifest.files)
    }

    /// Records that the slots up to `point` are gone, and so are their unsealed entries. Those have either expired, or were lost in
    /// a recovery or restore.
    pub(crate) fn note_trim(&mut self, point: SnapshotPoint, have_expired: bool) {
        let has_unsealed_entries = point.index > self.history.manifest.sealed_through;
        if has_unsealed_entries {
            if !have_expired {
                self.note_loss(Range { after: self.history.manifest.sealed_through, through: point.index });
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
            self.note_removal(point.index, point.index);
            self.keys.drop_through(point.index);
        }
        self.keys.note_trim(point.index);
        self.history.advance_sealed_point(point);
        // The timeline must keep the points that tell the age of entries in files.
        let empty_through = self.history.manifest.empty_through();
        self.timeline.forget(|old| old.slot <= point.slot && old.index <= empty_through);
        self.advance_history();
    }
}
