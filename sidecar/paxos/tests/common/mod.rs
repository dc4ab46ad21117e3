//! Helpers shared by the tests of the core.

pub(crate) mod lab;
pub(crate) mod mutants;
pub(crate) mod show;
