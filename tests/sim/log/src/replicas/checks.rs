//! What a user expects of the replicas. The checks use what was appended and applied, and not the log's record of the machine,
//! except to learn from which index that record counts.

use super::application::{OWN_CATEGORY, is_command};
use super::environment::Environment;
use super::evidence::Evidence;
use super::log::NAME;
use super::plan::{Commands, Episode, Sdk};
use super::replica::Replica;
use super::situation::Situation;
use crate::violation::Violation;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_log::machines::{Cause, Standing};
use synod_log::query::{category_of, erased_digests};
use synod_log::value::Entry;
use synod_log::{Index, Settings};

/// `apply` gets only commands, and the deletions in the categories that commands have used.
pub const ONLY_OWN_ENTRIES: &str = "apply gets nothing that cannot concern its commands";
/// Whenever replicas read the log, and whichever checkpoints they restore.
pub const SAME_INPUT: &str = "all replicas get the same entries";
/// Nor is the deletion of a stream that such a command is in.
pub const NO_COMMAND_MISSING: &str = "no acknowledged command is missing from a state";
/// Or one of them stops within [`DETECTION_TIME`].
pub const SAME_STATE: &str = "running replicas at one index have the same state";
pub(super) const NO_CORRECT_STOP: &str = "no correct replica is stopped";
pub(super) const NO_BROKEN_CHECKPOINT: &str = "a release with broken snapshots saves no checkpoint";
pub(super) const ERASED: &str = "no checkpoint has what a purge has erased";
pub(super) const IDLE: &str = "an idle machine saves nothing, and holds back nothing";
pub(super) const VERIFIED: &str = "equal replicas are verified, even without input";
pub(super) const NO_LONE_AGREEMENT: &str = "no replica verifies itself";
pub(super) const PROGRESS: &str = "every start makes progress";

/// How long two replicas may differ in the absence of faults: the interval of comparisons, and two rounds that time out.
pub const DETECTION_TIME: Duration = Duration::from_secs(42);
/// After this time without a fault, the log knows of every replica that is ready.
const LISTING_TIME: Duration = Duration::from_secs(4);
/// A member has reported a restore after this time, even if it was cut off meanwhile.
const REPORT_TIME: Duration = Duration::from_secs(30);

impl Environment {
    pub(super) fn violate(&mut self, property: &'static str, evidence: String) {
        if self.evidence.violations.iter().all(|earlier| earlier.property != property) {
            self.note(|| format!("VIOLATION: {property}: {evidence}"));
            self.evidence
                .violations
                .push(Violation { property, evidence: format!("{:?}: {evidence}", self.now) });
        }
    }

    /// The log cannot help a replica of the old SDK that runs beside a registered machine. It can only keep its state from spreading.
    fn is_beyond_help(&self, replica: &Replica) -> bool {
        replica.release.sdk == Sdk::Subscribing && self.log.machine().is_some()
    }

    pub(super) fn check_apply(&mut self, replica: &Replica, index: Index, entry: &Entry, is_valid: bool) {
        if is_valid { &mut self.evidence.accepted } else { &mut self.evidence.rejected }.insert(index);
        if is_command(entry) || self.plan.commands == Commands::WholeLog {
            return;
        }
        let category = entry.tags().next().and_then(category_of);
        // Only the tombstones that a restore repeats stand for a second stream.
        let is_repeated = entry.is_tombstone() && entry.tags().all(|tag| erased_digests(tag).count() > 1);
        if self.plan.commands != Commands::Types && entry.is_tombstone() {
            if is_repeated {
                return self.count(Situation::RepeatedErasureApplied);
            } else if category == Some(OWN_CATEGORY) {
                return self.count(Situation::OwnTombstoneApplied);
            }
        }
        if !self.may_get_all_tombstones(replica, index) || !entry.is_tombstone() {
            self.violate(ONLY_OWN_ENTRIES, format!("{} got {index}: {entry:?}", replica.describe()));
        }
    }

    /// A machine from 0.5.0 keeps the old rule up to its registration, and beyond if commands with unknown tags had expired by then.
    fn may_get_all_tombstones(&self, replica: &Replica, index: Index) -> bool {
        let is_upgraded = self.plan.episodes.contains(&Episode::Upgrade);
        let has_old_rule = self
            .log
            .machine()
            .is_none_or(|machine| index <= machine.registered_at() || machine.input().has_all_tombstones());
        is_upgraded && (has_old_rule || replica.release.sdk == Sdk::Subscribing)
    }

    pub(super) fn check_input(&mut self, replica: &Replica) {
        let Some(ledger) = replica.visible().filter(|_| !self.is_beyond_help(replica)) else { return };
        let Evidence { input, input_through, .. } = &mut self.evidence;
        let common = replica.applied.min(*input_through);
        let (own, others) =
            (ledger.through(common), &input[..input.partition_point(|index| *index <= common)]);
        if !own.iter().map(|included| &included.index).eq(others) {
            let own = BTreeSet::from_iter(own.iter().map(|included| included.index));
            let others = BTreeSet::from_iter(others.iter().copied());
            let (surplus, missing) = (&own - &others, &others - &own);
            self.violate(SAME_INPUT, format!("{} has {surplus:?} and lacks {missing:?}", replica.describe()));
        } else if replica.applied > *input_through {
            input.extend(ledger.included[own.len()..].iter().map(|included| included.index));
            *input_through = replica.applied;
        }
    }

