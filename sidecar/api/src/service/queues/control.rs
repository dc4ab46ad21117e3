//! Updates queues, and cancels and retries their jobs.

use super::listing::{JobSelection, job_page};
use super::status::QueueState;
use super::targets::Targets;
use super::{config, deaths, unknown_queue};
use crate::convert;
use crate::failure::{self, Result, ensure_active, ensure_writable};
use crate::service::read::consistency;
use crate::service::{RequestContext, Service};
use std::time::Duration;
use synod_log::history::Range;
use synod_log::query::Query;
use synod_log::queues::{
    JobAction, JobStatus, QueueAction, QueueConfig, QueueReply, QueueUpdate, Seek, Withdrawal,
};
use synod_log::settings::Settings;
use synod_log::{Index, Reply, limits};
use synod_net::access::Permission;
use synod_paxos::Rejection;
use synod_proto::v1::{
    self, CancelJobsRequest, CancelJobsResponse, Cancellation, JobState, Reason, Resource, RetryJobsRequest,
    RetryJobsResponse, UpdateQueueRequest, UpdateQueueResponse,
};
use tokio::time::Instant;

/// Timeout of the search for the jobs that an append cancels. The deadline of its stream may have passed long ago.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

impl RequestContext {
    /// The requested options, if they name only the client's categories.
    pub(super) fn check_config(
        &self,
        name: &str,
        wanted: Option<v1::QueueConfig>,
    ) -> Result<v1::QueueConfig> {
        self.check_queue_and_read(name)?;
        let mut wanted = wanted.unwrap_or_default();
        wanted.query = config::explicit_query(wanted.query, wanted.all_entries)?;
        if let Some(remote) = self.remote.as_ref().filter(|_| !wanted.dead_letter_type().is_empty()) {
            remote.principal.require("queue with a `dead_letter_type`", Some(Permission::Append))?;
        }
        if let Some(remote) = self.remote.as_ref().filter(|_| !wanted.order_by.is_empty()) {
            remote.check_readable("queue", &wanted.order_by)?;
        }
        if let (Some(remote), Some(mut query)) = (&self.remote, wanted.query.clone()) {
            remote.scope_query("queue", &mut query)?;
            if !self.may_read_query(&convert::query(Some(query))?, &wanted.order_by) {
                return Err(remote.deny_category("queue"));
            }
        }
        Ok(wanted)
    }

    /// The query within the client's categories, if that is another one.
    pub(super) fn narrowed(&self, query: &Query) -> Option<Query> {
        self.remote.as_ref()?.readable()?.narrow(query).filter(|narrowed| narrowed != query)
    }

    pub(super) fn owns(&self, queue: &QueueState) -> bool {
        self.grant() == queue.owner.as_ref().map(|owner| owner.as_str())
    }

    fn new_withdrawal(&self, name: String, action: JobAction, indexes: Vec<u64>) -> Result<Withdrawal> {
        self.check_queue_and_read(&name)?;
        if indexes.len() > limits::JOBS_PER_REQUEST {
            return Err(failure::invalid("`indexes` must be 1 to 1,000 indexes of entries"));
        }
        let withdrawal = Withdrawal::new(name, action, indexes.into_iter().map(Index).collect());
        withdrawal.validate().map_err(|error| failure::rejection(&Rejection::Invalid(error)))?;
        Ok(withdrawal)
    }
}

impl Service {
    /// Reads a queue linearizably, in order to change it.
    pub(super) async fn current_queue(&self, name: &str, deadline: Instant) -> Result<Option<QueueState>> {
        ensure_active(&self.shared)?;
        if self.shared.handle().summary().is_behind {
            return Err(failure::impaired().into());
        }
        let (handle, _) = consistency::read_point(&self.shared, None, deadline).await?;
        QueueState::read(&self.shared, &handle, name).await
    }

    /// Deletes a queue unless it has an unfinished job or a dead letter.
    pub(super) async fn delete_empty_queue(&self, context: &RequestContext, name: &str) -> Result<()> {
        context.check_queue(name)?;
        while let Some(state) = self.current_queue(name, context.deadline).await? {
            context.check_job_filter(&state.progress.filter)?;
            let range = Range { after: Index(0), through: state.progress.end.index };
            if state.config.widening.is_some() || !self.are_finished(context, &state, range).await? {
                let message = format!(
                    "the queue {name:?} is not empty: let its workers finish, and retry its dead letters"
                );
                return Err(failure::rejected(Reason::Conflict.of(Resource::Queue), message).into());
            }
            let delete = QueueAction::DeleteEmpty { revision: state.revision, checked: range.through };
            match self.act_on_queue(context, name, delete).await {
                Ok(QueueReply::Count(0)) => {}
                Err(failure) if failure.reason() != Reason::NotFound => return Err(failure),
                _ => break,
            }
        }
        Ok(())
    }

