//! The Kubernetes operator of Synod.
//!
//! One [`crd::PaxosCluster`] is one log: a StatefulSet whose pods each contain a consensus sidecar. The
//! operator is a pipeline, which runs repeatedly and starts from fresh reads each time:
//!
//! ```text
//!   dereference -> validate -> plan -> build -> apply -> status
//!   (reads)        (pure)      (pure)  (pure)   (writes)  (writes)
//! ```
//!
//! `validate`, `plan` and `build` cannot access a client type, so their tests are data in, data out.
#![forbid(unsafe_code)]

/// Whether a mutant is active. Always false, except in the build for the operator's simulator.
#[cfg(feature = "mutants")]
macro_rules! mutant {
    ($bug:ident) => {
        crate::mutants::is(crate::mutants::Mutant::$bug)
    };
}
#[cfg(not(feature = "mutants"))]
macro_rules! mutant {
    ($bug:ident) => {
        false
    };
}

pub mod apply;
pub mod build;
pub mod check;
pub mod context;
pub mod controller;
pub mod crd;
pub mod dereference;
pub mod election;
pub mod error;

pub mod http;
pub mod installation;
mod lock;

pub mod manifests;
pub mod members;
pub mod metrics;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod names;
pub mod observation;
mod ownership;
pub mod plan;
pub mod plugin;
mod poll;
pub mod recovery;
mod report;
mod requeue;
pub mod rollout_slots;
pub mod settings;
pub mod status;
pub mod tls;
pub mod validate;
pub mod watch_cache;
