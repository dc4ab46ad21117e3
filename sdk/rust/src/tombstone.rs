//! Tombstones: the entries that end a stream.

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