    /// A replica has passed the index of its own command, so the application gets the result.
    pub(super) fn check_result(&mut self, replica: &Replica, index: Index) {
        let included = replica.visible().and_then(|ledger| ledger.get(index));
        if included.is_some_and(|included| included.was_skipped) {
            return;
        }
        self.count(Situation::Acknowledged);
        self.evidence.required.insert(index);
        let Some((_, command)) = self.log.entries_after(index.previous()).next() else { return };
        for stream in command.tags() {
            self.evidence.streams.entry(stream.into()).or_insert(index);
        }
        if command.event_type() != Some("command0") {
            self.count(Situation::AddedTypeUsed);
        }
    }

    /// The checks that run once a second.
    pub(super) fn check_all(&mut self, replicas: &[&Replica]) {
        for replica in replicas {
            let Some(ledger) = replica.visible().filter(|_| !self.is_beyond_help(replica)) else { continue };
            let mut required = self.evidence.required.range(..=replica.applied);
            if let Some(index) = required.find(|index| ledger.get(**index).is_none()) {
                self.violate(NO_COMMAND_MISSING, format!("{} lacks {index}", replica.describe()));
            }
        }
        self.check_states(replicas);
        self.check_lone_replicas(replicas);
        self.check_checkpoints();
    }

    fn standing_of(&self, replica: &Replica) -> Option<&Standing> {
        self.log.machine().map(|machine| machine.roster().standing(replica.id))
    }

    /// In an application with one pod, only the restore of a checkpoint can verify a replica.
    fn check_lone_replicas(&mut self, replicas: &[&Replica]) {
        if self.plan.local_pods + self.plan.remote_pods > 1 {
            return;
        }
        for replica in replicas.iter().filter(|replica| replica.restored_at.is_none()) {
            match self.standing_of(replica) {
                Some(Standing::Agreed(_)) => self.violate(NO_LONE_AGREEMENT, replica.describe()),
                Some(_) if replica.ready_at.is_some() => self.count(Situation::LoneReplicaUnverified),
                _ => {}
            }
        }
    }

    fn check_states(&mut self, replicas: &[&Replica]) {
        // Nothing that a replica without the permission for checkpoints says reaches the log.
        let compared =
            replicas.iter().filter(|replica| replica.place.may_save && !self.is_beyond_help(replica));
        let running = Vec::from_iter(compared.filter_map(|replica| Some((*replica, replica.visible()?))));
        let earlier = std::mem::take(&mut self.evidence.differences);
        for (position, (one, ones)) in running.iter().enumerate() {
            for (other, others) in &running[..position] {
                if one.release.digest_scheme != other.release.digest_scheme {
                    self.count(Situation::DigestSchemesMet);
                }
                let index = one.applied.min(other.applied);
                if ones.value_at(index) == others.value_at(index) || self.is_reported_tie(one, other) {
                    continue;
                }
                let first = ones.included.iter().zip(&others.included).find(|(one, other)| one != other);
                let skip = first
                    .filter(|(one, other)| one.index == other.index && one.was_skipped != other.was_skipped);
                if skip.is_some_and(|(skipped, _)| !self.can_see_skip(one, other, skipped.index)) {
                    self.count(Situation::SkipWithoutWitness);
                    continue;
                }
                self.count(Situation::StatesDiffered);
                let since = earlier.get(&(one.id, other.id)).copied().unwrap_or(self.now);
                self.evidence.differences.insert((one.id, other.id), since);
                if self.now.since(since.max(self.disturbed_until)) < DETECTION_TIME {
                    continue;
                }
                if self.was_never_comparable(one) || self.was_never_comparable(other) {
                    self.count(Situation::NeverComparable);
                } else {
                    let (one, other) = (one.describe(), other.describe());
                    self.violate(SAME_STATE, format!("{one} and {other} differ since {since:?}: {first:?}"));
                }
            }
        }
    }

    /// Without a scratch instance, only the restore at its start shows that a release's digests are comparable. That is lost if the
    /// member restarts before it can report it. The log lists such a replica as unverified until another of its release starts.
    fn was_never_comparable(&self, replica: &Replica) -> bool {
        let has_lost_restore = replica.restored_at.is_some_and(|(member, time)| {
            let mut restarts =
                self.evidence.restarts.range((member, time)..(member, time.after(REPORT_TIME)));
            restarts.next().is_some()
        });
        !self.plan.stores_position
            && has_lost_restore
            && self.standing_of(replica) == Some(&Standing::Unverified)
    }

    /// Whether the log can learn that only one of two replicas has skipped an entry. Without comparable digests, that needs a
    /// member that has seen each pass it: a state does not tell what it lacks.
    fn can_see_skip(&self, one: &Replica, other: &Replica, index: Index) -> bool {
        let has_digests = self.plan.has_digest && one.release.digest_scheme == other.release.digest_scheme;
        has_digests || one.watched_after.max(other.watched_after) < index
    }

