//! The responses to appends with conditions, idempotency keys and fences, in a log from which entries are removed.

use super::removal::{Record, RemovalModel};
use super::transition::{AppliedCommand, Intent, Transition};
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::query::QueryItem;
use synod_log::sessions::IdentityRejected;
use synod_log::value::{Condition, Identity, Operation};
use synod_log::{ApplyError, Index, Reply, RequestId, SystemState};

/// The condition of a request without a response.
#[derive(Debug)]
struct OpenCondition {
    item: QueryItem,
    condition: Condition,
    /// Whether it was false at some moment since the request began, so that a rejection is linearizable.
    was_false: bool,
    /// The version of the rules when the request began.
    rules: u64,
}

#[derive(Debug)]
struct KeyUse {
    index: Index,
    /// A retry is recognized until this log time.
    until: Duration,
}

#[derive(Debug, Default)]
pub(super) struct AppendModel {
    open: BTreeMap<RequestId, Vec<OpenCondition>>,
    keys: BTreeMap<Bytes, KeyUse>,
}

impl AppendModel {
    pub(super) fn begin(&mut self, request: RequestId, intent: &Intent, state: &SystemState) {
        for (item, condition) in intent.conditions.iter().cloned() {
            let rules = state.history().rules.version;
            self.open.entry(request).or_default().push(OpenCondition {
                item,
                condition,
                was_false: false,
                rules,
            });
        }
    }

    /// Checks a transition that `log` has not followed yet.
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        log: &RemovalModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        if let Some(command) = step.command {
            self.count_races(command, step.before, coverage);
            self.check_response(command, log, step.before)?;
        }
        // Nothing else can make a condition on an empty stream true again.
        if step.before.history() != step.after.history() || !step.entries.is_empty() {
            for open in self
                .open
                .values_mut()
                .flatten()
                .filter(|open| !open.was_false && open.condition.after == Index(0))
            {
                open.was_false = open.may_have_match(log);
            }
        }
        self.check_keys(step)
    }

    fn check_keys(&mut self, step: &Transition<'_>) -> Result<(), Violation> {
        let now = step.after.log_time();
        for (index, entry) in step.appended() {
            let Some(record) = entry.key_record() else { continue };
            let until = now + step.after.settings().deduplication_window;
            let earlier = self.keys.insert(Bytes::copy_from_slice(record.key), KeyUse { index, until });
            ensure!(earlier.is_none(), "a retry is not appended again", "{index:?} repeats {earlier:?}");
        }
        if !step.changes_manifest() {
            return Ok(());
        }
        for (key, used) in self.keys.iter_mut().filter(|(_, used)| now < used.until) {
            if step.abandons(used.index) {
                used.until = now;
                continue;
            }
            let is_stored = step.log.stored(used.index).is_some_and(|entry| entry.has_key(key));
            ensure!(is_stored, "a key stays for the deduplication window", "{used:?} at {now:?}");
        }
        Ok(())
    }

    pub(super) fn check_response(
        &mut self,
        command: AppliedCommand<'_>,
        log: &RemovalModel,
        state: &SystemState,
    ) -> Result<(), Violation> {
        let Some(append) = command.operation.as_append() else { return Ok(()) };
        if *command.result == Err(ApplyError::Recheck) {
            return Ok(());
        }
        if let Some(open) = self.open.remove(&command.request) {
            // A success needs every condition, and a rejection one that explains it.
            let allows = |open: &OpenCondition| open.allows(command.result, log, state);
            let is_right =
                if command.result.is_ok() { open.iter().all(allows) } else { open.iter().any(allows) };
            ensure!(
                is_right,
                "conditions are decided on the state of their streams",
                "{open:?}: {command:?}"
            );
        }
        if let Identity::Key { key, .. } = &append.identity {
            let used = self.keys.get(key);
            let is_right = match command.result {
                Ok(Reply::Appended { first, duplicate: true, .. }) => {
                    used.is_some_and(|used| used.index == *first)
                }
                Err(ApplyError::Identity(IdentityRejected::KeyExpired)) => {
                    used.is_none_or(|used| used.until <= state.log_time())
                }
                _ => true,
            };
            ensure!(is_right, "a retry gets the first response", "{used:?}: {command:?}");
        }
        if let Operation::FencedAppend { fence, .. } = command.operation
            && matches!(command.result, Ok(_) | Err(ApplyError::Fenced { .. }))
        {
            let is_current = state.newest_leader().is_some_and(|(slot, _)| slot == *fence);
            ensure!(
                command.result.is_ok() == is_current,
                "only the newest leadership passes a fence",
                "{command:?}"
            );
        }
        Ok(())
    }

    fn count_races(&self, command: AppliedCommand<'_>, state: &SystemState, coverage: &mut Coverage) {
        let Some((open, append)) = self.open.get(&command.request).zip(command.operation.as_append()) else {
            return;
        };
        let (check, history) = (append.check(), state.history());
        coverage.count_case_if(check.change_count < history.manifest.change_count, Case::RemovalAfterSearch);
        coverage.count_case_if(check.through < history.deletions.last, Case::TombstoneAfterSearch);
        coverage.count_case_if(open[0].rules < history.rules.version, Case::RulesAfterSearch);
    }
}

