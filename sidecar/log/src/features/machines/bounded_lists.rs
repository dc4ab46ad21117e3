//! The lists in a machine's record, which forget their oldest item when they are full.

use alloc::vec::Vec;

/// The number of pods that each list about pods remembers.
pub(super) const MAX_PODS: usize = 256;

pub(super) fn push_bounded<T>(list: &mut Vec<T>, item: T, limit: usize) {
    if list.len() >= limit {
        list.remove(0);
    }
    list.push(item);
}
