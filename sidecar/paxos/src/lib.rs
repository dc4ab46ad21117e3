//! The consensus core of Synod: Multi-Paxos without IO.
//!
//! [`Node`] takes every input of a member and returns every output. It has no clock, files, threads,
//! randomness or hash maps. The rules are those of docs: design/protocol.md. What the chosen values
//! mean is defined by [`synod_log`].
//!
//! ```text
//!   messages, timers, disk I/O   --handle(now, Input)--> Node --poll_output(now)--> sends, writes, replies
//! ```
//!
//! A driver calls [`Node::handle`] for every input that is ready, then [`Node::poll_output`] until it returns
//! `None`, then waits for the next input or for [`Node::next_deadline`]. The more inputs it passes in before
//! it polls, the more appends share a slot.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[macro_use]
extern crate synod_log;

mod admin;
pub mod bounds;
pub mod io;
mod log;
pub mod messages;
mod node;
pub mod recovery;
pub mod slot_record;
pub mod space;
pub mod status;
pub mod storage;

pub use io::{AdminCommand, AdminOutcome, Applied, Consistency, Input, Notice, Output, Rejection};
pub use messages::{Incoming, Message, Outgoing, SnapshotChunk};
pub use node::Node;
pub use slot_record::SlotRecord;
pub use status::Status;
pub use storage::{Completed, DurableState, Storage, Write, WriteBatch};
pub use synod_types as types;
pub use types::{
    Ballot, ClusterId, Digest, Incarnation, Index, Instant, MemberId, RequestId, SessionId, Slot, Time,
    WriteCounter,
};