impl OpenCondition {
    /// Whether the item names only types, so that it may also see entries that have expired.
    fn is_feed(&self) -> bool {
        self.item.tags.is_empty()
    }

    fn stored_matches<'a>(&self, log: &'a RemovalModel) -> impl Iterator<Item = &'a Record> {
        log.after(self.condition.after).iter().filter(|record| record.matches(&self.item))
    }

    /// Whether a condition that expects no entry at all may fail.
    fn may_have_match(&self, log: &RemovalModel) -> bool {
        if self.is_feed() {
            return self.stored_matches(log).any(|record| !record.original.is_tombstone());
        }
        !log.streams.matches(&self.item.tags, &self.item.types).is_empty()
    }

    /// Whether the append may succeed now.
    fn holds(&self, log: &RemovalModel, state: &SystemState) -> bool {
        let Condition { after, exact, retained_only, .. } = self.condition;
        if after < log.last_missing(&self.item) && !retained_only {
            return false;
        }
        if after == Index(0) && self.is_feed() {
            let is_alive = |record: &Record| {
                let is_in_state = |tag: &str| log.streams.state(tag).contains(&record.index);
                !log.is_type_expired(record) && record.matches_with(&self.item, &is_in_state)
            };
            return !self.stored_matches(log).any(is_alive);
        }
        if after == Index(0) {
            return !self.may_have_match(log);
        }
        let compacted = state.history().manifest.last_expired_by_default;
        if exact && after > compacted {
            return after == log.streams.version(&self.item.tags[0]);
        }
        // A writer is out of date even if what it has missed was removed since.
        let is_missed = |record: &Record| {
            let has_expired_in = |tag: &str| record.expired_in.iter().any(|own| own == tag);
            let is_end = record.original.is_tombstone() && record.has_payload() && record.matched(&self.item);
            is_end || !record.expired_in.is_empty() && record.matches_with(&self.item, &has_expired_in)
        };
        let has_missed = !exact && !retained_only && log.after(after.max(compacted)).iter().any(is_missed);
        !has_missed && self.stored_matches(log).next().is_none()
    }

    fn allows(&self, result: &Result<Reply, ApplyError>, log: &RemovalModel, state: &SystemState) -> bool {
        let (Condition { after, exact, retained_only, .. }, manifest) =
            (&self.condition, &state.history().manifest);
        match result {
            Ok(Reply::Appended { duplicate: false, .. }) => self.holds(log, state),
            // A version, and the absence of entries, can be checked whatever rules and deletions have removed.
            Err(ApplyError::Compacted { .. }) if *exact || *after == Index(0) => {
                !retained_only && *after < manifest.last_expired_by_default
            }
            Err(ApplyError::Compacted { .. }) => !retained_only && *after < manifest.last_changed,
            Err(ApplyError::ConditionFailed { conflict }) => match (*after, *conflict) {
                (Index(0), _) => self.was_false || self.may_have_match(log),
                (version, Condition::UNKNOWN_VERSION) => {
                    *exact && version != log.streams.version(&self.item.tags[0])
                }
                (after, conflict) => conflict > after && log.record(conflict).matched(&self.item),
            },
            _ => true,
        }
    }
}
