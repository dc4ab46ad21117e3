//! The data model of Synod's log: entries, queries, and the replicated state that the chosen values change.
//!
//! This crate says what a slot contains and what applying it does; `synod-paxos` decides which value a slot gets. Like that crate, it
//! has no clock, files, threads, randomness or hash maps.
//!
//! # Layers
//!
//! The source is cut into layers, so that each feature can be read alone. A feature keeps its state private, has its own commands,
//! errors and invariants, and gets the few values that it needs as arguments. A rule that concerns two features is in the state
//! machine, which is the only layer that knows [`SystemState`]. `tests/repository/tests/layers.rs` checks the last column.
//!
//! | folder | content | may use |
//! |---|---|---|
//! | `state_machine` | the whole state, the dispatch of commands, the steps of an append, and the searches before a proposal | all below |
//! | `reads` | what a read returns once entries have expired or were deleted; it changes no state | `life_cycle`, `model` |
//! | `life_cycle` | history, retention and deletion, which get the holds of the features and return side effects | `model` |
//! | `features` | a folder for each feature, such as `locks` or `queues` | `model`, and no other feature |
//! | `model` | entries, queries, terms, limits, encoding primitives, and the context of an operation | nothing |
//!
//! # Public modules
//!
//! Other crates import by topic and not by layer. `exports.rs` assembles the topics that span several layers.
//!
//! | module | content |
//! |---|---|
//! | [`appends`], [`sessions`] | entries, their conditions, and the detection of duplicates |
//! | [`reads`], [`query`] | which entries a read returns |
//! | [`consumers`], [`checkpoints`] | the positions and saved states of readers |
//! | [`machines`] | the input and the replicas of applications' state machines |
//! | [`queues`], [`timers`], [`schedules`], [`locks`] | jobs and coordination |
//! | [`history`] | the sealed entries: which files exist, and the tasks that write them |
//! | [`retention`], [`deletion`] | which entries expire, and which are deleted on request |
//! | [`grants`] | each remote client's share of the state |
//! | [`membership`], [`settings`], [`backup`] | the members, the replicated settings, archives and switchovers |
//! | [`state_machine`] | the state of all features together, and the dispatch of a [`value`] to them |
//! | [`export`] | the state as text, and the log that an import builds from it |
//! | [`encoding`], [`limits`], [`names`] | the bytes, and the bounds of all input |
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

mod exports;
mod features;
mod life_cycle;
mod model;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod reads;
pub mod state_machine;

pub use exports::*;
pub use features::membership::Genesis;
pub use features::{consumers, locks, machines, sessions};
pub use model::errors::PositionError;
pub use model::settings::{ElectionSettings, Settings};
pub use model::violation::Violation;
pub use model::{limits, names, query, settings};
pub use state_machine::{ApplyError, Reply, SystemState, export, value};
pub use synod_types as types;
pub use types::{
    Ballot, ClusterId, Digest, Incarnation, Index, Instant, MemberId, RequestId, SessionId, Slot, Time,
    WriteCounter,
};
