//! Clients' calls, their operations, and how duplicates are detected.

mod encoding;

use super::entry::{Entry, HeaderError};
use super::fields::Fields;
use crate::limits;
use crate::names::{self, NameError};
use crate::settings::{Settings, SettingsError};
use crate::types::{Digest, Incarnation, Index, MemberId, RequestId, SessionId, Slot};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;
use xxhash_rust::xxh3::Xxh3;

/// The member and request that a call came from. That member answers the client when the call is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The member that took the call from the client.
    pub member: MemberId,
    /// The member's incarnation at that time: request ids start over with each.
    pub incarnation: Incarnation,
    /// The id of the request at that member.
    pub request: RequestId,
}

/// A client's call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The member and request that answer it.
    pub origin: Origin,
    /// The requested operation.
    pub operation: Operation,
}

/// The operation of a call. Its outcome is decided when it is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Appends entries.
    Append(Append),
    /// Appends entries, unless a later leadership than `fence` has started.
    FencedAppend {
        /// The fencing epoch of the leadership that the caller relies on. In the log: the slot of its LeaderStart.
        fence: Slot,
        /// The entries.
        append: Append,
    },
    /// Opens a session under an id that the log assigns.
    OpenSession,
    /// Opens a session under a random id from the member that took the call, so that it cannot be guessed.
    OpenSessionAs {
        /// The session's id, never 0.
        session: SessionId,
    },
    /// Closes a session.
    CloseSession {
        /// The session to close.
        session: SessionId,
    },
    /// Registers a consumer or moves it forward; it never moves back. The log is not trimmed past it.
    SetConsumer {
        /// Its name, 1 to [`limits::NAME_BYTES`] bytes.
        name: String,
        /// The last index that its owner has processed.
        index: Index,
    },
    /// Moves a registered consumer forward. A removed consumer stays removed.
    AdvanceConsumer {
        /// Its name.
        name: String,
        /// The last index that its owner has processed.
        index: Index,
    },
    /// Moves a registered consumer to any index in the log, also back.
    SeekConsumer {
        /// Its name.
        name: String,
        /// The last index that its owner now counts as processed.
        index: Index,
    },
    /// Like [`Operation::SetConsumer`], and removes the consumer when its owner was silent for `expiry` of log
    /// time.
    LeaseConsumer {
        /// Its name.
        name: String,
        /// The last index that its owner has processed.
        index: Index,
        /// A duration within [`limits::CONSUMER_EXPIRY`]; zero: the consumer no longer expires.
        expiry: Duration,
    },
    /// Removes a consumer.
    RemoveConsumer {
        /// Its name.
        name: String,
    },
    /// Replaces the settings of a version by new ones.
    ChangeSettings {
        /// The settings version that the change is based on.
        expected_version: u64,
        /// The complete new settings; their `version` is ignored.
        settings: Settings,
    },
    /// Registers a state that the application saved. The log is never trimmed past the newest checkpoint.
    SaveCheckpoint(Checkpoint),
}

/// An application's state at an index, as the log lists it. Its bytes are stored outside the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last entry that the state includes.
    pub index: Index,
    /// Length of the state, in bytes.
    pub length: u64,
    /// The SHA-256 of the state.
    pub digest: Digest,
}

/// Entries that share a slot and get consecutive indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// How duplicates of this call are detected.
    pub identity: Identity,
    /// The last index that the client expects before the call, if any; checked at apply.
    pub expected_index: Option<Index>,
    /// At least one entry.
    pub entries: Vec<Entry>,
}

/// How duplicate calls are detected (docs: protocol.md, "Sessions: exactly once").
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// A duplicate cannot be detected, so Synod never sends such a call again.
    #[default]
    None,
    /// By its sequence number in a session.
    Session {
        /// The session.
        session: SessionId,
        /// 1 for the session's first call, raised by 1 with each.
        sequence: u64,
        /// The client has the outcomes of all calls up to this one, so they may be forgotten.
        acknowledged: u64,
    },
    /// By a key that the client chose.
    Key {
        /// The key, 1 to [`limits::KEY_BYTES`] bytes.
        key: Bytes,
        /// An index that the client had seen when it chose the key. With it, a retry after the key was
        /// evicted is rejected rather than appended again.
        minted_at: Option<Index>,
    },
}

