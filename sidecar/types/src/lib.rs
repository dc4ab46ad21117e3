//! The types that the consensus core shares with the sidecar and the operator: identifiers and positions, the
//! replicated settings, the states and roles of a member.
//!
//! They are plain data. The core defines how they are stored, and each service how they are sent.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod ids;
mod member;
pub mod retention;
pub mod settings;

pub use ids::{
    Ballot, ClusterId, Digest, Hex, Incarnation, Index, Instant, MemberId, ParseError, RequestId, SessionId,
    Slot, Time, WriteCounter,
};
pub use member::{Cause, MemberState, Role};
pub use settings::{ElectionSettings, Settings};
