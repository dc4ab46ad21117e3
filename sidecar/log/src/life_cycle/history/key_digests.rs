//! Takes the digest from an idempotency key once a part of its append is gone.
//!
//! The digest covers all entries of an append, and is stored with the first. If that entry stays and a later one is erased, the digest
//! would confirm a guess of the erased payload. An entry that was deleted or has expired counts too, since an erasure of its stream
//! would no longer find it.

use crate::model::entry::{KeyRecord, LogEntry};
use crate::types::Index;
use alloc::collections::VecDeque;

/// Gets the remaining entries in order, and holds back the first entry of a keyed append until the rest is known.
#[derive(Debug)]
pub(crate) struct KeyDigests {
    /// The appends from this index on keep their digests.
    before: Index,
    /// The entries that are not returned yet; at most those of one append, and the next one.
    held: VecDeque<(Index, LogEntry)>,
    /// No more entries will come up to this index.
    through: Index,
}

impl KeyDigests {
    pub(crate) fn new(before: Index) -> KeyDigests {
        KeyDigests { before, held: VecDeque::new(), through: Index(0) }
    }

    pub(crate) fn push(&mut self, index: Index, logged: LogEntry) {
        self.held.push_back((index, logged));
        self.through = index;
    }

    /// Declares that all entries were added.
    pub(crate) fn end(&mut self) {
        self.through = Index(u64::MAX);
    }

    /// Returns the next entry, unless it must wait for the rest of its append.
    pub(crate) fn pop(&mut self) -> Option<(Index, LogEntry)> {
        let (first, LogEntry { entry: head, .. }) = self.held.front()?;
        // A key whose own entry is gone ends with the deduplication window.
        let record = head.key_record().filter(|_| *first < self.before && !head.has_lost_content());
        let Some(record) = record else { return self.held.pop_front() };
        let last = first.plus(u64::from(record.entries) - 1);
        if last > self.through {
            return None;
        }
        let whole = self.held.iter().filter(|(index, own)| *index <= last && !own.entry.has_lost_content());
        if whole.count() == usize::from(record.entries) {
            return self.held.pop_front();
        }
        let mut entry = head.clone();
        entry.set_key_record(KeyRecord { digest: KeyRecord::NO_DIGEST, ..record });
        self.held.pop_front().map(|(index, logged)| (index, LogEntry { entry, ..logged }))
    }

    /// Passes all entries through, and any error.
    pub(super) fn apply<E>(
        mut self,
        mut entries: impl Iterator<Item = Result<(Index, LogEntry), E>>,
    ) -> impl Iterator<Item = Result<(Index, LogEntry), E>> {
        core::iter::from_fn(move || {
            loop {
                if let Some(next) = self.pop() {
                    return Some(Ok(next));
                }
                if self.through == Index(u64::MAX) {
                    return None;
                }
                match entries.next() {
                    Some(Ok((index, logged))) => self.push(index, logged),
                    Some(Err(error)) => return Some(Err(error)),
                    None => self.end(),
                }
            }
        })
    }
}
