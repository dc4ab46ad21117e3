//! Consumers and checkpoints keep the entries after them. Those of a grant do so only within its limit, and go when it is released.

use super::removal::Change;
use super::transition::Transition;
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::checkpoints::CheckpointOperation;
use synod_log::grants::{GrantName, Owner};
use synod_log::value::{GrantOperation, Operation};
use synod_log::{Index, SystemState};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    Consumer(String),
    Checkpoint(String),
}

/// The last index that each reader no longer needs.
fn positions(state: &SystemState) -> BTreeMap<Reader, Index> {
    let mut all = BTreeMap::new();
    for (name, index) in state.consumers().positions() {
        all.insert(Reader::Consumer(name.clone()), *index);
    }
    for (name, listed) in state.checkpoints().by_name() {
        all.extend(listed.last().map(|newest| (Reader::Checkpoint(name.to_string()), newest.index)));
    }
    all
}

#[derive(Debug, Default)]
pub(super) struct HoldModel {
    /// Who has created each reader.
    owners: BTreeMap<Reader, Owner>,
    /// The shortest limit that each grant has had. A task in progress keeps the limits with which it began.
    limits: BTreeMap<GrantName, Duration>,
}

impl HoldModel {
    /// Whether `owner` may have held an entry of this age for as long as its limit allows.
    pub(super) fn may_be_overdue(&self, owner: &Owner, age: Duration) -> bool {
        owner.as_ref().and_then(|grant| self.limits.get(grant)).is_some_and(|limit| age >= *limit)
    }

    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        changes: &[Change],
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        match step.accepted() {
            Some((operation @ (Operation::Consumer(_) | Operation::Checkpoint(_)), _)) => {
                let mut existing = positions(step.before);
                // If no replica can continue from the checkpoints of a name, it belongs to whoever saves the next one.
                if let Operation::Checkpoint(CheckpointOperation::Save { name, .. }) = operation {
                    let saved = Reader::Checkpoint(name.clone());
                    let last_changed = step.before.history().manifest.last_changed;
                    existing.retain(|reader, position| *reader != saved || *position >= last_changed);
                }
                let created =
                    positions(step.after).into_keys().filter(|reader| !existing.contains_key(reader));
                self.owners.extend(created.map(|reader| (reader, step.owner())));
            }
            Some((Operation::Grants(GrantOperation::SetHoldLimits(limits)), _)) => {
                for (grant, limit) in limits {
                    let shortest = self.limits.entry(grant.clone()).or_insert(*limit);
                    *shortest = (*shortest).min(*limit);
                }
            }
            Some((Operation::Grants(GrantOperation::Release(grant)), _)) => {
                let mut expected = positions(step.before);
                expected.retain(|reader, _| !step.releases(&self.owners[reader]));
                let found = positions(step.after);
                ensure!(
                    found == expected,
                    "a release removes the readers of its grant",
                    "{grant}: {found:?}"
                );
            }
            _ => {}
        }
        // Of each kind, the newest entry is the one that is held by most readers, and for the shortest time.
        let newest = BTreeMap::from_iter(
            changes.iter().map(|change| ((change.is_expiry, change.is_overdue_tombstone), change)),
        );
        newest.into_values().try_for_each(|change| self.check_change(step, change, coverage))
    }

    fn check_change(
        &self,
        step: &Transition<'_>,
        change: &Change,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        for (reader, position) in positions(step.before).into_iter().filter(|(_, at)| *at < change.index) {
            // A consumer delays no purge. It holds only the tombstone, until that is overdue.
            let is_consumer = matches!(reader, Reader::Consumer(_));
            if is_consumer && !change.is_expiry {
                continue;
            }
            let owner = &self.owners[&reader];
            let cannot_continue =
                owner.is_some() && position < step.before.history().manifest.min_reader_position();
            let may_lose = cannot_continue
                || is_consumer && change.is_overdue_tombstone
                || self.may_be_overdue(owner, change.age);
            ensure!(
                may_lose,
                "readers hold their entries",
                "{reader:?} of {owner:?} at {position:?}: {change:?}"
            );
            coverage.count_case(Case::ReaderOverrun);
            // A missed tombstone concerns only some queries, so the feed reports it: see the model of projections.
            if let Reader::Consumer(name) = &reader
                && !change.is_overdue_tombstone
            {
                let gets_error = position < step.after.history().manifest.last_expired_by_default
                    || step.after.consumers().check_intact(name).is_err();
                ensure!(
                    gets_error,
                    "a consumer learns what it has missed",
                    "{name} at {position:?}: {change:?}"
                );
            }
        }
        Ok(())
    }
}