    pub(crate) async fn update_queue(
        &self,
        context: &RequestContext,
        UpdateQueueRequest { name, config, paused, after, skip_expired, update_mask }: UpdateQueueRequest,
    ) -> Result<UpdateQueueResponse> {
        let wanted = context.check_config(&name, config)?;
        if after.is_some() && skip_expired {
            return Err(failure::invalid("set either `after` or `skip_expired`"));
        }
        let seek = after.map(|index| Seek::After(Index(index))).or(skip_expired.then_some(Seek::PastExpired));
        if after.is_some() {
            self.report_deaths_first(context, &name).await?;
        }
        loop {
            let state =
                self.current_queue(&name, context.deadline).await?.ok_or_else(|| unknown_queue(&name))?;
            let base = config::reset(state.config.clone(), &update_mask, &wanted)?;
            let mut config = config::from_proto(wanted.clone(), base)?;
            if config.query != state.config.query && Box::pin(self.merge_queries(context, &state)).await? {
                continue;
            }
            if config.query != state.config.query {
                config.created = None;
            }
            if config.query != state.config.query || after.is_some() {
                // The request says again which entries are jobs.
                config.widening = None;
            }
            if self.try_update(context, &state, config, paused, seek).await? {
                return Ok(UpdateQueueResponse {});
            }
        }
    }

    /// Returns false if the queue has changed since `state` was read.
    pub(super) async fn try_update(
        &self,
        context: &RequestContext,
        state: &QueueState,
        mut config: QueueConfig,
        paused: Option<bool>,
        seek: Option<Seek>,
    ) -> Result<bool> {
        context.check_job_filter(&state.progress.filter)?;
        match context.narrowed(&config.query) {
            Some(_) if context.owns(state) => config.needs_grant = true,
            // The queue of another owner does not follow this client's grant.
            Some(narrowed) => config.query = narrowed,
            None => {}
        }
        self.check_reports(context, state, &config, seek)?;
        let versions = &state.declared.versions;
        let may_drop_query =
            config.query != state.config.query && versions.len() >= limits::QUEUE_QUERIES && {
                let range = Range { after: versions[0].after, through: versions[1].after };
                Box::pin(self.are_finished(context, state, range)).await?
            };
        let is_paused = paused.unwrap_or(state.is_paused);
        let update = QueueUpdate { revision: state.revision, config, is_paused, may_drop_query, seek };
        Ok(self.act_on_queue(context, &state.name, QueueAction::Update(update)).await?
            == QueueReply::Count(1))
    }

    /// A queue appends its reports with the rights of its owner, so no other grant may choose their type or their streams.
    fn check_reports(
        &self,
        context: &RequestContext,
        state: &QueueState,
        config: &QueueConfig,
        seek: Option<Seek>,
    ) -> Result<()> {
        if config.dead_letter_type.is_empty() {
            return Ok(());
        }
        let changes_type = config.dead_letter_type != state.config.dead_letter_type;
        let changes_jobs =
            config.widened_query() != state.config.widened_query() || matches!(seek, Some(Seek::After(_)));
        if let Some(remote) =
            context.remote.as_ref().filter(|_| !context.owns(state) && (changes_type || changes_jobs))
        {
            let rule = "may set `dead_letter_type`, or change the jobs of a queue that has one, only in a queue that it has created";
            return Err(remote.principal.deny("queue", rule).into());
        }
        if changes_type {
            deaths::reporting_grant(&self.shared, &state.owner)?;
        }
        Ok(())
    }

    /// Whether the queue has no unfinished job in `range`.
    pub(super) async fn are_finished(
        &self,
        context: &RequestContext,
        state: &QueueState,
        mut range: Range,
    ) -> Result<bool> {
        if let Some(failure) = state.suspended_failure() {
            return Err(failure.into());
        }
        let (_permit, handle, mut jobs) = (self.read_permit(context)?, self.shared.handle(), Vec::new());
        // The jobs that this client may not see need their query too.
        let context = &RequestContext { remote: None, ..context.clone() };
        while jobs.is_empty() && range.after < range.through {
            if Instant::now() >= context.deadline {
                let message =
                    "the search for jobs of the oldest query takes long: retry with a longer timeout";
                return Err(failure::rejected(Reason::Behind, message).into());
            }
            let selection = JobSelection { range, state: JobState::Unspecified, limit: 1 };
            (jobs, range.after) = job_page(context, &handle, state, selection, None).await?;
        }
        Ok(jobs.is_empty())
    }

