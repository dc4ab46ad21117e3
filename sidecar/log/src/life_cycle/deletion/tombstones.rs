//! The deletions that are not purged yet. Each member derives this table from its log.

use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::terms::{NameDigest, erased_digests, name_digest};
use crate::types::Index;
use alloc::collections::BTreeSet;

/// The tombstones that hide entries: about 40 bytes each, and at most [`TOMBSTONES`](crate::limits::TOMBSTONES).
#[derive(Clone, Debug, Default)]
pub struct Tombstones {
    deleted: Table,
    erased: Table,
}

type Table = BTreeSet<(NameDigest, Index)>;

/// The table's first tombstone of the stream in `(after, through]`.
fn first(table: &Table, stream: &NameDigest, after: Index, through: Index) -> Option<Index> {
    if after >= through {
        return None;
    }
    table.range((*stream, after.next())..=(*stream, through)).next().map(|(_, index)| *index)
}

impl Tombstones {
    /// Records an applied entry if it is a deletion. Order and repetition do not matter.
    pub fn add(&mut self, index: Index, entry: &Entry) {
        let table = match entry.system_kind() {
            Some(SystemEntryKind::Delete) => &mut self.deleted,
            Some(SystemEntryKind::Erase) => &mut self.erased,
            _ => return,
        };
        table.extend(entry.tag_bytes().map(|tag| (name_digest(tag), index)));
        if entry.system_kind() == Some(SystemEntryKind::Erase) {
            table.extend(entry.tags().flat_map(erased_digests).map(|digest| (digest, index)));
        }
    }

    /// Forgets the tombstones up to [`Manifest::purged_through`](crate::history::Manifest::purged_through).
    pub fn prune(&mut self, purged_through: Index) {
        for table in [&mut self.deleted, &mut self.erased] {
            table.retain(|(_, index)| *index > purged_through);
        }
    }

    /// The number of tombstones.
    pub fn len(&self) -> usize {
        self.deleted.len() + self.erased.len()
    }

    /// Whether nothing is hidden.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the stream was deleted or erased in `(after, through]`.
    pub(crate) fn ends(&self, stream: &NameDigest, after: Index, through: Index) -> bool {
        self.end(stream, after, through, through).is_some()
    }

    /// The stream's first tombstone after an index, among the plain deletions up to `deletions` and the erasures up to `erasures`.
    fn end(&self, stream: &NameDigest, after: Index, deletions: Index, erasures: Index) -> Option<Index> {
        first(&self.deleted, stream, after, deletions)
            .into_iter()
            .chain(first(&self.erased, stream, after, erasures))
            .min()
    }

    /// The last of those tombstones that takes the entry from one of its streams; 0 if none does.
    pub(crate) fn last_end(&self, index: Index, entry: &Entry, deletions: Index, erasures: Index) -> Index {
        let ends =
            entry.tag_bytes().filter_map(|tag| self.end(&name_digest(tag), index, deletions, erasures));
        ends.max().unwrap_or_default()
    }

    /// The entry as it is stored, but without the payload, the headers and the key that an erasure has taken from it.
    ///
    /// Unlike a view, it keeps the tags, so that the tombstones hide it and a purge removes it as they would the original.
    pub(crate) fn without_erased_data(&self, index: Index, entry: Entry) -> Entry {
        if self.erased.is_empty() || entry.system_kind().is_some() {
            return entry;
        }
        let streams = entry.tag_bytes().map(name_digest).chain(entry.former_tags().iter().copied());
        match streams.filter_map(|stream| first(&self.erased, &stream, index, Index(u64::MAX))).min() {
            Some(erasure) => entry.without_erased_data(erasure),
            None => entry,
        }
    }

    /// The entry as a reader sees it; `None` if it is gone.
    #[inline]
    pub fn view(&self, index: Index, entry: Entry) -> Option<Entry> {
        self.view_at(index, entry, Index(u64::MAX))
    }

    /// As [`Tombstones::view`], with only the deletions up to `through`.
    ///
    /// Take an entry with the tags `user:1` and `order:9`. Deleting `user:1` leaves it in `order:9`, with its payload. Erasing
    /// `user:1` leaves it there redacted. Once both streams are deleted or erased, it is gone.
    pub fn view_at(&self, index: Index, entry: Entry, through: Index) -> Option<Entry> {
        self.view_with(index, entry, through, through)
    }

    /// As [`Tombstones::view_at`], with separate limits for plain deletions and for erasures. A consumer, or a read at an earlier
    /// index, ignores recent deletions, but no reader ignores an erasure.
    pub fn view_with(
        &self,
        index: Index,
        mut entry: Entry,
        deletions: Index,
        erasures: Index,
    ) -> Option<Entry> {
        match entry.system_kind() {
            // The stub of a removed entry.
            Some(SystemEntryKind::KeyOnly) => return None,
            // Subscribers must see each deletion, even if the stream was deleted again since.
            Some(kind) if kind.is_deletion() => return Some(entry),
            _ => {}
        }
        if self.is_empty() || index >= deletions.max(erasures) {
            return Some(entry);
        }
        let has_ended = |stream: &NameDigest| self.end(stream, index, deletions, erasures).is_some();
        // The marker names its stream, and the tombstone tells readers more than it did.
        if entry.redacted_stream().is_some_and(|tag| has_ended(&name_digest(tag.as_bytes()))) {
            return None;
        }
        if let deletion @ Index(1..) = self.last_end(index, &entry, deletions, erasures) {
            inject!(DeletionTakesOtherStreams, return None);
            entry = entry.retain_tags(deletion, |stream| !has_ended(stream))?;
        }
        // The former tags are those taken just now, and those that earlier purges took.
        let erasure = entry
            .former_tags()
            .iter()
            .filter_map(|stream| first(&self.erased, stream, index, erasures))
            .min();
        inject!(ErasureKeepsPayload, erasure = erasure.filter(|_| false));
        Some(if let Some(erasure) = erasure { entry.redacted(erasure) } else { entry })
    }
}
