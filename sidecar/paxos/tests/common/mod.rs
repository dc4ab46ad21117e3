//! What the tests of the core share.

pub(crate) mod lab;
pub(crate) mod planted;
pub(crate) mod show;