    /// Finds the jobs that need a marker. Apply rejects the withdrawal if there is no such queue, after it has looked for a
    /// duplicate.
    async fn resolve_withdrawal(
        &self,
        context: &RequestContext,
        mut withdrawal: Withdrawal,
        deadline: Instant,
    ) -> Result<Withdrawal> {
        let (_permit, handle) = (self.read_permit(context)?, self.shared.handle());
        // Any state with the jobs will do, since apply checks what came later.
        let mut state = QueueState::read(&self.shared, &handle, &withdrawal.queue).await?;
        if state.as_ref().map(|state| &state.progress.end.index) < withdrawal.indexes.last() {
            state = self.current_queue(&withdrawal.queue, deadline).await?;
        }
        let Some(state) = state else { return Ok(withdrawal) };
        context.check_job_filter(&state.progress.filter)?;
        if let Some(failure) = state.outdated_failure() {
            return Err(failure.into());
        }
        (withdrawal.id, withdrawal.checked) = (state.progress.id, state.progress.end.index);
        withdrawal.last_seek = state.progress.last_seek;
        // The entry of a tracked job is not read, so that it can be cancelled even if it is unreadable.
        let (name, mut indexes) = (withdrawal.queue.clone(), withdrawal.indexes.clone());
        let untracked = handle.inspect(move |system| {
            let queue = system.queues().all().get(&name)?;
            let oldest = system.oldest_pending(queue);
            indexes.retain(|index| *index > oldest && queue.record(*index).is_none());
            Some(indexes)
        });
        let indexes = untracked.await?.flatten().unwrap_or_default();
        let mut jobs = state.reader(&handle, deadline).find(indexes).await?;
        let (name, action, if_status) = (withdrawal.queue.clone(), withdrawal.action, withdrawal.if_status);
        let pending = handle.inspect(move |system| {
            let (queue, end) = (system.queues().all().get(&name)?, system.due_end());
            jobs.retain(|job| queue.needs_marker(action, job, end));
            jobs.retain(|job| if_status.is_none() || queue.status_of(job, end) == if_status);
            Some(jobs)
        });
        Ok(Withdrawal { pending: pending.await?.flatten().unwrap_or_default(), ..withdrawal })
    }

    /// Authorizes and resolves the cancellation in an append.
    pub(in crate::service) async fn resolve_cancellation(
        &self,
        context: &RequestContext,
        Cancellation { queue, indexes }: Cancellation,
    ) -> Result<Withdrawal> {
        let withdrawal = context.new_withdrawal(queue, JobAction::Cancel, indexes)?;
        self.resolve_withdrawal(
            context,
            withdrawal,
            Instant::now() + self.shared.handle().extend(CANCEL_TIMEOUT),
        )
        .await
    }

    /// Changes those of the jobs that are dead letters, or all of them. Each has a record, so no entry is read.
    async fn change_dead_letters(
        &self,
        context: &RequestContext,
        action: JobAction,
        name: &str,
        indexes: Option<Vec<Index>>,
    ) -> Result<u32> {
        let action = match action {
            JobAction::Cancel => QueueAction::Discard(indexes),
            JobAction::RetryNow => QueueAction::Requeue(indexes),
        };
        match self.act_on_queue(context, name, action).await? {
            QueueReply::Count(count) => Ok(count),
            other => unreachable!("the core changed dead letters with {other:?}"),
        }
    }

    /// Changes all dead letters, unless there are more than the caller has seen.
    async fn change_all_dead(
        &self,
        context: &RequestContext,
        action: JobAction,
        name: &str,
        if_at_most: Option<u32>,
    ) -> Result<u32> {
        self.report_deaths_first(context, name).await?;
        let Some(most) = if_at_most else {
            return self.change_dead_letters(context, action, name, None).await;
        };
        let dead = self.current_dead_letters(context, name).await?;
        if dead.len() > most as usize {
            let message =
                format!("the queue has {} dead letters, more than {most}: look at them again", dead.len());
            return Err(failure::rejected(Reason::Conflict.of(Resource::Queue), message).into());
        }
        // The commands name the dead letters that were counted, so a job that dies meanwhile is spared.
        let mut count = 0;
        for batch in dead.chunks(limits::JOBS_PER_REQUEST) {
            count += self.change_dead_letters(context, action, name, Some(batch.to_vec())).await?;
        }
        Ok(count)
    }

