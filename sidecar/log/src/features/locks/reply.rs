//! The results of the operations on locks.

use alloc::string::String;
use bytes::Bytes;
use core::time::Duration;

/// The state of a lock. The default is that of a free one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockStatus {
    /// The holder's fencing token.
    pub token: u64,
    /// The holder's id.
    pub holder: String,
    /// The holder's value.
    pub value: Bytes,
    /// The holder's TTL.
    pub ttl: Duration,
    /// The number of waiters.
    pub waiters: u32,
}

/// The result of an operation on a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockReply {
    /// The lock after the operation.
    pub status: LockStatus,
    /// Whether the operation has removed the holder.
    pub released: bool,
}
