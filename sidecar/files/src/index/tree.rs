//! The state that the feeder, the views and the compactor share.

use crate::index::part::{Memtable, Part, Source, Version};
use crate::index::types::{Error, Options};
use crate::search::{Posting, Span};
use parking_lot::Mutex;
use std::sync::Arc;
use synod_log::value::LogEntry;

/// A tag index; clones share it. No method does I/O.
#[derive(Clone, Debug)]
pub struct Index(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    options: Options,
    version: Mutex<Arc<Version>>,
}

/// What the index takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Number of runs.
    pub runs: usize,
    /// Their size in bytes.
    pub disk_bytes: u64,
    /// Number of memtables.
    pub memtables: usize,
    /// Approximate bytes of memtables and filters.
    pub memory_bytes: usize,
}

impl Index {
    /// An empty index. [`crate::index::Compactor::open`] adds what is on the disk.
    pub fn new(options: Options) -> Index {
        Index(Arc::new(Inner { options, version: Mutex::default() }))
    }

    /// The index up to which every retained entry is covered. Damage lowers it.
    pub fn through(&self) -> u64 {
        self.0.version.lock().through
    }

    /// The entries that the index needs next: from the one after [`Index::through`] to the end of the hole, or to
    /// `u64::MAX`. `None` while too many memtables wait for the disk.
    pub fn missing(&self) -> Option<Span> {
        let version = self.version();
        // Memtables after a hole do not count: they would keep it from being filled while the disk is full.
        let covered = version.parts.iter().filter(|part| part.span.last <= version.through);
        (covered.filter_map(Part::frozen_table).count() <= self.0.options.pending_memtables)
            .then(|| Span { first: version.through + 1, last: version.hole_end() })
    }

    /// Adds the entries in `span`, and all their postings in the order of the log. `entries` are the first of the span, and
    /// any further ones have no names.
    ///
    /// Returns false, and changes nothing, unless the span is the beginning of [`Index::missing`]: damage or a trim may have
    /// moved that since the caller asked.
    ///
    /// # Panics
    /// If an entry or a posting lies outside of the span, or the postings of a term are out of order.
    pub fn append(&self, span: Span, entries: &[LogEntry], postings: &[Posting]) -> bool {
        assert!(entries.len() as u64 <= span.len(), "an entry outside of {span:?}");
        assert!(postings.iter().all(|posting| span.contains(posting.index)), "a posting outside of {span:?}");
        let options = self.0.options;
        self.update(|version| {
            if span.first != version.through + 1 || !(span.first..=version.hole_end()).contains(&span.last) {
                return false;
            }
            let is_active = |part: &Part| matches!(part.source, Source::Memory { is_frozen: false, .. });
            let (first, table) = match version.parts.extract_if(.., |part| is_active(part)).next() {
                Some(Part { span, source: Source::Memory { table, .. } }) => (span.first, table),
                _ => (span.first, Arc::<Memtable>::default()),
            };
            let mut builder = table.write();
            for (index, logged) in (span.first..).zip(entries) {
                builder.add_entry(synod_log::Index(index), logged);
            }
            for posting in postings {
                builder.postings.add(*posting);
            }
            let span = Span { first, last: span.last };
            let is_frozen = builder.postings.len() >= options.memtable_postings
                || builder.bytes() >= options.memtable_bytes
                || span.len() >= options.memtable_entries;
            drop(builder);
            version.parts.push(Part { span, source: Source::Memory { table, is_frozen } });
            true
        })
    }

    /// Forgets the entries up to `floor`: they were trimmed, or have no terms. The compactor deletes their files.
    pub fn trim(&self, floor: u64) {
        if floor > self.version().floor {
            self.update(|version| version.floor = version.floor.max(floor));
        }
    }

    /// Lets the compactor write the newest memtable although it is not full.
    pub fn freeze(&self) {
        self.update(|version| {
            for part in &mut version.parts {
                if let Source::Memory { is_frozen, .. } = &mut part.source {
                    *is_frozen = true;
                }
            }
        });
    }

    /// Whether a memtable waits for the compactor.
    pub fn needs_flush(&self) -> bool {
        self.0.version.lock().parts.iter().any(|part| part.frozen_table().is_some())
    }

    /// Drops every part that overlaps `span`, because it disagrees with the log.
    pub fn discard(&self, span: Span) {
        self.update(|version| version.parts.retain(|part| part.span.intersect(span).is_none()));
    }

    /// What the index takes now.
    pub fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        for part in &self.version().parts {
            match &part.source {
                Source::Memory { table, .. } => {
                    usage.memtables += 1;
                    usage.memory_bytes += table.read().bytes();
                }
                Source::Disk { run, filters } => {
                    usage.runs += 1;
                    usage.disk_bytes += run.bytes;
                    usage.memory_bytes += filters.as_ref().map_or(0, |filters| filters.bytes);
                }
            }
        }
        usage
    }

    pub(crate) fn options(&self) -> &Options {
        &self.0.options
    }

    pub(crate) fn version(&self) -> Arc<Version> {
        self.0.version.lock().clone()
    }

    /// Changes the current version; views keep theirs.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Version) -> T) -> T {
        let mut current = self.0.version.lock();
        let version = Arc::make_mut(&mut current);
        let result = change(version);
        version.normalize(self.0.options.filter_bytes);
        result
    }

    /// Turns a damaged run into a hole, and returns the error.
    pub(crate) fn record_error(&self, error: Error) -> Error {
        if let Error::Damaged { file, .. } = &error {
            self.update(|version| {
                version.parts.retain(|part| part.run().is_none_or(|run| run.file.path != *file))
            });
        }
        error
    }
}
