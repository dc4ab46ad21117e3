//! Schedules: entries that the leader appends by a cron expression (docs: design/state.md, "Schedules").

pub(crate) mod calendar;
pub(crate) mod reset;

use super::read::consistency;
use super::{RequestContext, Service};
use crate::convert;
use crate::failure::{self, Result};
use crate::new_entries;
use calendar::CronCalendar;
use synod_log::schedules::{
    Calendar, MissedTicks, Schedule, ScheduleAction, ScheduleConfig, ScheduleOperation,
};
use synod_log::value::{LogEntry, Operation};
use synod_log::{Reply, Time, names};
use synod_net::access::Permission;
use synod_net::runtime::clock;
use synod_proto::v1::{self, Reason, Resource};

fn timestamp(time: Option<Time>) -> Option<synod_proto::Timestamp> {
    time.map(|time| synod_proto::timestamp(time.0))
}

pub(super) fn from_proto(
    v1::ScheduleConfig { cron, time_zone, entry, missed, skip_if_unfinished_in }: v1::ScheduleConfig,
) -> Result<ScheduleConfig> {
    let missed = match v1::MissedTicks::try_from(missed) {
        Ok(v1::MissedTicks::Skip) => MissedTicks::Skip,
        Ok(v1::MissedTicks::Unspecified | v1::MissedTicks::Once) => MissedTicks::Once,
        Ok(v1::MissedTicks::All) => MissedTicks::All,
        Err(_) => return Err(failure::invalid("`missed` must be SKIP, ONCE or ALL")),
    };
    let entry = entry.ok_or_else(|| failure::invalid("`entry` is missing: say what each tick appends"))?;
    let entry = new_entries::convert((&entry).into())?;
    let time_zone = if time_zone.is_empty() { "UTC".to_owned() } else { time_zone };
    let skip_if_unfinished_in = Some(skip_if_unfinished_in).filter(|queue| !queue.is_empty());
    Ok(ScheduleConfig { cron, time_zone, entry, missed, skip_if_unfinished_in })
}

fn to_proto(name: String, schedule: Schedule) -> v1::Schedule {
    let ScheduleConfig { cron, time_zone, entry, missed, skip_if_unfinished_in } = schedule.config;
    let skip_if_unfinished_in = skip_if_unfinished_in.unwrap_or_default();
    let v1::Entry { payload, headers, r#type, tags, .. } = convert::entry(0, LogEntry { time: None, entry });
    let entry = Some(v1::NewEntry { payload, headers, r#type, tags, ..v1::NewEntry::default() });
    let missed = i32::from(match missed {
        MissedTicks::Skip => v1::MissedTicks::Skip,
        MissedTicks::Once => v1::MissedTicks::Once,
        MissedTicks::All => v1::MissedTicks::All,
    });
    v1::Schedule {
        name,
        config: Some(v1::ScheduleConfig { cron, time_zone, entry, missed, skip_if_unfinished_in }),
        next_time: timestamp(schedule.cursor.next),
        last_time: timestamp(schedule.last_time),
        last_index: schedule.last_index.0,
    }
}

fn operation(name: String, action: ScheduleAction) -> Operation {
    Operation::Schedule(Box::new(ScheduleOperation { name, action }))
}

/// The operation that creates or replaces a schedule. Fails if its cron expression or its time zone is invalid.
pub(super) fn put_operation(name: String, config: ScheduleConfig) -> Result<Operation> {
    let next = CronCalendar::parse(&config.cron, &config.time_zone)?.next_after(clock::wall_time());
    let next = next
        .ok_or_else(|| failure::invalid("`cron` has no tick in the next 8 years: check its day and month"))?;
    Ok(operation(name, ScheduleAction::Put { config, next, start: None }))
}

impl RequestContext {
    fn check_schedule(&self, name: &str) -> Result<()> {
        names::check(name).map_err(failure::invalid)?;
        self.remote.as_ref().map_or(Ok(()), |remote| remote.check_use("schedule", Permission::Schedule, name))
    }
}

impl Service {
    /// With a mistake in `skip_if_unfinished_in`, no tick would ever be skipped, and nothing would say so.
    async fn check_queue_of_ticks(&self, context: &RequestContext, config: &ScheduleConfig) -> Result<()> {
        let Some(name) = config.skip_if_unfinished_in.clone() else { return Ok(()) };
        context.check_queue(&name)?;
        let (handle, _) = consistency::read_point(&self.shared, None, context.deadline).await?;
        let query = handle.inspect(move |state| Some(state.queues().all().get(&name)?.config.query.clone()));
        if query.await?.flatten().is_some_and(|query| query.matches(&config.entry)) {
            return Ok(());
        }
        Err(failure::invalid(
            "`skip_if_unfinished_in` must name a queue whose query matches the schedule's entry: create the queue first",
        ))
    }

    pub(crate) async fn put_schedule(
        &self,
        context: &RequestContext,
        v1::PutScheduleRequest { name, config }: v1::PutScheduleRequest,
    ) -> Result<v1::PutScheduleResponse> {
        let config = config.unwrap_or_default();
        if let Some(remote) = &context.remote {
            remote.principal.require("schedule", Some(Permission::Append))?;
            remote.check_entries(config.entry.as_ref().map(Into::into).as_slice())?;
        }
        context.check_schedule(&name)?;
        let config = from_proto(config)?;
        self.check_queue_of_ticks(context, &config).await?;
        match self.execute(context, put_operation(name, config)?).await? {
            Reply::Scheduled { created, next } => {
                Ok(v1::PutScheduleResponse { created, next_time: timestamp(next) })
            }
            other => unreachable!("the core put a schedule with {other:?}"),
        }
    }

    pub(crate) async fn delete_schedule(
        &self,
        context: &RequestContext,
        v1::DeleteScheduleRequest { name }: v1::DeleteScheduleRequest,
    ) -> Result<v1::DeleteScheduleResponse> {
        context.check_schedule(&name)?;
        self.execute(context, operation(name, ScheduleAction::Delete)).await?;
        Ok(v1::DeleteScheduleResponse {})
    }

    pub(crate) async fn get_schedule(
        &self,
        context: &RequestContext,
        v1::GetScheduleRequest { name, consistency }: v1::GetScheduleRequest,
    ) -> Result<v1::GetScheduleResponse> {
        context.check_schedule(&name)?;
        let _permit = self.read_permit(context)?;
        let (handle, _) = consistency::data_read_point(&self.shared, consistency, context.deadline).await?;
        let wanted = name.clone();
        match handle.inspect(move |state| state.schedules().all().get(&wanted).cloned()).await?.flatten() {
            Some(schedule) => Ok(v1::GetScheduleResponse { schedule: Some(to_proto(name, schedule)) }),
            None => Err(failure::rejected(
                Reason::NotFound.of(Resource::Schedule),
                format!("there is no schedule {name:?}"),
            )
            .into()),
        }
    }

    pub(crate) async fn list_schedules(
        &self,
        context: &RequestContext,
        request: v1::ListSchedulesRequest,
    ) -> Result<v1::ListSchedulesResponse> {
        let _permit = self.read_permit(context)?;
        let (handle, _) =
            consistency::data_read_point(&self.shared, request.consistency, context.deadline).await?;
        let all = handle.inspect(|state| state.schedules().all().clone()).await?.unwrap_or_default();
        let visible = all.into_iter().filter(|(name, _)| context.may_see(name));
        Ok(v1::ListSchedulesResponse {
            schedules: visible.map(|(name, schedule)| to_proto(name, schedule)).collect(),
        })
    }
}
