//! The responses to appends with conditions, idempotency keys and fences, in a log from which entries are removed.

use super::removal::RemovalModel;
use super::transition::{AppliedCommand, Intent, Transition};
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::query::QueryItem;
use synod_log::state_machine::sessions::IdentityRejected;
use synod_log::value::{Condition, Entry, Identity, Operation};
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
    open: BTreeMap<RequestId, OpenCondition>,
    keys: BTreeMap<Bytes, KeyUse>,
}

impl AppendModel {
    pub(super) fn begin(&mut self, request: RequestId, intent: &Intent, state: &SystemState) {
        if let Some((item, condition)) = intent.condition.clone() {
            let rules = state.history().rules.version;
            self.open.insert(request, OpenCondition { item, condition, was_false: false, rules });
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
        if step.changes_manifest() || step.entries.iter().any(Entry::is_tombstone) {
            for open in
                self.open.values_mut().filter(|open| !open.was_false && open.condition.after == Index(0))
            {
                open.was_false = !log.holds(&open.item, &open.condition, step.before);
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
            let is_right = open.allows(command.result, log, state);
            ensure!(is_right, "conditions are decided on the entries that remain", "{open:?}: {command:?}");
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
        coverage.count_case_if(open.rules < history.rules.version, Case::RulesAfterSearch);
    }
}

impl OpenCondition {
    fn allows(&self, result: &Result<Reply, ApplyError>, log: &RemovalModel, state: &SystemState) -> bool {
        let holds = log.holds(&self.item, &self.condition, state);
        match result {
            Ok(Reply::Appended { duplicate: false, .. }) => holds,
            Err(ApplyError::Compacted { .. }) => !holds,
            Err(ApplyError::ConditionFailed { conflict }) => match (self.condition.after, *conflict) {
                (Index(0), _) => self.was_false || !holds,
                (version, Condition::UNKNOWN_VERSION) => !log.record(version).matches(&self.item),
                (after, conflict) => conflict > after && log.record(conflict).matched(&self.item),
            },
            _ => true,
        }
    }
}
