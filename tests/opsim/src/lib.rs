//! The deterministic simulator of the operator (docs: operator.md, "How it is tested").
//!
//! The operator's real reconcile (reads, validation, plan, objects, writes, status, and the time of the next
//! one) runs against an API server, controllers, kubelets, volumes and members in memory. It stops at each of
//! its calls: there one seed decides whether it is killed, paused, refused or continued, beside another
//! operator. Each call is checked against the true state, and when the faults end, the world must reach the
//! state in the spec.
//!
//! | file | what |
//! |---|---|
//! | `api.rs` | the API server: versions, UIDs, generations, apply, evictions |
//! | `world.rs` | nodes, volumes, controllers, scheduler, kubelets |
//! | `members.rs` | members, their disks and logs, by the protocol's rules |
//! | `operator.rs` | one operator, stopped at every call, and its watches |
//! | `director.rs` | what goes wrong, what people do, and peace |
//! | `faults.rs` | the kinds of faults, and how often each took effect |
//! | `rules.rs` | what must hold |
//! | `run.rs` | one seed |
//!
//! `operator/src/mutants.rs` defines the mutants, and `mutants.txt` the seed or unit test that kills each.
#![forbid(unsafe_code)]

pub mod api;
pub mod director;
pub mod faults;
pub mod members;
pub mod operator;
pub mod rules;
pub mod run;
pub mod sweep;
pub mod trace;
pub mod world;
