//! The data model of Synod's log: entries, queries, and the replicated state that the chosen values change.
//!
//! This crate says what a slot contains and what applying it does; `synod-paxos` decides which value a slot gets. Like that
//! crate, it has no clock, files, threads, randomness or hash maps.
//!
//! | module | content |
//! |---|---|
//! | [`value`] | what a slot contains: entries, commands and their operations |
//! | [`state_machine`] | the replicated state: sessions, conditions, keys, queues, consumers, checkpoints and trimming |
//! | [`resolver`] | what a member searches for before it proposes a conditional append or a claim |
//! | [`history`] | which entries a seal or a rewrite keeps: retention rules and deletions |
//! | [`due`] | due times, and the time of a majority |
//! | [`query`] | selection of entries by type and tags |
//! | [`genesis`], [`configuration`], [`settings`] | the first state, the members, and the replicated settings |
//! | [`codec`], [`limits`], [`names`] | the encoding, and the bounds of all input |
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

/// Injects a mutant's fault. A reader can skip every `inject!`: it does nothing, except in the build of the mutation tests.
///
/// `inject!(Name, variable = wrong_value)` shadows a variable, and `inject!(Name, return false)` evaluates an expression.
#[doc(hidden)]
#[macro_export]
macro_rules! inject {
    ($mutant:ident, $variable:ident = $wrong:expr) => {
        let $variable = if $crate::mutant!($mutant) { $wrong } else { $variable };
    };
    ($mutant:ident, $fault:expr) => {
        if $crate::mutant!($mutant) {
            $fault;
        }
    };
}

mod arithmetic;
pub mod codec;
pub mod configuration;
pub mod due;
pub mod encoding;
mod entry;
pub mod genesis;
pub mod history;
mod jobs;
mod levels;
pub mod limits;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod names;
mod owner;
pub mod query;
pub mod resolver;
pub mod settings;
pub mod state_machine;
pub mod stream_cache;
mod terms;
mod violation;

pub use genesis::Genesis;
pub use settings::{ElectionSettings, Settings};
pub use state_machine::{ApplyError, Reply, SystemState, value};
pub use synod_types as types;
pub use types::{
    Ballot, ClusterId, Digest, Incarnation, Index, Instant, MemberId, RequestId, SessionId, Slot, Time,
    WriteCounter,
};
pub use violation::Violation;
