//! Tests that run the exhaustive search.

mod planted;
mod small;
