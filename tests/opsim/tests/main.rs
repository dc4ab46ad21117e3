//! Tests that run the operator's simulator.

mod mutants;
mod seeds;
