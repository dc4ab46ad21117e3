//! Finds and reads the entries of jobs. A scan still takes a job whose deletion awaits its follow-up, but no client gets it.

use super::strays::Strays;
use crate::failure::Result;
use crate::service::read::pages::acquire_permit;
use crate::service::read::selection::{Mode, Selection};
use crate::service::scope::Remote;
use std::collections::{BTreeMap, BTreeSet};
use synod_log::history::Range;
use synod_log::query::{Query, TermQuery};
use synod_log::queues::{
    JobPage, JobPosition, JobSearch, Match, QueueProgress, TimerPage, TimerSearch, skip_timers,
};
use synod_log::reads::has_expired_since;
use synod_log::value::LogEntry;
use synod_log::{Index, Time};
use synod_member::replica::driver::{Handle, PageSize};
use synod_member::replica::log_view::{Page, ReadError, ReadView, Scan, Searcher, with_view};
use synod_proto::v1::Entry;
use tokio::time::Instant;

/// The bytes that are read at once to find the next jobs.
pub(super) const PAGE_BYTES: usize = 1 << 20;

/// Runs lookups in the postings of the entries up to an applied index. A stalled tag index is an error at once.
pub(crate) async fn look_up<T: Send + 'static>(
    handle: &Handle,
    through: Index,
    deadline: Instant,
    lookups: impl FnOnce(&Searcher) -> Result<T, ReadError> + Clone + Send + Sync + 'static,
) -> Result<T> {
    let attempt = |view: ReadView| {
        let lookups = lookups.clone();
        async move {
            match Searcher::new(view, Range { after: Index(0), through }, deadline).await {
                Err(ReadError::Index(behind)) => Ok(Err(behind)),
                searcher => searcher?.run(lookups).await.map(Ok),
            }
        }
    };
    Ok(with_view(handle, deadline, attempt).await??)
}

/// Whether entries are read with the deletions whose follow-up is finished, or with all.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Scan,
    Delivery,
}

/// Reads for a queue in one applied state.
#[derive(Clone, Copy)]
pub(crate) struct JobReader<'a> {
    pub(super) handle: &'a Handle,
    pub(super) queue: &'a QueueProgress,
    /// Searches find these too, but [`JobReader::read`] does not return them.
    pub(super) strays: Option<&'a Strays>,
    pub(super) deadline: Instant,
}

