//! Tests that run the simulator, and tests of the WAL on the simulator's disk.
#![allow(clippy::unwrap_used)]

mod mutants;
mod seeds;
mod topologies;
mod wal;
