//! Schedules: entries that the log appends by a cron expression.

use crate::read::system_time;
use crate::retry::with_retries;
use crate::transport::Transport;
use crate::{Client, Consistency, NewEntry, RequestError};
use std::time::SystemTime;
use synod_proto::v1::schedules_client::SchedulesClient;
use synod_proto::v1::{
    self, DeleteScheduleRequest, GetScheduleRequest, ListSchedulesRequest, PutScheduleRequest,
};

/// What happens to ticks that are more than a minute late, as after an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissedTicks {
    /// None is appended.
    Skip,
    /// The first is appended, in place of all.
    #[default]
    Once,
    /// All are appended, oldest first.
    All,
}

/// What a schedule appends, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScheduleConfig {
    /// A cron expression, such as `30 2 * * MON-FRI` or `@hourly`. With six fields, the first is the second.
    pub cron: String,
    /// An IANA time zone, such as `Europe/Berlin`; empty for UTC.
    pub time_zone: String,
    /// At most 8 KiB and 30 headers. Each tick adds the headers `schedule` and `tick`, its time in RFC 3339.
    pub entry: NewEntry,
    /// The policy for missed ticks.
    pub missed: MissedTicks,
    /// The name of an existing queue. A tick is skipped while the previous tick's entry is an unfinished job there.
    pub skip_if_unfinished_in: Option<String>,
}

impl ScheduleConfig {
    /// Returns a configuration in UTC.
    pub fn new(cron: impl Into<String>, entry: impl Into<NewEntry>) -> ScheduleConfig {
        ScheduleConfig { cron: cron.into(), entry: entry.into(), ..ScheduleConfig::default() }
    }
}

/// A schedule and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// Its name.
    pub name: String,
    /// Its configuration.
    pub config: ScheduleConfig,
    /// The time of the next tick, if there will be one.
    pub next_time: Option<SystemTime>,
    /// The time of the last tick that was appended.
    pub last_time: Option<SystemTime>,
    /// The index of that tick's entry; 0 if there was none.
    pub last_index: u64,
}

impl Schedule {
    fn from_wire(v1::Schedule { name, config, next_time, last_time, last_index }: v1::Schedule) -> Schedule {
        let config = config.unwrap_or_default();
        let missed = match config.missed() {
            v1::MissedTicks::Skip => MissedTicks::Skip,
            v1::MissedTicks::Unspecified | v1::MissedTicks::Once => MissedTicks::Once,
            v1::MissedTicks::All => MissedTicks::All,
        };
        let v1::NewEntry { payload, headers, r#type, tags, .. } = config.entry.unwrap_or_default();
        let event_type = Some(r#type).filter(|name| !name.is_empty());
        let entry = NewEntry { payload, headers, event_type, tags, ..NewEntry::default() };
        let skip_if_unfinished_in = Some(config.skip_if_unfinished_in).filter(|queue| !queue.is_empty());
        let config = ScheduleConfig {
            cron: config.cron,
            time_zone: config.time_zone,
            entry,
            missed,
            skip_if_unfinished_in,
        };
        let [next_time, last_time] = [next_time, last_time].map(|time| time.and_then(system_time));
        Schedule { name, config, next_time, last_time, last_index }
    }
}

fn service(client: &Client) -> SchedulesClient<Transport> {
    SchedulesClient::new(client.channels.requests.clone())
}

impl Client {
    /// Creates a schedule, or replaces the one with this name. Returns whether it is new. With the same expression and time
    /// zone it keeps its next tick, so every instance of an application may call this at its start.
    ///
    /// # Errors
    /// `Reason::Invalid`, which names the field, or `Reason::TooMany`.
    pub async fn put_schedule(
        &self,
        name: impl Into<String>,
        config: ScheduleConfig,
    ) -> Result<bool, RequestError> {
        let ScheduleConfig { cron, time_zone, entry, missed, skip_if_unfinished_in } = config;
        let skip_if_unfinished_in = skip_if_unfinished_in.unwrap_or_default();
        let missed = i32::from(match missed {
            MissedTicks::Skip => v1::MissedTicks::Skip,
            MissedTicks::Once => v1::MissedTicks::Once,
            MissedTicks::All => v1::MissedTicks::All,
        });
        let config = Some(v1::ScheduleConfig {
            cron,
            time_zone,
            entry: Some(entry.into_wire()),
            missed,
            skip_if_unfinished_in,
        });
        let send = |request| async { service(self).put_schedule(request).await };
        Ok(with_retries(self.timeout, PutScheduleRequest { name: name.into(), config }, send).await?.created)
    }

    /// Returns a schedule.
    ///
    /// # Errors
    /// `Reason::NotFound` if there is none with this name.
    pub async fn schedule(
        &self,
        name: impl Into<String>,
        consistency: Consistency,
    ) -> Result<Schedule, RequestError> {
        let request = GetScheduleRequest { name: name.into(), consistency: consistency.to_wire(&self.seen) };
        let send = |request| async { service(self).get_schedule(request).await };
        Ok(Schedule::from_wire(with_retries(self.timeout, request, send).await?.schedule.unwrap_or_default()))
    }

    /// Returns all schedules, ordered by name.
    ///
    /// # Errors
    /// If no member responds within the timeout.
    pub async fn schedules(&self, consistency: Consistency) -> Result<Vec<Schedule>, RequestError> {
        let request = ListSchedulesRequest { consistency: consistency.to_wire(&self.seen) };
        let send = |request| async { service(self).list_schedules(request).await };
        Ok(with_retries(self.timeout, request, send)
            .await?
            .schedules
            .into_iter()
            .map(Schedule::from_wire)
            .collect())
    }

    /// Deletes a schedule, if there is one with this name. Its entries stay in the log.
    ///
    /// # Errors
    /// If no member responds within the timeout.
    pub async fn delete_schedule(&self, name: impl Into<String>) -> Result<(), RequestError> {
        let send = |request| async { service(self).delete_schedule(request).await };
        with_retries(self.timeout, DeleteScheduleRequest { name: name.into() }, send).await.map(drop)
    }
}
