//! What an object is: its name, its records, and the containers that compress, checksum and encrypt them.
//!
//! Nothing here makes a request, so every decoder can be fuzzed alone.

pub(crate) mod format;
pub(crate) mod frames;
pub(crate) mod keys;
pub(crate) mod marker;
pub(crate) mod names;
pub(crate) mod records;
