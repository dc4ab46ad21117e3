//! A stream that is on its way into the cache.
//!
//! A load reads a long stream page by page, in separate requests, and several loads may do so at once. A reservation collects
//! their pages until it has the whole stream. Any new entry of the stream ends the reservation, so all pages show the same entries.

use super::stream::CachedStream;
use crate::model::range::Range;
use crate::types::Index;

/// A page of a stream's state, as a load has read it from the log.
#[derive(Debug)]
pub struct LoadedPage {
    /// All entries of the state in `range`.
    pub entries: CachedStream,
    /// The part of the log that the page covers.
    pub range: Range,
    /// The index at which the load shows the stream, and at which its last page ends.
    pub read_at: Index,
}

impl LoadedPage {
    /// The only page of a load.
    pub fn whole(entries: CachedStream, read_at: Index) -> LoadedPage {
        LoadedPage { entries, range: Range { after: Index(0), through: read_at }, read_at }
    }
}

#[derive(Debug)]
pub(super) struct Reservation {
    /// The stream has no entry after this index.
    pub(super) since: Index,
    /// The pages so far, joined into one that begins with the stream. Its `read_at` is the lowest of them.
    prefix: Option<LoadedPage>,
}

impl Reservation {
    pub(super) fn new(since: Index) -> Reservation {
        Reservation { since, prefix: None }
    }

    /// Its memory on the heap, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.prefix.as_ref().map_or(0, |prefix| prefix.entries.bytes())
    }

    /// Takes a page, and returns the whole stream if that was the last one. `last_deletion` is that of any stream.
    pub(super) fn add(&mut self, mut page: LoadedPage, last_deletion: Index) -> Option<CachedStream> {
        // The dependencies of an entry are not known while it is read, so any deletion may have changed a shared one.
        let is_current = |page: &LoadedPage| !page.entries.is_shared() || last_deletion <= page.read_at;
        if !is_current(&page) {
            return None;
        }
        let is_last = page.range.through >= page.read_at;
        page.entries.read_at = page.read_at;
        let earlier = self
            .prefix
            .take()
            .filter(|prefix| is_current(prefix) && prefix.entries.has_rules_of(&page.entries));
        let leaves_gap = page.range.after > earlier.as_ref().map_or(Index(0), |prefix| prefix.range.through);
        inject!(FillSkipsPage, leaves_gap = false);
        if leaves_gap {
            self.prefix = earlier;
            return None;
        }
        let joined = match earlier {
            // The only page of a load needs no others.
            Some(prefix) if !is_last || page.range.after > Index(0) => join(prefix, page),
            _ => page,
        };
        if is_last {
            return Some(joined.entries);
        }
        self.prefix = Some(joined);
        None
    }
}

fn join(mut prefix: LoadedPage, page: LoadedPage) -> LoadedPage {
    prefix.range.through = prefix.range.through.max(page.range.through);
    prefix.read_at = prefix.read_at.min(page.read_at);
    prefix.entries.read_at = prefix.entries.read_at.max(page.read_at);
    prefix.entries.append(page.entries);
    prefix
}
