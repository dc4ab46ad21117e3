//! The lookup of an idempotency key without an append, by which a client learns whether a command has been executed.

use crate::features::sessions::IdentityRejected;
use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::query::TermQuery;
use crate::model::range::Range;
use crate::reads::Source;
use crate::state_machine::SystemState;
use crate::state_machine::outcome::Reply;
use crate::types::Index;

/// The append that has used an idempotency key.
#[derive(Clone, Copy, Debug)]
pub struct KeyUse {
    first: Index,
    last: Index,
    /// Whether its first entry was deleted, redacted or removed.
    is_gone: bool,
    /// Whether it is certain that its first entry never was in the stream of the lookup.
    is_of_other_stream: bool,
}

impl KeyUse {
    /// Finds the last use of a key. There are several if the key was used again after its entry was deleted.
    ///
    /// # Errors
    /// Returns the first error of the source.
    pub fn find<S: Source>(source: &S, key: &[u8], stream: Option<&str>) -> Result<Option<KeyUse>, S::Error> {
        let terms = TermQuery::of(source.hasher().key(key));
        let mut range = Range { after: Index(0), through: source.through() };
        while let Some(first) = source.last_matches(&terms, range, 1)?.pop() {
            range.through = first.previous();
            // Hashes can collide, so the key itself is compared.
            let Some(entry) = source.entry(first)?.filter(|entry| entry.has_key(key)) else { continue };
            let Some(record) = entry.key_record() else { continue };
            let last = first.plus(u64::from(record.entries) - 1);
            // A purge removes the tags of deleted streams, and their names are then unknown.
            let lacks_tag = entry.former_tags().is_empty() && stream.is_some_and(|tag| !entry.has_tag(tag));
            let is_redacted = |visible: Entry| visible.system_kind() == Some(SystemEntryKind::Redacted);
            let is_gone = source.view(first, entry).is_none_or(is_redacted);
            return Ok(Some(KeyUse { first, last, is_gone, is_of_other_stream: lacks_tag && !is_gone }));
        }
        Ok(None)
    }

    /// The response to a lookup, by the rules for the retry of an append; `None` if the key is unused. `state` must not be
    /// older than the search, or a record that was dropped between the two would go unnoticed.
    ///
    /// # Errors
    /// If the key belongs to another stream, or may have been used after `minted_at` and forgotten.
    pub fn reply(
        found: Option<KeyUse>,
        minted_at: Option<Index>,
        state: &SystemState,
    ) -> Result<Option<Reply>, IdentityRejected> {
        if let Some(KeyUse { first, last, is_gone, is_of_other_stream }) = found {
            if is_of_other_stream {
                return Err(IdentityRejected::Reused);
            }
            // The key of a deleted entry ends with the deduplication window, whether or not a purge has dropped it yet.
            if !is_gone || !state.is_past_deduplication(first) {
                return Ok(Some(Reply::Appended { first, last, duplicate: true }));
            }
            if minted_at.is_some_and(|minted_at| minted_at < first) {
                return Err(IdentityRejected::KeyExpired);
            }
        }
        if minted_at.is_some_and(|minted_at| state.may_have_forgotten_key(minted_at)) {
            return Err(IdentityRejected::KeyExpired);
        }
        Ok(None)
    }
}
