//! Decides conditions and indexed keys (docs: protocol.md, "Conditions and keys").
//!
//! A condition or key is decided in two steps. The resolver has its member's tag index searched, and writes
//! the result into the command as an [`IndexCheck`]. Apply searches the rest of the log in the conflict window. So apply
//! never reads the index, and every member decides alike.

use super::SystemState;
use super::appends::Append;
use super::conflicts::Undecided;
use super::outcome::{ApplyError, Reply};
use super::preconditions::{Condition, IndexCheck};
use super::sessions::{Identity, IdentityRejected, Outcome};
use crate::entry::{Entry, KeyRecord};
use crate::query::TermQuery;
use crate::types::Index;

impl Append {
    /// The append's condition, if it has one.
    pub fn condition(&self) -> Option<&Condition> {
        self.preconditions.as_ref()?.condition.as_ref()
    }

    /// The append's condition, unless the last index alone decides it.
    pub(crate) fn searched_condition(&self) -> Option<&Condition> {
        self.condition().filter(|condition| !condition.fail_if.matches_all())
    }

    fn confirms_by_name(&self) -> bool {
        self.preconditions.as_ref().is_some_and(|preconditions| preconditions.confirms_by_name)
    }

    /// Records the idempotency key, if there is one, in the first entry, so that the tag index remembers it.
    pub fn index_key(&mut self) {
        let Identity::Key { key, .. } = &self.identity else { return };
        let (digest, entries) = (self.digest(), u16::try_from(self.entries.len()).unwrap_or(u16::MAX));
        if let Some(first) = self.entries.first_mut() {
            first.set_key_record(KeyRecord { key, digest, entries });
        }
    }

    /// The record that [`Append::index_key`] made.
    pub fn indexed_key(&self) -> Option<KeyRecord<'_>> {
        self.entries.first()?.key_record()
    }

    /// The response, if this append is a retry of the one that begins with `entry` at `index`; `None` if the entry has
    /// another key or none.
    pub fn retry_of(&self, index: Index, entry: &Entry) -> Option<Result<Reply, IdentityRejected>> {
        let (own, stored) = (self.indexed_key()?, entry.key_record()?);
        let last = index.plus(u64::from(stored.entries) - 1);
        entry.has_key(own.key).then_some(match own.digest == stored.digest {
            true => Ok(Reply::Appended { first: index, last, duplicate: true }),
            false => Err(IdentityRejected::Reused),
        })
    }

    /// Records the result of the first step.
    pub fn set_check(&mut self, check: IndexCheck) {
        let preconditions = self.preconditions.get_or_insert_default();
        preconditions.check = check;
        preconditions.first_checked.get_or_insert(check.through);
    }

    /// Whether the append needs a search of the tag index or the conflict window.
    pub fn needs_check(&self) -> bool {
        self.searched_condition().is_some() || self.indexed_key().is_some() || self.ack().is_some()
    }

    /// The result of the last search.
    pub fn check(&self) -> IndexCheck {
        self.preconditions.as_ref().map(|preconditions| preconditions.check).unwrap_or_default()
    }
}

impl From<Undecided> for ApplyError {
    fn from(_: Undecided) -> ApplyError {
        ApplyError::Recheck
    }
}

impl SystemState {
    /// Fails unless it is certain that no retained entry has the append's indexed key.
    pub(super) fn check_key_unused(&self, append: &Append) -> Result<(), Undecided> {
        let Some(record) = append.indexed_key() else { return Ok(()) };
        let mut search = self.conflicts.search(self.searched_through(append.check())?)?;
        // Only the entry can tell a duplicate from a reused key or a hash collision.
        if search.contains(self.hasher.key(record.key))? { Err(Undecided) } else { Ok(()) }
    }

    /// Whether an earlier attempt of a keyed append may have been appended and trimmed.
    pub(crate) fn is_key_expired(&self, append: &Append) -> bool {
        let Identity::Key { minted_at, .. } = append.identity else { return false };
        let first_checked =
            append.preconditions.as_ref().and_then(|preconditions| preconditions.first_checked);
        minted_at.into_iter().chain(first_checked).any(|index| self.keys.may_be_trimmed(index))
    }

    /// The index up to which a check covers the retained entries.
    fn searched_through(&self, check: IndexCheck) -> Result<Index, Undecided> {
        let manifest = &self.history.manifest;
        let is_plausible = check.change_count <= manifest.change_count && check.through <= self.last_index;
        let empty_through = manifest.empty_through();
        inject!(CheckStartsAtTrimPoint, empty_through = self.trimming.base.index);
        if is_plausible { Ok(check.through.max(empty_through)) } else { Err(Undecided) }
    }

