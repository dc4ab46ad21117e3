//! Tests of the index, on real files.

mod bounds;
mod damage;
mod fixture;
mod model;
