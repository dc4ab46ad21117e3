//! When a file is worth rewriting for the entries that later entries of their streams have made obsolete.
//!
//! State reads hide such entries, so a rewrite only frees space. It copies the whole file, and with tiering it downloads and uploads
//! it. So a few replaced records beside a megabyte of events wait for a deadline.

use crate::types::Index;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// A file with at most this many bytes of entries is rewritten for any gain.
pub(crate) const SMALL_FILE_BYTES: u64 = 64 << 10;
/// A larger one is read if one part in this many may be obsolete, and rewritten if half of that is.
const SHARE: u64 = 4;
/// The longest time for which a file with such entries stays unread.
pub(crate) const MAX_WAIT: Duration = Duration::from_hours(90 * 24);

/// Whether freeing `freed` of a file's `total` bytes of entries justifies its rewrite.
pub(crate) fn is_worth_rewriting(freed: u64, total: u64) -> bool {
    total <= SMALL_FILE_BYTES || freed >= total / (2 * SHARE)
}

/// Tells from the dictionaries alone whether a file is worth reading. The default says that it always is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct GarbageEstimate {
    /// At least this many of its entries must have become obsolete...
    #[n(0)]
    pub(crate) threshold: u64,
    /// ...by entries after this index.
    #[n(1)]
    pub(crate) read_through: Index,
}

/// The number and the bytes of the entries that may become obsolete, by the logarithm of their size.
#[derive(Debug, Default)]
pub(crate) struct SizeHistogram([(u64, u64); 32]);

impl SizeHistogram {
    pub(crate) fn add(&mut self, bytes: usize) {
        let (count, total) = &mut self.0[(bytes.max(1).ilog2() as usize).min(31)];
        *count += 1;
        *total += bytes as u64;
    }

    /// About the fewest of these entries that make a file of `total` bytes worth reading; `None` if all together do not.
    pub(crate) fn threshold(&self, total: u64) -> Option<u64> {
        let (mut entries, mut missing) = (0, (total / SHARE).max(1));
        for &(count, bytes) in self.0.iter().rev() {
            if bytes >= missing {
                return Some(entries + missing.div_ceil((bytes / count).max(1)));
            }
            entries += count;
            missing -= bytes;
        }
        None
    }
}
