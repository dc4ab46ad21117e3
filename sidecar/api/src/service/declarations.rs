//! The queues and schedules that a PaxosCluster declares (docs: design/operator-rules.md, "Queues and schedules").

use super::queues::{self, config};
use super::read::consistency;
use super::read::time_search::index_at;
use super::{RequestContext, Service, schedules};
use crate::convert;
use crate::failure::{self, Result};
use synod_log::backup::{ProvenanceOperation, SpecRecord};
use synod_log::queues::{QueryVersion, QueueAction, QueueConfig};
use synod_log::state_machine::SystemState;
use synod_log::value::Operation;
use synod_log::{Index, Time};
use synod_paxos::Rejection;
use synod_proto::admin::v1::{
    self as wire, DeclarationResult, ExistingQueue, JobDeclarationResults, JobDeclarations,
    PLACEHOLDER_PREFIX, QueueStart,
};
use synod_proto::v1::{
    CreateQueueRequest, DeleteQueueRequest, DeleteScheduleRequest, PutScheduleRequest, UpdateQueueRequest,
};

/// What happens to a declaration that differs from the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Check,
    Apply,
}

#[derive(PartialEq, Eq)]
enum Comparison {
    /// It is neither declared nor in the log.
    Absent,
    Current,
    Different,
}

fn result(name: String, comparison: Result<Comparison>) -> Option<DeclarationResult> {
    match comparison {
        Ok(Comparison::Absent) => None,
        Ok(found) => {
            Some(DeclarationResult { name, is_current: found == Comparison::Current, error: String::new() })
        }
        Err(failure) => {
            Some(DeclarationResult { name, is_current: false, error: failure.into_failure().message })
        }
    }
}

/// The result of a check for a declaration that differs from the log, and that `operation` would apply.
///
/// An invalid one fails here already: `kubectl synod plan` only checks, and the operator keeps the jobs of a new queue in a
/// placeholder only if it knows beforehand that the queue will not be created.
fn different_if_valid(operation: &Operation) -> Result<Comparison> {
    operation.validate().map_err(|error| failure::rejection(&Rejection::Invalid(error)))?;
    Ok(Comparison::Different)
}

fn version_to_proto(QueryVersion { after, query }: &QueryVersion) -> wire::QueryVersion {
    wire::QueryVersion { after: after.0, query: config::to_proto(QueueConfig::new(query.clone())).query }
}

fn version_from_proto(version: &wire::QueryVersion) -> Result<QueryVersion> {
    Ok(QueryVersion { after: Index(version.after), query: convert::query(version.query.clone())? })
}

/// What the log has, whether or not it is declared.
fn inventory(state: &SystemState) -> JobDeclarationResults {
    let SpecRecord { version, data } = state.provenance().record().clone();
    let queues = state.queues().all().iter().map(|(name, queue)| {
        (
            name.clone(),
            ExistingQueue {
                query: config::to_proto(queue.config.clone()).query,
                paused: queue.is_paused,
                run_redacted: queue.config.runs_redacted,
                versions: queue.filter.versions.iter().map(version_to_proto).collect(),
            },
        )
    });
    JobDeclarationResults {
        record: Some(wire::SpecRecord { version, data }),
        declared_after: state.last_index().0,
        last_index: Some(state.last_index().0),
        existing_queues: queues.collect(),
        existing_schedules: state.schedules().all().keys().cloned().collect(),
        ..JobDeclarationResults::default()
    }
}

impl Service {
    pub(crate) async fn put_spec_record(
        &self,
        context: &RequestContext,
        wire::SpecRecord { version, data }: wire::SpecRecord,
    ) -> Result<()> {
        if data.len() > SpecRecord::MAX_BYTES {
            return Err(failure::invalid("the record has more than 512 KiB"));
        }
        let (handle, record) = (self.shared.handle(), SpecRecord { version, data });
        let operation = Operation::Provenance(ProvenanceOperation::PutRecord(record.clone()));
        handle.propose_and_wait(operation, Some(context.deadline)).await?;
        if handle.inspect(move |state| *state.provenance().record() == record).await? != Some(true) {
            return Err(failure::invalid("another request has replaced the record: read it again"));
        }
        Ok(())
    }

    pub(crate) async fn declare_jobs(
        &self,
        context: &RequestContext,
        jobs: JobDeclarations,
        mode: Mode,
    ) -> Result<JobDeclarationResults> {
        consistency::read_point(&self.shared, None, context.deadline).await?;
        let mut results = self.shared.handle().inspect(inventory).await?.ok_or_else(failure::stopping)?;
        if jobs.declared_at > 0 {
            let first = index_at(&self.shared.handle(), Time(jobs.declared_at), context.deadline).await?;
            results.declared_after = results.declared_after.min(first.previous().0);
        }
        if mode == Mode::Apply {
            self.delete_placeholders(context, &jobs.obsolete_placeholders).await?;
        }
        // Queues first, so that retention cannot take a tick before its queue exists.
        for queue in jobs.queues {
            let (start, exists) =
                (jobs.starts.get(&queue.name), results.existing_queues.contains_key(&queue.name));
            let mut comparison = match jobs.backfills.get(&queue.name) {
                Some(backfill) if mode == Mode::Apply => {
                    Box::pin(self.declare_with_backfill(context, &queue, start, backfill, exists)).await
                }
                _ => self.declare_queue(context, queue.clone(), start, mode).await,
            };
            if matches!(comparison, Ok(Comparison::Different)) && !exists && mode == Mode::Check {
                match self.preview_queue(context, &queue, start).await {
                    Ok(preview) => results.previews.extend([(queue.name.clone(), preview)]),
                    Err(failure) => comparison = Err(failure),
                }
            }
            results.queues.extend(result(queue.name, comparison));
        }
        for schedule in jobs.schedules {
            results
                .schedules
                .extend(result(schedule.name.clone(), self.declare_schedule(context, schedule, mode).await));
        }
        Ok(results)
    }

