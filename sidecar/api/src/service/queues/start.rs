//! Where a declared queue starts, and which jobs it gets there (docs: design/operator-rules.md, "Queues and schedules").

use super::count::MAX_COUNT;
use super::create::Start;
use super::status::QueueState;
use super::unknown_queue;
use crate::convert;
use crate::failure::{self, Result};
use crate::service::{RequestContext, Service};
use synod_log::Index;
use synod_log::queues::QueueConfig;
use synod_log::state_machine::SystemState;
use synod_proto::admin::v1::{QueuePreview, QueueStart};
use synod_proto::v1::{CreateQueueRequest, Reason, Resource, UpdateQueueRequest};

/// A queue that does not exist yet, and its source. All are of one applied state, so that their counts can be compared.
struct Candidate {
    after: Index,
    from_beginning: QueueState,
    from_start: QueueState,
    source: Option<QueueState>,
}

impl Candidate {
    fn new(system: &SystemState, config: &QueueConfig, start: Option<&QueueStart>) -> Candidate {
        let beginning = system.history().manifest.min_reader_position();
        let source = start.and_then(|start| system.queues().all().get_key_value(&start.source));
        let after = match (start, source) {
            (None, _) => beginning,
            (Some(_), None) => system.last_index(),
            (Some(_), Some((_, source))) => source.finished_through().max(beginning),
        };
        let starting_after =
            |after| QueueState::new("", &system.queues().preview(config.clone(), after), system);
        Candidate {
            after,
            from_beginning: starting_after(beginning),
            from_start: starting_after(after),
            source: source.map(|(name, queue)| QueueState::new(name, queue, system)),
        }
    }
}

impl Service {
    async fn candidate(&self, request: &CreateQueueRequest, start: Option<&QueueStart>) -> Result<Candidate> {
        let query = convert::query(request.config.as_ref().and_then(|config| config.query.clone()))?;
        let (config, start) = (QueueConfig::new(query), start.cloned());
        let read = move |system: &SystemState| Candidate::new(system, &config, start.as_ref());
        Ok(self.shared.handle().inspect(read).await?.ok_or_else(failure::stopping)?)
    }

    async fn count_jobs(&self, context: &RequestContext, queue: &QueueState) -> Result<u64> {
        let status = queue.describe(&self.shared, context.deadline).await?;
        Ok(status.backlog + status.scheduled)
    }

    /// Whether the candidate has the unfinished jobs of its source, and no others. A start is one index, so it cannot leave out
    /// a job that has finished out of order.
    async fn is_exact(&self, context: &RequestContext, candidate: &Candidate) -> Result<bool> {
        let Some(source) = &candidate.source else { return Ok(false) };
        let status = source.describe(&self.shared, context.deadline).await?;
        let unfinished = status.backlog + status.scheduled;
        if status.leased > 0 || self.count_jobs(context, &candidate.from_start).await? != unfinished {
            return Ok(false);
        }
        // Equal counts prove equal sets only if the candidate has every job of the source. A timer may be before its start.
        let has_same_query = source.declared.versions.last().is_some_and(|version| {
            version.after <= candidate.after && version.query == candidate.from_start.config.query
        });
        let has_timers = source.progress.timers.last_index > Index(0);
        Ok(unfinished == 0 || (has_same_query && !has_timers && unfinished < MAX_COUNT))
    }

    pub(in crate::service) async fn preview_queue(
        &self,
        context: &RequestContext,
        request: &CreateQueueRequest,
        start: Option<&QueueStart>,
    ) -> Result<QueuePreview> {
        let candidate = self.candidate(request, start).await?;
        let matching = self.count_jobs(context, &candidate.from_beginning).await?;
        let jobs =
            if start.is_some() { self.count_jobs(context, &candidate.from_start).await? } else { matching };
        Ok(QueuePreview { matching, jobs, is_exact: self.is_exact(context, &candidate).await? })
    }

    /// Creates a declared queue.
    pub(in crate::service) async fn start_queue(
        &self,
        context: &RequestContext,
        request: CreateQueueRequest,
        start: Option<&QueueStart>,
    ) -> Result<()> {
        let Some(start) = start else {
            // Retention may have passed the start of a queue that has waited. Its placeholders have held its jobs.
            let retained = self.retained_range().await?;
            let after = request.after.filter(|after| *after > retained.after.0);
            return self
                .ensure_queue(context, CreateQueueRequest { after, ..request }, Start::Reviewed)
                .await
                .map(drop);
        };
        let before = self.candidate(&request, Some(start)).await?;
        if before.source.is_none() && !start.source.is_empty() {
            return Err(unknown_queue(&start.source));
        }
        let pauses = start.replaces_source && before.source.is_some_and(|source| !source.is_paused);
        let set_paused = |paused| {
            self.update_queue(
                context,
                UpdateQueueRequest { name: start.source.clone(), paused: Some(paused), ..Default::default() },
            )
        };
        if pauses {
            set_paused(true).await?;
        }
        // Workers may have moved the source since the preview.
        let candidate = self.candidate(&request, Some(start)).await?;
        let created =
            if start.replaces_source && !start.confirmed && !self.is_exact(context, &candidate).await? {
                Err(failure::invalid("the workers of the former queue have taken jobs meanwhile; retrying"))
            } else {
                let request = CreateQueueRequest { after: Some(candidate.after.0), ..request };
                self.ensure_queue(context, request, Start::Reviewed).await
            };
        // After any other failure the new queue may exist, and both would run the jobs.
        let is_rejected = created.as_ref().is_err_and(|failure| {
            matches!(failure.reason(), Reason::Invalid | Reason::TooMany)
                || failure.resource() == Resource::FormatLevel
        });
        if pauses && is_rejected {
            set_paused(false).await?;
        }
        created.map(drop)
    }
}
