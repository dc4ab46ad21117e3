//! Warnings about objects in a directory of archives that are no part of one.

use parking_lot::Mutex;
use std::collections::BTreeSet;

/// Largest number of keys that a process warns about.
const MAX_WARNINGS: usize = 32;

/// Logs that a listing skips `key`; only once, because a member lists its archive every few seconds.
pub(crate) fn warn(key: &str) {
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut reported = REPORTED.lock();
    if reported.len() < MAX_WARNINGS && reported.insert(key.to_owned()) {
        tracing::warn!(?key, "skipping an object that is no part of an archive");
    }
}