impl Operation {
    /// The entries to append, fenced or not; `None` for other operations.
    pub fn as_append(&self) -> Option<&Append> {
        match self {
            Operation::Append(append) | Operation::FencedAppend { append, .. } => Some(append),
            Operation::OpenSession
            | Operation::OpenSessionAs { .. }
            | Operation::CloseSession { .. }
            | Operation::SetConsumer { .. }
            | Operation::AdvanceConsumer { .. }
            | Operation::SeekConsumer { .. }
            | Operation::LeaseConsumer { .. }
            | Operation::RemoveConsumer { .. }
            | Operation::ChangeSettings { .. }
            | Operation::SaveCheckpoint(_) => None,
        }
    }
}

impl Append {
    /// Returns an append without an identity, condition or headers.
    pub fn plain(payloads: Vec<Bytes>) -> Append {
        let entries = payloads.into_iter().map(Entry::from).collect();
        Append { identity: Identity::None, expected_index: None, entries }
    }

    /// Whether any entry has optional fields, such as headers.
    pub fn has_fields(&self) -> bool {
        self.entries.iter().any(Entry::has_fields)
    }

    /// Total size of the entries, in bytes.
    pub fn size(&self) -> usize {
        self.entries.iter().map(Entry::size).sum()
    }

    /// Distinguishes a duplicate from other content under the same key or number: the xxh3-128 of the condition,
    /// the payloads with their lengths, and the optional fields without [`TRACE`](super::TRACE).
    pub fn digest(&self) -> u128 {
        let mut hash = Xxh3::new();
        hash.update(&self.expected_index.map_or(u64::MAX, |index| index.0).to_le_bytes());
        for entry in &self.entries {
            hash.update(&(entry.payload.len() as u64).to_le_bytes());
            hash.update(&entry.payload);
        }
        let compared: Vec<Fields> = match self.has_fields() {
            true => self.entries.iter().map(Entry::comparable_fields).collect(),
            false => Vec::new(),
        };
        if compared.iter().any(|fields| !fields.is_empty()) {
            // No payload has this length.
            hash.update(&u64::MAX.to_le_bytes());
            for fields in &compared {
                hash.update(&(fields.len() as u64).to_le_bytes());
                hash.update(fields.bytes());
            }
        }
        hash.digest128()
    }

    fn validate(&self) -> Result<(), CommandError> {
        if self.entries.is_empty() {
            return Err(CommandError::Empty);
        }
        if let Some(bytes) = self.entries.iter().map(Entry::size).find(|&n| n > limits::ENTRY_BYTES) {
            return Err(CommandError::EntryTooLarge { bytes, limit: limits::ENTRY_BYTES });
        }
        let bytes = self.size();
        if bytes > limits::BATCH_BYTES || self.entries.len() > limits::BATCH_ENTRIES {
            let limit = limits::BATCH_BYTES;
            return Err(CommandError::TooLarge { bytes, entries: self.entries.len(), limit });
        }
        match &self.identity {
            Identity::Key { key, .. } if key.is_empty() || key.len() > limits::KEY_BYTES => {
                Err(CommandError::Key { bytes: key.len() })
            }
            Identity::Session { sequence: 0, .. } => Err(CommandError::Sequence),
            _ => Ok(()),
        }
    }
}

impl Command {
    /// Total size of the call's entries, in bytes.
    pub fn payload_bytes(&self) -> usize {
        let append = self.operation.as_append();
        append.map_or(0, Append::size)
    }

    /// Number of entries that the call appends if it is not rejected.
    pub fn entry_count(&self) -> usize {
        self.operation.as_append().map_or(0, |append| append.entries.len())
    }

