//! Tombstones: the entries that end a stream.

use crate::{Client, RequestError, read};
use synod_proto::v1;

/// How an entry ends its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tombstone {
    /// Earlier entries lose the tag, and those that are in no other stream are removed.
    Delete,
    /// As `Delete`, but entries that are in other streams are redacted, and the bytes are purged by a deadline.
    Erase,
    /// The stream has exceeded the `maxIdle` of its retention rule. Only the log appends this.
    Idle,
}

impl Client {
    /// Returns the highest index at which a purge has removed the tombstone of a deletion; 0 if none has. A copy of the log that
    /// ends before this index has missed that deletion.
    ///
    /// # Errors
    /// As [`Client::bounds`].
    pub async fn last_purged_tombstone(&self) -> Result<u64, RequestError> {
        Ok(read::tail(&self.channels.requests, self.timeout, None).await?.last_purged_tombstone())
    }
}

impl Tombstone {
    /// Returns `delete`, `erase` or `idle`, as in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Tombstone::Delete => "delete",
            Tombstone::Erase => "erase",
            Tombstone::Idle => "idle",
        }
    }

    pub(crate) fn from_wire(wire: v1::Tombstone) -> Option<Tombstone> {
        match wire {
            v1::Tombstone::Unspecified => None,
            v1::Tombstone::Delete => Some(Tombstone::Delete),
            v1::Tombstone::Erase => Some(Tombstone::Erase),
            v1::Tombstone::Idle => Some(Tombstone::Idle),
        }
    }

    pub(crate) fn to_wire(self) -> v1::Tombstone {
        match self {
            Tombstone::Delete => v1::Tombstone::Delete,
            Tombstone::Erase => v1::Tombstone::Erase,
            Tombstone::Idle => v1::Tombstone::Idle,
        }
    }
}
