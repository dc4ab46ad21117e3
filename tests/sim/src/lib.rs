//! The deterministic simulator of the consensus core.
//!
//! Each u64 seed produces one run: members with disks that lose unsynced data, a network that drops,
//! duplicates, delays, reorders and cuts in one direction, crashes, power loss, membership changes, and
//! clients whose responses an oracle checks. The same seed produces the same run to the last message (docs:
//! reliability.md, "Layers of testing", 2).
//!
//! ```text
//!   seed --> FaultScheduler (random order, faults and requests) --steps--> World (members: core + disk)
//!                                    |                                        |              |
//!   event file <--write-- typed steps + --read--> replay, shrink --steps----->+   invariants +   oracle on
//!                                                                                 every step     every response
//! ```
#![forbid(unsafe_code)]

pub mod action;
pub mod client;
pub mod coverage;
pub mod director;
pub mod disk;
pub mod disk_faults;
pub mod explain;
pub mod faults;
pub mod history;
mod image;
pub mod invariants;
mod kinds;
pub mod medium;
pub mod member;
pub mod mutant_table;
pub mod oracle;
pub mod panics;
pub mod progress;
pub mod random;
pub mod real;
pub mod replay;
mod resolver;
pub mod run;
pub mod setup;
pub mod shrink;
pub mod streams;
pub mod sweep;
mod terms;
pub mod topologies;
pub mod trace;
pub mod violation;
pub mod wal;
pub mod world;
