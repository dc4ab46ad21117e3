//! The parts of the index, and the list of them at one moment.

use crate::history::builder::TableBuilder;
use crate::history::postings::Filters;
use crate::index::run::Run;
use crate::index::types::Error;
use crate::search::{Direction, Item, PostingSource, Span, TermCursor};
use parking_lot::RwLock;
use std::sync::Arc;

/// The newest entries. It only grows, and each view ignores what lies beyond its own end.
pub(crate) type Memtable = RwLock<TableBuilder>;

/// Where a part's tables are.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    Memory {
        table: Arc<Memtable>,
        /// Whether it takes no more postings and waits to be written.
        is_frozen: bool,
    },
    Disk {
        run: Arc<Run>,
        /// `None` if they do not fit into memory.
        filters: Option<Arc<Filters>>,
    },
}

/// The tables of the entries in a span.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) span: Span,
    pub(crate) source: Source,
}

impl Part {
    pub(crate) fn of_run(run: Run, filters: Option<Filters>) -> Part {
        Part {
            span: run.file.span,
            source: Source::Disk { run: Arc::new(run), filters: filters.map(Arc::new) },
        }
    }

    pub(crate) fn run(&self) -> Option<&Arc<Run>> {
        match &self.source {
            Source::Disk { run, .. } => Some(run),
            Source::Memory { .. } => None,
        }
    }

    pub(crate) fn frozen_table(&self) -> Option<&Arc<Memtable>> {
        match &self.source {
            Source::Memory { table, is_frozen: true } => Some(table),
            _ => None,
        }
    }

    /// Whether both have the same memtable or run.
    pub(crate) fn is_same(&self, other: &Part) -> bool {
        match (&self.source, &other.source) {
            (Source::Memory { table: a, .. }, Source::Memory { table: b, .. }) => Arc::ptr_eq(a, b),
            (Source::Disk { run: a, .. }, Source::Disk { run: b, .. }) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }

    /// False only if no entry in `span` matches the item. Reads no file.
    pub(crate) fn may_match(&self, item: &Item, span: Span) -> bool {
        let may_contain = |term: &u64| self.may_contain(*term, span);
        item.all_of.iter().all(may_contain) && (item.any_of.is_empty() || item.any_of.iter().any(may_contain))
    }

    /// False only if no entry in `span` has the term. Reads no file.
    pub(crate) fn may_contain(&self, term: u64, span: Span) -> bool {
        match &self.source {
            Source::Memory { table, .. } => nearest(table, term, span, Direction::Forward).is_some(),
            Source::Disk { filters, .. } => filters.as_ref().is_none_or(|filters| filters.may_contain(term)),
        }
    }
}

/// The term's first or last index in a span that is not empty.
fn nearest(table: &Memtable, term: u64, span: Span, direction: Direction) -> Option<u64> {
    let table = table.read();
    let indexes = table.postings.of_term(term);
    let found = match direction {
        Direction::Forward => indexes.get(indexes.partition_point(|index| *index < span.first)),
        Direction::Backward => indexes[..indexes.partition_point(|index| *index <= span.last)].last(),
    };
    found.copied().filter(|index| span.contains(*index))
}

impl PostingSource for &Memtable {
    type Error = Error;

    fn seek(&mut self, cursor: &mut TermCursor, rest: Span) -> Result<Option<u64>, Error> {
        Ok(nearest(self, cursor.term, rest, cursor.direction))
    }
}

/// The index at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Version {
    /// In the order of the log, without overlaps, possibly with holes.
    pub(crate) parts: Vec<Part>,
    /// Entries up to this index were trimmed, or have no terms.
    pub(crate) floor: u64,
    /// The end of the parts that follow the floor without a hole.
    pub(crate) through: u64,
}

impl Version {
    pub(crate) fn contains(&self, part: &Part) -> bool {
        self.parts.iter().any(|own| own.is_same(part))
    }

    /// The end of the hole after `through`; `u64::MAX` if no part follows.
    pub(crate) fn hole_end(&self) -> u64 {
        let following = self.parts.iter().find(|part| part.span.first > self.through);
        following.map_or(u64::MAX, |part| part.span.first - 1)
    }

    /// Restores the order, `through` and the bound on filters after `parts` or `floor` changed. Only a memtable that ends
    /// at `through` may stay unfrozen.
    pub(crate) fn normalize(&mut self, mut filter_bytes: usize) {
        self.parts.retain(|part| part.span.last > self.floor);
        self.parts.sort_by_key(|part| part.span.first);
        self.through = self.floor;
        for part in &self.parts {
            if part.span.first <= self.through + 1 {
                self.through = part.span.last;
            }
        }
        for part in self.parts.iter_mut().rev() {
            match &mut part.source {
                Source::Memory { is_frozen, .. } => *is_frozen |= part.span.last != self.through,
                Source::Disk { filters, .. } => {
                    filters.take_if(|filters| filters.bytes > filter_bytes);
                    filter_bytes -= filters.as_ref().map_or(0, |filters| filters.bytes);
                }
            }
        }
    }
}
