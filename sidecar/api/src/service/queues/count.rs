//! Counts the jobs that a queue's scan has not reached, from the postings.

mod pages;

use super::jobs::{JobReader, PAGE_BYTES, look_up};
use crate::failure::Result;
use lru::LruCache;
use pages::{Backlog, CountedPage, PAGE, Pages, PostingsVersion};
use parking_lot::Mutex;
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::{TermHash, TermQuery};
use synod_log::queues::{Postings, QueueProgress, TimerSearch, all_timers, root_bucket};
use synod_member::replica::log_view::{ReadError, ReadView, Searcher};
use tokio::sync::Semaphore;

/// Jobs are counted up to about this number.
pub(super) const MAX_COUNT: u64 = 1_000_000;
/// The most pages that a count searches beyond the first of each range. If candidates rarely match, it is a lower bound.
const MAX_PAGES: usize = 512;
/// The most backlogs that are remembered. The timers of one queue can be in several hundred.
const MAX_BACKLOGS: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not 0");

/// Counts run one at a time, so that they cannot take the threads that reads need.
static COUNT_PERMIT: Semaphore = Semaphore::const_new(1);
/// What earlier counts have found.
static BACKLOGS: LazyLock<Mutex<LruCache<Backlog, Pages>>> =
    LazyLock::new(|| Mutex::new(LruCache::new(MAX_BACKLOGS)));

/// The sources of one count.
#[derive(Clone, Copy)]
struct Counter<'a> {
    postings: &'a Searcher,
    queue: &'a QueueProgress,
    /// It was read before the postings.
    version: PostingsVersion,
    /// A count stops after the page with which it reaches this number.
    max_count: u64,
}

impl Counter<'_> {
    /// Whether any timer matches the queue. The timers of other queues make each lookup in the timing wheel long, and a count has
    /// hundreds of them. This search is long too, but only once, because its empty pages are remembered.
    fn may_have_own_timers(self) -> Result<bool, ReadError> {
        let (mut timers, range) =
            (Tally::default(), Range { after: Index(0), through: self.queue.timers.last_index });
        timers.add(Counter { max_count: 1, ..self }, Some(root_bucket()), range)?;
        Ok(timers.count > 0 || timers.is_estimate)
    }
}

/// A number of jobs.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) count: u64,
    /// Some of the first, ascending.
    pub(super) sample: Vec<Index>,
    /// Whether the count has stopped early, or may include jobs that are cancelled or deleted.
    pub(super) is_estimate: bool,
    /// The lowest index that is counted, but not in the sample.
    first_unsampled: Option<Index>,
    pages: usize,
}

impl Tally {
    /// Adds the jobs in `range`: the timers of a bucket, or else the ordinary ones.
    fn add(&mut self, counter: Counter<'_>, bucket: Option<TermHash>, range: Range) -> Result<(), ReadError> {
        let Counter { postings, queue, max_count, .. } = counter;
        let versions = &queue.filter.versions;
        for (position, version) in versions.iter().enumerate() {
            let through =
                versions.get(position + 1).map_or(range.through, |next| next.after.min(range.through));
            let range = Range { after: range.after.max(version.after), through };
            let terms =
                bucket.into_iter().fold(version.query.terms(queue.hasher), |terms, bucket| terms.and(bucket));
            let backlog = Backlog { hasher: queue.hasher, terms };
            let mut counted = BACKLOGS.lock().pop(&backlog).unwrap_or_default();
            counted.forget_outdated(counter.version, range.after);
            self.add_pages(range, max_count, &mut counted, |rest| match bucket {
                Some(_) => postings.find(&backlog.terms, rest, PAGE),
                None => ordinary_jobs(postings, queue, &backlog.terms, rest),
            })?;
            BACKLOGS.lock().put(backlog, counted);
        }
        Ok(())
    }

    /// Adds the jobs in `rest`, page by page. `search` returns the first jobs of a range, and the index up to which it has searched.
    fn add_pages(
        &mut self,
        mut rest: Range,
        max_count: u64,
        counted: &mut Pages,
        mut search: impl FnMut(Range) -> Result<(Vec<Index>, Index), ReadError>,
    ) -> Result<(), ReadError> {
        while rest.after < rest.through && self.count < max_count && self.pages < MAX_PAGES {
            // A page is searched again only if the sample needs its jobs.
            let page = match counted.get(rest).filter(|page| page.jobs == 0 || self.sample.len() == PAGE) {
                Some(page) => {
                    self.note_unsampled(page.first_job);
                    page
                }
                None => {
                    let range = counted.uncounted(rest);
                    let (jobs, through) = search(range)?;
                    let page = CountedPage { through, jobs: jobs.len(), first_job: jobs.first().copied() };
                    self.add_to_sample(jobs);
                    self.pages += usize::from(through < range.through);
                    counted.insert(rest.after, page);
                    page
                }
            };
            self.count += page.jobs as u64;
            rest.after = page.through;
        }
        self.is_estimate |= rest.after < rest.through;
        Ok(())
    }

