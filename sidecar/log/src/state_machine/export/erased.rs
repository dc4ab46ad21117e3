//! Takes from the entries of an export all from which an erased entry can be confirmed (docs: operate/move.md, "Deleted and erased
//! data").
//!
//! A volume keeps the record of an erased entry's idempotency key until a purge and the deduplication window have passed. That
//! record has digests of the key and of the content of its append, against which anybody can test a guess. No salt would help,
//! because whatever lets the new log recognize a retry also answers a guess. No purge reaches a file, so an export drops the record
//! at once.

use crate::life_cycle::deletion::Tombstones;
use crate::life_cycle::history::KeyDigests;
use crate::model::entry::LogEntry;
use crate::types::Index;

/// Gets the stored entries in order, and returns them as an export may have them.
#[derive(Debug)]
pub(super) struct ErasureFilter {
    tombstones: Tombstones,
    last_erasure: Index,
    digests: KeyDigests,
}

impl ErasureFilter {
    /// `tombstones` has at least the erasures that are not purged.
    pub(super) fn new(tombstones: Tombstones, last_erasure: Index) -> ErasureFilter {
        ErasureFilter { tombstones, last_erasure, digests: KeyDigests::new(last_erasure) }
    }

    /// Adds the next entry, and returns whether it has lost its key.
    ///
    /// The stub of a removed entry does not tell why that was removed, so each one before an erasure counts as erased.
    pub(super) fn push(&mut self, index: Index, LogEntry { time, entry }: LogEntry) -> bool {
        let had_key = index < self.last_erasure && entry.key_record().is_some();
        let mut entry = self.tombstones.without_erased_data(index, entry);
        let loses_key = had_key && entry.has_lost_content();
        if loses_key {
            entry = entry.without_key();
        }
        self.digests.push(index, LogEntry { time, entry });
        loses_key
    }

    /// Declares that all entries were added.
    pub(super) fn end(&mut self) {
        self.digests.end();
    }

    /// Returns the next entry, unless it must wait for the rest of its append.
    pub(super) fn pop(&mut self) -> Option<(Index, LogEntry)> {
        self.digests.pop()
    }
}
