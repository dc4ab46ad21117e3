//! How simulated logs hash names.

use synod_log::query::{TermHasher, TermKey};

/// Every member offers this key, so that the simulated clients can hash their conditions without asking one.
pub const TERM_KEY: TermKey = TermKey([7; 16]);
pub(crate) const HASHER: TermHasher = TermHasher(TERM_KEY);
