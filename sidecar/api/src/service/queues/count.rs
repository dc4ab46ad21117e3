//! Counts the jobs that a queue's scan has not reached, from the postings.

use super::jobs::{JobReader, PAGE_BYTES, look_up};
use std::sync::Arc;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::{TermHash, TermQuery};
use synod_log::queues::{Postings, QueueProgress, TimerSearch, all_timers};
use synod_member::failure::Result;
use synod_member::replica::log_view::{ReadError, ReadView, Searcher};
use tokio::sync::Semaphore;

/// Jobs are counted up to about this number.
pub(super) const MAX_COUNT: u64 = 1_000_000;
/// Matches that a count keeps in memory. So many are also checked for cancellation and deletion.
const PAGE: usize = 4_096;
/// The most pages of a count beyond the first of each range. If candidates rarely match, it is a lower bound.
const MAX_PAGES: usize = 512;

/// Counts run one at a time, so that they cannot take the threads that reads need.
static COUNT_PERMIT: Semaphore = Semaphore::const_new(1);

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
    fn add(
        &mut self,
        postings: &Searcher,
        queue: &QueueProgress,
        bucket: Option<TermHash>,
        range: Range,
    ) -> Result<(), ReadError> {
        let versions = &queue.filter.versions;
        for (position, version) in versions.iter().enumerate() {
            let through =
                versions.get(position + 1).map_or(range.through, |next| next.after.min(range.through));
            let mut rest = Range { after: range.after.max(version.after), through };
            let terms =
                bucket.into_iter().fold(version.query.terms(queue.hasher), |terms, bucket| terms.and(bucket));
            while rest.after < rest.through && self.count < MAX_COUNT && self.pages < MAX_PAGES {
                let (jobs, end) = match bucket {
                    Some(_) => postings.find(&terms, rest, PAGE)?,
                    None => ordinary_jobs(postings, queue, &terms, rest)?,
                };
                self.count += jobs.len() as u64;
                let mut jobs = jobs.into_iter();
                self.sample.extend(jobs.by_ref().take(PAGE - self.sample.len()));
                self.first_unsampled = jobs.next().into_iter().chain(self.first_unsampled).min();
                self.pages += usize::from(end < rest.through);
                rest.after = end;
            }
            self.is_estimate |= rest.after < rest.through;
        }
        Ok(())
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
        let search = move |postings: &Searcher| {
            let _permit = permit;
            Untracked::search(postings, &queue)
        };
        counts = look_up(reader.handle, through, reader.deadline, search).await?;
        counts.due.correct(reader).await?;
        counts.scheduled.correct(reader).await?;
        Ok(counts)
    }

    fn search(postings: &Searcher, queue: &QueueProgress) -> Result<Untracked, ReadError> {
        let mut counts = Untracked::default();
        if queue.may_have_timers(queue.scanned.timer) {
            let query = queue.terms(Index(0));
            let scheduled =
                TimerSearch { query, ..TimerSearch::all(queue.end.timer, queue.timers.last_index) };
            let due =
                TimerSearch { after: queue.scanned.timer, through: queue.end.timer, ..scheduled.clone() };
            for (search, tally) in [(due, &mut counts.due), (scheduled, &mut counts.scheduled)] {
                for (bucket, range) in search.buckets(postings)? {
                    tally.add(postings, queue, Some(bucket), range)?;
                }
            }
        }
        counts.due.add(
            postings,
            queue,
            None,
            Range { after: queue.scanned.index, through: queue.end.index },
        )?;
        Ok(counts)
    }
}
