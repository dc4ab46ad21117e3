//! The operations on sessions, and how an append names its session.

use crate::types::settings::Settings;
use crate::types::{Index, SessionId};
use bytes::Bytes;
use minicbor::{Decode, Encode};

/// An operation on a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum SessionOperation {
    /// Opens a session under an id that the log assigns.
    #[n(0)]
    Open,
    /// Opens a session under a random id from the client's member, so that it cannot be guessed.
    #[n(1)]
    OpenAs {
        /// The session's id, never 0.
        #[n(0)]
        session: SessionId,
    },
    /// Closes a session.
    #[n(2)]
    Close {
        /// The session to close.
        #[n(0)]
        session: SessionId,
    },
}

impl SessionOperation {
    pub(crate) fn level(self) -> u32 {
        match self {
            Self::Open | Self::OpenAs { .. } | Self::Close { .. } => Settings::MIN_FORMAT_LEVEL,
        }
    }
}

/// How duplicate commands are detected (docs: design/appends.md, "Sessions: exactly once").
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// A duplicate cannot be detected, so Synod never sends such a command again.
    #[default]
    None,
    /// By its sequence number in a session.
    Session {
        /// The session.
        session: SessionId,
        /// 1 for the session's first command, raised by 1 with each.
        sequence: u64,
        /// The client has the outcomes of all commands up to this one, so they may be forgotten.
        acknowledged: u64,
    },
    /// By a key that the client chose.
    Key {
        /// The key, 1 to [`limits::KEY_BYTES`](crate::limits::KEY_BYTES) bytes.
        key: Bytes,
        /// An index that the client had seen when it chose the key. With it, a retry after the key's entry
        /// was trimmed is rejected rather than appended again.
        minted_at: Option<Index>,
    },
}

/// The result of an operation on a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionReply {
    Opened(SessionId),
    Closed,
}
