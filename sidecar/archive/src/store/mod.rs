//! Reading and writing the objects of an archive.
//!
//! A `location` opens an `archive`, which makes the requests. A `catalog` is the result of listing one.

pub(crate) mod archive;
pub(crate) mod catalog;
pub(crate) mod history;
pub(crate) mod location;
