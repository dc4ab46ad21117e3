//! The token with which a client may decide on a state that it remembers (docs: decisions/0235).
//!
//! An expected version proves that nobody has appended to a stream or ended it. But a stream also changes without a new version:
//! an entry expires, is redacted by the erasure of its other stream, or is lost with a file. A stream whose entries can expire one
//! by one gets no token. Each of the other events changes the token, and apply rejects an append that has an old one.

use crate::entry::Entry;
use crate::history::History;
use crate::types::Index;
use crate::types::retention::Lifetime;

/// Set in the token of a stream that shares entries with other streams. Any deletion may take a tag from those.
const SHARED: u64 = 1;

impl History {
    /// The last deletion that the holder of a token must have seen.
    fn last_relevant_deletion(&self, is_shared: bool) -> Index {
        inject!(TokenMissesDeletions, return Index(0));
        if is_shared { self.deletions.last } else { self.removals.last_erasure }
    }

    fn current_token(&self, is_shared: bool) -> u64 {
        let rules = self.removals.rules_changed_at;
        inject!(TokenMissesRules, rules = 0);
        // Both numbers only rise, so their sum changes whenever one of them does.
        let changes = rules.wrapping_add(self.last_relevant_deletion(is_shared).0).wrapping_add(1);
        changes << 1 | u64::from(is_shared)
    }

    /// Whether nothing has happened since this token was given out that could change a state and leave its version. The caller
    /// checks the default retention, by [`History::missing_match`].
    pub fn is_token_current(&self, token: u64) -> bool {
        token == self.current_token(token & SHARED != 0)
    }

    /// Whether an entry of this type can leave the state of a stream that continues.
    fn can_expire(&self, event_type: &str, index: Index) -> bool {
        inject!(TokenIgnoresTypeRules, return false);
        let Some(floor) = self.removals.floors.types.get(event_type) else { return false };
        // An expired entry stays for as long as it is the head, even if its rule is gone.
        index <= floor.index || !matches!(floor.rule, None | Some(Lifetime::Forever))
    }

    /// The token for these entries of a stream's state, which were read with the deletions up to `through`. `None` if a client
    /// must not remember them.
    pub fn state_token<'a>(
        &self,
        tag: &str,
        entries: impl Iterator<Item = (Index, &'a Entry)> + Clone,
        through: Index,
    ) -> Option<u64> {
        let is_shared = entries.clone().any(|(_, entry)| entry.is_shared());
        let types = entries.filter_map(|(index, entry)| Some((entry.event_type()?, index)));
        self.token_of_types(tag, types, is_shared, through)
    }

    /// As [`History::state_token`], given the first index of each type.
    pub(crate) fn token_of_types<'a>(
        &self,
        tag: &str,
        mut types: impl Iterator<Item = (&'a str, Index)>,
        is_shared: bool,
        through: Index,
    ) -> Option<u64> {
        let floors = &self.removals.floors;
        let is_shortened =
            matches!(floors.stream_rule(tag), Some(Lifetime::MaxAge(_) | Lifetime::KeepLast(_)));
        let has_expiring_type =
            !floors.types.is_empty() && types.any(|(name, index)| self.can_expire(name, index));
        let misses_deletion = self.last_relevant_deletion(is_shared) > through;
        (!is_shortened && !has_expiring_type && !misses_deletion).then(|| self.current_token(is_shared))
    }

    /// Whether a client that has appended this entry to a stream, with this token, may add it to its state and keep the token.
    pub fn keeps_token(&self, token: u64, tag: &str, index: Index, entry: &Entry) -> bool {
        self.is_token_current(token)
            && entry.has_tag(tag)
            && entry.system_kind().is_none()
            && (token & SHARED != 0 || !entry.is_shared())
            && !entry.event_type().is_some_and(|name| self.can_expire(name, index))
    }
}
