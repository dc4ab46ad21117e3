//! Follows the log with the [`StreamModel`], and checks each expiry, and each entry that leaves the storage, against it.
//!
//! No other model knows what a rule or a tombstone means. They ask this one what became of an entry, and get a [`Change`] for each
//! one that leaves the storage.

use super::transition::Transition;
use crate::coverage::Coverage;
use crate::operation_kinds::entry_kind;
use crate::stream_model::StreamModel;
use crate::violation::{Violation, ensure};
use std::time::Duration;
use synod_log::deletion::{FollowUp, Lane};
use synod_log::history::{AcceptedLoss, Range};
use synod_log::query::QueryItem;
use synod_log::retention::{Lifetime, Rule};
use synod_log::value::{Entry, HistoryOperation, SystemEntryKind};
use synod_log::{Index, SystemState};

/// An entry that was removed from the storage, or of which a purge has removed a part.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) index: Index,
    /// The entry's age, in log time.
    pub(super) age: Duration,
    /// Whether retention has removed an entry that was not deleted, or a purge has dropped a tombstone.
    pub(super) is_expiry: bool,
    /// Whether it is the tombstone of a deletion that has reached its deadline.
    pub(super) is_overdue_tombstone: bool,
}

/// An entry, and what has become of it.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) index: Index,
    pub(super) original: Entry,
    /// The last index of its append.
    pub(super) append: Index,
    /// Whether a purge has removed it.
    pub(super) was_purged: bool,
    time: Duration,
    /// The streams that it is still in.
    tags: Vec<String>,
    /// The deletions that have taken it from the others, in order.
    deletions: Vec<(String, Index)>,
    /// The first erasure of one of its streams.
    pub(super) redacted_by: Option<Index>,
    /// What the log has of it.
    pub(super) stored: Option<Entry>,
    /// The streams whose feeds must not pass over it in silence, now that it has expired and left the storage.
    pub(super) expired_in: Vec<String>,
}

impl Record {
    fn is_deleted(&self) -> bool {
        self.tags.is_empty() && self.original.tags().next().is_some()
    }

    pub(super) fn is_deletion(&self) -> bool {
        self.original.system_kind().is_some_and(SystemEntryKind::is_deletion)
    }

    /// Whether no deletion has taken its payload.
    pub(super) fn has_payload(&self) -> bool {
        !self.is_deleted() && self.redacted_by.is_none()
    }

    /// The deletion that has taken it from this stream.
    pub(super) fn deleted_from(&self, tag: &str) -> Option<Index> {
        self.deletions.iter().find(|(own, _)| own == tag).map(|(_, index)| *index)
    }

    /// The deletion that has taken it from its last stream.
    pub(super) fn deleted_by(&self) -> Option<Index> {
        self.deletions.last().filter(|_| self.is_deleted()).map(|(_, index)| *index)
    }

    pub(super) fn event_type(&self) -> &str {
        self.original.event_type().unwrap_or_default()
    }

    pub(super) fn is_in_stream(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    pub(super) fn was_in_stream(&self, tag: &str) -> bool {
        self.original.tags().any(|own| own == tag)
    }

    /// Whether it matched when it was appended.
    pub(super) fn matched(&self, item: &QueryItem) -> bool {
        self.matches_with(item, &|_| true)
    }

    /// Whether a read finds it now.
    pub(super) fn matches(&self, item: &QueryItem) -> bool {
        self.stored.is_some() && !self.is_deleted() && self.matches_with(item, &|tag| self.is_in_stream(tag))
    }

    pub(super) fn matches_with(&self, item: &QueryItem, counts: &dyn Fn(&str) -> bool) -> bool {
        let has = |wanted: &String| {
            let is_wanted =
                |tag: &str| wanted.strip_suffix('*').map_or(tag == wanted, |prefix| tag.starts_with(prefix));
            self.original.tags().any(|tag| is_wanted(tag) && counts(tag))
        };
        if self.original.is_tombstone() {
            return item.tags.iter().any(has);
        }
        let has_type = |name: &String| self.original.event_type() == Some(name);
        (item.types.is_empty() || item.types.iter().any(has_type)) && item.tags.iter().all(has)
    }
}

/// An entry that was lost, or that the default retention has removed.
#[derive(Debug)]
struct Missing {
    index: Index,
    is_lost: bool,
    /// The streams in whose state it was, and whether it was there only as their head.
    streams: Vec<String>,
    is_type_expired: bool,
}

#[derive(Debug, Default)]
pub(crate) struct RemovalModel {
    records: Vec<Record>,
    now: Duration,
    pub(super) streams: StreamModel,
    /// The entries whose absence nobody has asked for or accepted.
    missing: Vec<Missing>,
    /// The default retention has allowed the removal of the entries up to this index. It never falls, because a trim that was
    /// proposed before a change of the settings may be chosen after it.
    default_floor: Index,
    /// Whether entries were ever lost, or all streams truncated. Nobody knows whose entries were dropped then.
    pub(super) has_anonymous_gaps: bool,
}

impl RemovalModel {
    pub(super) fn record(&self, index: Index) -> &Record {
        &self.records[index.0 as usize - 1]
    }

