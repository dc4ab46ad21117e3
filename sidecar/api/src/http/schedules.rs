//! Schedules over HTTP.

use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, append_body, input, json_response};
use crate::payload_json::{Payload, time};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use synod_proto::v1::{
    self, DeleteScheduleRequest, GetScheduleRequest, ListSchedulesRequest, MissedTicks, NewEntry,
    PutScheduleRequest, ScheduleConfig,
};

/// A schedule, with the payload of its entry.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Schedule {
    /// Its name.
    name: String,
    /// Its cron expression.
    cron: String,
    /// The name of its time zone.
    time_zone: String,
    /// Which missed ticks are appended: `skip`, `once` or `all`.
    missed: &'static str,
    /// Ticks are skipped while the previous one is an unfinished job of this queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    skip_if_unfinished_in: Option<String>,
    #[serde(flatten)]
    payload: Payload,
    /// The entry's type; empty for none.
    #[serde(rename = "type")]
    event_type: String,
    /// The entry's tags.
    tags: Vec<String>,
    /// The entry's headers, to which each tick adds `schedule` and `tick`.
    headers: BTreeMap<String, String>,
    /// The time of the next tick (RFC 3339, UTC).
    #[serde(skip_serializing_if = "Option::is_none")]
    next_time: Option<String>,
    /// The time of the last tick that was appended.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_time: Option<String>,
    /// The index of that tick's entry; 0 if there was none.
    last_index: u64,
}

/// All schedules.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Schedules {
    /// The schedules, ordered by name.
    schedules: Vec<Schedule>,
}

/// The schedule exists.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Scheduled {
    /// Whether this request created it.
    created: bool,
    /// The time of the next tick (RFC 3339, UTC).
    #[serde(skip_serializing_if = "Option::is_none")]
    next_time: Option<String>,
}

impl From<v1::Schedule> for Schedule {
    fn from(v1::Schedule { name, config, next_time, last_time, last_index }: v1::Schedule) -> Schedule {
        let config = config.unwrap_or_default();
        let missed = match config.missed() {
            MissedTicks::Skip => "skip",
            MissedTicks::Unspecified | MissedTicks::Once => "once",
            MissedTicks::All => "all",
        };
        let ScheduleConfig { cron, time_zone, entry, skip_if_unfinished_in, .. } = config;
        let NewEntry { payload, r#type: event_type, tags, headers, .. } = entry.unwrap_or_default();
        let (payload, next_time, last_time) = (Payload::new(&payload), time(next_time), time(last_time));
        Schedule {
            name,
            cron,
            time_zone,
            missed,
            skip_if_unfinished_in: Some(skip_if_unfinished_in).filter(|queue| !queue.is_empty()),
            payload,
            event_type,
            tags,
            headers,
            next_time,
            last_time,
            last_index,
        }
    }
}

/// The body is the payload, whatever its media type.
pub(super) async fn put(
    service: &Service,
    ApiRequest { name, query, context, headers, body }: ApiRequest,
) -> ApiResult {
    let entry = NewEntry {
        payload: input::read_body(body).await?,
        headers: append_body::entry_headers(&headers)?,
        r#type: query.nonempty_text("type")?.unwrap_or_default().to_owned(),
        tags: query.texts("tag").to_vec(),
        ..NewEntry::default()
    };
    let config = ScheduleConfig {
        cron: query.text("cron").unwrap_or_default().to_owned(),
        time_zone: query.nonempty_text("time_zone")?.unwrap_or_default().to_owned(),
        entry: Some(entry),
        skip_if_unfinished_in: query.nonempty_text("skip_if_unfinished_in")?.unwrap_or_default().to_owned(),
        missed: i32::from(match query.text("missed") {
            Some("skip") => MissedTicks::Skip,
            None | Some("once") => MissedTicks::Once,
            Some("all") => MissedTicks::All,
            Some(_) => return Err(Problem::invalid("missed is skip, once or all")),
        }),
    };
    let put = service.put_schedule(&context, PutScheduleRequest { name, config: Some(config) }).await?;
    json_response(&Scheduled { created: put.created, next_time: time(put.next_time) })
}

pub(super) async fn get(service: &Service, ApiRequest { name, query, context, .. }: ApiRequest) -> ApiResult {
    let request = GetScheduleRequest { name, consistency: Some(query.consistency()?) };
    json_response(&Schedule::from(
        service.get_schedule(&context, request).await?.schedule.unwrap_or_default(),
    ))
}

pub(super) async fn list(service: &Service, ApiRequest { query, context, .. }: ApiRequest) -> ApiResult {
    let request = ListSchedulesRequest { consistency: Some(query.consistency()?) };
    let schedules = service.list_schedules(&context, request).await?.schedules;
    json_response(&Schedules { schedules: schedules.into_iter().map(Schedule::from).collect() })
}

pub(super) async fn delete(service: &Service, ApiRequest { name, context, .. }: ApiRequest) -> ApiResult {
    service.delete_schedule(&context, DeleteScheduleRequest { name }).await?;
    json_response(&serde_json::json!({}))
}
