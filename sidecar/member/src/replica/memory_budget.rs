//! The one setting for the memory of a member's caches, and each cache's share of it (docs: design/storage.md, "The
//! stream cache").

/// The memory that a member's caches may use together. They take it only as they fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget(usize);

/// A budget below the minimum.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the memory budget must be at least 8MiB")]
pub struct BudgetTooSmall;

impl Default for MemoryBudget {
    fn default() -> MemoryBudget {
        MemoryBudget(64 << 20)
    }
}

impl MemoryBudget {
    /// A budget of this many bytes.
    ///
    /// # Errors
    /// If that is less than 8 MiB.
    pub fn new(bytes: u64) -> Result<MemoryBudget, BudgetTooSmall> {
        if bytes < 8 << 20 {
            return Err(BudgetTooSmall);
        }
        Ok(MemoryBudget(usize::try_from(bytes).unwrap_or(usize::MAX)))
    }

    /// The whole budget, in bytes.
    pub fn bytes(self) -> usize {
        self.0
    }

    /// For the decoded blocks of history files. Above all these are tables, which every miss of the stream cache needs.
    /// With a small budget most loads miss, so the tables get more of it.
    pub(crate) fn history_blocks(self) -> usize {
        (16 << 20).clamp(self.0 / 8, self.0 / 2)
    }

    /// For the newest entries, which subscribers, the indexer and workers read.
    pub(crate) fn recent_entries(self) -> usize {
        (self.0 / 8).min(16 << 20)
    }

    /// For the encoded pages that subscribers share.
    pub(crate) fn pages(self) -> usize {
        (self.0 / 8).min(2 << 20)
    }

    /// For the database's pages in the segment that is written. With less than 1 MiB, loads would read its branch pages again.
    pub fn database_pages(self) -> usize {
        (self.0 / 16).clamp(1 << 20, 8 << 20)
    }

    /// For the Bloom filters of the tag index. Those that do not fit are read like blocks of history files.
    pub(crate) fn bloom_filters(self) -> usize {
        (self.0 / 32).min(14 << 20)
    }

    /// For the stream cache. Streams grow, and leave holes in the heap, for which a third of its share is set aside.
    pub(crate) fn streams(self) -> usize {
        let others = self.history_blocks()
            + self.recent_entries()
            + self.pages()
            + self.database_pages()
            + self.bloom_filters();
        (self.0 - others) / 3 * 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_budget_leaves_room_for_streams() {
        for mebibytes in 8..=1_024 {
            assert!(MemoryBudget(mebibytes << 20).streams() >= 512 << 10, "{mebibytes} MiB");
        }
        // The figures of docs/design/storage.md.
        assert_eq!([64, 512].map(|mebibytes| MemoryBudget(mebibytes << 20).streams() >> 20), [21, 272]);
    }
}