    pub(super) fn after(&self, index: Index) -> &[Record] {
        &self.records[index.0 as usize..]
    }

    pub(super) fn stored_after(&self, index: Index) -> impl Iterator<Item = &Record> {
        self.after(index).iter().filter(|record| record.stored.is_some())
    }

    /// The log time since an entry was appended.
    pub(super) fn age(&self, index: Index) -> Duration {
        self.now - self.record(index).time
    }

    /// The last entry of an application that has ever matched; 0 if there is none.
    pub(crate) fn last_match(&self, item: &QueryItem) -> Index {
        let last =
            self.records.iter().rfind(|record| record.matched(item) && !record.original.is_tombstone());
        last.map_or(Index(0), |record| record.index)
    }

    /// The stream of the newest deletion.
    pub(crate) fn last_deleted_stream(&self) -> Option<&str> {
        self.records.iter().rfind(|record| record.is_deletion())?.original.tags().next()
    }

    pub(super) fn is_type_expired(&self, record: &Record) -> bool {
        record.index <= self.streams.type_expired_through(record.event_type())
    }

    /// The last missing entry that matches; 0 if there is none. A reader that begins before it must get an error.
    pub(super) fn last_missing(&self, item: &QueryItem) -> Index {
        let is_match = |missing: &&Missing| {
            let is_in = |tag: &str| missing.streams.iter().any(|own| own == tag);
            let is_whole_stream = item.types.is_empty() && item.tags.len() == 1;
            (is_whole_stream || !missing.is_type_expired)
                && self.record(missing.index).matches_with(item, &is_in)
        };
        self.missing.iter().filter(is_match).map(|missing| missing.index).max().unwrap_or_default()
    }

    /// Follows a transition, and returns what it has removed from the storage.
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        coverage: &mut Coverage,
    ) -> Result<Vec<Change>, Violation> {
        self.now = step.after.log_time();
        self.streams.set_time(self.now);
        match step.history_operation() {
            Some(HistoryOperation::SetPolicy(policy)) => {
                let grace_period = if self.records.is_empty() { Duration::ZERO } else { policy.grace_period };
                self.streams.set_rules(&policy.rules, grace_period);
                self.has_anonymous_gaps |= policy.rules.contains(&Rule::TRUNCATE_OTHERS);
            }
            Some(HistoryOperation::Abandon(_)) => self.has_anonymous_gaps = true,
            Some(HistoryOperation::AcceptLoss(loss)) => self.accept(loss),
            _ => {}
        }
        if let Some(FollowUp::Expiry { lane: Lane::TypeAge, name, to, .. }) = step.follow_up() {
            self.expire_type(step, name, to.index)?;
        }
        for (index, entry) in step.appended() {
            self.append(step, index, entry)?;
        }
        if let Some(FollowUp::Expiry { lane: Lane::CategoryAge, name, to, .. }) = step.follow_up() {
            self.streams.expire_category(name, to.index)?;
        }
        self.raise_default_floor(step.after);
        self.check_purge_status(step)?;
        if step.changes_manifest() { self.compare(step, coverage) } else { Ok(Vec::new()) }
    }

    fn raise_default_floor(&mut self, state: &SystemState) {
        let retention = state.settings().retention;
        while let [oldest, later @ ..] = self.after(self.default_floor) {
            let is_too_old = retention.age.is_some_and(|age| self.now - oldest.time >= age);
            let is_one_too_many = retention.entries.is_some_and(|count| later.len() as u64 >= count);
            if !is_too_old && !is_one_too_many {
                break;
            }
            self.default_floor = oldest.index;
        }
    }

