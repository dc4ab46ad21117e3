//! The Kubernetes operator of Synod.
//!
//! One [`crd::PaxosCluster`] is one log: a StatefulSet whose pods each contain a consensus sidecar. Each reconcile
//! ([`controller::cluster`]) is a pipeline that takes at most one step:
//!
//! ```text
//! validate -> observe -> plan -> build, apply -> status -> requeue
//! (pure)      (reads)    (pure)  (writes)        (writes)
//! ```
//!
//! A module imports only those above it in this table.
//!
//! | module | content |
//! |---|---|
//! | [`crd`] | the custom resources |
//! | [`model`], [`tls`] | plain data that the stages share; certificates |
//! | [`validate`], [`build`], [`plan`], [`status`] | the pure stages: they have no client, so their tests need only data |
//! | [`members`], [`error`], [`context`] | the client of the members; errors; clients, caches and metrics |
//! | [`observe`], [`apply`] | the stages that read and write |
//! | [`controller`] | a controller for each custom resource |
//! | [`manifests`], [`process`] | generated manifests; leader election and endpoints |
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

/// Injects a mutant's fault. A reader can skip every `inject!`: it does nothing, except in the build for the operator's simulator.
///
/// `inject!(Name, variable = wrong_value)` shadows a variable, and `inject!(Name, return false)` evaluates an expression.
macro_rules! inject {
    ($mutant:ident, $variable:ident = $wrong:expr) => {
        let $variable = if mutant!($mutant) { $wrong } else { $variable };
    };
    ($mutant:ident, $fault:expr) => {
        if mutant!($mutant) {
            $fault;
        }
    };
}

pub mod apply;
pub mod build;
pub mod context;
pub mod controller;
pub mod crd;
pub mod error;
pub mod manifests;
pub mod members;
pub mod model;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod observe;
pub mod plan;
pub mod process;
pub mod status;
pub mod tls;
pub mod validate;
