//! Tests that run the exhaustive search.

mod mutants;
mod small;
