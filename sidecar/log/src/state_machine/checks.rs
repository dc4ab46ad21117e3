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
use crate::query::TermHash;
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
        (own.key == stored.key).then_some(match own.digest == stored.digest {
            true => Ok(Reply::Appended { first: index, last, duplicate: true }),
            false => Err(IdentityRejected::Reused),
        })
    }

    /// Records the result of the first step.
    pub fn set_check(&mut self, check: IndexCheck) {
        let preconditions = self.preconditions.get_or_insert_default();
        preconditions.check = check;
        preconditions.first_checked.get_or_insert(check.through.max(check.trimmed));
    }

    /// Whether the append needs a search of the tag index or the conflict window.
    pub fn needs_check(&self) -> bool {
        self.searched_condition().is_some() || self.indexed_key().is_some()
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
        if search.contains(TermHash::key(record.key))? { Err(Undecided) } else { Ok(()) }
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
        let trimmed = self.trimming.base.index;
        let is_plausible = check.trimmed <= trimmed && check.through <= self.last_index;
        if is_plausible { Ok(check.through.max(trimmed)) } else { Err(Undecided) }
    }

    /// Decides the append's condition: returns its rejection, or `None` if it holds.
    pub(super) fn decide_condition(&self, append: &Append) -> Result<Option<Outcome>, Undecided> {
        let Some(condition) = append.condition() else { return Ok(None) };
        let (trimmed, tail) = (self.trimming.base.index, self.last_index);
        if condition.after > tail {
            return Ok(Some(Outcome::BeyondTail { tail }));
        }
        if condition.fail_if.matches_all() {
            let after = if condition.retained_only { condition.after.max(trimmed) } else { condition.after };
            return Ok((after < tail).then_some(Outcome::ConditionFailed { conflict: tail }));
        }
        if condition.after < trimmed && !condition.retained_only && !mutant!(TrimmedRangePasses) {
            return Ok(Some(Outcome::Compacted { first: trimmed.next() }));
        }
        let check = append.check();
        let conflict = match check.conflict {
            Some(Condition::UNKNOWN_VERSION) if condition.after > trimmed.max(check.trimmed) => {
                check.conflict
            }
            // Once a version is trimmed, nobody can tell whether the stream had it.
            Some(Condition::UNKNOWN_VERSION) | None => {
                self.search_window(condition, self.searched_through(check)?)?
            }
            Some(conflict) if conflict <= condition.after.max(trimmed) => return Err(Undecided),
            Some(conflict) => Some(conflict),
        };
        Ok(conflict.map(|conflict| Outcome::ConditionFailed { conflict }))
    }

    /// Finds a conflict among the entries after `searched`.
    fn search_window(&self, condition: &Condition, searched: Index) -> Result<Option<Index>, Undecided> {
        let Condition { fail_if, after, exact, .. } = condition;
        let conflict = self.conflicts.search(searched.max(*after))?.find(fail_if)?;
        if conflict.is_some() || !exact || *after <= searched || mutant!(VersionUnchecked) {
            return Ok(conflict);
        }
        let is_version = self.conflicts.search(after.previous())?.matches_at(fail_if, *after)?;
        Ok((!is_version).then_some(Condition::UNKNOWN_VERSION))
    }

    /// Extends the append's check to the end of the log, if the conflict window allows it. Returns false if the tag index
    /// must be searched.
    pub fn refresh_check(&self, append: &mut Append) -> bool {
        if !append.needs_check() {
            return true;
        }
        let conflict = match (self.check_key_unused(append), self.decide_condition(append)) {
            (Err(Undecided), _) | (_, Err(Undecided)) => return false,
            (_, Ok(Some(Outcome::ConditionFailed { conflict }))) => Some(conflict),
            // Nothing was searched: the entries up to `after` do not count, and a trimmed range stays trimmed.
            (_, Ok(_)) => None,
        };
        append.set_check(IndexCheck {
            trimmed: self.trimming.base.index,
            through: self.last_index,
            conflict,
        });
        true
    }
}
