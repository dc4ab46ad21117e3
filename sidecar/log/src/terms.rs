//! Types and tags: the rule for their names, and their hashes.

use crate::limits;
use alloc::string::String;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The hash of a tag, a type or an idempotency key: what the conflict window and the tag index store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TermHash(pub u64);

impl TermHash {
    /// The term of a tag.
    pub fn tag(tag: impl AsRef<[u8]>) -> TermHash {
        TermHash(xxh3_64_with_seed(tag.as_ref(), 1))
    }

    /// The term of a type.
    pub fn event_type(event_type: impl AsRef<[u8]>) -> TermHash {
        TermHash(xxh3_64_with_seed(event_type.as_ref(), 2))
    }

    /// The term of an idempotency key.
    pub fn key(key: &[u8]) -> TermHash {
        TermHash(xxh3_64_with_seed(key, 3))
    }
}

/// Why a type, a tag or a query is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// A type or tag is empty, too long, or has a control character.
    #[error("a {what} has 1 to {} bytes without control characters: {start:?} has not", limits::TAG_BYTES)]
    Name {
        /// "type" or "tag".
        what: &'static str,
        /// Its first characters.
        start: String,
    },
    /// An entry or a query item has too many tags.
    #[error("an entry, and so an item of a query, has at most {} tags, not {found}", limits::TAGS)]
    TooManyTags {
        /// Their number.
        found: usize,
    },
    /// An item has neither a type nor a tag.
    #[error("an item of a query needs a type or a tag: to match every entry, give a query without items")]
    EmptyItem,
    /// The query is too large.
    #[error(
        "a query has at most {} items, with at most {} types and tags together, not {items} with {terms}",
        limits::QUERY_ITEMS,
        limits::QUERY_TERMS
    )]
    TooLarge {
        /// Its number of items.
        items: usize,
        /// Its number of types and tags.
        terms: usize,
    },
}

/// Checks a requested type or tag.
pub(crate) fn check_name(what: &'static str, name: &str) -> Result<(), QueryError> {
    if (1..=limits::TAG_BYTES).contains(&name.len()) && !name.chars().any(char::is_control) {
        return Ok(());
    }
    Err(QueryError::Name { what, start: name.chars().take(32).collect() })
}
