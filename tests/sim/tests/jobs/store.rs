//! The retained entries with their postings, and a member's searches in them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use synod_log::history::Range;
use synod_log::query::{QueryItem, TermHash, TermHasher, TermQuery};
use synod_log::resolver::{JobPage, JobSearch, Postings, QueueProgress, TimerSearch, skip_timers};
use synod_log::state_machine::queues::{JobPosition, Match};
use synod_log::value::Entry;
use synod_log::{Index, Time};

/// The candidates after which a lookup ends early.
const BUDGET: usize = 6;

#[derive(Default)]
pub(super) struct Store {
    pub(super) entries: BTreeMap<Index, Entry>,
    postings: BTreeSet<(TermHash, Index)>,
}

impl Postings for Store {
    type Error = Infallible;

    fn find(&self, query: &TermQuery, range: Range, limit: usize) -> Result<(Vec<Index>, Index), Infallible> {
        let firsts = query
            .items
            .iter()
            .flat_map(|item| if item.tags.is_empty() { &item.types[..] } else { &item.tags[..1] });
        let postings =
            |term: &TermHash| self.postings.range((*term, range.after.next())..(*term, Index(u64::MAX)));
        let candidates = BTreeSet::from_iter(
            firsts.flat_map(|term| postings(term).take(BUDGET + 1)).map(|(_, index)| *index),
        );
        let mut found = Vec::new();
        for (examined, &index) in candidates.range(..=range.through).enumerate() {
            if examined == BUDGET || found.len() == limit {
                return Ok((found, index.previous()));
            }
            let has = |term: &TermHash| self.postings.contains(&(*term, index));
            let matches = |item: &QueryItem<TermHash>| {
                item.tags.iter().all(has) && (item.types.is_empty() || item.types.iter().any(has))
            };
            found.extend(query.items.iter().any(matches).then_some(index));
        }
        Ok((found, range.through))
    }
}

impl Store {
    pub(super) fn add(&mut self, index: Index, entry: &Entry) {
        self.postings.extend(entry.terms(TermHasher::Unkeyed).map(|term| (term, index)));
        self.entries.insert(index, entry.clone());
    }

    pub(super) fn job(&self, queue: &QueueProgress, index: Index) -> Option<Match> {
        queue
            .job(index, self.entries.get(&index)?)
            .filter(|_| queue.markers.is_withdrawn(self, index) == Ok(false))
    }

    /// `times` are those of the entries, from the first.
    pub(super) fn page(
        &self,
        queue: &QueueProgress,
        search: JobSearch,
        limit: usize,
        times: &[Time],
    ) -> JobPage {
        let (candidates, through) = if let Some(timers) = search.timers(queue) {
            let Ok(page) = timers.page(self, limit);
            (page.timers.iter().map(|timer| timer.index).collect(), page.through)
        } else {
            let (range, terms) = (search.range(), search.terms(queue, search.range()));
            let Ok(after) = skip_timers(self, &terms, range);
            let Ok((found, index)) = self.find(&terms, Range { after, ..range }, limit);
            (found, JobPosition { tick: 0, index })
        };
        let job = |index: Index| Some((self.job(queue, index)?, times[index.0 as usize - 1]));
        JobPage { jobs: Vec::into_iter(candidates).filter_map(job).collect(), through }
    }

    /// Checks that the buckets of a search have each of its timers once.
    pub(super) fn check_buckets(&self, search: &TimerSearch) {
        let Ok(buckets) = search.buckets(self);
        for (&index, entry) in &self.entries {
            let position = JobPosition { tick: entry.due_tick(), index };
            let found = buckets
                .iter()
                .filter(|(term, range)| range.contains(index) && self.postings.contains(&(*term, index)));
            let is_wanted = position.tick > 0 && search.after < position && position <= search.through;
            assert_eq!(found.count(), usize::from(is_wanted), "{position:?} in {search:?}");
        }
    }
}
