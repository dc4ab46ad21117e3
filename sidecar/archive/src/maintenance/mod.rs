//! The upkeep of an archive: merging, expiry and verification of its objects, and the records that limit them.

pub(crate) mod expiry;
pub(crate) mod merge;
pub(crate) mod termination;
pub(crate) mod verify;
pub(crate) mod volumes;
