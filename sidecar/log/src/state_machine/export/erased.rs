//! Takes from the entries of an export all from which an erased entry can be confirmed (docs: operate/move.md, "Deleted and erased
//! data").
//!
//! A volume keeps the record of an erased entry's idempotency key until a purge and the deduplication window have passed. That
//! record has digests of the key and of the content of its append, against which anybody can test a guess. No salt would help,
//! because whatever lets the new log recognize a retry also answers a guess. No purge reaches a file, so an export drops the record
//! at once.

use crate::life_cycle::deletion::Tombstones;
use crate::model::entry::{KeyRecord, LogEntry};
use crate::types::Index;
use alloc::collections::VecDeque;

/// Gets the stored entries in order, and returns them as an export may have them.
#[derive(Debug)]
pub(super) struct ErasureFilter {
    tombstones: Tombstones,
    last_erasure: Index,
    /// The entries that are not returned yet; at most those of one append, and the next one.
    held: VecDeque<(Index, LogEntry)>,
    /// No more entries will come up to this index.
    through: Index,
}

impl ErasureFilter {
    /// `tombstones` has at least the erasures that are not purged.
    pub(super) fn new(tombstones: Tombstones, last_erasure: Index) -> ErasureFilter {
        ErasureFilter { tombstones, last_erasure, held: VecDeque::new(), through: Index(0) }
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
        self.held.push_back((index, LogEntry { time, entry }));
        self.through = index;
        loses_key
    }

    /// Declares that all entries were added.
    pub(super) fn end(&mut self) {
        self.through = Index(u64::MAX);
    }

    /// Returns the next entry, unless it must wait for the rest of its append.
    ///
    /// The digest of a key covers all entries of its append. If the first one stays and a later one may be erased, the key stays
    /// with a digest that no content has. A retry is then rejected as a reuse of the key, and appends nothing.
    pub(super) fn pop(&mut self) -> Option<(Index, LogEntry)> {
        let (first, head) = self.held.front()?;
        let Some(record) = head.entry.key_record().filter(|_| *first < self.last_erasure) else {
            return self.held.pop_front();
        };
        let last = first.plus(u64::from(record.entries) - 1);
        if last > self.through {
            return None;
        }
        let whole = self.held.iter().filter(|(index, own)| *index <= last && !own.entry.has_lost_content());
        let mut entry = head.entry.clone();
        if whole.count() < usize::from(record.entries) {
            entry.set_key_record(KeyRecord { digest: 0, ..record });
        }
        self.held.pop_front().map(|(index, logged)| (index, LogEntry { entry, ..logged }))
    }
}