    /// If the evidence does not show which of two replicas of one release is wrong, the log stops none. It raises an alert, or if
    /// their digests were never equal to any other, lists both as unverified.
    fn is_reported_tie(&self, one: &Replica, other: &Replica) -> bool {
        let Some(machine) = self.log.machine().filter(|_| one.release == other.release) else { return false };
        match (machine.roster().standing(one.id), machine.roster().standing(other.id)) {
            (Standing::Differs(_), _) | (_, Standing::Differs(_)) => true,
            (Standing::Unverified, Standing::Unverified) => self.plan.has_digest,
            _ => false,
        }
    }

    fn check_checkpoints(&mut self) {
        let mut listed = self.log.listed().iter();
        if let Some(broken) = listed.find(|listed| self.evidence.broken_snapshots.contains(&listed.digest)) {
            self.violate(NO_BROKEN_CHECKPOINT, format!("{broken:?}"));
        }
        let purged = self.log.state.history().manifest.purged_through;
        while let Some(erasure) = self.evidence.erasures.first().copied().filter(|erasure| *erasure <= purged)
        {
            self.evidence.erasures.remove(&erasure);
            if self.log.state.settings().format_level < Settings::MACHINES_LEVEL {
                continue;
            }
            self.count(Situation::ErasurePurged);
            if let Some(oldest) = self.log.listed().first().filter(|oldest| oldest.index < erasure) {
                self.violate(ERASED, format!("{oldest:?} is from before the erasure {erasure}"));
            }
        }
    }

    /// Whether the log must have known of the replica from before this entry until now.
    fn was_steady(&self, replica: &Replica, index: Index) -> bool {
        let since = replica.ready_at.map(|ready_at| ready_at.max(self.disturbed_until).after(LISTING_TIME));
        replica.place.may_save && since.is_some_and(|since| since < self.log.appended_at(index))
    }

    /// Whether every checkpoint after which the log is complete is one that no release can restore.
    pub(super) fn lacks_readable_checkpoint(&self) -> bool {
        let manifest = &self.log.state.history().manifest;
        let removed = manifest.last_changed.max(manifest.min_reader_position());
        let usable = self.log.state.checkpoints().usable(NAME, removed);
        !usable.is_empty() && !usable.iter().any(|listed| self.log.is_readable(listed))
    }

    pub(super) fn check_stop(&mut self, replica: &Replica, cause: &Cause, index: Index) {
        let Replica { release, ledger, .. } = replica;
        let Evidence { accepted, rejected, required, has_inherited_flaw, .. } = &self.evidence;
        let is_wrong = ledger.as_ref().is_some_and(|ledger| self.evidence.is_wrong(ledger));
        let is_recent_fault = self.now.since(self.disturbed_until) < Duration::from_secs(10);
        let (situation, is_justified) = match cause {
            Cause::Digest => {
                // The others may have agreed to skip a command while the log did not know of this replica.
                let is_outvoted = accepted.intersection(rejected).any(|index| {
                    ledger.as_ref().is_some_and(|ledger| ledger.get(*index).is_some())
                        && !self.was_steady(replica, *index)
                });
                (
                    Some(Situation::StoppedByDigest),
                    is_wrong || is_outvoted || release.changes_commands() || *has_inherited_flaw,
                )
            }
            // For the members, this run looks exactly like one in which the entry was applied and acknowledged.
            Cause::SkippedUnconfirmed if self.evidence.is_undecidable(index) => (None, true),
            Cause::Skipped | Cause::SkippedUnconfirmed => {
                (Some(Situation::StoppedBySkip), accepted.contains(&index) && rejected.contains(&index))
            }
            Cause::Applied => (None, rejected.contains(&index) && !self.was_steady(replica, index)),
            Cause::Blocked => (Some(Situation::StoppedByBlock), release.changes_commands()),
            Cause::SnapshotTest => (Some(Situation::StoppedByTest), release.breaks_snapshots()),
            Cause::UnknownCommand(_) => {
                let is_unknown =
                    self.log.entries_after(index.previous()).take(1).all(|(_, entry)| !release.knows(entry));
                (Some(Situation::StoppedBeforeCommand), is_unknown && !self.was_steady(replica, index))
            }
            Cause::EarlierEntry(_) => (None, !required.contains(&index) && !accepted.contains(&index)),
            // A member that lags may not know of the readable checkpoint yet.
            Cause::Failed(_) => (None, self.lacks_readable_checkpoint() || is_recent_fault),
            Cause::Compacted => {
                let has_damaged = self.log.listed().iter().any(|listed| !self.log.is_readable(listed));
                (None, self.lacks_readable_checkpoint() || has_damaged && is_recent_fault)
            }
            Cause::FirstCheckpoint => (None, is_recent_fault),
        };
        situation.into_iter().for_each(|situation| self.count(situation));
        if !is_justified && release.sdk == Sdk::Instructed {
            self.violate(NO_CORRECT_STOP, format!("{}: {cause:?} at {index}", replica.describe()));
        }
    }
}
