//! What a member reports of a queue.

use super::count::Untracked;
use super::jobs::JobReader;
use super::strays::Strays;
use super::{config, deaths};
use crate::failure::{self, Result};
use std::sync::Arc;
use synod_log::grants::Owner;
use synod_log::history::Range;
use synod_log::queues::{
    GrantFreshness, GrantVersion, JobFilter, Queue, QueueAction, QueueConfig, QueueProgress, QueueUpdate,
};
use synod_log::state_machine::SystemState;
use synod_log::{ApplyError, Index};
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::ReadView;
use synod_member::replica::shared::Shared;
use synod_net::access::Categories;
use synod_net::runtime::clock;
use synod_proto::v1;
use tokio::time::Instant;

/// A queue in the applied state, without its tables.
#[derive(Clone, Debug)]
pub(crate) struct QueueState {
    pub(crate) name: String,
    pub(super) config: QueueConfig,
    /// Its filter is narrowed to the categories of the owner.
    pub(crate) progress: QueueProgress,
    /// The filter as the log has it.
    pub(super) declared: Arc<JobFilter>,
    strays: Option<Arc<Strays>>,
    pub(super) owner: Owner,
    /// This member's version of the owner's grant, if the query depends on it.
    grant_version: Option<GrantVersion>,
    /// Whether its grant does not say which entries are its jobs. It must then neither take nor skip any.
    pub(super) is_suspended: bool,
    /// The first index of the log, if the queue needs earlier entries.
    pub(crate) compacted: Option<Index>,
    /// Whether the cause is a lost history file.
    has_lost_jobs: bool,
    tracked: u64,
    leased: usize,
    retrying: usize,
    records: usize,
    record_limit: usize,
    outcomes_from: Index,
    has_unmarked_skips: bool,
    pub(super) has_unreported_deaths: bool,
    dead_letters: usize,
    expired_dead_letters: u64,
    acknowledged: u64,
    oldest: Option<Index>,
    cancelled: u64,
    pub(crate) is_paused: bool,
    pub(crate) revision: u64,
    /// See [`Queue::undeclared_jobs`].
    undeclared: Option<(Index, usize)>,
    /// The log's format level.
    pub(super) format_level: u32,
}

/// The filter within these categories; `None` if nothing can match then.
fn narrow(filter: &JobFilter, readable: &Categories) -> Option<JobFilter> {
    let mut narrowed = filter.clone();
    for version in &mut narrowed.versions {
        version.query = readable.narrow(&version.query)?;
    }
    Some(narrowed)
}

/// Whether a query of the filter has an item without tags, which [`narrow`] confines to categories.
fn depends_on_grant(filter: &JobFilter) -> bool {
    let mut queries = filter.versions.iter().map(|version| &version.query);
    queries.any(|query| query.matches_all() || query.items.iter().any(|item| item.tags.is_empty()))
}

impl QueueState {
    pub(crate) fn new(name: &str, queue: &Queue, system: &SystemState) -> QueueState {
        let (jobs, progress) = (&queue.jobs, QueueProgress::new(queue, system));
        let tracked =
            (jobs.records().len() - jobs.cancelled() + queue.expedited.len()) as u64 + jobs.blocked();
        let has_lost_jobs = system.may_have_lost_jobs(queue);
        QueueState {
            name: name.to_owned(),
            config: queue.config.clone(),
            progress,
            declared: queue.filter.clone(),
            owner: queue.owner.clone(),
            is_suspended: false,
            strays: None,
            grant_version: None,
            compacted: match queue
                .check_retained(system.history().manifest.min_reader_position())
                .map_err(ApplyError::from)
            {
                Err(ApplyError::Compacted { first }) => Some(first),
                _ => has_lost_jobs.then(|| system.history().removals.gaps.unaccepted_loss.next()),
            },
            has_lost_jobs,
            tracked,
            leased: jobs.leased(),
            retrying: jobs.retrying(),
            records: queue.used_records(),
            record_limit: system.queues().record_limit(queue).0,
            outcomes_from: queue.outcomes_from(),
            has_unmarked_skips: queue.has_unmarked_skips(),
            has_unreported_deaths: !queue.unreported_deaths.is_empty(),
            dead_letters: queue.dead_letters.len(),
            expired_dead_letters: queue.expired_dead_letters(),
            acknowledged: queue.acknowledged,
            oldest: jobs.records().iter().find(|(_, job)| !job.is_cancelled).map(|(index, _)| *index),
            cancelled: queue.cancelled,
            is_paused: queue.is_paused,
            revision: queue.revision,
            undeclared: queue.undeclared_jobs(),
            format_level: system.settings().format_level,
        }
    }

