//! Remembers how many jobs each page of a backlog has.
//!
//! An autoscaler asks for a queue's status every few seconds, and nearly all of a long backlog is the same each time. The postings
//! of applied entries change only when a history file is rewritten. So a count searches the first page, at which the workers are, and
//! the new entries at the end, and takes the pages between them from the previous count.

use std::collections::BTreeMap;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::{TermHasher, TermQuery};

/// The most backlogs that are remembered. Only one that is longer than two pages takes a place.
const MAX_BACKLOGS: usize = 64;

/// Identifies the postings that were counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Backlog {
    /// Each log has another.
    pub(super) hasher: TermHasher,
    pub(super) terms: TermQuery,
    /// A recovery from a lost quorum may put other entries at the same indexes.
    pub(super) recoveries: u32,
    /// That of the manifest, which each rewrite raises.
    pub(super) change_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CountedPage {
    pub(super) through: Index,
    pub(super) jobs: u64,
}

/// The counted pages of one backlog, by the index after which each begins.
#[derive(Debug, Default)]
pub(super) struct Pages(BTreeMap<Index, CountedPage>);

impl Pages {
    /// The page with which `range` begins, if it lies within that range.
    pub(super) fn get(&self, range: Range) -> Option<CountedPage> {
        self.0.get(&range.after).copied().filter(|page| page.through <= range.through)
    }

    /// The part of `range` before the next counted page. A search that ends there lets the count continue with that page.
    pub(super) fn uncounted(&self, range: Range) -> Range {
        let next = self.0.range(range.after.next()..).next().map(|(after, _)| *after);
        Range { through: next.map_or(range.through, |next| next.min(range.through)), ..range }
    }

    pub(super) fn insert(&mut self, after: Index, page: CountedPage) {
        self.0.insert(after, page);
    }

    /// Forgets the pages that a queue's scan has reached.
    pub(super) fn forget_before(&mut self, scanned: Index) {
        self.0 = self.0.split_off(&scanned);
    }
}

/// The pages of the backlogs that were counted last, the most recent one at the end.
#[derive(Debug)]
pub(super) struct Backlogs(Vec<(Backlog, Pages)>);

impl Backlogs {
    pub(super) const fn new() -> Backlogs {
        Backlogs(Vec::new())
    }

    pub(super) fn take(&mut self, backlog: &Backlog) -> Pages {
        let position = self.0.iter().position(|(known, _)| known == backlog);
        position.map(|position| self.0.remove(position).1).unwrap_or_default()
    }

    pub(super) fn put(&mut self, backlog: Backlog, pages: Pages) {
        if pages.0.is_empty() {
            return;
        }
        if self.0.len() == MAX_BACKLOGS {
            self.0.remove(0);
        }
        self.0.push((backlog, pages));
    }
}
