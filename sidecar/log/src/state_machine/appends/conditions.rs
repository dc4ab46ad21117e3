//! Decides conditions and indexed keys (docs: design/appends.md, "Conditions and keys").
//!
//! A condition or key is decided in two steps. The resolver has its member's tag index searched, and writes
//! the result into the command as an [`IndexCheck`]. Apply searches the rest of the log in the conflict window. So apply
//! never reads the index, and every member decides alike.

use super::command::Append;
use super::preconditions::CheckedCondition;
use crate::features::sessions::Outcome;
use crate::life_cycle::history::History;
use crate::model::conditions::{Condition, IndexCheck, StateCheck};
use crate::model::conflicts::ConflictWindow;
use crate::model::errors::Undecided;
use crate::model::query::TermQuery;
use crate::model::terms::{TermHash, TermHasher};
use crate::state_machine::SystemState;
use crate::types::Index;
use alloc::vec::Vec;

/// All that the decision on a condition or a key depends on.
pub(crate) struct ConditionChecker<'a> {
    conflicts: &'a ConflictWindow,
    history: &'a History,
    hasher: TermHasher,
    last_index: Index,
    /// The index of the snapshot point at which the slots begin. Only a mutant reads it.
    trimmed_through: Index,
}

impl SystemState {
    pub(crate) fn checker(&self) -> ConditionChecker<'_> {
        ConditionChecker {
            conflicts: &self.conflicts,
            history: self.history(),
            hasher: self.hasher,
            last_index: self.last_index,
            trimmed_through: self.trimming().base.index,
        }
    }
}