    /// Narrows the queue to the categories that its grant has now (docs: design/queues.md, "Queues and grants"). The
    /// grant is read after the state, so an entry that was appended after a change of the grant is never judged by the
    /// former categories.
    pub(crate) fn within_grant(mut self, shared: &Shared) -> QueueState {
        let Some(owner) = &self.owner else { return self };
        let Some((grant, modified)) = shared.access().grant_named(owner) else {
            self.is_suspended = self.config.needs_grant;
            return self;
        };
        if depends_on_grant(&self.declared) {
            let categories = grant.categories.read_hash();
            self.grant_version = shared.cluster().map(|log| GrantVersion { log, categories, modified });
        }
        if let Some(readable) = &grant.categories.read {
            match narrow(&self.declared, readable) {
                Some(narrowed) => self.progress.filter = Arc::new(narrowed),
                None => self.is_suspended = true,
            }
        }
        if self.progress.filter != self.declared {
            self.strays = Strays::new(self.declared_progress(), grant).map(Arc::new);
        }
        self
    }

    /// The queue as it would be with another filter.
    pub(super) fn with_filter(&self, filter: JobFilter, shared: &Shared) -> QueueState {
        let mut state = QueueState { declared: Arc::new(filter), strays: None, ..self.clone() };
        state.progress.filter = state.declared.clone();
        state.within_grant(shared)
    }

    /// The number of records that the pool has left for the queue.
    pub(super) fn spare_rows(&self) -> usize {
        self.record_limit.saturating_sub(self.records)
    }

    /// Whether this member may search for jobs by its own version of the grant.
    pub(super) fn grant_freshness(&self) -> GrantFreshness {
        match self.grant_version {
            Some(version) => version.freshness(self.config.grant_version, clock::system_time()),
            None => GrantFreshness::Current,
        }
    }

    /// Whether this member may move the queue's cursor.
    pub(crate) fn may_scan(&self) -> bool {
        self.compacted.is_none() && !self.is_suspended && self.grant_freshness() == GrantFreshness::Current
    }

    /// The action that records this member's version of the grant, if that is newer than the queue's.
    pub(crate) fn grant_update(&self) -> Option<QueueAction> {
        if self.grant_freshness() != GrantFreshness::Newer {
            return None;
        }
        Some(QueueAction::Update(QueueUpdate {
            revision: self.revision,
            config: QueueConfig { grant_version: self.grant_version, ..self.config.clone() },
            is_paused: self.is_paused,
            may_drop_query: false,
            seek: None,
        }))
    }

    /// The retryable error of a member whose access file is outdated.
    pub(super) fn outdated_failure(&self) -> Option<v1::Failure> {
        let message = "another member has loaded a newer access file, in which the queue's grant has other categories: \
                       retry. If this lasts, write the access file again, so that it has a later modification time";
        (self.grant_freshness() == GrantFreshness::Outdated)
            .then(|| failure::rejected(v1::Reason::Behind, message))
    }

    /// Why no job can be claimed, if the queue is suspended at this member.
    pub(super) fn suspended_failure(&self) -> Option<v1::Failure> {
        if let Some(failure) = self.outdated_failure() {
            return Some(failure);
        }
        let owner = self.owner.as_ref().filter(|_| self.is_suspended)?;
        let message = format!(
            "the queue takes its jobs from the categories of grant {owner}, which is revoked or has none: restore the \
             grant"
        );
        Some(failure::rejected(v1::Reason::PermissionDenied, message))
    }

    /// Why no job can be claimed, if the queue has exceeded its grant's retention hold or lost a file.
    pub(super) fn compacted_failure(&self) -> Option<v1::Failure> {
        let first = self.compacted?;
        if self.has_lost_jobs {
            let message = format!(
                "the queue may have had jobs in a lost history file, before index {first}: to continue without them, run \
                 `synod admin accept-loss --lost-files`"
            );
            return Some(failure::rejected(v1::Reason::Compacted, message));
        }
        let message = format!(
            "the queue has exceeded its grant's retention hold, and its jobs before index {first} were \
             removed: to continue without them, update it with `skip_expired` (`synod queue update --skip-expired`)"
        );
        Some(v1::Failure { message, ..failure::compacted(first, None) })
    }

    pub(super) async fn read(shared: &Shared, handle: &Handle, name: &str) -> Result<Option<QueueState>> {
        let name = name.to_owned();
        let read = move |system: &SystemState| {
            Some(QueueState::new(&name, system.queues().all().get(&name)?, system))
        };
        Ok(handle.inspect(read).await?.flatten().map(|state| state.within_grant(shared)))
    }

    pub(crate) async fn read_all(shared: &Shared, handle: &Handle) -> Result<Vec<QueueState>> {
        let read = |system: &SystemState| {
            system.queues().all().iter().map(|(name, queue)| QueueState::new(name, queue, system)).collect()
        };
        let states: Vec<QueueState> = handle.inspect(read).await?.unwrap_or_default();
        Ok(states.into_iter().map(|state| state.within_grant(shared)).collect())
    }

