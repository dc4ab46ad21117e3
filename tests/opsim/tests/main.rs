//! Tests that run the operator's simulator.

mod planted;
mod seeds;
