//! What a simulated process holds for the real resolver, and the tag index that it searches: a scan of the log.

use crate::streams::requests::matches;
use crate::terms::HASHER;
use std::collections::BTreeMap;
use std::convert::Infallible;
use synod_log::history::Manifest;
use synod_log::query::{TermHasher, TermQuery};
use synod_log::resolver::{FirstMatch, Lookahead, QueueProgress, Resolver, Search, Source};
use synod_log::value::Entry;
use synod_log::{Index, RequestId, Time};

/// What each entry takes from the budget of a condition's first search, so that some searches need a second one.
const FIRST_SEARCH_COST: usize = 64;

/// Every entry that any member has applied, with its time.
pub(crate) type Log = BTreeMap<Index, (Entry, Option<Time>)>;

/// The resolver of one process, and the searches in flight.
#[derive(Debug, Default)]
pub(crate) struct ResolverState {
    pub(crate) appends: Resolver,
    /// By the id of their queue.
    pub(crate) lookaheads: BTreeMap<u64, Lookahead>,
    /// The claims that have read their queue, and wait for the next batch to end.
    pub(crate) claims: Vec<PendingClaim>,
    pub(crate) batch: Option<Batch>,
}

/// A claim that is not proposed yet.
#[derive(Debug)]
pub(crate) struct PendingClaim {
    pub(crate) request: RequestId,
    pub(crate) queue: u64,
    pub(crate) max: u32,
    pub(crate) gap: u64,
    /// `None` if the member knows no such queue.
    pub(crate) progress: Option<QueueProgress>,
}

/// Searches in flight. They see the log as it was when they began.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) searches: Vec<Search>,
    pub(crate) through: Index,
}

/// The entries after `after` up to `through`.
pub(crate) fn entries(log: &Log, after: Index, through: Index) -> impl Iterator<Item = (Index, &Entry)> {
    let later = log.range(after.next()..).map(|(index, (entry, _))| (*index, entry));
    later.take_while(move |(index, _)| *index <= through)
}

/// The entries of a member that has no history files, for one search.
pub(crate) struct Scan<'a> {
    pub(crate) log: &'a Log,
    pub(crate) manifest: &'a Manifest,
    pub(crate) through: Index,
    pub(crate) is_expensive: bool,
}

impl Source for Scan<'_> {
    type Error = Infallible;

    fn hasher(&self) -> TermHasher {
        HASHER
    }

    fn through(&self) -> Index {
        self.through
    }

    fn change_count(&self) -> u64 {
        self.manifest.change_count
    }

    fn entry(&self, index: Index) -> Result<Option<Entry>, Infallible> {
        Ok(self
            .log
            .get(&index)
            .filter(|_| index > self.manifest.sealed_through)
            .map(|(entry, _)| entry.clone()))
    }

    fn view(&self, _: Index, entry: Entry) -> Option<Entry> {
        Some(entry)
    }

    fn first_match(
        &self,
        query: &TermQuery,
        after: Index,
        budget: &mut usize,
    ) -> Result<FirstMatch, Infallible> {
        let key = query.items.first().and_then(|item| item.tags.first());
        for (index, entry) in entries(self.log, self.manifest.sealed_through.max(after), self.through) {
            let has_key =
                entry.key_record().is_some_and(|record| key == Some(&self.hasher().key(record.key)));
            if has_key || matches(query, entry) {
                return Ok(FirstMatch::Found(index));
            }
            if !self.is_expensive && entry.tags().next().is_some() {
                let Some(rest) = budget.checked_sub(FIRST_SEARCH_COST) else {
                    return Ok(FirstMatch::Exhausted);
                };
                *budget = rest;
            }
        }
        Ok(FirstMatch::Clear)
    }
}
