//! The deletions that are not purged yet. Each member derives this table from its log.

use crate::entry::{Entry, Marker};
use crate::terms::{NameDigest, name_digest};
use crate::types::Index;
use alloc::collections::BTreeMap;

/// The tombstones that hide entries: about 40 bytes each, and at most [`TOMBSTONES`](crate::limits::TOMBSTONES).
#[derive(Clone, Debug, Default)]
pub struct Tombstones(BTreeMap<(NameDigest, Index), Marker>);

impl Tombstones {
    /// Records an applied entry if it is a deletion. Order and repetition do not matter.
    pub fn add(&mut self, index: Index, entry: &Entry) {
        if let Some(marker) = entry.marker()
            && let Some(tag) = entry.tags().next()
        {
            self.insert(index, tag, marker);
        }
    }

    /// As [`Tombstones::add`], without the entry.
    pub fn insert(&mut self, index: Index, tag: &str, marker: Marker) {
        if marker.is_deletion() {
            self.0.insert((name_digest(tag.as_bytes()), index), marker);
        }
    }

    /// Forgets the tombstones up to [`Manifest::stripped`](super::Manifest::stripped).
    pub fn prune(&mut self, stripped: Index) {
        self.0.retain(|(_, index), _| *index > stripped);
    }

    /// The number of tombstones.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether nothing is hidden.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first deletion of the stream in `(after, through]`.
    pub fn find(&self, tag: &[u8], after: Index, through: Index) -> Option<Marker> {
        let digest = (after < through && !self.is_empty()).then(|| name_digest(tag))?;
        self.0.range((digest, after.next())..=(digest, through)).next().map(|(_, marker)| *marker)
    }

    /// The entry as a reader sees it; `None` if it is gone.
    #[inline]
    pub fn view(&self, index: Index, entry: Entry) -> Option<Entry> {
        self.view_at(index, entry, Index(u64::MAX))
    }

    /// As [`Tombstones::view`], with only the deletions up to `through`.
    ///
    /// The first deletion of each stream decides whether the entry is redacted, so the result does not depend on whether a
    /// purge has come between two of them.
    pub fn view_at(&self, index: Index, entry: Entry, through: Index) -> Option<Entry> {
        let deletion = |tag: &[u8]| self.find(tag, index, through);
        match entry.marker() {
            Some(Marker::KeyOnly) => return None,
            Some(Marker::Delete | Marker::Erase) => return Some(entry),
            _ if self.is_empty() || entry.tag_bytes().all(|tag| deletion(tag).is_none()) => {
                return Some(entry);
            }
            _ => {}
        }
        let rest = entry.retain_tags(|tag| deletion(tag).is_none() && !mutant!(DeletionTakesOtherStreams))?;
        let is_erased = entry.tag_bytes().any(|tag| deletion(tag) == Some(Marker::Erase));
        Some(if is_erased && !mutant!(ErasureKeepsPayload) { rest.redacted() } else { rest })
    }
}
