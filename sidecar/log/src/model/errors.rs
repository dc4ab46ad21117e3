//! The errors that several features share.

use crate::model::entry::HeaderError;
use crate::model::limits;
use crate::model::names::NameError;
use crate::model::terms::QueryError;
use crate::types::Index;
use crate::types::retention::PolicyError;
use crate::types::settings::SettingsError;
use alloc::boxed::Box;

/// Why a command is rejected before it reaches the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The command has no entries.
    #[error("an append needs at least one entry (an empty entry is fine)")]
    Empty,
    /// An entry is too large.
    #[error(
        "an entry of {bytes} bytes is over the limit of {limit}: store large data elsewhere and append a reference to it"
    )]
    EntryTooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit in force, in bytes.
        limit: usize,
    },
    /// The command is too large.
    #[error(
        "the request is over its limits, {} entries and {limit} bytes, with {entries} and {bytes}: split it into several \
         requests, which are not atomic together",
        limits::BATCH_ENTRIES
    )]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// Its number of entries.
        entries: usize,
        /// The limit in force, in bytes.
        limit: usize,
    },
    /// The idempotency key is empty or too long.
    #[error("an idempotency key has 1 to {} bytes, not {bytes}", limits::KEY_BYTES)]
    Key {
        /// Its length in bytes.
        bytes: usize,
    },
    /// The sequence number is 0; a session's commands are numbered from 1.
    #[error("the requests of a session are numbered from 1")]
    Sequence,
    /// The headers exceed a limit.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The expiry of a consumer is out of bounds.
    #[error("a consumer's expiry must be between 10 s and 100 years")]
    Expiry,
    /// The settings are out of bounds.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The name of a consumer breaks the rule for names.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The command has too many tags.
    #[error(
        "an append has at most {} tags, not {tags}: split it into several requests, which are not atomic together",
        limits::REQUEST_TAGS
    )]
    TooManyTags {
        /// Their number.
        tags: usize,
    },
    /// The query of a condition or queue exceeds a limit.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// Searching the tag index for the condition would take too long.
    #[error(
        "the condition is too expensive to check: read with its query first and pass that read's `position`, or give each \
         item a rarer tag"
    )]
    ConditionTooExpensive,
    /// The retention policy is invalid.
    #[error(transparent)]
    Policy(Box<PolicyError>),
    /// Too many deletions await their purge.
    #[error(
        "{} deletions await their purge: run `synod admin purge`, which says what delays it, and retry",
        limits::TOMBSTONES
    )]
    TooManyDeletions,
    /// The client's grant has used its share of those.
    #[error(
        "this grant has used its share of the deletions that await their purge: retry after the purge, or raise its \
         quota.rowsPercent. `synod admin purge` says what delays it"
    )]
    DeletionShareUsed,
    /// An entry has a marker that only the log may append.
    #[error("of the system entries, only a deletion can be appended")]
    Marker,
    /// An operation on a queue breaks this rule.
    #[error("{0}")]
    Queue(&'static str),
    /// A field of another operation breaks this rule.
    #[error("{0}")]
    Field(&'static str),
}

/// Why a reader cannot continue after an index.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PositionError {
    /// The entries after the index are trimmed already.
    #[error("the log begins at index {first} now: earlier entries were trimmed")]
    Compacted {
        /// The first index in the log.
        first: Index,
    },
    /// The index is after the end of the log.
    #[error("the log ends at index {tail}: give an index at or before it")]
    BeyondTail {
        /// The last index.
        tail: Index,
    },
}

/// Apply cannot decide a command from what its member has looked up, because the log has changed since, or because the conflict window
/// does not reach back far enough. The command has no effect, and the member searches again and resubmits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this member's index was too far behind to decide the condition or key, or it lacks a history file: retry, or use another member"
)]
pub(crate) struct Undecided;
