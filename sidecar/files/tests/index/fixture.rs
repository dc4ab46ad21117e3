//! A log in memory with its index in a folder, and a full scan to compare it with.

use std::collections::BTreeMap;
use std::path::PathBuf;
use synod_files::history::{Cache, LastEntry, NameKind};
use synod_files::index::{
    Compactor, Direction, Error, Index, Item, Options, Posting, Progress, SpaceBudget, Span, View,
};
use synod_log::Time;
use synod_log::value::{Entry, LogEntry, SystemEntryKind};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const PLENTY: SpaceBudget = SpaceBudget { flush: u64::MAX, merge: u64::MAX };
pub(crate) const EVERYTHING: Span = Span { first: 1, last: u64::MAX };

pub(crate) fn term(name: u64) -> u64 {
    xxh3_64(&name.to_le_bytes())
}

pub(crate) fn all_of(names: &[u64]) -> Item {
    Item { any_of: Vec::new(), all_of: names.iter().copied().map(term).collect() }
}

/// Options with which four runs are merged.
pub(crate) fn options(memtable_postings: usize) -> Options {
    Options { memtable_postings, merge_ratio: 3, ..Options::default() }
}

/// An entry with a tag for each term. Some are tombstones, and some have no time.
fn named_entry(index: u64, terms: &[u64]) -> LogEntry {
    let tags = Vec::from_iter(terms.iter().map(|term| format!("{term:x}")));
    let entry = match tags.first() {
        None => Entry::default(),
        Some(tag) if index.is_multiple_of(7) => Entry::tombstone(tag, SystemEntryKind::Delete).unwrap(),
        Some(_) => Entry::default().with_tags(&format!("type-{}", index % 3), &tags).unwrap(),
    };
    LogEntry { time: (index % 50 > 3).then_some(Time(index / 5)), entry }
}

pub(crate) struct Fixture {
    pub(crate) dir: TempDir,
    pub(crate) owner: &'static [u8],
    options: Options,
    /// The terms of each entry, from index 1 on.
    pub(crate) log: Vec<Vec<u64>>,
    entries: Vec<LogEntry>,
    /// Whether the index gets the entries, or only their postings.
    pub(crate) has_names: bool,
    pub(crate) trimmed: u64,
    pub(crate) index: Index,
    pub(crate) compactor: Compactor,
}

impl Fixture {
    pub(crate) fn new(options: Options) -> Fixture {
        // In memory if possible: these tests sync thousands of files.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let (index, owner) = (Index::new(options), b"a cluster");
        let (compactor, _) =
            Compactor::open(&index, &dir.path().join("index"), owner, 0, &Cache::default()).unwrap();
        Fixture {
            dir,
            owner,
            options,
            log: Vec::new(),
            entries: Vec::new(),
            has_names: true,
            trimmed: 0,
            index,
            compactor,
        }
    }

    /// Loses what is in memory. Returns the damage that the start found.
    pub(crate) fn restart(&mut self) -> Vec<Error> {
        self.index = Index::new(self.options);
        let dir = self.dir.path().join("index");
        let (compactor, damage) =
            Compactor::open(&self.index, &dir, self.owner, self.last(), &Cache::default()).unwrap();
        self.compactor = compactor;
        self.index.trim(self.trimmed);
        damage
    }

    pub(crate) fn last(&self) -> u64 {
        self.log.len() as u64
    }

    pub(crate) fn push(&mut self, names: impl IntoIterator<Item = u64>) {
        let mut terms: Vec<u64> = names.into_iter().map(term).collect();
        terms.sort_unstable();
        terms.dedup();
        // The log may have been rolled back.
        self.entries.truncate(self.log.len());
        self.entries.push(named_entry(self.last() + 1, &terms));
        self.log.push(terms);
    }

    pub(crate) fn trim(&mut self, through: u64) {
        self.trimmed = self.trimmed.max(through);
        self.index.trim(through);
    }