    fn add_to_sample(&mut self, jobs: Vec<Index>) {
        let mut jobs = jobs.into_iter();
        self.sample.extend(jobs.by_ref().take(PAGE - self.sample.len()));
        self.note_unsampled(jobs.next());
    }

    fn note_unsampled(&mut self, job: Option<Index>) {
        self.first_unsampled = job.into_iter().chain(self.first_unsampled).min();
    }

    /// Subtracts the jobs of the sample that are cancelled or deleted.
    async fn correct(&mut self, reader: JobReader<'_>) -> Result<()> {
        let (sampled, view) = (self.sample.len(), ReadView::new(reader.handle));
        self.sample.sort_unstable();
        self.sample = reader.drop_withdrawn(std::mem::take(&mut self.sample), |index| *index).await?;
        let last_change = view.history.deletions.last_tombstone.max(reader.queue.markers.last);
        // A query for every entry also matches system entries, which are no jobs.
        let matches_markers = reader.queue.terms(Index(0)).matches_all();
        let last_change =
            if matches_markers { last_change.max(reader.queue.last_system_entry) } else { last_change };
        let suspects = &self.sample[..self.sample.partition_point(|index| *index <= last_change)];
        let mut first_unread = suspects.first().copied();
        // One attempt at one page: a status must not wait for object storage.
        if let Ok((stored, examined)) = view.read_at(suspects, PAGE_BYTES).await
            && let Ok(visible) = view.hide_deleted(stored)
        {
            let jobs = visible.iter().filter_map(|(index, logged)| reader.queue.job(*index, &logged.entry));
            first_unread = suspects.get(examined).copied();
            self.sample.splice(..examined, jobs.map(|job| job.index));
        }
        let last_deletion = if matches_markers { last_change } else { view.history.deletions.last_tombstone };
        self.is_estimate |= self.first_unsampled.is_some_and(|index| index <= last_change)
            || first_unread.is_some_and(|index| index <= last_deletion);
        self.count -= (sampled - self.sample.len()) as u64;
        Ok(())
    }
}

/// As [`Postings::find`], without timers.
fn ordinary_jobs(
    postings: &Searcher,
    queue: &QueueProgress,
    terms: &TermQuery,
    range: Range,
) -> Result<(Vec<Index>, Index), ReadError> {
    let end = range.through.min(range.after.plus(PAGE as u64));
    let (mut jobs, through) = match terms.matches_all() {
        true => ((range.after.next().0..=end.0).map(Index).collect(), end),
        false => postings.find(terms, range, PAGE)?,
    };
    if queue.timers.last_index <= range.after {
        return Ok((jobs, through));
    }
    let (timers, through) = postings.find(&all_timers(terms), Range { through, ..range }, PAGE)?;
    jobs.retain(|index| *index <= through && timers.binary_search(index).is_err());
    Ok((jobs, through))
}

/// The jobs after a queue's cursor.
#[derive(Debug, Default)]
pub(super) struct Untracked {
    pub(super) due: Tally,
    pub(super) scheduled: Tally,
}

impl Untracked {
    /// Fails if the tag index is stalled: a backlog of 0 would make an autoscaler stop the workers.
    pub(super) async fn count(reader: JobReader<'_>) -> Result<Untracked> {
        let (queue, mut counts) = (reader.queue.clone(), Untracked::default());
        let (after, through) = (queue.scanned.index, queue.end.index);
        let is_whole_log = matches!(&queue.filter.versions[..], [only] if only.query.matches_all())
            && queue.timers.last_index.max(queue.markers.last) <= after;
        if !queue.may_have_timers(queue.scanned.timer) && (after >= through || is_whole_log) {
            counts.due.count = through.0.saturating_sub(after.0);
            // The range may have system entries, deleted entries and gaps.
            let history = ReadView::new(reader.handle).history.clone();
            let last_change = history.deletions.last_tombstone.max(history.manifest.last_changed);
            counts.due.is_estimate = after < through && after < last_change.max(queue.last_system_entry);
            counts.due.sample.extend((after < through).then(|| after.next()));
            return Ok(counts);
        }
        // The semaphore is never closed. The permit outlives a request that is cancelled.
        let permit = Arc::new(COUNT_PERMIT.acquire().await.ok());
        let recoveries = reader.handle.summary().recoveries;
        let change_count = ReadView::new(reader.handle).history.manifest.change_count;
        let version = PostingsVersion { recoveries, change_count };
        let search = move |postings: &Searcher| {
            let _permit = permit;
            Untracked::search(Counter { postings, queue: &queue, version, max_count: MAX_COUNT })
        };
        counts = look_up(reader.handle, through, reader.deadline, search).await?;
        counts.due.correct(reader).await?;
        counts.scheduled.correct(reader).await?;
        Ok(counts)
    }

