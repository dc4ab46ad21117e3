//! The versions that recent loads have found of streams that are not cached.
//!
//! A command appends right after its load, and expects the version that it has loaded. That load has just searched the stream, so
//! its result can serve as the append's [`IndexCheck`]. It equals a search for the append that was delayed on its way: apply looks
//! for conflicts among the entries that came after it, as it does after any other search.

use crate::life_cycle::history::History;
use crate::model::conditions::IndexCheck;
use crate::model::limits;
use crate::model::terms::TermHash;
use crate::types::Index;
use alloc::vec::Vec;

/// A load is used for this many further entries. An ordinary entry has three terms, so they fill half of the conflict window. A check
/// that left the window before it was applied would cost the append a second proposal.
const MAX_AGE: u64 = limits::CONFLICT_WINDOW as u64 / 6;

#[derive(Clone, Copy, Debug)]
struct Load {
    stream: TermHash,
    version: Index,
    check: IndexCheck,
}

/// A direct-mapped table, in which a load replaces any other with the same position.
#[derive(Debug)]
pub(super) struct RecentLoads(Vec<Option<Load>>);

impl RecentLoads {
    pub(super) fn new(capacity: usize) -> RecentLoads {
        RecentLoads(alloc::vec![None; capacity.max(1)])
    }

    fn position(&self, stream: TermHash) -> usize {
        stream.0 as usize % self.0.len()
    }

    /// Records that the stream had this version at the index `through`, when it was read under `history`.
    pub(super) fn record(&mut self, stream: TermHash, version: Index, through: Index, history: &History) {
        let check = IndexCheck { change_count: history.change_count(), through, conflict: None };
        let position = self.position(stream);
        self.0[position] = Some(Load { stream, version, check });
    }

    /// The check for an append that expects this version, in a log that ends at `tail`; `None` if the stream must be searched.
    pub(super) fn check(
        &self,
        stream: TermHash,
        expected: Index,
        tail: Index,
        history: &History,
    ) -> Option<IndexCheck> {
        let load = self.0[self.position(stream)]?;
        let is_usable = load.stream == stream
            && load.version == expected
            && load.check.change_count == history.change_count()
            && tail <= load.check.through.plus(MAX_AGE);
        inject!(
            RecentLoadCoversLaterEntries,
            return is_usable.then_some(IndexCheck { through: tail, ..load.check })
        );
        is_usable.then_some(load.check)
    }
}
