//! Remembers how many jobs each page of a backlog has.
//!
//! An autoscaler asks for a queue's status every few seconds, and nearly all of a long backlog is the same each time. The postings
//! of applied entries change only when a history file is rewritten. So a count searches the first page, at which the workers are, and
//! the new entries at the end, and takes the pages between them from the previous count. Each bucket of timers is a backlog of its own.

use std::collections::BTreeMap;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::{TermHasher, TermQuery};

/// Matches that a count keeps in memory. So many are also checked for cancellation and deletion.
pub(super) const PAGE: usize = 4_096;

/// Identifies the postings that were counted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backlog {
    /// Each log has another.
    pub(super) hasher: TermHasher,
    pub(super) terms: TermQuery,
}

/// Changes whenever the postings of applied entries may have changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PostingsVersion {
    /// A recovery from a lost quorum may put other entries at the same indexes.
    pub(super) recoveries: u32,
    /// That of the manifest, which each rewrite raises.
    pub(super) change_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CountedPage {
    pub(super) through: Index,
    pub(super) jobs: usize,
    pub(super) first_job: Option<Index>,
}

impl CountedPage {
    /// This page and the next as one, if that is no larger than a page. An empty page is not joined to jobs, because a count
    /// that needs those for its sample would have to search both.
    fn join(self, next: CountedPage) -> Option<CountedPage> {
        let jobs = self.jobs + next.jobs;
        let can_join = jobs <= PAGE && (self.jobs > 0 || next.jobs == 0);
        can_join.then_some(CountedPage { through: next.through, jobs, first_job: self.first_job })
    }
}

/// The counted pages of one backlog.
#[derive(Debug, Default)]
pub(super) struct Pages {
    version: PostingsVersion,
    /// By the index after which each begins.
    pages: BTreeMap<Index, CountedPage>,
}

impl Pages {
    /// The page with which `range` begins, if it lies within that range.
    pub(super) fn get(&self, range: Range) -> Option<CountedPage> {
        self.pages.get(&range.after).copied().filter(|page| page.through <= range.through)
    }

    /// The part of `range` before the next counted page. A search that ends there lets the count continue with that page.
    pub(super) fn uncounted(&self, range: Range) -> Range {
        let next = self.pages.range(range.after.next()..).next().map(|(after, _)| *after);
        Range { through: next.map_or(range.through, |next| next.min(range.through)), ..range }
    }

    /// Adds a page, as part of the previous one if possible. Otherwise each count would leave a small page at the end.
    pub(super) fn insert(&mut self, after: Index, page: CountedPage) {
        if let Some((_, previous)) = self.pages.range_mut(..after).next_back()
            && previous.through == after
            && let Some(joined) = previous.join(page)
        {
            *previous = joined;
            self.pages.remove(&after);
        } else {
            self.pages.insert(after, page);
        }
    }

    /// Forgets the pages that a queue's scan has reached, and all pages of other postings.
    pub(super) fn forget_outdated(&mut self, version: PostingsVersion, scanned: Index) {
        let pages = if version == self.version { self.pages.split_off(&scanned) } else { BTreeMap::new() };
        *self = Pages { version, pages };
    }
}