    pub(crate) async fn describe(&self, shared: &Shared, deadline: Instant) -> Result<v1::Queue> {
        let handle = shared.handle();
        handle.applied(self.progress.end.index, deadline).await?;
        let Untracked { due, scheduled } = match self.is_suspended {
            true => Untracked::default(),
            false => Untracked::count(self.reader(&handle, deadline)).await?,
        };
        let oldest = self.oldest.or(due.sample.first().copied());
        let time = self.time_of(&handle, oldest, deadline).await;
        let undeclared_type = self.undeclared_type(&handle, deadline).await;
        let count = |count| u32::try_from(count).unwrap_or(u32::MAX);
        Ok(v1::Queue {
            name: self.name.clone(),
            config: Some(config::to_proto(self.config.clone())),
            backlog: self.tracked + due.count,
            leased: count(self.leased),
            retrying: count(self.retrying),
            estimated: due.is_estimate
                || scheduled.is_estimate
                || self.is_suspended
                || self.has_unmarked_skips && self.tracked + due.count + scheduled.count > 0,
            outcomes_from: self.outcomes_from.0,
            records: count(self.records),
            record_limit: count(self.record_limit),
            dead_letters: count(self.dead_letters),
            expired_dead_letters: self.expired_dead_letters,
            acknowledged: self.acknowledged,
            scanned: self.progress.scanned.index.0,
            oldest_index: oldest.unwrap_or_default().0,
            oldest_time: time,
            stalled: self
                .explain_stall(shared)
                .or_else(|| self.explain_undeclared(&undeclared_type))
                .unwrap_or_default(),
            undeclared_jobs: count(self.undeclared.map_or(0, |(_, jobs)| jobs)),
            undeclared_type,
            paused: self.is_paused,
            scheduled: scheduled.count,
            cancelled: self.cancelled,
        })
    }

    /// The type of the first job that waits for a worker which has declared it. A status must not wait for object storage.
    async fn undeclared_type(&self, handle: &Handle, deadline: Instant) -> String {
        let local = self.undeclared.filter(|(first, _)| ReadView::new(handle).evicted_file(*first).is_none());
        let Some((first, _)) = local else { return String::new() };
        self.read_job(handle, first, deadline).await.map(|entry| entry.r#type).unwrap_or_default()
    }

    fn explain_undeclared(&self, event_type: &str) -> Option<String> {
        let (first, count) = self.undeclared?;
        let of_type =
            if event_type.is_empty() { String::new() } else { format!(" of the type {event_type:?}") };
        Some(format!(
            "no worker has declared {count} of its jobs, such as entry {first}{of_type}: start a worker that creates the \
             queue with a query for them, or cancel them, which drops their work"
        ))
    }

    fn explain_stall(&self, shared: &Shared) -> Option<String> {
        if let Some(failure) = self.compacted_failure().or_else(|| self.suspended_failure()) {
            return Some(failure.message);
        }
        if self.dead_letters >= self.config.max_dead_letters as usize {
            return Some(format!(
                "its {} dead letters have reached `max_dead_letters`: retry them, or cancel them, which drops their work",
                self.dead_letters
            ));
        }
        if self.has_unreported_deaths
            && let Err(failure) = deaths::reporting_grant(shared, &self.owner)
        {
            return Some(failure.into_failure().message);
        }
        // Jobs in flight give their records back when they are done.
        let is_busy = self.progress.available + self.leased > 0 || self.progress.has_idle_groups();
        let is_full = self.retrying + self.dead_letters >= self.record_limit
            || self.records >= self.record_limit && !is_busy;
        is_full.then(|| {
            format!(
                "its {} retrying jobs and {} dead letters have used its share of the records, {}: fix what makes them fail, \
                 and retry them; or cancel them, which drops their work",
                self.retrying, self.dead_letters, self.record_limit
            )
        })
    }

    pub(crate) fn reader<'a>(&'a self, handle: &'a Handle, deadline: Instant) -> JobReader<'a> {
        JobReader { handle, queue: &self.progress, strays: self.strays.as_deref(), deadline }
    }

    /// The queue's progress with the filter that the log has, which also matches the jobs of categories that the grant has lost.
    pub(super) fn declared_progress(&self) -> QueueProgress {
        let mut progress = self.progress.clone();
        progress.filter = self.declared.clone();
        progress
    }

    /// Since when a job is due. A status must not wait for object storage.
    async fn time_of(
        &self,
        handle: &Handle,
        index: Option<Index>,
        deadline: Instant,
    ) -> Option<synod_proto::Timestamp> {
        let (view, index) = (ReadView::new(handle), index?);
        if view.evicted_file(index).is_none() {
            let entry = self.read_job(handle, index, deadline).await?;
            return entry.time.into_iter().chain(entry.due_time).max_by_key(synod_proto::micros);
        }
        let (_, time) = view.first_time(Range { after: index.previous(), through: index }).await.ok()??;
        time.map(|time| synod_proto::timestamp(time.0))
    }

    /// Reads a job's entry, unless it was removed or cannot be read.
    async fn read_job(&self, handle: &Handle, index: Index, deadline: Instant) -> Option<v1::Entry> {
        self.reader(handle, deadline).read(None, &[index]).await.ok()?.into_values().next()
    }
}
