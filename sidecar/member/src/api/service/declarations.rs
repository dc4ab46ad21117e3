//! The queues and schedules that a PaxosCluster declares (docs: operator-rules.md, "Queues and schedules").

use super::queues::config;
use super::read::consistency;
use super::{RequestContext, Service, schedules};
use crate::api::convert;
use crate::api::failure::{self, Result};
use synod_log::state_machine::queues::QueueConfig;
use synod_proto::admin::v1::{DeclarationResult, JobDeclarationResults, JobDeclarations};
use synod_proto::v1::{CreateQueueRequest, DeleteScheduleRequest, PutScheduleRequest, UpdateQueueRequest};

/// What happens to a declaration that differs from the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum Mode {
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
        Err(failure) => Some(DeclarationResult { name, is_current: false, error: failure.message }),
    }
}

impl Service {
    pub(in crate::api) async fn declare_jobs(
        &self,
        context: &RequestContext,
        jobs: JobDeclarations,
        mode: Mode,
    ) -> Result<JobDeclarationResults> {
        consistency::read_point(&self.shared, None, context.deadline).await?;
        let mut results = JobDeclarationResults::default();
        // Queues first, so that retention cannot take a tick before its queue exists.
        for queue in jobs.queues {
            results.queues.extend(result(queue.name.clone(), self.declare_queue(context, queue, mode).await));
        }
        for schedule in jobs.schedules {
            results
                .schedules
                .extend(result(schedule.name.clone(), self.declare_schedule(context, schedule, mode).await));
        }
        Ok(results)
    }

    async fn declare_queue(
        &self,
        context: &RequestContext,
        request: CreateQueueRequest,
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
        let defaults = QueueConfig::new(convert::query(declared.query.take())?);
        let mut wanted = config::to_proto(config::from_proto(declared, defaults)?);
        let live = live.map(config::to_proto);
        if let Some(live) = &live {
            if live.order_by != wanted.order_by {
                return Err(failure::invalid(
                    "`orderBy` cannot be changed: declare a queue with another name",
                ));
            }
            wanted.max_in_flight = wanted.max_in_flight.max(live.max_in_flight);
            wanted.max_dead_letters = wanted.max_dead_letters.max(live.max_dead_letters);
        }
        match live {
            Some(live) if live == wanted => {}
            _ if mode == Mode::Check => return Ok(Comparison::Different),
            Some(_) => {
                self.update_queue(
                    context,
                    UpdateQueueRequest { name: request.name, config: Some(wanted), paused: None },
                )
                .await?;
            }
            None => {
                self.create_queue(context, request).await?;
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
            _ if mode == Mode::Check => Ok(Comparison::Different),
            Some(_) => self.put_schedule(context, request).await.and(Ok(Comparison::Current)),
            None => self
                .delete_schedule(context, DeleteScheduleRequest { name: request.name })
                .await
                .and(Ok(Comparison::Absent)),
        }
    }
}
