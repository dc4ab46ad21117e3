//! Lists streams and types: merges the dictionaries of the files with those of the tag index, which has the unsealed entries.

use super::view::{ReadError, ReadView};
use crate::replica::driver::PageSize;
use crate::replica::tag_index::State;
use std::collections::BTreeMap;
use synod_files::history::{FileReader, LastEntry, NameKind};
use synod_files::index::{Direction, Item, NamePart};
use synod_log::Index;
use synod_log::history::{HistoryFile, Range};
use synod_net::runtime::blocking::run_blocking;

/// What is read at once of the entries that the tag index lacks.
const PAGE: PageSize = PageSize { entries: 4_096, bytes: 1 << 20 };

/// The smallest `limit` names with a prefix, from `from` on.
#[derive(Clone, Debug)]
pub struct Listing {
    kind: NameKind,
    prefix: String,
    from: String,
    limit: usize,
    /// The names found so far, each with its last entry.
    pub names: BTreeMap<String, LastEntry>,
}

impl Listing {
    /// An empty listing.
    pub fn new(kind: NameKind, prefix: &str, from: &str, limit: usize) -> Listing {
        Listing {
            kind,
            prefix: prefix.to_owned(),
            from: from.max(prefix).to_owned(),
            limit,
            names: BTreeMap::new(),
        }
    }

    fn is_full(&self) -> bool {
        self.names.len() >= self.limit
    }

    /// Whether this name and all greater ones are beyond the listing. The name is not less than `from`.
    fn ends_before(&self, name: &str) -> bool {
        let is_after_last =
            || self.names.last_key_value().is_some_and(|(largest, _)| name > largest.as_str());
        !name.starts_with(&self.prefix) || (self.is_full() && is_after_last())
    }

    /// Records an entry, unless its name has a newer one. Returns false if the listing ends before the name.
    fn record(&mut self, name: &str, last: LastEntry) -> bool {
        if name < self.from.as_str() {
            return true;
        }
        if self.ends_before(name) {
            return false;
        }
        match self.names.get_mut(name) {
            Some(known) if known.index <= last.index => *known = last,
            Some(_) => {}
            None => {
                if self.is_full() {
                    self.names.pop_last();
                }
                self.names.insert(name.to_owned(), last);
            }
        }
        true
    }

    /// Records the names in a file's dictionary. It is sorted, so the first name that does not fit ends the read.
    fn record_file(&mut self, reader: &FileReader) -> Result<(), synod_files::history::Error> {
        let from = self.from.clone();
        match self.kind {
            NameKind::Stream => {
                for listed in reader.streams(&from) {
                    let listed = listed?;
                    let last = LastEntry::without_time(listed.last, listed.tombstone);
                    if !self.record(&listed.tag, last) {
                        break;
                    }
                }
            }
            NameKind::Type => {
                for listed in reader.types(&from) {
                    let listed = listed?;
                    if !self.record(
                        &listed.name,
                        LastEntry { index: listed.last, time: None, is_tombstone: false },
                    ) {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// The files that may have names with the prefix. Does blocking I/O.
    fn files<'a>(&self, view: &'a ReadView) -> Vec<&'a HistoryFile> {
        let manifest = &view.history.manifest;
        let (NameKind::Stream, Some((category, _))) = (self.kind, self.prefix.split_once(':')) else {
            return manifest.files.iter().collect();
        };
        let term = view.handle.hasher().category(category);
        let items = [Item { any_of: Vec::new(), all_of: vec![term.0] }];
        let sealed = Range { after: Index(0), through: manifest.sealed_through };
        view.handle.history_store().file_index().select(manifest, sealed, &items, &mut 0)
    }

    /// Records the names of the sealed entries. Does blocking I/O.
    fn record_sealed(mut self, view: &ReadView) -> Result<Listing, ReadError> {
        let manifest = &view.history.manifest;
        for file in self.files(view) {
            view.handle.history_store().metrics().history_files_searched.inc();
            view.read_file(file, |reader| self.record_file(reader))?;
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

    /// Records the names of a part of the index whose last entries follow `after`. Does blocking I/O.
    fn record_part(&mut self, part: &NamePart, after: Index) -> Result<(), synod_files::index::Error> {
        let (kind, from) = (self.kind, self.from.clone());
        // A part may begin among the sealed entries, of which only the files know whether they remain.
        part.visit(kind, &from, &mut |name, last| {
            if last.index > after { self.record(name, last) } else { !self.ends_before(name) }
        })?;
        if kind == NameKind::Stream {
            for last in self.names.values_mut() {
                if last.index > after && last.time.is_none() {
                    last.time = part.time(last.index)?;
                }
            }
        }
        Ok(())
    }

    /// Records the names of `range` up to the index's first gap, and returns that gap. Does blocking I/O.
    fn record_indexed(&mut self, state: &State, mut range: Range) -> Option<Range> {
        while range.after < range.through {
            let Some(part) = state.index.names_after(range.after.0) else { return Some(range) };
            let (before_part, part_end) = (Index(part.span().first).previous(), Index(part.span().last));
            if before_part > range.after {
                return Some(Range { through: before_part.min(range.through), ..range });
            }
            if let Err(error) = self.record_part(&part, range.after) {
                state.report(&error);
                // The whole part, even beyond `range`: the listing may already have some of its newest names.
                return Some(Range { through: part_end, ..range });
            }
            range.after = part_end;
        }
        None
    }

    /// Records the names of a gap from the log.
    async fn record_gap(&mut self, view: &ReadView, mut gap: Range) -> Result<(), ReadError> {
        let store = view.handle.history_store();
        while gap.after < gap.through {
            let page = view.read_range(gap, Direction::Forward, PAGE).await?;
            for (index, logged) in &page.entries {
                let (kind, last) = (self.kind, LastEntry::new(*index, logged));
                let record = |name| _ = self.record(name, last);
                match kind {
                    NameKind::Stream => logged.entry.tags().for_each(record),
                    NameKind::Type => logged.entry.event_type().into_iter().for_each(record),
                }
            }
            store.metrics().history_listing_scanned_entries.inc_by(page.entries.len() as u64);
            gap.after = page.through;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Fills an empty listing with the names up to at least `through`, which is applied.
    pub async fn fill(mut self, view: ReadView, through: Index) -> Result<Listing, ReadError> {
        let position = view.handle.position();
        let before_first_name = Index(position.first_tagged.0.saturating_sub(1));
        let mut unread = Range {
            after: view.history.manifest.sealed_through.max(before_first_name),
            through: through.min(position.last_tagged),
        };
        while unread.after < unread.through {
            let index = view.handle.tag_index().clone();
            let gap;
            (gap, self) = run_blocking(move || (self.record_indexed(index.state(), unread), self)).await;
            let Some(gap) = gap else { break };
            self.record_gap(&view, gap).await?;
            unread.after = gap.through;
        }
        run_blocking(move || self.record_sealed(&view)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_listing_has_the_smallest_names_with_their_newest_entries() {
        let mut listing = Listing::new(NameKind::Stream, "", "b", 3);
        for (index, name) in (1..).map(Index).zip(["e", "a", "d", "c", "b", "e", "d"]) {
            listing.record(name, LastEntry { index, time: None, is_tombstone: false });
        }
        listing.record("c", LastEntry { index: Index(1), time: None, is_tombstone: false });
        let found: Vec<_> = listing.names.iter().map(|(name, last)| (name.as_str(), last.index.0)).collect();
        assert_eq!(found, [("b", 5), ("c", 4), ("d", 7)]);
    }
}