impl ConditionChecker<'_> {
    /// Fails unless it is certain that no retained entry has the append's indexed key.
    pub(crate) fn check_key_unused(&self, append: &Append) -> Result<(), Undecided> {
        let Some(record) = append.indexed_key() else { return Ok(()) };
        let mut search = self.conflicts.search(self.searched_through(append.check())?)?;
        // Only the entry can tell a duplicate from a reused key or a hash collision.
        if search.contains(self.hasher.key(record.key))? { Err(Undecided) } else { Ok(()) }
    }

    /// The index up to which a check covers the retained entries.
    fn searched_through(&self, check: IndexCheck) -> Result<Index, Undecided> {
        let manifest = &self.history.manifest;
        let is_plausible =
            check.change_count <= self.history.change_count() && check.through <= self.last_index;
        let empty_through = manifest.empty_through();
        inject!(CheckStartsAtTrimPoint, empty_through = self.trimmed_through);
        if is_plausible { Ok(check.through.max(empty_through)) } else { Err(Undecided) }
    }

    /// Decides the append's conditions: returns the rejection of the first that fails, or `None` if all hold.
    pub(crate) fn decide_condition(&self, append: &Append) -> Result<Option<Outcome>, Undecided> {
        for checked in append.checked_conditions() {
            if let Some(rejection) = self.decide_one_condition(checked)? {
                return Ok(Some(rejection));
            }
            if self.is_remembered_state_outdated(checked)? {
                return Ok(Some(Outcome::ConditionFailed { conflict: Condition::UNKNOWN_VERSION }));
            }
            inject!(OnlyFirstCondition, return Ok(None));
        }
        Ok(None)
    }

    /// Whether a load could now give another state for the condition's version than the one that the client remembers, or fail.
    pub(crate) fn is_remembered_state_outdated(
        &self,
        checked: CheckedCondition<'_>,
    ) -> Result<bool, Undecided> {
        let condition = checked.condition;
        if condition.state_token == 0 {
            return Ok(false);
        }
        if !self.history.is_token_current(condition.state_token) {
            return Ok(true);
        }
        if !StateCheck::is_needed(self.history, condition) {
            return Ok(false);
        }
        let check =
            checked.dependencies.and_then(|dependencies| dependencies.state.as_ref()).ok_or(Undecided)?;
        let is_stale = !check.is_changed
            && self.history.deletions.last > check.through
            && self
                .conflicts
                .search(check.through)?
                .find(&TermQuery::any_of(check.tombstones.iter().copied()))?
                .is_some();
        if is_stale { Err(Undecided) } else { Ok(check.is_changed) }
    }

    fn decide_one_condition(&self, checked: CheckedCondition<'_>) -> Result<Option<Outcome>, Undecided> {
        let condition = checked.condition;
        let (manifest, tail) = (&self.history.manifest, self.last_index);
        if condition.after > tail {
            return Ok(Some(Outcome::BeyondTail { tail }));
        }
        if condition.fail_if.matches_all() {
            let after = if condition.retained_only {
                condition.after.max(manifest.empty_through())
            } else {
                condition.after
            };
            return Ok((after < tail).then_some(Outcome::ConditionFailed { conflict: tail }));
        }
        let missing_through = self.missing_match(condition);
        let may_have_lost_conflict = condition.after < missing_through;
        inject!(TrimmedRangePasses, may_have_lost_conflict = false);
        if may_have_lost_conflict && !condition.retained_only {
            return Ok(Some(Outcome::Compacted { first: missing_through.next() }));
        }
        // Once a version is compacted, nobody can tell whether the stream had it. A load gives the last compacted index as the version
        // of a stream without entries.
        let is_compacted = condition.after <= missing_through;
        let has_version = condition.exact && !is_compacted;
        if let Some(conflict) = self.find_conflict(checked, has_version)? {
            return Ok(Some(Outcome::ConditionFailed { conflict }));
        }
        // The client has decided on the log up to `after`. A later match makes that out of date even if it has been removed since.
        let has_position = condition.after > Index(0) && !condition.is_on_version();
        inject!(RemovedConflictPasses, has_position = false);
        if has_position && !condition.retained_only && condition.after < manifest.last_changed {
            let names = condition.footprint(self.hasher);
            let mut removed = self.history.removed_match(&names, false);
            let narrow = names.without_whole_streams();
            if !narrow.matches_all() {
                removed = removed.max(self.history.removals.gaps.changed_match(&narrow));
            }
            if removed > condition.after {
                return Ok(Some(Outcome::Compacted { first: removed.next() }));
            }
        }
        Ok(None)
    }

    /// See [`History::missing_match`](crate::history::History::missing_match). It may be 0 if it is before the condition's position.
    fn missing_match(&self, condition: &Condition) -> Index {
        let highest = self.history.manifest.last_expired_by_default;
        if highest == Index(0) || condition.after > highest {
            return Index(0);
        }
        self.history.missing_match(&condition.footprint(self.hasher))
    }

    /// Continues the member's search to the end of the log. Fails if its result may be out of date.
    fn find_conflict(
        &self,
        CheckedCondition { condition, check, dependencies, .. }: CheckedCondition<'_>,
        has_version: bool,
    ) -> Result<Option<Index>, Undecided> {
        let searched = self.searched_through(check)?;
        let reads_state = condition.after == Index(0) && !condition.is_on_version();
        // A raised `keepLast` may show entries that the search has passed over.
        if reads_state
            && check.through > Index(0)
            && check.change_count < self.history.removals.rules_changed_at
        {
            return Err(Undecided);
        }
        let is_below_a_floor = |index: Index| reads_state && index <= self.history.removals.floors.highest();
        match check.conflict {
            Some(Condition::UNKNOWN_VERSION) if has_version => Ok(check.conflict),
            Some(Condition::UNKNOWN_VERSION) | None => {
                let found = self.search_window(condition, has_version, searched)?;
                let Some(index) = found.filter(|index| *index != Condition::UNKNOWN_VERSION) else {
                    return Ok(found);
                };
                // The window has only terms, so the member must read the entry.
                let may_be_hidden = is_below_a_floor(index)
                    || reads_state && self.may_be_superseded(condition, None, index)?;
                inject!(ExpiredEntryConflicts, may_be_hidden = false);
                if may_be_hidden { Err(Undecided) } else { Ok(found) }
            }
            Some(conflict) if conflict <= condition.after || conflict == Condition::UNSEARCHED => {
                Err(Undecided)
            }
            Some(conflict) => {
                let may_be_hidden = is_below_a_floor(conflict);
                inject!(FloorMovesAfterSearch, may_be_hidden = false);
                let may_be_gone = may_be_hidden || conflict <= self.history.manifest.last_changed;
                let is_outdated = may_be_gone && check.change_count != self.history.change_count();
                let streams =
                    dependencies.and_then(|known| known.conflicts.get(&conflict)).map(Vec::as_slice);
                if is_outdated || reads_state && self.may_be_superseded(condition, streams, searched)? {
                    return Err(Undecided);
                }
                self.check_not_deleted(condition, streams, searched).map(|()| Some(conflict))
            }
        }
    }

    /// Whether an entry after this index may have pushed an earlier match out of a stream with `keepLast`. Unless the `streams` of that
    /// match are known, any entry of a category counts.
    fn may_be_superseded(
        &self,
        condition: &Condition,
        streams: Option<&[TermHash]>,
        after: Index,
    ) -> Result<bool, Undecided> {
        let is_named =
            |name| condition.categories.iter().flatten().any(|term| *term == self.hasher.category(name));
        let mut categories = self.history.removals.floors.categories.iter();
        if !categories.any(|(name, floor)| floor.keep_last().is_some() && is_named(name)) {
            return Ok(false);
        }
        let tags = condition.fail_if.items.iter().flat_map(|item| &item.tags);
        let later = streams.map_or_else(
            || TermQuery::any_of(tags.copied()),
            |streams| TermQuery::any_of(streams.iter().copied()),
        );
        Ok(self.conflicts.search(after)?.find(&later)?.is_some())
    }

    /// Finds a conflict among the entries after `searched`.
    fn search_window(
        &self,
        condition: &Condition,
        has_version: bool,
        searched: Index,
    ) -> Result<Option<Index>, Undecided> {
        let after = condition.after;
        let has_tombstones = self.history.deletions.last_tombstone > searched;
        let extended = has_tombstones.then(|| condition.fail_if.with_tombstones());
        let fail_if = extended.as_ref().unwrap_or(&condition.fail_if);
        if let Some(conflict) = self.conflicts.search(searched.max(after))?.find(fail_if)? {
            return self.check_not_deleted(condition, None, conflict.previous()).map(|()| Some(conflict));
        }
        inject!(VersionUnchecked, return Ok(None));
        if !has_version {
            return Ok(None);
        }
        let is_version = after > self.history.manifest.empty_through()
            && (after <= searched || self.is_version_in_window(fail_if, after)?);
        Ok((!is_version).then_some(Condition::UNKNOWN_VERSION))
    }

    /// A stream that has ended has the version 0. If its tombstone counted too, the result would change with the purge.
    fn is_version_in_window(&self, query: &TermQuery, index: Index) -> Result<bool, Undecided> {
        let mut search = self.conflicts.search(index.previous())?;
        let may_be_tombstone = index <= self.history.deletions.last_tombstone;
        if may_be_tombstone && search.matches_at(&TermQuery::of(TermHash::TOMBSTONE), index)? {
            return Ok(false);
        }
        search.matches_at(query, index)
    }

    /// Fails if a tombstone after this index may have ended the conflict of a condition that expects no entry at all.
    fn check_not_deleted(
        &self,
        condition: &Condition,
        streams: Option<&[TermHash]>,
        after: Index,
    ) -> Result<(), Undecided> {
        let tombstones = || match streams {
            Some(streams) => TermQuery::any_of(streams.iter().map(|stream| stream.tombstone())),
            None => condition.fail_if.hiding_tombstones(),
        };
        let may_be_deleted = condition.after == Index(0)
            && self.history.deletions.last_tombstone > after
            && self.conflicts.search(after)?.find(&tombstones())?.is_some();
        inject!(DeletedEntryConflicts, may_be_deleted = false);
        if may_be_deleted { Err(Undecided) } else { Ok(()) }
    }

    pub(crate) fn find_deleted_job(&self, append: &Append) -> Result<Option<Index>, Undecided> {
        let jobs = append
            .preconditions
            .as_ref()
            .and_then(|preconditions| preconditions.jobs.as_ref())
            .ok_or(Undecided)?;
        let through = append.check().through;
        let is_stale = jobs.deleted.is_none()
            && self.history.deletions.last > through
            && self
                .conflicts
                .search(through)?
                .find(&TermQuery::any_of(jobs.tombstones.iter().copied()))?
                .is_some();
        if is_stale { Err(Undecided) } else { Ok(jobs.deleted) }
    }

    /// The conflict to record for a condition in a check that reaches the end of the log.
    pub(crate) fn current_conflict(&self, checked: CheckedCondition<'_>) -> Result<Option<Index>, Undecided> {
        let is_truncated = || checked.condition.after < self.missing_match(checked.condition);
        Ok(match self.decide_one_condition(checked)? {
            Some(Outcome::ConditionFailed { conflict }) => Some(conflict),
            // A rule may be added before the append is applied, and then its range must be searched.
            Some(Outcome::Compacted { .. }) if is_truncated() => {
                let conflict = Some(Condition::UNSEARCHED);
                inject!(NewRuleSkipsSearch, conflict = None);
                conflict
            }
            // Apply decides on the cached state, but the search that it may need comes first.
            None => self.is_remembered_state_outdated(checked).map(|_| None)?,
            Some(_) => None,
        })
    }
}
