//! What a member reports of a queue.

use super::config;
use super::jobs::JobReader;
use crate::api::failure::{self, Result};
use crate::replica::driver::Handle;
use crate::replica::log_view::{ReadError, ReadView, Searcher, with_view};
use crate::replica::shared::Shared;
use crate::runtime::blocking::run_blocking;
use synod_log::history::Range;
use synod_log::resolver::QueueProgress;
use synod_log::state_machine::SystemState;
use synod_log::state_machine::queues::{Queue, QueueConfig};
use synod_log::{ApplyError, Index};
use synod_proto::v1;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Jobs that a queue does not track yet are counted up to this number.
const MAX_COUNT: usize = 1_000_000;

/// Counts run one at a time, so that they cannot take the threads that reads need.
static COUNT_PERMIT: Semaphore = Semaphore::const_new(1);

/// A queue in the applied state, without its tables.
#[derive(Clone, Debug)]
pub(super) struct QueueState {
    pub(super) name: String,
    pub(super) config: QueueConfig,
    pub(super) progress: QueueProgress,
    /// The first index of the log, if the queue needs earlier entries.
    pub(super) compacted: Option<Index>,
    tracked: usize,
    leased: usize,
    delayed: usize,
    dead_letters: usize,
    acknowledged: u64,
    oldest: Option<Index>,
    /// The oldest job and the size of a group that has more than half of a full table in which no job is available.
    blocking_group: Option<(Index, usize)>,
}

impl QueueState {
    pub(super) fn new(name: &str, queue: &Queue, system: &SystemState) -> QueueState {
        let (jobs, progress) = (&queue.jobs, QueueProgress::new(queue, system.last_index));
        let tracked = jobs.rows().len();
        // A group of more than half of the jobs leaves fewer than half of them to be leased or delayed.
        let may_be_blocked = progress.free_rows == 0
            && progress.available == 0
            && 2 * (jobs.leased() + jobs.delayed()) <= tracked;
        QueueState {
            name: name.to_owned(),
            config: queue.config.clone(),
            progress,
            compacted: match queue.check_retained(system.history.manifest.start()) {
                Err(ApplyError::Compacted { first }) => Some(first),
                _ => None,
            },
            tracked,
            leased: jobs.leased(),
            delayed: jobs.delayed(),
            dead_letters: queue.dead_letters.len(),
            acknowledged: queue.acknowledged,
            oldest: jobs.rows().keys().next().copied(),
            blocking_group: may_be_blocked
                .then(|| jobs.largest_group())
                .flatten()
                .filter(|(_, n)| 2 * n > tracked),
        }
    }

    /// Why no job can be claimed, if the queue has exceeded its grant's retention hold.
    pub(super) fn compacted_failure(&self) -> Option<v1::Failure> {
        let first = self.compacted?;
        let message = format!(
            "the queue has exceeded its grant's retention hold, and its jobs before index {first} were \
             removed: delete it and create it again"
        );
        Some(v1::Failure { message, ..failure::compacted(first, None) })
    }

    pub(super) async fn read(handle: &Handle, name: &str) -> Result<Option<QueueState>> {
        let name = name.to_owned();
        let read =
            move |system: &SystemState| Some(QueueState::new(&name, system.queues.all().get(&name)?, system));
        Ok(handle.inspect(read).await?.flatten())
    }

    pub(super) async fn read_all(handle: &Handle) -> Result<Vec<QueueState>> {
        let read = |system: &SystemState| {
            system.queues.all().iter().map(|(name, queue)| QueueState::new(name, queue, system)).collect()
        };
        Ok(handle.inspect(read).await?.unwrap_or_default())
    }

