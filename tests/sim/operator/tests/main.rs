//! Tests that run the operator's simulator.
#![allow(clippy::unwrap_used)]

mod mutants;
mod scenarios;
mod seeds;