    fn accept(&mut self, loss: &AcceptedLoss) {
        self.missing.retain(|missing| {
            let record = &self.records[missing.index.0 as usize - 1];
            let is_in = |category: &String| record.original.tags().any(|tag| tag.starts_with(category));
            let is_named = loss.categories.iter().any(is_in)
                || loss.types.iter().any(|name| name == record.event_type());
            if missing.is_lost { !loss.lost_files } else { !is_named }
        });
    }

    fn expire_type(
        &mut self,
        step: &Transition<'_>,
        event_type: &str,
        through: Index,
    ) -> Result<(), Violation> {
        if through > self.streams.type_expired_through(event_type) {
            let newest = self.record(through);
            let is_due = self.streams.is_past_max_age(&self.streams.type_rules(event_type), newest.time);
            ensure!(is_due, "a TTL is never early", "{event_type} up to {newest:?} at {:?}", self.now);
        }
        for tag in self.streams.expire_type(event_type, through) {
            let has_marker = step.entries.iter().any(|marker| marker.tags().eq([&tag]));
            ensure!(
                has_marker,
                "a stream without a rule ends with its last entry",
                "{tag}: {:?}",
                step.command
            );
        }
        Ok(())
    }

    fn append(&mut self, step: &Transition<'_>, index: Index, entry: &Entry) -> Result<(), Violation> {
        let tags: Vec<String> = entry.tags().map(String::from).collect();
        if entry.system_kind() == Some(SystemEntryKind::Idle) {
            self.check_expiry_marker(&tags[0], step.before)?;
        } else if entry.is_tombstone() {
            let is_affected = |record: &&mut Record| record.was_in_stream(&tags[0]) && !record.is_deletion();
            for record in self.records.iter_mut().filter(is_affected) {
                if entry.system_kind() == Some(SystemEntryKind::Erase) {
                    record.redacted_by.get_or_insert(index);
                }
                record
                    .deletions
                    .extend(record.tags.extract_if(.., |tag| *tag == tags[0]).map(|tag| (tag, index)));
                check_visibility(step, record)?;
            }
        }
        if entry.is_tombstone() {
            self.streams.end(&tags[0]);
        } else {
            self.streams.append(index, entry.event_type().unwrap_or_default(), &tags);
        }
        let (original, stored) = (entry.clone(), Some(entry.clone()));
        let (deletions, redacted_by, expired_in) = Default::default();
        self.records.push(Record {
            index,
            original,
            append: step.after.last_index(),
            was_purged: false,
            time: self.now,
            tags,
            deletions,
            redacted_by,
            stored,
            expired_in,
        });
        Ok(())
    }

    fn check_expiry_marker(&self, tag: &str, state: &SystemState) -> Result<(), Violation> {
        let entries = self.streams.state(tag);
        ensure!(
            self.streams.may_expire(tag),
            "only an expired stream ends",
            "{tag} with {entries:?} at {:?}",
            self.now
        );
        let is_waiting =
            |index: &&Index| self.record(**index).original.due_jiffy() >= state.due_end().timer.jiffy;
        let timer = entries.iter().find(is_waiting).filter(|_| self.streams.is_idle(tag));
        ensure!(timer.is_none(), "a pending timer delays maxIdle", "{tag} with {timer:?}");
        Ok(())
    }

    /// Checks what the log stores now against what it stored before.
    fn compare(&mut self, step: &Transition<'_>, coverage: &mut Coverage) -> Result<Vec<Change>, Violation> {
        let mut changes = Vec::new();
        let Range { after, through } = changed_range(step);
        for index in (after.0 + 1..=through.0).map(Index) {
            let (record, found) = (self.record(index), step.log.stored(index));
            if let Some(kind) = found.and_then(Entry::system_kind) {
                coverage.count_kind(entry_kind(&kind));
            }
            let stored = found.filter(|entry| entry.system_kind() != Some(SystemEntryKind::KeyOnly));
            if stored != record.stored.as_ref() {
                ensure!(record.stored.is_some(), "a removed entry never returns", "{record:?}");
                let last_changed = step.after.history().manifest.last_changed;
                ensure!(last_changed >= index, "replicas learn of every removal", "{record:?}");
                let is_expiry = stored.is_none() && !self.may_be_purged(record, step.before);
                let age = self.now - record.time;
                let is_overdue_tombstone =
                    record.is_deletion() && age >= step.before.history().rules.policy.purge_within;
                if !step.abandons(index) {
                    changes.push(Change { index, age, is_expiry, is_overdue_tombstone });
                }
                if stored.is_none() && !record.is_deleted() {
                    self.remove(index, step)?;
                }
                let purge = step.before.history().task.as_ref().map_or(Index(0), |task| task.purge);
                let record = &mut self.records[index.0 as usize - 1];
                record.was_purged =
                    step.command.is_some() && record.deleted_by().is_some_and(|deletion| deletion <= purge);
                record.stored = stored.cloned();
            }
            check_visibility(step, self.record(index))?;
        }
        Ok(changes)
    }

