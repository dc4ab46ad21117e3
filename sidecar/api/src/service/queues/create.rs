//! Creates queues, and widens their queries (docs: design/queues.md, "Widening a queue").
//!
//! Every worker creates its queue when it starts, so the requests of two releases alternate during a rollout. None of them may
//! repeat finished jobs, or skip jobs that nobody has run, unless it says where to start.

use super::status::QueueState;
use super::{config, unknown_queue};
use crate::convert;
use crate::failure::{self, Result};
use crate::service::{RequestContext, Service};
use synod_log::history::Range;
use synod_log::query::Query;
use synod_log::queues::{FinishedJobs, QueryVersion, QueueAction, QueueConfig, QueueReply};
use synod_log::{ApplyError, Index, Settings, limits};
use synod_proto::v1::{self, CreateQueueRequest, CreateQueueResponse, Reason, Resource};
use tokio::time::Instant;

/// The queries that a widening needs besides those of its result: for a page of the backfill, and for the end of the log.
const TRANSIENT_QUERIES: usize = 2;

/// Whether somebody has decided that a new queue without `after` may run all entries of the log. That person has also chosen the
/// query for all workers, as with an update.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Unreviewed,
    /// The operator has its own rules for that.
    Reviewed,
}

fn conflict(message: String) -> failure::Error {
    failure::rejected(Reason::Conflict.of(Resource::Queue), message).into()
}

fn would_repeat(FinishedJobs { queue, range, .. }: &FinishedJobs) -> failure::Error {
    conflict(format!(
        "the queue {queue:?} has finished jobs that this new queue would run again. To add types to a queue, create it under \
         its present name. Otherwise set `after` to {} to skip all entries up to its last finished job, unfinished ones too; \
         or set `after` to 0 to run them all, which repeats the finished ones",
        range.through
    ))
}

fn check_time(context: &RequestContext) -> Result<()> {
    if Instant::now() < context.deadline {
        return Ok(());
    }
    Err(failure::rejected(
        Reason::Behind,
        "the search for earlier jobs takes long: retry with a longer timeout",
    )
    .into())
}

impl Service {
    pub(crate) async fn create_queue(
        &self,
        context: &RequestContext,
        request: CreateQueueRequest,
    ) -> Result<CreateQueueResponse> {
        self.ensure_queue(context, request, Start::Unreviewed).await
    }

    pub(super) async fn ensure_queue(
        &self,
        context: &RequestContext,
        CreateQueueRequest { name, config, after }: CreateQueueRequest,
        start: Start,
    ) -> Result<CreateQueueResponse> {
        let mut wanted = context.check_config(&name, config)?;
        if wanted.query.is_none() {
            return Err(failure::invalid(config::NO_FILTER));
        }
        let (query, after) = (convert::query(wanted.query.take())?, after.map(Index));
        // Each round but the last has lost a race against another change of the queue.
        loop {
            if let Some(state) = self.current_queue(&name, context.deadline).await? {
                match Box::pin(self.create_again(context, &state, wanted.clone(), &query, after)).await {
                    Ok(true) => return Ok(CreateQueueResponse { created: false }),
                    Err(failure) if failure.reason() != Reason::NotFound => return Err(failure),
                    Ok(false) | Err(_) => continue,
                }
            }
            let is_declared = start == Start::Unreviewed && self.records_declarations();
            let defaults = QueueConfig {
                created: is_declared.then(|| Box::new(query.clone())),
                needs_grant: context.narrowed(&query).is_some(),
                ..QueueConfig::new(query.clone())
            };
            let config = config::from_proto(wanted.clone(), defaults)?;
            if after.is_none() && start == Start::Unreviewed {
                Box::pin(self.check_no_repeats(context, &name, config.clone())).await?;
            }
            // 0 means all that the log still has, also after a trim.
            let action = QueueAction::Create { config, after: after.filter(|after| *after > Index(0)) };
            match self.act_on_queue(context, &name, action).await {
                // Another request has created it meanwhile.
                Err(failure)
                    if failure.reason() == Reason::Conflict && failure.resource() == Resource::Queue => {}
                reply => return Ok(CreateQueueResponse { created: reply? == QueueReply::Created(true) }),
            }
        }
    }