    pub(super) async fn describe(&self, shared: &Shared, deadline: Instant) -> Result<v1::Queue> {
        let handle = shared.handle();
        handle.applied(self.progress.last_index, deadline).await?;
        let (untracked, first_untracked) = self.count_untracked(&handle, deadline).await?;
        let oldest = self.oldest.or(first_untracked);
        let time = self.time_of(&handle, oldest, deadline).await;
        let count = |count| u32::try_from(count).unwrap_or(u32::MAX);
        Ok(v1::Queue {
            name: self.name.clone(),
            config: Some(config::to_proto(self.config.clone())),
            backlog: self.tracked as u64 + untracked,
            leased: count(self.leased),
            delayed: count(self.delayed),
            dead_letters: count(self.dead_letters),
            acknowledged: self.acknowledged,
            scanned: self.progress.scanned.0,
            oldest_index: oldest.unwrap_or_default().0,
            oldest_time: time,
            stalled: self.explain_stall(&handle, untracked, deadline).await.unwrap_or_default(),
        })
    }

    /// The number of matches after `scanned`, and the first of them.
    async fn count_untracked(&self, handle: &Handle, deadline: Instant) -> Result<(u64, Option<Index>)> {
        let (after, entries) =
            (self.progress.scanned, self.progress.last_index.0.saturating_sub(self.progress.scanned.0));
        if entries == 0 || self.config.query.matches_all() {
            return Ok((entries, (entries > 0).then(|| after.next())));
        }
        let range = Range { after, through: self.progress.last_index };
        let count = |view: ReadView| async move {
            // A stalled index is an error at once. A backlog of 0 would make an autoscaler stop the workers.
            let searcher = match Searcher::new(view, range, deadline).await {
                Err(ReadError::Index(behind)) => return Ok(Err(behind)),
                searcher => searcher?,
            };
            // The semaphore is never closed. The permit outlives a request that is cancelled.
            let (permit, terms) = (COUNT_PERMIT.acquire().await.ok(), self.config.query.terms());
            run_blocking(move || {
                let _permit = permit;
                searcher.count(&terms, after, MAX_COUNT).map(Ok)
            })
            .await
        };
        let (count, first) = with_view(handle, deadline, count).await??;
        Ok((count as u64, first))
    }

    async fn explain_stall(&self, handle: &Handle, untracked: u64, deadline: Instant) -> Option<String> {
        if let Some(failure) = self.compacted_failure() {
            return Some(failure.message);
        }
        if self.dead_letters >= self.config.max_dead_letters as usize {
            return Some(format!(
                "its {} dead letters have reached `max_dead_letters`: requeue or discard them",
                self.dead_letters
            ));
        }
        let Some((oldest, size)) = self.blocking_group.filter(|_| untracked > 0) else {
            return (untracked > 0 && self.progress.free_rows + self.progress.available + self.leased == 0).then(|| {
                format!(
                    "all its {} tracked jobs wait for a retry, their own or one of their group: fix what makes them fail, \
                     or raise `max_in_flight`",
                    self.tracked
                )
            });
        };
        let entry = self.read_job(handle, oldest, deadline).await?;
        Some(format!(
            "the group {:?} has {size} of its {} tracked jobs, which wait for the job at index {oldest}: finish or \
             dead-letter that job, or raise `max_in_flight`",
            entry.tags.iter().find(|tag| tag.starts_with(&self.config.order_by))?,
            self.tracked
        ))
    }

    pub(super) fn reader<'a>(&'a self, handle: &'a Handle, deadline: Instant) -> JobReader<'a> {
        JobReader { handle, query: &self.config.query, deadline }
    }

    /// The time of a job. A status must not wait for object storage.
    async fn time_of(
        &self,
        handle: &Handle,
        index: Option<Index>,
        deadline: Instant,
    ) -> Option<synod_proto::Timestamp> {
        let (view, index) = (ReadView::new(handle), index?);
        if view.evicted_file(index).is_none() {
            return self.read_job(handle, index, deadline).await?.time;
        }
        let (_, time) = view.first_time(Range { after: index.previous(), through: index }).await.ok()??;
        time.map(|time| synod_proto::timestamp(time.0))
    }

    /// Reads a job's entry, unless it was removed or cannot be read.
    async fn read_job(&self, handle: &Handle, index: Index, deadline: Instant) -> Option<v1::Entry> {
        self.reader(handle, deadline).read(None, &[index]).await.ok()?.into_values().next()
    }
}
