//! Lists the unfinished jobs of a queue: its tracked jobs, and the entries that its scans have yet to reach.

use super::error_text;
use super::jobs::{JobReader, look_up};
use super::status::QueueState;
use super::unknown_queue;
use crate::failure::{self, Result};
use crate::service::read::consistency;
use crate::service::{RequestContext, Service};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::history::Range;
use synod_log::query::wildcard_category;
use synod_log::queues::{JobStatus, Match, Postings, Queue, all_timers};
use synod_log::timers::due;
use synod_log::{Index, SystemState, Time, limits, queues};
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::Searcher;
use synod_net::runtime::clock;
use synod_proto::v1::{JobInfo, JobState, ListJobsRequest, ListJobsResponse};

/// Number of jobs in a page unless the request says otherwise.
const DEFAULT_LIMIT: usize = 100;
/// Number of searches without a job after which a page is returned empty.
const MAX_SEARCHES: usize = 16;

/// The present on both clocks, by which a job's log times are shown as times of day.
#[derive(Clone, Copy)]
struct Present {
    log_time: Duration,
    wall_time: Time,
}

impl Present {
    /// The log time of the applied state would not do: it stands still on an idle log, while the wall clock runs on.
    async fn read(handle: &Handle) -> Result<Present> {
        let log_time = handle.status().await?.status.present_log_time;
        Ok(Present { log_time, wall_time: clock::wall_time() })
    }

    fn timestamp_of(self, log_time: Duration) -> prost_types::Timestamp {
        synod_proto::timestamp(
            (self.wall_time.0 + due::micros(log_time)).saturating_sub(due::micros(self.log_time)),
        )
    }
}

/// Which jobs are listed.
#[derive(Clone, Copy)]
pub(super) struct JobSelection {
    pub(super) range: Range,
    pub(super) state: JobState,
    pub(super) limit: usize,
}

impl JobSelection {
    fn accepts(self, state: JobState) -> bool {
        self.state == JobState::Unspecified || self.state == state
    }

    /// The first selected jobs among the tracked ones and the `found` entries, each with its size and without its entry. If `only` is
    /// given, they are among these ascending indexes.
    fn describe(
        self,
        queue: &Queue,
        system: &SystemState,
        present: Present,
        found: &[Match],
        only: Option<&[Index]>,
    ) -> BTreeMap<Index, (u32, JobInfo)> {
        let mut jobs = BTreeMap::new();
        let is_wanted = |index: &Index| only.is_none_or(|only| only.binary_search(index).is_ok());
        for tracked in [queue.jobs.records(), &queue.dead_letters] {
            let tracked = tracked
                .range(self.range.after.next()..)
                .take_while(|(index, _)| **index <= self.range.through);
            let tracked = tracked
                .filter(|(index, _)| is_wanted(index))
                .map(|(index, job)| (*index, job, job_state(queue.record_status(*index, job))));
            let selected = tracked
                .filter(|(_, job, state)| !job.is_cancelled && self.accepts(*state))
                .take(self.limit + 1);
            for (index, job, state) in selected {
                let next = job.due().or_else(|| queue.expiry_of(index));
                jobs.insert(index, (job.bytes, tracked_job_info(job, state, next, present)));
            }
        }
        let pending = found.iter().filter(|job| queue.is_pending(job) && queue.record(job.index).is_none());
        for job in pending.chain(queue.expedited.values().map(|timer| &timer.job)) {
            let state = job_state(queue.pending_status(job, system.due_end()));
            if self.range.contains(job.index) && is_wanted(&job.index) && self.accepts(state) {
                jobs.insert(job.index, (job.bytes, JobInfo { state: state.into(), ..JobInfo::default() }));
            }
        }
        jobs
    }
}

fn job_state(status: JobStatus) -> JobState {
    match status {
        JobStatus::Available => JobState::Available,
        JobStatus::Scheduled => JobState::Scheduled,
        JobStatus::Leased => JobState::Leased,
        JobStatus::Retrying => JobState::Retrying,
        JobStatus::Blocked => JobState::Blocked,
        JobStatus::Dead => JobState::Dead,
    }
}

/// `next` is the log time at which its state ends.
fn tracked_job_info(job: &queues::Job, state: JobState, next: Option<Duration>, present: Present) -> JobInfo {
    JobInfo {
        entry: None,
        state: state.into(),
        attempts: job.attempts,
        error: job.error.clone(),
        error_summary: error_text::summary(&job.error).map(str::to_owned),
        worker: job.worker.clone(),
        start_time: (state == JobState::Leased)
            .then_some(job.started)
            .or(job.died)
            .map(|at| present.timestamp_of(at)),
        next_time: next.map(|at| present.timestamp_of(at)),
    }
}

/// The first candidates for untracked jobs, and the index up to which they are all.
async fn find_pending(reader: JobReader<'_>, name: String, range: Range) -> Result<(Vec<Match>, Index)> {
    let bounds = reader.handle.inspect(move |system| {
        system.queues().all().get(&name).map(|queue| (system.oldest_pending(queue), queue.min_cursor().index))
    });
    let (oldest, floor) = bounds.await?.flatten().unwrap_or_default();
    let mut range = Range { after: range.after.max(oldest).min(range.through), ..range };
    let mut terms = reader.candidates().terms(range.after);
    if range.after < floor {
        (terms, range.through) = (all_timers(&terms), range.through.min(floor));
    }
    reader.handle.applied(range.through, reader.deadline).await?;
    let page = reader.search(&terms, range, limits::JOBS_PER_REQUEST).await?;
    Ok((page.jobs.into_iter().map(|(job, _)| job).collect(), page.through.index))
}

