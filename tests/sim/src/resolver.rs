//! What a simulated process holds for the real resolver, and the tag index that it searches: a scan of the log.

use crate::streams::requests::matches;
use std::collections::BTreeMap;
use std::convert::Infallible;
use synod_log::query::{TermHash, TermQuery};
use synod_log::resolver::{Finding, FirstMatch, Lookahead, QueueProgress, Resolver, Search, SearchResult};
use synod_log::value::{Entry, IndexCheck};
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

/// Runs a search at a member that has the entries after `trimmed` up to `through`.
pub(crate) fn run_search(search: &Search, log: &Log, trimmed: Index, through: Index) -> SearchResult {
    let first_match = |query: &TermQuery, after, budget: &mut usize| {
        let key = query.items.first().and_then(|item| item.tags.first());
        for (index, entry) in entries(log, trimmed.max(after), through) {
            let has_key = entry.key_record().is_some_and(|record| key == Some(&TermHash::key(record.key)));
            if has_key || matches(query, entry) {
                return Ok::<_, Infallible>(FirstMatch::Found(index));
            }
            if !search.is_expensive && entry.tags().next().is_some() {
                let Some(rest) = budget.checked_sub(FIRST_SEARCH_COST) else {
                    return Ok(FirstMatch::Exhausted);
                };
                *budget = rest;
            }
        }
        Ok(FirstMatch::Clear)
    };
    let Ok(finding) = search.run(trimmed, through, first_match);
    match finding {
        Finding::Key(index) => SearchResult::KeyFound { index, entry: log[&index].0.clone() },
        Finding::Conflict(conflict) => SearchResult::Checked(IndexCheck { trimmed, through, conflict }),
        Finding::Exhausted => SearchResult::Exhausted,
    }
}
