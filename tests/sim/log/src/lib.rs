//! The deterministic simulator of the consensus core and of the features of the log.
//!
//! Each u64 seed produces one run: members with disks that lose unsynced data, a network that drops,
//! duplicates, delays, reorders and cuts in one direction, crashes, power loss, membership changes, and
//! clients whose responses an oracle checks. The same seed produces the same run to the last message (docs:
//! design/testing.md, "Layers of testing", 2).
//!
//! ```text
//!   seed --> FaultScheduler (random order, faults and requests) --steps--> World (members: core + disk)
//!                                    |                                        |              |
//!   event file <--write-- typed steps + --read--> replay, shrink --steps----->+   invariants +   oracle on
//!                                                                                 every step     every response
//! ```
//!
//! One seed in sixteen has [lasting conditions](director::environment) instead of faults, and requires progress during them.
//!
//! A seed may also select a [`mix`] of workloads. Each member then runs the real history worker and the leader's duties
//! ([`maintenance`]), and a model of each feature checks every chosen command (docs: design/testing.md, "One simulator").
//!
//! ```text
//!   workloads --requests--> resolver --> core --chosen slots--> reference replica --each command--> models
//! ```
#![forbid(unsafe_code)]

pub mod action;
mod availability;
pub mod client;
mod clocks;
pub mod coverage;
pub mod director;
pub mod disk;
pub mod disk_faults;
pub mod explain;
pub mod faults;
pub mod files;
mod image;
pub mod invariants;
mod kinds;
pub mod maintenance;
pub mod medium;
pub mod member;
pub mod mix;
mod models;
pub mod mutant_table;
pub mod operation_kinds;
pub mod operations;
pub mod oracle;
pub mod panics;
pub mod progress;
pub mod random;
pub mod real;
mod reference;
pub mod replay;
pub mod replicas;
mod resolver;
pub mod run;
pub mod setup;
pub mod shrink;
pub mod stream_model;
pub mod streams;
pub mod sweep;
pub mod terms;
pub mod topologies;
pub mod trace;
pub mod violation;
pub mod wal;
mod workloads;
pub mod world;