    pub(crate) fn postings(&self, span: Span) -> Vec<Posting> {
        let of =
            |index: u64| self.log[index as usize - 1].iter().map(move |term| Posting { term: *term, index });
        (span.first..=span.last).flat_map(of).collect()
    }

    /// Gives the index up to `entries` of those that it lacks. Returns whether it took any.
    pub(crate) fn feed(&self, entries: u64) -> bool {
        let Some(missing) = self.index.missing() else { return false };
        let available = Span { first: 1, last: self.last().min(missing.first + entries - 1) };
        let Some(span) = missing.intersect(available) else { return false };
        let entries =
            if self.has_names { &self.entries[span.first as usize - 1..span.last as usize] } else { &[] };
        self.index.append(span, entries, &self.postings(span))
    }

    pub(crate) fn compact(&mut self) {
        while !matches!(self.compactor.step(PLENTY), Ok(Progress::Idle | Progress::Blocked)) {}
    }

    /// Feeds and compacts until the index covers the log.
    pub(crate) fn catch_up(&mut self) {
        while self.index.through() < self.last() {
            self.feed(16);
            self.compact();
        }
    }

    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.dir.path().join("index")).into_iter().flatten();
        let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files
    }

    /// Compares the names from `from` on in each part, also after a hole, with a full scan.
    pub(crate) fn check_names(&self, kind: NameKind, from: &str) -> Result<(), Error> {
        let mut after = self.trimmed;
        while let Some(part) = self.index.names_after(after) {
            let (mut found, mut expected) = (BTreeMap::new(), BTreeMap::<String, _>::new());
            part.visit(kind, from, &mut |name, last| {
                assert!(last.index.0 <= after || found.insert(name.to_owned(), last).is_none());
                true
            })?;
            for last in found.values_mut() {
                last.time = part.time(last.index)?;
            }
            for index in (part.span().first.max(after + 1)..=part.span().last).rev() {
                let logged = &self.entries[index as usize - 1];
                let record = |name: &str| {
                    if name >= from && !expected.contains_key(name) {
                        expected.insert(name.to_owned(), LastEntry::new(synod_log::Index(index), logged));
                    }
                };
                match kind {
                    NameKind::Stream => logged.entry.tags().for_each(record),
                    NameKind::Type => logged.entry.event_type().into_iter().for_each(record),
                }
            }
            assert_eq!(found, expected);
            after = part.span().last;
        }
        Ok(())
    }

    /// The matches in a span by a full scan, oldest first.
    pub(crate) fn scan(&self, items: &[Item], span: Span) -> Vec<u64> {
        let matches = |index: &u64| {
            let has = |term: &u64| self.log[*index as usize - 1].contains(term);
            items.iter().any(|item| {
                item.all_of.iter().all(has) && (item.any_of.is_empty() || item.any_of.iter().any(has))
            })
        };
        (span.first..=span.last.min(self.last())).filter(matches).collect()
    }
}

/// All matches in a span, oldest first, from pages of at most `limit` matches and `budget`.
pub(crate) fn search_in_pages(
    view: &View,
    items: &[Item],
    mut span: Span,
    direction: Direction,
    limit: usize,
    budget: usize,
) -> Result<Vec<u64>, Error> {
    let mut found = Vec::new();
    loop {
        let page = view.search(items, span, direction, limit, &mut { budget })?;
        assert!(page.indexes.len() <= limit);
        found.extend(page.indexes);
        let before = span;
        match (page.resume_at, direction) {
            (Some(next), Direction::Forward) => span.first = next,
            (Some(next), Direction::Backward) => span.last = next,
            (None, Direction::Forward) => return Ok(found),
            (None, Direction::Backward) => return Ok(found.into_iter().rev().collect()),
        }
        assert!(span != before && span.intersect(before) == Some(span), "no progress from {before:?}");
    }
}