    /// Decides the append's condition: returns its rejection, or `None` if it holds.
    pub(super) fn decide_condition(&self, append: &Append) -> Result<Option<Outcome>, Undecided> {
        let Some(condition) = append.condition() else { return Ok(None) };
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
        let may_have_lost_conflict = condition.after < manifest.last_expired_by_default
            && !self.history.rules.covers_terms(&condition.fail_if, &condition.categories, self.hasher);
        // A load gives the last compacted index as the version of a stream without entries, whatever the rules.
        let is_compacted = may_have_lost_conflict || condition.after == manifest.last_expired_by_default;
        inject!(TrimmedRangePasses, may_have_lost_conflict = false);
        if may_have_lost_conflict && !condition.retained_only {
            return Ok(Some(Outcome::Compacted { first: manifest.last_expired_by_default.next() }));
        }
        // Once a version is compacted, nobody can tell whether the stream had it.
        let has_version = condition.exact && condition.after > Index(0) && !is_compacted;
        let check = append.check();
        let searched = self.searched_through(check)?;
        let conflict = match check.conflict {
            Some(Condition::UNKNOWN_VERSION) if has_version => check.conflict,
            Some(Condition::UNKNOWN_VERSION) | None => {
                let found = self.search_window(condition, has_version, searched)?;
                // The window has only terms, so the member must read the entry.
                if append.confirms_by_name() && found.is_some_and(|index| index != Condition::UNKNOWN_VERSION)
                {
                    return Err(Undecided);
                }
                found
            }
            Some(conflict) if conflict <= condition.after || conflict == Condition::UNSEARCHED => {
                return Err(Undecided);
            }
            Some(conflict)
                if conflict <= manifest.last_changed && check.change_count != manifest.change_count =>
            {
                return Err(Undecided);
            }
            Some(conflict) => Some(self.check_not_deleted(condition, searched).map(|()| conflict)?),
        };
        Ok(conflict.map(|conflict| Outcome::ConditionFailed { conflict }))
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
            return self.check_not_deleted(condition, conflict.previous()).map(|()| Some(conflict));
        }
        inject!(VersionUnchecked, return Ok(None));
        if !has_version {
            return Ok(None);
        }
        let is_version = after > self.history.manifest.empty_through()
            && (after <= searched || self.conflicts.search(after.previous())?.matches_at(fail_if, after)?);
        Ok((!is_version).then_some(Condition::UNKNOWN_VERSION))
    }

    /// Fails if a tombstone after this index may have ended the conflict of a condition that expects no entry at all.
    fn check_not_deleted(&self, condition: &Condition, after: Index) -> Result<(), Undecided> {
        let may_be_deleted = condition.after == Index(0)
            && self.history.deletions.last_tombstone > after
            && self.conflicts.search(after)?.find(&condition.fail_if.hiding_tombstones())?.is_some();
        inject!(DeletedEntryConflicts, may_be_deleted = false);
        if may_be_deleted { Err(Undecided) } else { Ok(()) }
    }

    /// The first job that the append cannot acknowledge, because its receipt is not valid or its entry is deleted.
    pub(super) fn find_lost_job(&self, append: &Append) -> Result<Option<Index>, Undecided> {
        let Some(ack) = append.ack() else { return Ok(None) };
        let (lost, last_deletion) = (self.queues.find_lost(ack), self.history.deletions.last);
        if lost.is_some() || ack.receipts.iter().all(|job| job.index > last_deletion) {
            return Ok(lost);
        }
        inject!(DeletedJobAcknowledged, return Ok(None));
        self.find_deleted_job(append)
    }

    fn find_deleted_job(&self, append: &Append) -> Result<Option<Index>, Undecided> {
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

    /// Extends the append's check to the end of the log, if the conflict window allows it. Returns false if the tag index
    /// must be searched.
    pub fn refresh_check(&self, append: &mut Append) -> bool {
        if !append.needs_check() {
            return true;
        }
        if self.find_lost_job(append).is_err() {
            return false;
        }
        // A receipt that is not valid here may be so at a later slot, and the check of its job must not be extended unseen.
        if self.find_deleted_job(append).is_err()
            && let Some(preconditions) = &mut append.preconditions
        {
            preconditions.jobs = None;
        }
        let conflict = match (self.check_key_unused(append), self.decide_condition(append)) {
            (Err(Undecided), _) | (_, Err(Undecided)) => return false,
            (_, Ok(Some(Outcome::ConditionFailed { conflict }))) => Some(conflict),
            // A rule may be added before the append is applied, and then its range must be searched.
            (_, Ok(Some(Outcome::Compacted { .. }))) => {
                let conflict = Some(Condition::UNSEARCHED);
                inject!(NewRuleSkipsSearch, conflict = None);
                conflict
            }
            (_, Ok(_)) => None,
        };
        append.set_check(IndexCheck {
            change_count: self.history.manifest.change_count,
            through: self.last_index,
            conflict,
        });
        true
    }
}
