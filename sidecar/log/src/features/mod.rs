//! The features: independent tables of the replicated state, each of which can be read alone.
//!
//! A feature owns one type with its state, and only its own methods change that state. It imports the model and nothing else. What it
//! must know of the log arrives as an argument, usually a [`Context`](crate::model::context::Context), and it answers with its own
//! reply or error. The state machine calls the features in a fixed order, and has every rule that concerns two of them.
//!
//! | file in a feature | content |
//! |---|---|
//! | `mod` | the idea, and the state |
//! | `command`, `reply`, `error` | its operations with their bounds and format levels, and their results |
//! | `apply` | what every member does with an operation |
//! | `invariants` | what must hold afterwards |
//! | `resolve` | what one member searches for before it proposes an operation |
//!
//! A small feature has several of these in its `mod.rs`.

pub(crate) mod checkpoints;
pub mod consumers;
pub(crate) mod demotion;
pub(crate) mod keys;
pub mod locks;
pub mod machines;
pub(crate) mod membership;
pub(crate) mod provenance;
pub(crate) mod queues;
pub(crate) mod schedules;
pub mod sessions;
pub(crate) mod timers;
