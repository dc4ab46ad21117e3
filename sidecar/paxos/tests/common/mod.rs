//! What the tests of the core share.

pub(crate) mod lab;
pub(crate) mod mutants;
pub(crate) mod show;
