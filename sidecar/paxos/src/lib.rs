//! The consensus core of Synod: Multi-Paxos without IO.
//!
//! [`Node`] takes every input of a member and returns every output. It has no clock, files, threads,
//! randomness or hash maps. The rules are those of docs: protocol.md.
//!
//! ```text
//!   messages, ticks, completions --handle(now, Input)--> Node --poll_output(now)--> sends, writes, replies
//! ```
//!
//! A driver calls [`Node::handle`] for every input that is ready, then [`Node::poll_output`] until it returns
//! `None`, then waits for the next input or for [`Node::next_deadline`]. The more inputs it passes in before
//! it polls, the more appends share a slot.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

#[cfg(all(feature = "mutants", not(debug_assertions)))]
compile_error!("mutants are for tests: a release must not have them");

/// Whether a mutant is enabled. Always false, except in the build of the mutation tests.
#[cfg(feature = "mutants")]
#[doc(hidden)]
#[macro_export]
macro_rules! mutant {
    ($bug:ident) => {
        $crate::mutants::is($crate::mutants::Mutant::$bug)
    };
}
#[cfg(not(feature = "mutants"))]
#[doc(hidden)]
#[macro_export]
macro_rules! mutant {
    ($bug:ident) => {
        false
    };
}

mod admin;
pub mod codec;
pub mod configuration;
mod entry;
pub mod genesis;
pub mod io;
mod levels;
pub mod limits;
pub mod messages;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod names;
mod node;
pub mod query;
pub mod recovery;
pub mod resolver;
pub mod row;
pub mod settings;
pub mod space;
pub mod state_machine;
pub mod status;
pub mod storage;
mod terms;

pub use genesis::Genesis;
pub use io::{AdminCommand, AdminOutcome, Applied, Consistency, Input, Notice, Output, Rejection};
pub use levels::MIGRATION_ADVICE;
pub use messages::{Incoming, Message, Outgoing, SnapshotChunk};
pub use node::Node;
pub use row::Row;
pub use settings::{ElectionSettings, Settings};
pub use state_machine::{ApplyError, Reply, SystemState, value};
pub use status::Status;
pub use storage::{Completed, DurableState, Storage, Write, WriteBatch};
pub use synod_types as types;
pub use types::{
    Ballot, ClusterId, Digest, Incarnation, Index, Instant, MemberId, RequestId, SessionId, Slot, Time,
    WriteCounter,
};