    /// Whether a purge may take the whole entry. That waits until its jobs are cancelled.
    fn may_be_purged(&self, record: &Record, state: &SystemState) -> bool {
        if let Some(tag) = record.original.redacted_stream() {
            return self
                .after(record.index)
                .iter()
                .any(|later| later.is_deletion() && later.was_in_stream(tag));
        }
        record.deleted_by().is_some_and(|deletion| deletion <= state.history().removals.followed.through)
    }

    /// Follows the removal of an entry that was not deleted. It must change no state, unless readers get an error for it.
    fn remove(&mut self, index: Index, step: &Transition<'_>) -> Result<(), Violation> {
        let record = self.record(index);
        if record.original.is_tombstone() {
            let mut earlier = self.records[..index.0 as usize - 1].iter().flat_map(|other| &other.stored);
            // Two deletions of one stream may leave in any order: the stream is as empty after the first as after the second.
            let is_repeated = |entry: &Entry| {
                record.is_deletion() && entry.system_kind().is_some_and(SystemEntryKind::is_deletion)
            };
            let left = earlier
                .find(|entry| !is_repeated(entry) && entry.tags().any(|tag| record.was_in_stream(tag)));
            ensure!(left.is_none(), "a tombstone outlives its stream", "{record:?} goes before {left:?}");
            return Ok(());
        }
        if record.original.redacted_stream().is_some() {
            return Ok(());
        }
        let (visible, mut hidden): (Vec<_>, Vec<_>) =
            record.tags.iter().cloned().partition(|tag| self.streams.state(tag).contains(&index));
        let (is_lost, is_type_expired) = (step.abandons(index), self.is_type_expired(record));
        let is_missing = !visible.is_empty() || record.tags.is_empty() && !is_type_expired;
        if !is_lost {
            let is_kept_by_type =
                !is_type_expired && self.streams.type_rules(record.event_type()).iter().any(Option::is_some);
            let is_kept_by_stream = visible.iter().any(|tag| !self.streams.may_be_truncated(tag));
            let is_kept = is_kept_by_type || is_kept_by_stream || is_missing && index > self.default_floor;
            ensure!(
                !is_kept,
                "only expired entries are removed",
                "{record:?} of {visible:?} at {:?}",
                self.now
            );
            let is_reported = step.after.history().manifest.last_expired_by_default >= index;
            ensure!(
                !is_missing || is_reported,
                "readers learn what the default retention removes",
                "{record:?}"
            );
        }
        for tag in visible.iter().chain(&hidden) {
            self.streams.forget(tag, index);
        }
        if is_missing {
            self.missing.push(Missing { index, is_lost, streams: visible, is_type_expired });
        }
        // A loss and a trim take entries unread, and readers get their errors only until an administrator accepts that.
        let is_by_rule = index > step.after.history().manifest.last_expired_by_default;
        hidden.retain(|tag| is_by_rule && !is_type_expired && !self.streams.has_keep_last(tag));
        self.records[index.0 as usize - 1].expired_in = hidden;
        Ok(())
    }

    /// Whether the rules demand its removal from a log that stays idle.
    fn must_expire(&self, record: &Record, state: &SystemState) -> bool {
        let by_default = state.settings().retention.age.is_some();
        let has_max_age = match self.streams.type_rules(record.event_type())[0] {
            Some(Lifetime::Forever) => return false,
            rule => rule.is_some(),
        };
        if record.tags.is_empty() {
            return by_default || has_max_age;
        }
        record.tags.iter().all(|tag| {
            let is_value = |later: &&Record| later.is_in_stream(tag) && !later.original.is_tombstone();
            let later = self.stored_after(record.index).filter(is_value).count() as u64;
            match self.streams.stream_rules(tag)[0] {
                None | Some(Lifetime::Truncate) => {
                    by_default && self.streams.may_be_truncated(tag) || has_max_age && later > 0
                }
                Some(Lifetime::Forever) => has_max_age && later > 0,
                Some(Lifetime::MaxAge(_) | Lifetime::MaxIdle(_)) => true,
                // Files cannot count the entries that may have expired by their types before the stream had this rule.
                Some(Lifetime::KeepLast(count)) => {
                    let may_have_holes =
                        |later: &Record| self.streams.type_expired_through(later.event_type()) > record.index;
                    later >= count && (count == 1 || !self.records.iter().any(may_have_holes))
                }
            }
        })
    }