impl<'a> JobReader<'a> {
    /// The queue with a filter that matches all candidates. The index does not know the grant of an entry.
    pub(super) fn candidates(self) -> &'a QueueProgress {
        self.strays.map_or(self.queue, |strays| &strays.declared)
    }

    /// Runs a search of the resolver, for at most `limit` candidates.
    pub(crate) async fn page(self, search: JobSearch, limit: usize) -> Result<JobPage> {
        self.handle.applied(self.queue.end.index, self.deadline).await?;
        if let Some(timers) = search.timers(self.candidates()) {
            return self.timer_page(timers, limit).await;
        }
        let range = search.range();
        let terms = search.terms(self.candidates(), range);
        let timers = Range { through: range.through.min(self.queue.timers.last_index), ..range };
        let long_run = range.after.plus(search.limit() as u64);
        if timers.through > long_run {
            let terms = terms.clone();
            let skip = move |postings: &Searcher| skip_timers(postings, &terms, timers);
            // This only saves reads, which report a lasting failure themselves.
            if let Ok(index) = look_up(self.handle, timers.through, self.deadline, skip).await
                && index >= long_run
            {
                return Ok(JobPage { jobs: Vec::new(), through: JobPosition { jiffy: 0, index } });
            }
        }
        self.search(&terms, range, limit).await
    }

    /// The jobs of both lanes among the first candidates in `range`, which is applied.
    pub(super) async fn search(self, terms: &TermQuery, range: Range, limit: usize) -> Result<JobPage> {
        let scan = Scan::forward(range, PageSize { entries: limit, bytes: PAGE_BYTES });
        let read = |view: ReadView| async move {
            let candidates = scan.candidates(&view, terms, self.deadline).await?;
            let _permit = acquire_permit().await;
            let page = scan.read(&view, candidates).await?.within_match_budget(self.query_terms()).await;
            Ok((
                self.jobs_among(&view.at(self.queue.deletions_through).hide_deleted(page.entries)?),
                page.through,
            ))
        };
        let (jobs, index) = with_view(self.handle, self.deadline, read).await?;
        Ok(JobPage {
            jobs: self.drop_withdrawn(jobs, |(job, _)| job.index).await?,
            through: JobPosition { jiffy: 0, index },
        })
    }

    async fn timer_page(self, search: TimerSearch, limit: usize) -> Result<JobPage> {
        let last = search.range.through;
        let find = move |postings: &Searcher| search.page(postings, limit);
        let TimerPage { timers, through } = look_up(self.handle, last, self.deadline, find).await?;
        let timers = self.drop_withdrawn(timers, |timer| timer.index).await?;
        let indexes: Vec<Index> = timers.iter().map(|timer| timer.index).collect();
        let (mut jobs, mut done, mut bytes) = (Vec::new(), 0, 0);
        while bytes < PAGE_BYTES
            && let Some(run) = indexes[done..].chunk_by(Index::lt).next()
        {
            let (entries, examined) = self.read_some(run, Purpose::Scan).await?;
            bytes += entries.iter().map(|(_, logged)| logged.entry.size()).sum::<usize>();
            jobs.extend(self.jobs_among(&entries));
            done += examined;
        }
        let unread = timers.get(done).map(|next| JobPosition { index: next.index.previous(), ..*next });
        Ok(JobPage { jobs, through: unread.unwrap_or(through) })
    }

    /// The number of terms in the largest of the queue's queries.
    fn query_terms(self) -> usize {
        self.queue.filter.versions.iter().map(|version| version.query.term_count()).max().unwrap_or(0)
    }

    fn jobs_among(self, entries: &[(Index, LogEntry)]) -> Vec<(Match, Time)> {
        let job = |(index, logged): &(Index, LogEntry)| {
            let stray = || self.strays?.job(*index, &logged.entry);
            Some((self.queue.job(*index, &logged.entry).or_else(stray)?, logged.time.unwrap_or_default()))
        };
        entries.iter().filter_map(job).collect()
    }

    /// The jobs that no marker withdraws.
    pub(super) async fn drop_withdrawn<T>(self, jobs: Vec<T>, index: fn(&T) -> Index) -> Result<Vec<T>> {
        let markers = self.queue.markers;
        if jobs.iter().all(|job| index(job) > markers.last) {
            return Ok(jobs);
        }
        let indexes: Vec<Index> = jobs.iter().map(index).collect();
        let check = move |postings: &Searcher| {
            indexes.iter().map(|job| markers.is_withdrawn(postings, *job)).collect()
        };
        let withdrawn: Vec<bool> = look_up(self.handle, markers.last, self.deadline, check).await?;
        Ok(jobs
            .into_iter()
            .zip(withdrawn)
            .filter(|(_, is_withdrawn)| !is_withdrawn)
            .map(|(job, _)| job)
            .collect())
    }

    /// A page of the entries at these ascending indexes, and the number of indexes that it covers.
    async fn read_some(self, indexes: &[Index], purpose: Purpose) -> Result<(Vec<(Index, LogEntry)>, usize)> {
        // The caller matches each page against the queue's query, so other requests get a turn between costly pages.
        let count = indexes.len().min(Page::matchable_entries(self.query_terms()));
        if count < indexes.len() {
            tokio::task::yield_now().await;
        }
        let indexes = &indexes[..count];
        let read = |view: ReadView| async move {
            let _permit = acquire_permit().await;
            let (stored, examined) = view.read_at(indexes, PAGE_BYTES).await?;
            let scanned = view.clone().at(self.queue.deletions_through).hide_deleted(stored)?;
            if purpose == Purpose::Scan || view.history.deletions.last <= self.queue.deletions_through {
                return Ok((scanned, examined));
            }
            let before = BTreeMap::from_iter(scanned.clone());
            let mut entries = view.hide_deleted(scanned)?;
            let QueueProgress { filter, hasher, .. } = self.queue;
            entries.retain(|(index, after)| {
                !filter.is_cancelled_by(*index, &before[index].entry, Some(&after.entry), *hasher)
            });
            Ok((entries, examined))
        };
        Ok(with_view(self.handle, self.deadline, read).await?)
    }

    /// The jobs at these ascending indexes that are not withdrawn. They may be finished.
    pub(super) async fn find(self, mut indexes: Vec<Index>) -> Result<Vec<Match>> {
        let range = Range { after: self.queue.filter.start(), through: self.queue.end.index };
        indexes.retain(|index| range.contains(*index));
        self.handle.applied(range.through, self.deadline).await?;
        let indexes = self.drop_withdrawn(indexes, |index| *index).await?;
        let (mut jobs, mut done) = (Vec::new(), 0);
        while done < indexes.len() {
            let (entries, examined) = self.read_some(&indexes[done..], Purpose::Scan).await?;
            jobs.extend(self.jobs_among(&entries).into_iter().map(|(job, _)| job));
            done += examined;
        }
        Ok(jobs)
    }

    /// Those of these ascending indexes that are still jobs, as this client may see them. The driver has applied them.
    pub(super) async fn read(
        self,
        remote: Option<&Remote>,
        indexes: &[Index],
    ) -> Result<BTreeMap<Index, Entry>> {
        Ok(messages(remote, self.read_entries(indexes).await?))
    }

    /// As [`JobReader::read`], and also those of the jobs that have a stream which has ended since their append.
    pub(super) async fn read_for_worker(
        self,
        remote: Option<&Remote>,
        indexes: &[Index],
    ) -> Result<(BTreeMap<Index, Entry>, BTreeSet<Index>)> {
        let entries = self.read_entries(indexes).await?;
        let deleted = entries.iter().filter(|(_, logged)| logged.entry.has_left_a_stream());
        let mut ended = BTreeSet::from_iter(deleted.map(|(index, _)| *index));
        let messages = messages(remote, entries);
        let floors = self.handle.applied_history().read().history.removals.floors.clone();
        let mut streams = Vec::new();
        for (index, entry) in &messages {
            streams.extend(
                entry
                    .tags
                    .iter()
                    .filter(|tag| floors.last_marker(tag) > *index)
                    .map(|tag| (*index, tag.clone())),
            );
        }
        if !streams.is_empty() {
            let search = |view: ReadView| expired_jobs(view, streams.clone(), self.deadline);
            ended.extend(Box::pin(with_view(self.handle, self.deadline, search)).await?);
        }
        Ok((messages, ended))
    }

    /// The entry at an applied index, whether or not it is a job; `None` if it is gone, or a deletion cancels its job.
    pub(super) async fn read_one(self, index: Index) -> Result<Option<synod_log::value::Entry>> {
        self.handle.applied(index, self.deadline).await?;
        let (mut entries, _) = self.read_some(&[index], Purpose::Delivery).await?;
        Ok(entries.pop().map(|(_, logged)| logged.entry))
    }

    /// Calls `visit` with the entry at each of these ascending indexes, or with `None` if it is gone. Only one page is in memory.
    pub(super) async fn visit(
        self,
        mut indexes: &[Index],
        mut visit: impl FnMut(Index, Option<&synod_log::value::Entry>),
    ) -> Result<()> {
        let Some(last) = indexes.last() else { return Ok(()) };
        self.handle.applied(*last, self.deadline).await?;
        while !indexes.is_empty() {
            let (page, examined) = self.read_some(indexes, Purpose::Scan).await?;
            let page = BTreeMap::from_iter(page);
            for index in &indexes[..examined] {
                visit(*index, page.get(index).map(|logged| &logged.entry));
            }
            indexes = &indexes[examined..];
        }
        Ok(())
    }

    async fn read_entries(self, indexes: &[Index]) -> Result<Vec<(Index, LogEntry)>> {
        let Some(last) = indexes.last() else { return Ok(Vec::new()) };
        self.handle.applied(*last, self.deadline).await?;
        let (mut entries, mut rest) = (Vec::new(), indexes);
        while !rest.is_empty() {
            let (mut page, examined) = self.read_some(rest, Purpose::Delivery).await?;
            page.retain(|(index, logged)| self.queue.job(*index, &logged.entry).is_some());
            entries.extend(page);
            rest = &rest[examined..];
        }
        Ok(entries)
    }
}

fn messages(remote: Option<&Remote>, entries: Vec<(Index, LogEntry)>) -> BTreeMap<Index, Entry> {
    let selection = Selection::new(remote, Query { items: Vec::new() }, Mode::RetainedOnly);
    selection.messages(entries).into_iter().map(|entry| (Index(entry.index), entry)).collect()
}

/// Those of the jobs whose given stream has expired since.
async fn expired_jobs(
    view: ReadView,
    streams: Vec<(Index, String)>,
    deadline: Instant,
) -> Result<Vec<Index>, ReadError> {
    let search = view.search(view.state_index(Index(0))?, deadline, move |source| {
        let mut expired = Vec::new();
        for (index, tag) in streams {
            if has_expired_since(source, &tag, index)? {
                expired.push(index);
            }
        }
        Ok(expired)
    });
    search.await
}
