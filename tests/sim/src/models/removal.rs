//! The meaning of retention rules, deletions and conditions (docs: history.md, "Retention"), on a list of all entries with their
//! exact times.
//!
//! No other model knows what a rule or a tombstone means. They ask this one what became of an entry, and get a [`Change`] for each
//! one that leaves the storage. So another meaning of removal replaces only this file.

use super::transition::Transition;
use crate::coverage::Coverage;
use crate::operation_kinds::entry_kind;
use crate::violation::{Violation, ensure};
use std::time::Duration;
use synod_log::history::{Lifetime, Range, Rule, Selector};
use synod_log::query::QueryItem;
use synod_log::value::{Condition, Entry, HistoryOperation, SystemEntryKind};
use synod_log::{Index, SystemState};

/// An entry that was removed from the storage, or of which a purge has removed a part.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) index: Index,
    /// The entry's age, in log time.
    pub(super) age: Duration,
    /// Whether retention has removed an entry that was neither deleted nor redacted.
    pub(super) is_expiry: bool,
}

/// An entry, and what has become of it.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) index: Index,
    pub(super) original: Entry,
    time: Duration,
    /// The streams that it is still in.
    tags: Vec<String>,
    is_redacted: bool,
    /// What the log has of it.
    stored: Option<Entry>,
}

impl Record {
    fn is_deleted(&self) -> bool {
        self.tags.is_empty() && self.original.tags().next().is_some()
    }

    fn is_deletion(&self) -> bool {
        self.original.system_kind().is_some_and(SystemEntryKind::is_deletion)
    }

    /// Whether no deletion has taken its payload.
    pub(super) fn has_payload(&self) -> bool {
        !self.is_deleted() && !self.is_redacted
    }