    /// Describes what an idle log without holds has yet to end, to remove or to purge, if there is anything.
    pub(crate) fn find_garbage(&self, state: &SystemState) -> Option<String> {
        for tag in self.streams.names() {
            let must_end = matches!(
                self.streams.stream_rules(&tag)[0],
                Some(Lifetime::MaxAge(_) | Lifetime::MaxIdle(_))
            );
            if must_end && self.streams.version(&tag) > Index(0) {
                return Some(format!("{tag} lives with {:?}", self.streams.state(&tag)));
            }
        }
        let is_garbage = |record: &&Record| {
            let Some(stored) = &record.stored else { return false };
            let is_purged =
                stored.tags().eq(&record.tags) && (record.redacted_by.is_none() || stored.payload.is_empty());
            match stored.system_kind() {
                Some(SystemEntryKind::Idle) => false,
                Some(SystemEntryKind::Delete | SystemEntryKind::Erase) => true,
                // A redaction marker stays with a stream that cannot expire.
                Some(SystemEntryKind::Redaction) => {
                    let tag = stored.redacted_stream().unwrap_or_default();
                    let can_expire = matches!(
                        self.streams.stream_rules(tag)[0],
                        Some(Lifetime::MaxAge(_) | Lifetime::MaxIdle(_))
                    );
                    can_expire || self.streams.may_be_truncated(tag) || self.may_be_purged(record, state)
                }
                _ => !is_purged || self.must_expire(record, state),
            }
        };
        let record = self.records.iter().find(is_garbage)?;
        Some(format!("{record:?} stays under {:?}", state.history().rules.policy.rules))
    }

    fn check_purge_status(&self, step: &Transition<'_>) -> Result<(), Violation> {
        let (history, trimmed) = (step.after.history(), step.after.trimming().base.index);
        ensure!(
            history.deletions.trimmed <= trimmed,
            "no slot has purged entries",
            "{:?}",
            history.deletions
        );
        if history.progress == step.before.history().progress {
            return Ok(());
        }
        let status = step.after.purge_status();
        if status.through == history.manifest.purged_through
            && let Some(oldest) = self.after(status.through).iter().find(|record| record.is_deletion())
        {
            ensure!(
                status.age <= Some(self.now - oldest.time),
                "a completed purge is not overdue",
                "{status:?}"
            );
        }
        Ok(())
    }
}

/// The indexes outside of which two manifests give readers the same entries.
fn changed_range(step: &Transition<'_>) -> Range {
    let (old, new) = (&step.before.history().manifest, &step.after.history().manifest);
    let mut ends = Vec::new();
    if old.purged_through != new.purged_through {
        ends.extend([Index(0), new.purged_through]);
    }
    if old.sealed_through != new.sealed_through {
        ends.extend([old.sealed_through, new.sealed_through]);
    }
    for (one, other) in [(old, new), (new, old)] {
        for file in one.files.iter().filter(|file| other.files.iter().all(|same| same.digest != file.digest))
        {
            ends.extend([file.after, file.through]);
        }
    }
    Range {
        after: ends.iter().min().copied().unwrap_or_default(),
        through: ends.iter().max().copied().unwrap_or_default(),
    }
}

fn check_visibility(step: &Transition<'_>, record: &Record) -> Result<(), Violation> {
    if record.stored.is_none() || record.original.is_system() {
        return Ok(());
    }
    let payload = if record.redacted_by.is_some() { &[] } else { &record.original.payload[..] };
    let seen = step.log.visible(record.index);
    let is_right = match &seen {
        Some(seen) => !record.is_deleted() && seen.tags().eq(&record.tags) && seen.payload == payload,
        None => record.is_deleted(),
    };
    ensure!(is_right, "readers see what deletions have left", "{seen:?} for {record:?}");
    Ok(())
}
