//! How an append carries its conditions, its key, and the results of its member's searches for them.

use super::command::Append;
use super::preconditions::CheckedCondition;
use crate::features::sessions::{Identity, IdentityRejected};
use crate::model::conditions::{Condition, IndexCheck, StateCheck};
use crate::model::entry::{Entry, KeyRecord};
use crate::model::query::Query;
use crate::state_machine::outcome::Reply;
use crate::types::Index;

impl Append {
    /// The append's first condition, if it has one.
    pub fn condition(&self) -> Option<&Condition> {
        self.preconditions.as_ref()?.condition.as_ref()
    }

    /// All its conditions.
    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.checked_conditions().map(|checked| checked.condition)
    }

    pub(crate) fn checked_conditions(&self) -> impl Iterator<Item = CheckedCondition<'_>> {
        self.preconditions.iter().flat_map(|preconditions| preconditions.checked_conditions())
    }

    /// The queries of the conditions that expect no entry at all, and accept no gap. Only the member that has received the append
    /// knows them.
    pub fn queries_from_start(&self) -> impl Iterator<Item = &Query> {
        let exact = self
            .checked_conditions()
            .filter(|checked| checked.condition.after == Index(0) && !checked.condition.retained_only);
        exact.filter_map(|checked| Some(&**checked.names?))
    }

    /// The stream whose version the first condition expects, and that version. Only the member that has received the append
    /// knows the name.
    pub fn expected_version(&self) -> Option<(&str, Index)> {
        let condition = self.condition().filter(|condition| condition.is_on_version())?;
        let names = self.preconditions.as_ref()?.names.as_ref()?;
        Some((names.items.first()?.whole_stream()?, condition.after))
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
        let is_same = if stored.digest == KeyRecord::NO_DIGEST {
            // Only what remains of the append can be compared.
            let first = self.entries.first()?;
            let has_same_content = first.payload == entry.payload && first.event_type() == entry.event_type();
            own.entries == stored.entries && (has_same_content || entry.has_lost_content())
        } else {
            own.digest == stored.digest
        };
        entry.has_key(own.key).then_some(match is_same {
            true => Ok(Reply::Appended { first: index, last, duplicate: true }),
            false => Err(IdentityRejected::Reused),
        })
    }

    /// The indexes after which other attempts of a keyed append may be: where its key was made, and where its first search ended.
    pub(crate) fn key_origins(&self) -> impl Iterator<Item = Index> + use<> {
        let first_checked = self.preconditions.as_ref().and_then(|preconditions| preconditions.first_checked);
        let origins = if let Identity::Key { minted_at, .. } = self.identity {
            [minted_at, first_checked]
        } else {
            [None; 2]
        };
        origins.into_iter().flatten()
    }

    /// Records the result of the first step.
    pub fn set_check(&mut self, check: IndexCheck) {
        let preconditions = self.preconditions.get_or_insert_default();
        preconditions.check = check;
        preconditions.first_checked.get_or_insert(check.through);
    }

    /// Records what the member has found of the cached state on which the client has decided.
    pub fn set_state_check(&mut self, check: StateCheck) {
        self.preconditions.get_or_insert_default().dependencies.get_or_insert_default().state = Some(check);
    }

    /// Completes [`Append::set_check`] with the conflicts of the conditions after the first.
    pub(crate) fn set_further_conflicts(&mut self, conflicts: &[Option<Index>]) {
        inject!(FurtherConflictLost, return);
        let further = self.preconditions.iter_mut().flat_map(|preconditions| &mut preconditions.further);
        for (further, conflict) in further.zip(conflicts) {
            further.conflict = *conflict;
        }
    }

    /// Whether the append needs a search of the tag index or the conflict window.
    pub fn needs_check(&self) -> bool {
        // The last index alone decides a condition that every entry matches.
        self.conditions().any(|condition| !condition.fail_if.matches_all())
            || self.indexed_key().is_some()
            || self.ack().is_some()
    }

    /// The result of the last search.
    pub fn check(&self) -> IndexCheck {
        self.preconditions.as_ref().map(|preconditions| preconditions.check).unwrap_or_default()
    }
}