    fn search(counter: Counter<'_>) -> Result<Untracked, ReadError> {
        let Counter { postings, queue, .. } = counter;
        let mut counts = Untracked::default();
        if queue.may_have_timers(queue.scanned.timer) && counter.may_have_own_timers()? {
            let query = queue.terms(Index(0));
            let scheduled =
                TimerSearch { query, ..TimerSearch::all(queue.end.timer, queue.timers.last_index) };
            let due =
                TimerSearch { after: queue.scanned.timer, through: queue.end.timer, ..scheduled.clone() };
            for (search, tally) in [(due, &mut counts.due), (scheduled, &mut counts.scheduled)] {
                for (bucket, range) in search.buckets(postings)? {
                    tally.add(counter, Some(bucket), range)?;
                }
            }
        }
        counts.due.add(counter, None, Range { after: queue.scanned.index, through: queue.end.index })?;
        Ok(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds the jobs among these entries to a tally, and returns the ranges that were searched. Like a real search, each ends
    /// after a page of jobs, or after a number of candidates.
    fn add(tally: &mut Tally, counted: &mut Pages, range: Range, is_job: impl Fn(u64) -> bool) -> Vec<Range> {
        let mut searched = Vec::new();
        let search = |range: Range| {
            let end = range.through.min(range.after.plus(50_000));
            let matches = (range.after.next().0..=end.0).filter(|index| is_job(*index));
            let jobs = Vec::from_iter(matches.take(PAGE).map(Index));
            let through = if jobs.len() == PAGE { jobs[PAGE - 1] } else { end };
            searched.push(Range { through, ..range });
            Ok((jobs, through))
        };
        counted.forget_outdated(PostingsVersion::default(), range.after);
        tally.add_pages(range, MAX_COUNT, counted, search).unwrap();
        searched
    }

    fn range(after: u64, through: u64) -> Range {
        Range { after: Index(after), through: Index(through) }
    }

    /// Counts a queue that has every third entry of the range as a job. Also returns the number of searches.
    fn count(counted: &mut Pages, after: u64, through: u64) -> (Tally, usize) {
        let mut tally = Tally::default();
        let searches = add(&mut tally, counted, range(after, through), |index| index % 3 == 0).len();
        (tally, searches)
    }

    /// Counts timers, of which entry N is in the bucket N modulo the number of buckets. Also returns the ranges that were
    /// searched when the sample was complete.
    fn count_buckets(buckets: &mut [Pages], through: u64) -> (Tally, Vec<Range>) {
        let (mut tally, mut searched, length) = (Tally::default(), Vec::new(), buckets.len() as u64);
        for (bucket, counted) in (0..).zip(buckets) {
            let has_sample = tally.sample.len() == PAGE;
            let ranges = add(&mut tally, counted, range(0, through), |index| index % length == bucket);
            searched.extend(ranges.into_iter().filter(|_| has_sample));
        }
        (tally, searched)
    }

    #[test]
    fn repeated_count_searches_only_the_new_entries_of_small_buckets() {
        let mut buckets: [Pages; 20] = Default::default();
        count_buckets(&mut buckets, 60_000);
        for through in [60_100, 60_200, 60_300] {
            let (tally, searched) = count_buckets(&mut buckets, through);
            let (fresh, _) = count_buckets(&mut <[Pages; 20]>::default(), through);
            assert_eq!(tally.count, through);
            assert_eq!((tally.sample, tally.first_unsampled), (fresh.sample, fresh.first_unsampled));
            assert_eq!(searched, [range(through - 100, through); 18]);
        }
        assert!(
            buckets.iter().all(|counted| counted.get(range(0, 60_300)).unwrap().through == Index(60_300))
        );
    }

    #[test]
    fn range_without_jobs_is_searched_once_for_each_version_of_the_postings() {
        let mut counted = Pages::default();
        let search = |counted: &mut Pages, through| {
            add(&mut Tally::default(), counted, range(0, through), |index| index == 900_050)
        };
        assert_eq!(search(&mut counted, 900_000).len(), 18);
        assert_eq!(search(&mut counted, 900_100), [range(900_000, 900_100)]);
        assert_eq!(search(&mut counted, 900_100), [range(900_000, 900_100)]);
        counted.forget_outdated(PostingsVersion { recoveries: 0, change_count: 1 }, Index(0));
        assert_eq!(counted.get(range(0, 900_100)), None);
    }

    #[test]
    fn repeated_count_searches_only_the_ends_of_a_backlog() {
        let mut counted = Pages::default();
        assert!(count(&mut counted, 0, 900_000).1 > 70);
        // Workers advance and producers append. One member's read point may be behind that of the previous count.
        for (after, through) in
            [(0, 900_000), (5, 900_001), (20_000, 905_000), (300_001, 700_000), (300_001, 910_000)]
        {
            let (tally, searches) = count(&mut counted, after, through);
            let (fresh, _) = count(&mut Pages::default(), after, through);
            assert_eq!(tally.count, through / 3 - after / 3);
            assert_eq!((tally.sample, tally.first_unsampled), (fresh.sample, fresh.first_unsampled));
            assert!(searches <= 5 && !tally.is_estimate, "{searches} searches after {after}");
        }
    }
}
