//! The deterministic simulator of the operator (docs: design/testing.md, "The operator's simulator").
//!
//! The operator's real reconcile runs against an in-memory API server, controllers, kubelets, volumes and members. It is
//! suspended at each request, where the seed decides whether it is killed, paused, rejected or resumed, possibly beside a
//! second operator. Each request is checked against the true state, and after the faults the cluster must converge to its
//! spec. A [`run::Scenario`] runs the same parts from a script.
//!
//! | module | content |
//! |---|---|
//! | [`api`] | the API server: versions, UIDs, generations, apply, evictions |
//! | [`members`] | members, their disks and logs |
//! | [`world`] | nodes, volumes, controllers, scheduler, kubelets |
//! | [`operator`] | one operator process, and its watches |
//! | [`invariants`] | what must always hold |
//! | [`nemesis`] | injects faults and user actions |
//! | [`manifests`] | a user who edits, reverts and applies old manifests, also across restores |
//! | [`sites`] | several PaxosClusters around one log, each with its own operator |
//! | [`faults`] | the kinds of faults, and how often each took effect |
//! | [`run`], [`sweep`] | one seed or scenario; many seeds |
//!
//! `operator/src/mutants.rs` defines the mutants, and `mutants.txt` the seed or test that kills each.
#![forbid(unsafe_code)]

pub mod api;
pub mod faults;
pub mod invariants;
pub mod manifests;
pub mod members;
pub mod nemesis;
pub mod operator;
pub mod releases;
pub mod run;
pub mod sites;
pub mod sweep;
pub mod trace;
pub mod world;
