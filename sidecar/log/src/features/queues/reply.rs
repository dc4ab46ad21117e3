//! The results of the operations on queues.

use crate::types::Index;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// A fencing token for one attempt at a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Receipt {
    /// The job's entry.
    #[n(0)]
    pub index: Index,
    /// Unique among all leases of all queues of the log; never 0.
    #[n(1)]
    pub token: u64,
}

/// A job that a claim leased.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Settles this attempt.
    pub receipt: Receipt,
    /// 1 for the first delivery.
    pub attempt: u32,
}

/// The result of an operation on a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueReply {
    /// The queue exists; true if it is new.
    Created(bool),
    /// The leased jobs, oldest first, and the length of their leases.
    Claimed(Vec<Lease>, Duration),
    /// The receipts that were not valid.
    Settled(Vec<Receipt>),
    /// Number of queues or dead letters that were affected.
    Count(u32),
}