    /// Approximate size of the call in a batch, in bytes.
    pub(super) fn encoded_bytes(&self) -> usize {
        let name = match &self.operation {
            Operation::SetConsumer { name, .. }
            | Operation::AdvanceConsumer { name, .. }
            | Operation::SeekConsumer { name, .. }
            | Operation::LeaseConsumer { name, .. }
            | Operation::RemoveConsumer { name } => name.len(),
            _ => 0,
        };
        192 + name + self.payload_bytes() + 8 * self.entry_count()
    }

    /// Checks a requested call against the limits that no settings can exceed and the rule for names. Every
    /// member can read back valid calls unchanged.
    ///
    /// # Errors
    /// Returns the first limit that is exceeded, or that there is no entry.
    pub fn validate(&self) -> Result<(), CommandError> {
        match &self.operation {
            Operation::SetConsumer { name, .. } => names::check(name)?,
            Operation::LeaseConsumer { name, expiry, .. } => {
                names::check(name)?;
                if !expiry.is_zero() && !limits::CONSUMER_EXPIRY.contains(expiry) {
                    return Err(CommandError::Expiry);
                }
            }
            Operation::ChangeSettings { settings, .. } => settings.validate()?,
            Operation::Append(_)
            | Operation::FencedAppend { .. }
            | Operation::OpenSession
            | Operation::OpenSessionAs { .. }
            | Operation::CloseSession { .. }
            | Operation::AdvanceConsumer { .. }
            | Operation::SeekConsumer { .. }
            | Operation::RemoveConsumer { .. }
            | Operation::SaveCheckpoint(_) => {}
        }
        self.check_readable()
    }

    /// Checks the bounds that all versions have in common: every version can read back a call within them. So
    /// a consumer that was registered under a name that is now rejected can still be moved and removed.
    fn check_readable(&self) -> Result<(), CommandError> {
        match &self.operation {
            Operation::Append(append) | Operation::FencedAppend { append, .. } => append.validate(),
            Operation::SetConsumer { name, .. }
            | Operation::AdvanceConsumer { name, .. }
            | Operation::SeekConsumer { name, .. }
            | Operation::LeaseConsumer { name, .. }
            | Operation::RemoveConsumer { name } => match name.len() {
                0 => Err(NameError::Empty.into()),
                1..=limits::NAME_BYTES => Ok(()),
                bytes => Err(NameError::TooLong { bytes }.into()),
            },
            Operation::ChangeSettings { settings, .. } => Ok(settings.check_readable()?),
            Operation::OpenSession
            | Operation::OpenSessionAs { .. }
            | Operation::CloseSession { .. }
            | Operation::SaveCheckpoint(_) => Ok(()),
        }
    }

    /// Whether every member can read back this call unchanged.
    pub(crate) fn is_readable(&self) -> bool {
        Command::decode(self.encode()).is_ok_and(|read| read == *self)
    }
}

/// Why a call is rejected before it reaches the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The call has no entries.
    #[error("a call needs at least one entry (an empty entry is fine)")]
    Empty,
    /// An entry is too large.
    #[error(
        "an entry of {bytes} bytes is over the limit of {limit}: keep large data elsewhere and log where it is"
    )]
    EntryTooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit in force, in bytes.
        limit: usize,
    },
    /// The call is too large.
    #[error(
        "the call is over its limits, {} entries and {limit} bytes, with {entries} and {bytes}: split it into several requests",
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
    /// The sequence number is 0; a session's calls are numbered from 1.
    #[error("the calls of a session are numbered from 1")]
    Sequence,
    /// The headers exceed a limit.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The expiry of a consumer is out of bounds.
    #[error("a consumer expires after 10 s to 100 years in which nothing is heard of it")]
    Expiry,
    /// The settings are out of bounds.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The name of a consumer breaks the rule for names.
    #[error(transparent)]
    Name(#[from] NameError),
}
