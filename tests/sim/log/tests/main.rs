//! Tests that run the simulator, tests of the WAL on its disk, and tests of the archive with its logs.
#![allow(clippy::unwrap_used)]

#[path = "../../archive/mod.rs"]
mod archive;
#[path = "../../../../sidecar/paxos/tests/common/mutants.rs"]
mod mutant_switch;
mod mutants;
mod replicas;
mod scenarios;
mod seeds;
mod topologies;
mod wal;
