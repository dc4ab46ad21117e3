//! The basic tests of a cluster of real processes. They have an executable of their own, so that `make test` does not compile
//! the several hundred others.
#![allow(clippy::unwrap_used)]

mod catch_up;
mod cluster;
#[allow(dead_code, unused_imports, reason = "the other process tests use the rest")]
#[path = "../common/mod.rs"]
mod common;
mod exactly_once;