    /// Whether the log can record which part of a query the creations have added.
    fn records_declarations(&self) -> bool {
        let settings = self.shared.handle().summary().settings;
        settings.is_some_and(|settings| settings.format_level >= Settings::DECLARATIONS_LEVEL)
    }

    /// Fails if a new queue matches an entry up to the last acknowledged job of another queue that matches it too.
    async fn check_no_repeats(
        &self,
        context: &RequestContext,
        name: &str,
        mut config: QueueConfig,
    ) -> Result<()> {
        let (_permit, handle, name) = (self.read_permit(context)?, self.shared.handle(), name.to_owned());
        config.query = context.narrowed(&config.query).unwrap_or(config.query);
        let read = handle.inspect(move |system| {
            // Another worker has created it meanwhile, and may have finished its first jobs.
            if system.queues().all().contains_key(&name) {
                return None;
            }
            let queue = system.queues().preview(config, system.history().manifest.min_reader_position());
            Some((QueueState::new(&name, &queue, system), system.queues().finished_jobs(system.hasher())))
        });
        let Some((candidate, finished)) = read.await?.flatten() else { return Ok(()) };
        handle.applied(candidate.progress.end.index, context.deadline).await?;
        let (start, reader) = (candidate.declared.start(), candidate.reader(&handle, context.deadline));
        let own_terms = candidate.progress.terms(start);
        for jobs in finished.iter().filter(|jobs| context.may_see(&jobs.queue)) {
            tokio::task::yield_now().await;
            for terms in jobs.intersections(&own_terms) {
                let (mut rest, mut limit) = (Range { after: jobs.range.after.max(start), ..jobs.range }, 1);
                while rest.after < rest.through {
                    check_time(context)?;
                    let page = reader.search(&terms, rest, limit).await?;
                    if !page.jobs.is_empty() {
                        return Err(would_repeat(jobs));
                    }
                    // More deleted entries may follow.
                    (rest.after, limit) = (page.through.index, limits::JOBS_PER_REQUEST);
                }
            }
        }
        Ok(())
    }

    /// Sets the options of an existing queue, and adds `query` to its own. Returns false if it has changed since `state` was read.
    async fn create_again(
        &self,
        context: &RequestContext,
        state: &QueueState,
        wanted: v1::QueueConfig,
        query: &Query,
        after: Option<Index>,
    ) -> Result<bool> {
        context.check_job_filter(&state.progress.filter)?;
        if state.config.order_by != wanted.order_by {
            return Err(
                failure::rejection(&ApplyError::QueueExists { name: state.name.clone() }.into()).into()
            );
        }
        let mut config = config::from_proto(wanted, state.config.clone())?;
        let query = match context.narrowed(query) {
            // The queue of another owner does not follow this client's grant.
            Some(narrowed) if !context.owns(state) => narrowed,
            narrowed => {
                config.needs_grant |= narrowed.is_some();
                query.clone()
            }
        };
        // A worker of an earlier release must not bring back what an update has removed.
        let is_known = state.declared.versions.iter().any(|version| version.query.includes(&query));
        let Some(added) = query.without(&config.widened_query()).filter(|_| !is_known) else {
            let awaits_widening = !config.query.includes(&query) && config.widened_query().includes(&query);
            let is_updated = self.try_update(context, state, config, None, None).await?;
            if is_updated && awaits_widening {
                // If an earlier request could not finish the widening, this one must not report that the jobs will run.
                self.widen(context, &state.name).await?;
            }
            return Ok(is_updated);
        };
        if config.widening.is_some() {
            let message = "the queue is still taking the earlier jobs of its last added type: let its workers run, and retry";
            return Err(failure::rejected(Reason::Behind, message).into());
        }
        if Box::pin(self.merge_queries(context, state)).await? {
            return Ok(false);
        }
        let after = self.start_of_widening(context, state, &added, after).await?;
        self.check_room_for_widening(context, state, &added, after).await?;
        if self.records_declarations() {
            config.note_created(&added);
        }
        // The intent comes first, so that the leader can finish what this request begins.
        config.widening = Some(Box::new(QueryVersion { after, query: added }));
        if !self.try_update(context, state, config, None, None).await? {
            return Ok(false);
        }
        self.widen(context, &state.name).await?;
        Ok(true)
    }

