//! Lists streams and types: merges the dictionaries of the files with the names in the unsealed entries.

use super::view::{ReadError, ReadView};
use crate::replica::driver::PageSize;
use crate::runtime::blocking::run_blocking;
use std::collections::BTreeMap;
use synod_history::FileReader;
use synod_index::Direction;
use synod_log::history::Range;
use synod_log::{Index, Time};

/// The tag index has only hashes, so unsealed entries must be read. One pass keeps this many names for the next pages.
const CACHED_NAMES: usize = 16_384;
const PAGE: PageSize = PageSize { entries: 4_096, bytes: 1 << 20 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameKind {
    Stream,
    Type,
}

/// The last entry with a name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastEntry {
    pub(crate) index: Index,
    pub(crate) time: Option<Time>,
    pub(crate) is_tombstone: bool,
}

/// The smallest `limit` names from `from` on.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    kind: NameKind,
    from: String,
    limit: usize,
    pub(crate) names: BTreeMap<String, LastEntry>,
}

impl Listing {
    pub(crate) fn new(kind: NameKind, from: String, limit: usize) -> Listing {
        Listing { kind, from, limit, names: BTreeMap::new() }
    }

    fn is_full(&self) -> bool {
        self.names.len() >= self.limit
    }

    /// Records an entry that is newer than those recorded before. Returns false if the name sorts after all of a full listing.
    fn record(&mut self, name: &str, last: LastEntry) -> bool {
        if self.is_full() && self.names.last_key_value().is_some_and(|(largest, _)| name > largest.as_str()) {
            return false;
        }
        if let Some(known) = self.names.get_mut(name) {
            *known = last;
        } else if name >= self.from.as_str() {
            if self.is_full() {
                self.names.pop_last();
            }
            self.names.insert(name.to_owned(), last);
        }
        true
    }

    /// Whether it has all names that `page` could take from the same entries.
    fn covers(&self, page: &Listing) -> bool {
        if self.kind != page.kind || self.from > page.from {
            return false;
        }
        // A full listing may have dropped the names after its last, so the page must end before that.
        !self.is_full() || self.names.range(page.from.clone()..).nth(page.limit).is_some()
    }

    /// Records the names in a file's dictionary. It is sorted, so the first name that does not fit ends the read.
    fn record_file(&mut self, reader: &FileReader) -> Result<(), synod_history::Error> {
        let from = self.from.clone();
        match self.kind {
            NameKind::Stream => {
                for row in reader.streams(&from) {
                    let row = row?;
                    let last =
                        LastEntry { index: row.last, time: None, is_tombstone: row.tombstone == row.last };
                    if !self.record(&row.tag, last) {
                        break;
                    }
                }
            }
            NameKind::Type => {
                for row in reader.types(&from) {
                    let row = row?;
                    if !self.record(&row.name, LastEntry { index: row.last, time: None, is_tombstone: false })
                    {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Records the names of all files and then the unsealed ones, so that the newest entry of each name counts. Does blocking I/O.
    fn fill(mut self, view: &ReadView, unsealed: Vec<(String, LastEntry)>) -> Result<Listing, ReadError> {
        let manifest = &view.history.manifest;
        for file in &manifest.files {
            view.read_file(file, |reader| self.record_file(reader))?;
        }
        for (name, last) in unsealed {
            self.record(&name, last);
        }
        // Dictionaries have no times, so they are looked up, and only for the streams that remain in the listing.
        if self.kind == NameKind::Stream {
            for last in self
                .names
                .values_mut()
                .filter(|last| last.index <= manifest.sealed_through && !last.is_tombstone)
            {
                let range = Range { after: last.index.previous(), through: last.index };
                last.time = view.first_sealed_time(range)?.and_then(|(_, time)| time);
            }
        }
        Ok(self)
    }
}

/// Names of one log's unsealed entries, and the range that they are from.
#[derive(Debug, Default)]
pub(crate) struct NameCache(Option<(Range, Listing)>);

impl NameCache {
    /// Fills an empty page with the names up to at least `through`, which is applied.
    pub(crate) async fn list(
        &mut self,
        view: ReadView,
        through: Index,
        page: Listing,
    ) -> Result<Listing, ReadError> {
        let sealed = view.history.manifest.sealed_through;
        let cached = loop {
            // Checked in each round: new names can push those that the page needs out of a full cache.
            self.0.take_if(|(range, cached)| range.after != sealed || !cached.covers(&page));
            let empty = || {
                (Range { after: sealed, through: sealed }, Listing { limit: CACHED_NAMES, ..page.clone() })
            };
            let (range, cached) = self.0.get_or_insert_with(empty);
            let unread =
                Range { after: range.through, through: through.min(view.handle.position().last_tagged) };
            if unread.after >= unread.through {
                break cached;
            }
            let read = view.read_range(unread, Direction::Forward, PAGE).await?;
            for (index, logged) in read.entries {
                let last = LastEntry { index, time: logged.time, is_tombstone: logged.entry.is_tombstone() };
                let record = |name| _ = cached.record(name, last);
                match page.kind {
                    NameKind::Stream => logged.entry.tags().for_each(record),
                    NameKind::Type => logged.entry.event_type().into_iter().for_each(record),
                }
            }
            range.through = read.through;
            tokio::task::yield_now().await;
        };
        let unsealed = cached
            .names
            .range(page.from.clone()..)
            .take(page.limit)
            .map(|(name, last)| (name.clone(), *last))
            .collect();
        run_blocking(move || page.fill(&view, unsealed)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_listing_has_the_smallest_names_and_covers_no_page_beyond_them() {
        let listing = |from: &str, limit| Listing::new(NameKind::Stream, from.to_owned(), limit);
        let mut cached = listing("b", 3);
        for (index, name) in (1..).map(Index).zip(["e", "a", "d", "c", "b", "e", "d"]) {
            cached.record(name, LastEntry { index, time: None, is_tombstone: false });
        }
        let found: Vec<_> = cached.names.iter().map(|(name, last)| (name.as_str(), last.index.0)).collect();
        assert_eq!(found, [("b", 5), ("c", 4), ("d", 7)]);
        assert_eq!(["a", "b", "d"].map(|from| cached.covers(&listing(from, 2))), [false, true, false]);
    }
}