/// The first entries of a stream that may be unfinished jobs, and the index up to which they are all.
async fn find_in_stream(
    reader: JobReader<'_>,
    name: String,
    stream: &str,
    range: Range,
) -> Result<(Vec<Index>, Index)> {
    let finished = reader.handle.inspect(move |system| {
        system.queues().all().get(&name).map(|queue| system.oldest_pending(queue).min(queue.trim_limit()))
    });
    let range = Range { after: range.after.max(finished.await?.flatten().unwrap_or_default()), ..range };
    if range.after >= range.through {
        return Ok((Vec::new(), range.through));
    }
    let terms = reader.candidates().terms(range.after).and(reader.queue.hasher.tag(stream));
    reader.handle.applied(range.through, reader.deadline).await?;
    let find = move |postings: &Searcher| postings.find(&terms, range, DEFAULT_LIMIT);
    look_up(reader.handle, range.through, reader.deadline, find).await
}

/// The first selected jobs, possibly none, and the index up to which they are all. The range is not empty, and ends within
/// the log of `state`.
pub(super) async fn job_page(
    context: &RequestContext,
    handle: &Handle,
    state: &QueueState,
    mut selection: JobSelection,
    stream: Option<&str>,
) -> Result<(Vec<JobInfo>, Index)> {
    let (reader, name, id) = (state.reader(handle, context.deadline), state.name.clone(), state.progress.id);
    let mut in_stream = None;
    if let Some(stream) = stream {
        let (indexes, through) = find_in_stream(reader, name.clone(), stream, selection.range).await?;
        (in_stream, selection.range.through) = (Some(indexes), through);
    }
    let (found, mut through) = match selection.state {
        JobState::Leased | JobState::Retrying | JobState::Dead => (Vec::new(), selection.range.through),
        _ if state.is_suspended => (Vec::new(), selection.range.through),
        _ => match &in_stream {
            Some(indexes) => (reader.find(indexes.clone()).await?, selection.range.through),
            None => find_pending(reader, name.clone(), selection.range).await?,
        },
    };
    selection.range.through = through;
    let present = Present::read(handle).await?;
    let described = handle.inspect(move |system| {
        let queue = system.queues().all().get(&name).filter(|queue| queue.id == id)?;
        Some(selection.describe(queue, system, present, &found, in_stream.as_deref()))
    });
    let described = described.await?.flatten().ok_or_else(|| unknown_queue(&state.name))?;
    let (mut indexes, mut bytes) = (Vec::new(), 0);
    for (index, (size, _)) in &described {
        bytes += *size as usize;
        if indexes.len() == selection.limit || bytes > limits::BATCH_BYTES && !indexes.is_empty() {
            through = index.previous();
            break;
        }
        indexes.push(*index);
    }
    // A client that may read everything also sees the tracked jobs of categories that the queue's grant has lost.
    let declared = state.declared_progress();
    let reader = if context.may_read_queue(&declared.filter) {
        JobReader { queue: &declared, ..reader }
    } else {
        reader
    };
    let mut entries = reader.read(context.remote.as_ref(), &indexes).await?;
    let jobs = described.into_iter().filter_map(|(index, (_, job))| {
        // The postings still have an entry that a deletion has taken from the stream.
        let entry = entries
            .remove(&index)
            .filter(|entry| stream.is_none_or(|stream| entry.tags.iter().any(|tag| tag == stream)))?;
        let next_time = if job.state() == JobState::Scheduled { entry.due_time } else { job.next_time };
        Some(JobInfo { entry: Some(entry), next_time, ..job })
    });
    Ok((jobs.collect(), through))
}

impl Service {
    pub(crate) async fn list_jobs(
        &self,
        context: &RequestContext,
        request: ListJobsRequest,
    ) -> Result<ListJobsResponse> {
        let ListJobsRequest { queue: name, state, after, limit, consistency, stream } = request;
        context.check_queue_and_read(&name)?;
        let stream = Some(stream.as_str()).filter(|tag| !tag.is_empty());
        if stream.is_some_and(|tag| tag.len() > limits::TAG_BYTES || wildcard_category(tag).is_some()) {
            return Err(failure::invalid("`stream` is one tag of at most 255 bytes, and no pattern"));
        }
        if let Some((remote, tag)) = context.remote.as_ref().zip(stream) {
            remote.check_readable("queue", tag)?;
        }
        let state =
            JobState::try_from(state).map_err(|_| failure::invalid("`state` is no state of a job"))?;
        let limit = if limit == 0 { DEFAULT_LIMIT } else { limits::JOBS_PER_REQUEST.min(limit as usize) };
        let _permit = self.read_permit(context)?;
        let (handle, _) =
            consistency::read_point_for_jobs(&self.shared, consistency, context.deadline).await?;
        failure::ensure_not_moved(&self.shared)?;
        let queue =
            QueueState::read(&self.shared, &handle, &name).await?.ok_or_else(|| unknown_queue(&name))?;
        context.check_job_filter(&queue.progress.filter)?;
        let (mut jobs, mut range) =
            (Vec::new(), Range { after: Index(after), through: queue.progress.end.index });
        for _ in 0..MAX_SEARCHES {
            if !jobs.is_empty() || range.after >= range.through {
                break;
            }
            (jobs, range.after) =
                Box::pin(job_page(context, &handle, &queue, JobSelection { range, state, limit }, stream))
                    .await?;
        }
        Ok(ListJobsResponse { jobs, next: if range.after < range.through { range.after.0 } else { 0 } })
    }
}