    /// The index after which `added` must apply. Fails if the log has entries for it, and the client has given no start.
    async fn start_of_widening(
        &self,
        context: &RequestContext,
        state: &QueueState,
        added: &Query,
        after: Option<Index>,
    ) -> Result<Index> {
        let tail = state.progress.end.index;
        if after > Some(tail) {
            return Err(failure::rejection(&ApplyError::BeyondTail { tail }.into()).into());
        }
        // Before its oldest query, the queue cannot tell which entries it has run.
        let earliest = self.retained_range().await?.after.max(state.declared.start());
        let mut rest = Range { after: earliest.max(after.unwrap_or_default()), through: tail };
        let first = loop {
            if rest.after >= tail {
                return Ok(tail);
            }
            check_time(context)?;
            let (jobs, through) = self.missed_jobs(context, state, rest, added).await?;
            if let Some(job) = jobs.first() {
                break job.index;
            }
            rest.after = through;
        };
        let start = first.previous();
        if after.is_none() {
            return Err(conflict(format!(
                "the log has entries from index {first} on that only the wider query matches: set `after` to {start} to run \
                 them, even if another queue has; or set `after` to {tail} to skip them. Neither repeats a job of this queue"
            )));
        }
        Ok(start)
    }

    /// Fails unless the queue can drop as many of its oldest queries as the widening needs. An intent that cannot be carried out
    /// would hold up the added jobs, and every later widening.
    async fn check_room_for_widening(
        &self,
        context: &RequestContext,
        state: &QueueState,
        added: &Query,
        start: Index,
    ) -> Result<()> {
        let tail = state.progress.end.index;
        let (versions, further) = match start < tail {
            true => (
                state.declared.widened(Range { after: start, through: tail }, added).versions,
                TRANSIENT_QUERIES,
            ),
            false => (state.declared.versions.clone(), 1),
        };
        let surplus = (versions.len() + further).saturating_sub(limits::QUEUE_QUERIES);
        if surplus == 0 {
            return Ok(());
        }
        let dropped = Range { after: versions[0].after, through: versions[surplus].after };
        if dropped.through > start {
            return Err(failure::invalid(
                "the queue's query has changed too often since `after`: create a separate queue for the added types, or \
                 give a later `after`, which skips entries",
            ));
        }
        if !self.are_finished(context, state, dropped).await? {
            return Err(failure::invalid(
                "a queue keeps 8 queries, and the oldest has unfinished jobs or dead letters: let them finish first, or \
                 create a separate queue for the added types",
            ));
        }
        Ok(())
    }

    /// Continues a queue's widening as far as its free records allow. Any member may do so at any time.
    pub(crate) async fn widen(&self, context: &RequestContext, name: &str) -> Result<()> {
        let read =
            || async { self.current_queue(name, context.deadline).await?.ok_or_else(|| unknown_queue(name)) };
        loop {
            let before = read().await?;
            let Some(added) = &before.config.widening else { return Ok(()) };
            let wanted = [QueryVersion {
                after: added.after.max(before.declared.start()),
                query: added.query.clone(),
            }];
            // The earlier jobs come before the new query, so that the newest entries do not overtake them.
            let has_all_jobs = Box::pin(self.backfill_queue(context, name, &wanted)).await?;
            let state = read().await?;
            if state.config.widening != before.config.widening {
                continue;
            }
            let mut config = state.config.clone();
            if !before.config.query.includes(&added.query) {
                // The next round takes what producers have appended until this update.
                config.query = config.widened_query();
            } else if has_all_jobs {
                config.widening = None;
            } else {
                return Ok(());
            }
            self.try_update(context, &state, config, None, None).await?;
        }
    }
}
