//! What a member reports of a queue.

use super::{config, read_entries};
use crate::api::failure::{self, Result};
use crate::replica::driver::Handle;
use crate::replica::shared::Shared;
use crate::replica::tag_index::Behind;
use crate::runtime::blocking::run_blocking;
use synod_log::resolver::{FirstMatch, QueueProgress};
use synod_log::state_machine::SystemState;
use synod_log::state_machine::queues::{Queue, QueueConfig};
use synod_log::value::LogEntry;
use synod_log::{Index, limits};
use synod_proto::v1::{self, Reason};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Jobs that a queue does not track yet are counted up to this number.
const MAX_COUNT: u64 = 1_000_000;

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
        let (tracked, trimmed) = (jobs.rows().len(), system.trimming.base.index);
        // A group of more than half of the jobs leaves fewer than half of them to be leased or delayed.
        let may_be_blocked = progress.free_rows == 0
            && progress.available == 0
            && 2 * (jobs.leased() + jobs.delayed()) <= tracked;
        QueueState {
            name: name.to_owned(),
            config: queue.config.clone(),
            progress,
            compacted: queue.check_retained(trimmed).is_err().then(|| trimmed.next()),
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
             trimmed: delete it and create it again"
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
        let (untracked, first_untracked) = self.count_untracked(shared, deadline).await?;
        let oldest = self.oldest.or(first_untracked);
        let time = read_optional(&handle, oldest, deadline).await.and_then(|logged| logged.time);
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
            oldest_time: time.map(|time| synod_proto::timestamp(time.0)),
            stalled: self.explain_stall(&handle, untracked, deadline).await.unwrap_or_default(),
        })
    }

    /// The number of matches after `scanned`, and the first of them.
    async fn count_untracked(&self, shared: &Shared, deadline: Instant) -> Result<(u64, Option<Index>)> {
        let (after, entries) =
            (self.progress.scanned, self.progress.last_index.0.saturating_sub(self.progress.scanned.0));
        if entries == 0 || self.config.query.matches_all() {
            return Ok((entries, (entries > 0).then(|| after.next())));
        }
        let view =
            shared.handle().tag_index().view_unless_stalled(self.progress.last_index, deadline).await?;
        if view.through() < self.progress.last_index {
            // The index is stalled. A backlog of 0 would make an autoscaler stop the workers.
            return Err(Behind { through: view.through() }.into());
        }
        // The semaphore is never closed. The permit outlives a request that is cancelled.
        let (permit, terms) = (COUNT_PERMIT.acquire().await.ok(), self.config.query.terms());
        let counted = run_blocking(move || {
            let _permit = permit;
            let first = match view.first_match(&terms, after, &mut { limits::PAGE_CANDIDATES })? {
                FirstMatch::Found(index) => Some(index),
                FirstMatch::Clear | FirstMatch::Exhausted => None,
            };
            view.count(&terms, after, MAX_COUNT).map(|count| (count, first))
        });
        let rebuilding =
            |_| failure::rejected(Reason::Behind, "this member's tag index is being rebuilt: retry").into();
        counted.await.map_err(rebuilding)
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
        let logged = read_optional(handle, Some(oldest), deadline).await?;
        Some(format!(
            "the group {:?} has {size} of its {} tracked jobs, which wait for the job at index {oldest}: finish or \
             dead-letter that job, or raise `max_in_flight`",
            self.config.group_tag(&logged.entry)?,
            self.tracked
        ))
    }
}

/// Reads a job's entry, unless it was finished and trimmed meanwhile or cannot be read.
async fn read_optional(handle: &Handle, index: Option<Index>, deadline: Instant) -> Option<LogEntry> {
    read_entries(handle, &[index?], deadline).await.ok()?.pop()
}