    pub(super) fn is_in_stream(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own == tag)
    }

    fn was_in_stream(&self, tag: &str) -> bool {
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

    fn matches_with(&self, item: &QueryItem, counts: &dyn Fn(&str) -> bool) -> bool {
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

    /// The lifetimes that govern it, each with its stream. `None` is the default retention.
    fn lifetimes(&self, rules: &[Rule]) -> Vec<(Option<Lifetime>, &str)> {
        let by_type = self.original.event_type().and_then(|name| type_rule(rules, name));
        if by_type.is_some() || self.tags.is_empty() {
            return vec![(by_type, "")];
        }
        self.tags.iter().map(|tag| (stream_rule(rules, tag), tag.as_str())).collect()
    }
}

fn type_rule(rules: &[Rule], name: &str) -> Option<Lifetime> {
    let selects =
        |rule: &&Rule| matches!(&rule.selector, Selector::Types(all) if all.iter().any(|one| one == name));
    Some(rules.iter().find(selects)?.lifetime)
}

fn stream_rule(rules: &[Rule], tag: &str) -> Option<Lifetime> {
    let (category, _) = tag.split_once(':')?;
    let selects = |rule: &&Rule| matches!(&rule.selector, Selector::Category(name) if name == category);
    Some(rules.iter().find(selects)?.lifetime)
}

#[derive(Debug, Default)]
pub(crate) struct RemovalModel {
    records: Vec<Record>,
    now: Duration,
    rules: Vec<Rule>,
    /// Former rules, each with the end of its grace period.
    former: Vec<(Vec<Rule>, Duration)>,
    /// The default retention has allowed the removal of the entries up to this index. It never falls, because a trim that was
    /// proposed before a change of the settings may be chosen after it.
    default_floor: Index,
}

impl RemovalModel {
    pub(super) fn record(&self, index: Index) -> &Record {
        &self.records[index.0 as usize - 1]
    }

    fn after(&self, index: Index) -> &[Record] {
        &self.records[index.0 as usize..]
    }

    pub(super) fn stored_after(&self, index: Index) -> impl Iterator<Item = &Record> {
        self.after(index).iter().filter(|record| record.stored.is_some())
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

    fn rules_in_force(&self) -> impl Iterator<Item = &[Rule]> {
        self.former.iter().map(|(rules, _)| &rules[..]).chain([&self.rules[..]])
    }

    /// Follows a transition, and returns what it has removed from the storage.
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        coverage: &mut Coverage,
    ) -> Result<Vec<Change>, Violation> {
        self.now = step.after.log_time();
        if let Some(HistoryOperation::SetPolicy(policy)) = step.history_operation() {
            let former = std::mem::replace(&mut self.rules, policy.rules.clone());
            if !self.records.is_empty() {
                self.former.push((former, self.now + policy.grace_period));
            }
        }
        self.former.retain(|(_, until)| self.now < *until);
        for (index, entry) in step.appended() {
            self.append(step, index, entry)?;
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

    fn append(&mut self, step: &Transition<'_>, index: Index, entry: &Entry) -> Result<(), Violation> {
        let tags: Vec<String> = entry.tags().map(String::from).collect();
        if entry.system_kind() == Some(SystemEntryKind::Idle) {
            self.check_idle(&tags[0])?;
        } else if entry.is_tombstone() {
            let is_affected = |record: &&mut Record| record.was_in_stream(&tags[0]) && !record.is_deletion();
            for record in self.records.iter_mut().filter(is_affected) {
                record.is_redacted |= entry.system_kind() == Some(SystemEntryKind::Erase);
                record.tags.retain(|tag| *tag != tags[0]);
                check_visibility(step, record)?;
            }
        }
        let (original, stored) = (entry.clone(), Some(entry.clone()));
        self.records.push(Record { index, original, time: self.now, tags, is_redacted: false, stored });
        Ok(())
    }

    fn check_idle(&self, tag: &str) -> Result<(), Violation> {
        let last = self.records.iter().rfind(|record| record.stored.is_some() && record.is_in_stream(tag));
        let idle = last.map_or(Duration::MAX, |last| self.now - last.time);
        let allows =
            |rules| matches!(stream_rule(rules, tag), Some(Lifetime::MaxIdle(limit)) if idle >= limit);
        ensure!(self.rules_in_force().all(allows), "only an idle stream expires", "{tag} after {last:?}");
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
                if !step.abandons(index) {
                    if stored.is_none() && !record.is_deleted() {
                        self.check_removal(record, step.after)?;
                    }
                    let is_expiry = stored.is_none() && record.has_payload();
                    changes.push(Change { index, age: self.now - record.time, is_expiry });
                }
                self.records[index.0 as usize - 1].stored = stored.cloned();
            }
            check_visibility(step, self.record(index))?;
        }
        Ok(changes)
    }

    fn check_removal(&self, record: &Record, state: &SystemState) -> Result<(), Violation> {
        if record.original.is_tombstone() {
            let mut earlier =
                self.records[..record.index.0 as usize - 1].iter().flat_map(|other| &other.stored);
            let left = earlier.find(|entry| entry.tags().any(|tag| record.was_in_stream(tag)));
            ensure!(left.is_none(), "a tombstone outlives its stream", "{record:?} goes before {left:?}");
            return Ok(());
        }
        let keeper = self.rules_in_force().find(|rules| !self.may_expire(rules, record));
        ensure!(
            keeper.is_none(),
            "only expired entries are removed",
            "{record:?} at {:?} under {keeper:?}",
            self.now
        );
        let is_by_default = record.lifetimes(&self.rules).iter().any(|(lifetime, _)| lifetime.is_none());
        let is_reported = state.history().manifest.last_expired_by_default >= record.index;
        ensure!(
            !is_by_default || is_reported,
            "readers learn what the default retention removes",
            "{record:?}"
        );
        Ok(())
    }

    /// Whether these rules allow the removal of the entry now.
    fn may_expire(&self, rules: &[Rule], record: &Record) -> bool {
        record.lifetimes(rules).into_iter().all(|(lifetime, tag)| {
            let mut later = self.after(record.index).iter().filter(|later| later.was_in_stream(tag));
            match lifetime {
                None => record.index <= self.default_floor,
                Some(Lifetime::Forever) => false,
                Some(Lifetime::MaxAge(age)) => self.now - record.time >= age,
                Some(Lifetime::MaxIdle(_)) => later.any(|later| later.original.is_tombstone()),
                Some(Lifetime::KeepLast(count)) => has_values(&mut later, count),
            }
        })
    }

    /// Whether the rules demand its removal from a log that stays idle.
    fn must_expire(&self, record: &Record, state: &SystemState) -> bool {
        record.lifetimes(&self.rules).into_iter().all(|(lifetime, tag)| match lifetime {
            None => state.settings().retention.age.is_some(),
            Some(Lifetime::Forever) => false,
            Some(Lifetime::MaxAge(_) | Lifetime::MaxIdle(_)) => true,
            Some(Lifetime::KeepLast(count)) => has_values(
                &mut self.stored_after(record.index).filter(|later| later.was_in_stream(tag)),
                count,
            ),
        })
    }

    /// Describes an entry that an idle log without holds has yet to remove or purge, if there is one.
    pub(crate) fn find_garbage(&self, state: &SystemState) -> Option<String> {
        let is_garbage = |record: &&Record| {
            let Some(stored) = &record.stored else { return false };
            let is_purged =
                stored.tags().eq(&record.tags) && (!record.is_redacted || stored.payload.is_empty());
            let is_idle_marker = stored.system_kind() == Some(SystemEntryKind::Idle);
            !is_idle_marker && (!is_purged || record.is_deletion() || self.must_expire(record, state))
        };
        let record = self.records.iter().find(is_garbage)?;
        Some(format!("{record:?} stays under {:?}", self.rules))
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

    /// Whether an append with this condition may succeed now.
    pub(super) fn holds(&self, item: &QueryItem, condition: &Condition, state: &SystemState) -> bool {
        let (after, compacted) = (condition.after, state.history().manifest.last_expired_by_default);
        let covers = |rules| {
            item.tags.iter().any(|tag| stream_rule(rules, tag).is_some())
                || item.types.first().is_some_and(|name| type_rule(rules, name).is_some())
        };
        if after < compacted && !condition.retained_only && !self.rules_in_force().any(covers) {
            return false;
        }
        let mut matches = self.after(after).iter().filter(|record| record.matches(item));
        match (after, condition.exact) {
            (Index(0), true) => matches.next_back().is_none_or(|last| last.original.is_tombstone()),
            (Index(0), false) => matches.all(|record| record.original.is_tombstone()),
            // A writer that loaded a stream before its deletion is rejected, also after the purge.
            (_, true) if after > compacted => {
                matches.next().is_none() && self.record(after).is_in_stream(&item.tags[0])
            }
            _ => matches.next().is_none(),
        }
    }
}

/// Whether at least `count` of the records are no tombstones.
fn has_values(records: &mut dyn Iterator<Item = &Record>, count: u64) -> bool {
    records.filter(|record| !record.original.is_tombstone()).nth(count as usize - 1).is_some()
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
    if record.stored.is_none() {
        return Ok(());
    }
    let payload = if record.is_redacted { &[] } else { &record.original.payload[..] };
    let seen = step.log.visible(record.index);
    let is_right = match &seen {
        Some(seen) => !record.is_deleted() && seen.tags().eq(&record.tags) && seen.payload == payload,
        None => record.is_deleted(),
    };
    ensure!(is_right, "readers see what deletions have left", "{seen:?} for {record:?}");
    Ok(())
}