    /// The indexes of a queue's dead letters, read linearizably.
    async fn current_dead_letters(&self, context: &RequestContext, name: &str) -> Result<Vec<Index>> {
        context.check_queue(name)?;
        ensure_writable(&self.shared)?;
        self.current_queue(name, context.deadline).await?;
        let (handle, queue) = (self.shared.handle(), name.to_owned());
        let dead = handle.inspect(move |system| {
            Some(Vec::from_iter(system.queues().all().get(&queue)?.dead_letters.keys().copied()))
        });
        dead.await?.flatten().ok_or_else(|| unknown_queue(name))
    }

    /// Whether a resolved withdrawal finds any job in its required status.
    async fn selects_any(&self, withdrawal: &Withdrawal) -> Result<bool> {
        let (handle, Withdrawal { queue, indexes, if_status, .. }) =
            (self.shared.handle(), withdrawal.clone());
        let has_tracked = handle.inspect(move |system| {
            Some(!system.queues().all().get(&queue)?.select(&indexes, if_status).is_empty())
        });
        Ok(has_tracked.await?.flatten().unwrap_or_default() || !withdrawal.pending.is_empty())
    }

    /// Cancels or retries the selected jobs, and returns their number.
    async fn change_jobs(
        &self,
        context: &RequestContext,
        action: JobAction,
        name: String,
        targets: Targets,
    ) -> Result<u32> {
        let withdrawal = match targets {
            Targets::AllDead { if_at_most } => {
                return self.change_all_dead(context, action, &name, if_at_most).await;
            }
            Targets::Indexes { indexes, if_status } => {
                Withdrawal { if_status, ..context.new_withdrawal(name, action, indexes)? }
            }
        };
        ensure_writable(&self.shared)?;
        // Apply rejects what was resolved for an earlier queue of the name, so this member catches up first.
        let state = self.current_queue(&withdrawal.queue, context.deadline).await?;
        let state = state.ok_or_else(|| unknown_queue(&withdrawal.queue))?;
        if state.has_unreported_deaths {
            // A cancellation must succeed even if the report cannot, as on a full disk, so that gets only half of the time.
            let now = Instant::now();
            let deadline = now + context.deadline.saturating_duration_since(now) / 2;
            let reported = self
                .report_deaths_first(&RequestContext { deadline, ..context.clone() }, &withdrawal.queue)
                .await;
            if action == JobAction::RetryNow {
                reported?;
            }
        }
        let withdrawal = self.resolve_withdrawal(context, withdrawal, context.deadline).await?;
        // Members of the former version cannot check a status when they apply a command, but they have commands that reach
        // only dead letters. Any other request is rejected for its format level, unless it would change nothing anyway.
        if withdrawal.if_status.is_some() && state.format_level < Settings::JOB_STATUS_LEVEL {
            if withdrawal.if_status == Some(JobStatus::Dead) {
                return self
                    .change_dead_letters(context, action, &withdrawal.queue, Some(withdrawal.indexes))
                    .await;
            }
            if !self.selects_any(&withdrawal).await? {
                return Ok(0);
            }
        }
        match self.execute(context, withdrawal.into()).await? {
            Reply::Queue(QueueReply::Count(count)) => Ok(count),
            other => unreachable!("the core changed jobs with {other:?}"),
        }
    }

    pub(crate) async fn cancel_jobs(
        &self,
        context: &RequestContext,
        CancelJobsRequest { queue, indexes, all_dead, in_state, all_dead_if_at_most }: CancelJobsRequest,
    ) -> Result<CancelJobsResponse> {
        let targets = Targets::parse(indexes, all_dead, in_state, all_dead_if_at_most)?;
        let count = Box::pin(self.change_jobs(context, JobAction::Cancel, queue, targets)).await?;
        Ok(CancelJobsResponse { count })
    }

    pub(crate) async fn retry_jobs(
        &self,
        context: &RequestContext,
        RetryJobsRequest { queue, indexes, all_dead, in_state, all_dead_if_at_most }: RetryJobsRequest,
    ) -> Result<RetryJobsResponse> {
        let targets = Targets::parse(indexes, all_dead, in_state, all_dead_if_at_most)?;
        let count = Box::pin(self.change_jobs(context, JobAction::RetryNow, queue, targets)).await?;
        Ok(RetryJobsResponse { count })
    }
}
