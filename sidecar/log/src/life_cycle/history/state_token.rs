//! The token with which a client may decide on a state that it remembers
//! (docs: design/clients.md, "State tokens").
//!
//! An expected version proves that nobody has appended to a stream or ended it. But a stream also changes without a new version:
//! an entry expires, is redacted by the erasure of its other stream, or is lost with a file. A stream whose entries can expire one
//! by one gets no token. A loss or a change of the rules changes the token, and apply rejects an append that has an old one.
//! Deletions are too frequent for that: the member checks whether one has changed this very stream, in a [`StateCheck`].

use super::state::History;
use crate::model::conditions::{Condition, StateCheck};
use crate::model::entry::Entry;
use crate::types::Index;
use crate::types::retention::Lifetime;

/// Set in the token of a stream that shares entries with other streams. Only such a stream needs a [`StateCheck`].
const SHARED: u64 = 1;

impl History {
    fn current_token(&self, is_shared: bool) -> u64 {
        let rules = self.removals.rules_changed_at;
        inject!(TokenMissesRules, rules = 0);
        rules.wrapping_add(1) << 1 | u64::from(is_shared)
    }

    /// Whether nothing has happened since this token was given out that could change a state and leave its version.  
    pub fn is_token_current(&self, token: u64) -> bool {
        token == self.current_token(token & SHARED != 0)
    }

    /// The token for a reader that has got `earlier` with some entries of a stream, and would get `later` with the rest.
    pub fn continued_token(&self, earlier: u64, later: u64) -> Option<u64> {
        (self.is_token_current(earlier) && self.is_token_current(later)).then_some(earlier | later)
    }

    /// Whether the deletion of another stream may have changed the state with this token, which was read at `index`.
    pub fn may_have_changed(&self, token: u64, index: Index) -> bool {
        token & SHARED != 0 && self.deletions.last > index
    }

    /// Whether an entry of this type can leave the state of a stream that continues.
    fn can_expire(&self, event_type: &str, index: Index) -> bool {
        inject!(TokenIgnoresTypeRules, return false);
        let Some(floor) = self.removals.floors.types.get(event_type) else { return false };
        // An expired entry stays for as long as it is the head, even if its rule is gone.
        index <= floor.index || !matches!(floor.rule, None | Some(Lifetime::Forever))
    }

    /// The token for these entries of a stream's state. `None` if a client must not remember them.
    pub fn state_token<'a>(
        &self,
        tag: &str,
        entries: impl Iterator<Item = (Index, &'a Entry)> + Clone,
    ) -> Option<u64> {
        let is_shared = entries.clone().any(|(_, entry)| entry.is_shared());
        let types = entries.filter_map(|(index, entry)| Some((entry.event_type()?, index)));
        self.token_of_types(tag, types, is_shared)
    }

    /// As [`History::state_token`], given the first index of each type.
    pub(crate) fn token_of_types<'a>(
        &self,
        tag: &str,
        mut types: impl Iterator<Item = (&'a str, Index)>,
        is_shared: bool,
    ) -> Option<u64> {
        let floors = &self.removals.floors;
        let is_shortened =
            matches!(floors.stream_rule(tag), Some(Lifetime::MaxAge(_) | Lifetime::KeepLast(_)));
        let has_expiring_type =
            !floors.types.is_empty() && types.any(|(name, index)| self.can_expire(name, index));
        (!is_shortened && !has_expiring_type && !floors.is_truncated(tag))
            .then(|| self.current_token(is_shared))
    }
}

impl StateCheck {
    /// Whether a deletion may have changed the state on which the condition was decided.
    pub(crate) fn is_needed(history: &History, condition: &Condition) -> bool {
        inject!(TokenMissesDeletions, return false);
        history.may_have_changed(condition.state_token, condition.state_index)
    }
}