    async fn delete_placeholders(&self, context: &RequestContext, names: &[String]) -> Result<()> {
        for name in names {
            if !name.starts_with(PLACEHOLDER_PREFIX) {
                return Err(failure::invalid(format!(
                    "the name of a placeholder begins with {PLACEHOLDER_PREFIX}"
                )));
            }
            self.delete_queue(context, DeleteQueueRequest { name: name.clone(), if_empty: false }).await?;
        }
        Ok(())
    }

    /// Applies a declaration, and gives the queue the jobs that it has missed.
    async fn declare_with_backfill(
        &self,
        context: &RequestContext,
        request: &CreateQueueRequest,
        start: Option<&QueueStart>,
        backfill: &wire::Backfill,
        exists: bool,
    ) -> Result<Comparison> {
        let wanted = backfill.queries.iter().map(version_from_proto).collect::<Result<Vec<_>>>()?;
        // The missed jobs come before the new query, so that the newest entries do not overtake them.
        if exists && !self.backfill_queue(context, &request.name, &wanted).await? {
            return Ok(Comparison::Different);
        }
        self.declare_queue(context, request.clone(), start, Mode::Apply).await?;
        // Producers have kept appending.
        if !self.backfill_queue(context, &request.name, &wanted).await? {
            return Ok(Comparison::Different);
        }
        self.delete_placeholders(context, &backfill.placeholders).await?;
        Ok(Comparison::Current)
    }

    async fn declare_queue(
        &self,
        context: &RequestContext,
        request: CreateQueueRequest,
        start: Option<&QueueStart>,
        mode: Mode,
    ) -> Result<Comparison> {
        let (handle, name) = (self.shared.handle(), request.name.clone());
        let live = handle
            .inspect(move |state| Some(state.queues().all().get(&name)?.config.clone()))
            .await?
            .flatten();
        let Some(mut declared) = request.config.clone() else {
            return Ok(if live.is_some() { Comparison::Current } else { Comparison::Absent });
        };
        // A declaration resets the options that it omits. But an operator of 0.4.0 omits this one because it does not know it, and
        // a newer one always sends it.
        let dead_letter_ttl = live.as_ref().and_then(|live| live.dead_letter_ttl);
        let mut defaults =
            QueueConfig { dead_letter_ttl, ..QueueConfig::new(convert::query(declared.query.take())?) };
        // An upgrade does not change a queue that was declared with the former default.
        if live.as_ref().is_some_and(|live| live.max_attempts == QueueConfig::FORMER_MAX_ATTEMPTS) {
            defaults.max_attempts = QueueConfig::FORMER_MAX_ATTEMPTS;
        }
        let config = config::from_proto(declared, defaults)?;
        let wanted = config::to_proto(config.clone());
        let live = live.map(config::to_proto);
        if live.as_ref().is_some_and(|live| live.order_by != wanted.order_by) {
            return Err(failure::invalid(format!(
                "`orderBy` cannot be changed: revert it, or give the queue another name and `start: {{queue: {}}}`, \
                     so that finished jobs do not run again",
                request.name
            )));
        }
        match live {
            Some(live) if live == wanted => {}
            _ if mode == Mode::Check => {
                let action = QueueAction::Create { config, after: None };
                return different_if_valid(&queues::operation(&request.name, action));
            }
            Some(_) => {
                self.update_queue(
                    context,
                    UpdateQueueRequest { name: request.name, config: Some(wanted), ..Default::default() },
                )
                .await?;
            }
            None => {
                self.start_queue(context, request, start).await?;
            }
        }
        Ok(Comparison::Current)
    }

    async fn declare_schedule(
        &self,
        context: &RequestContext,
        request: PutScheduleRequest,
        mode: Mode,
    ) -> Result<Comparison> {
        let (handle, name) = (self.shared.handle(), request.name.clone());
        let live = handle.inspect(move |state| state.schedules().all().get(&name).cloned()).await?.flatten();
        match request.config.clone().map(schedules::from_proto).transpose()? {
            None if live.is_none() => Ok(Comparison::Absent),
            // The ticks of a grant's schedule would end with the grant.
            Some(wanted)
                if live.as_ref().is_some_and(|live| live.config == wanted && live.owner.is_none()) =>
            {
                Ok(Comparison::Current)
            }
            Some(wanted) if mode == Mode::Check => {
                different_if_valid(&schedules::put_operation(request.name, wanted)?)
            }
            None if mode == Mode::Check => Ok(Comparison::Different),
            Some(_) => self.put_schedule(context, request).await.and(Ok(Comparison::Current)),
            None => self
                .delete_schedule(context, DeleteScheduleRequest { name: request.name })
                .await
                .and(Ok(Comparison::Absent)),
        }
    }
}
