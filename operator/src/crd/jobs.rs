//! `spec.queues`, `spec.schedules` and their status. docs: design/operator-rules.md, "Queues and schedules".

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration;

/// A work queue. It needs `types`, `tags` or `categories`, or else `allEntries`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("(has(self.allEntries) && self.allEntries) != (has(self.types) && size(self.types) > 0 \
    || has(self.tags) && size(self.tags) > 0 || has(self.categories) && size(self.categories) > 0)")
    .message("a queue needs either a filter (types, tags or categories) or allEntries"))]
pub struct Queue {
    /// Its name. Remote clients of a grant can use the names that begin with `GRANT/`.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,

    /// Where it starts. Required if the log has matching entries; ignored once the queue exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<QueueStart>,

    /// A job has one of these types. An added type applies to the entries that are appended after the edit, even if it has to wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 255)))]
    pub types: Vec<String>,

    /// A job has all of these tags. A change applies to the entries that are appended later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 255)))]
    pub tags: Vec<String>,

    /// A job is in a stream of each of these categories, such as `order`. A change applies like one of `tags`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub categories: Vec<String>,
    /// Every entry of the log is a job, also those that its workers append.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all_entries: Option<bool>,

    /// Jobs with the same tag of this prefix, such as `customer:`, are a group, and groups take turns. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub order_by: Option<String>,

    /// How many jobs of such a group run at once. With 1, the default, they run in order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_536))]
    pub max_per_group: Option<i32>,

    /// When a job becomes a dead letter, an entry of this type is appended to its streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub dead_letter_type: Option<String>,

    /// What a group does when a job becomes a dead letter; Continue by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_dead_letter: Option<OnDeadLetter>,

    /// Whether a job runs, without its payload, after an erasure has redacted its entry. By default it is cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_redacted: Option<bool>,

    /// How long a job stays with a worker that has stopped responding, 1s to 24h; 30s by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::nonzero())]
    pub lease: Option<String>,

    /// The longest run of one attempt, 1s to 30d; 1h by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::nonzero())]
    pub timeout: Option<String>,

    /// A job becomes a dead letter when this many attempts have failed; 30 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_attempts: Option<i32>,

    /// The delay after the first failed attempt, doubled after each further one; 1s by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::nonzero())]
    pub backoff: Option<String>,

    /// The longest such delay, up to 24h; 10m by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::nonzero())]
    pub max_backoff: Option<String>,

    /// How many jobs all workers together may run at once; no limit by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_536))]
    pub max_leased: Option<i32>,

    /// How many jobs start per second; no limit by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.001, max = 1_000_000))]
    pub rate: Option<f64>,

    /// How many jobs are leased or prefetched at once; 1000 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_536))]
    pub max_in_flight: Option<i32>,

    /// With this many dead letters the queue takes no new jobs; 65536 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_536))]
    pub max_dead_letters: Option<i32>,

    /// A dead letter is removed at this age, 1s to 365d; by default it is kept. It needs format level 12, and `onDeadLetter: Continue`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = duration::any(), validation = duration::nonzero())]
    pub dead_letter_ttl: Option<String>,
}

/// Which of the entries that the log already has are jobs of a new queue.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.at) != has(self.queue)").message("start needs either at or queue"))]
pub struct QueueStart {
    /// `Beginning`: all of them. `Now`: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<StartPosition>,

    /// Those from the oldest unfinished job of this queue on. If that queue is not in the spec, it is paused: this renames it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub queue: Option<String>,
}

/// An end of the log.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartPosition {
    /// Before its first entry.
    Beginning,
    /// After its last entry.
    Now,
}

/// What an ordered group does when a job becomes a dead letter.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnDeadLetter {
    /// Its next job runs.
    Continue,
    /// It waits until the dead letter is retried or cancelled.
    Block,
}

/// Appends one entry for each tick of a cron expression.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schedule {
    /// Its name. Remote clients of a grant can use the names that begin with `GRANT/`.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,

    /// Minute, hour, day of month, month and day of week, such as `30 2 * * MON-FRI`. With six fields, the first is the second.
    #[schemars(length(min = 1, max = 255))]
    pub cron: String,

    /// A name from the IANA time zone database, such as Europe/Berlin; UTC by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub time_zone: Option<String>,

    /// What happens to ticks that are more than a minute late, as after an outage; Once by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<MissedTicks>,

    /// Ticks are skipped while the previous tick is an unfinished job of this queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub skip_if_unfinished_in: Option<String>,

    /// What each tick appends.
    pub entry: ScheduleEntry,
}

/// The entry of a schedule: at most 8 KiB.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScheduleEntry {
    /// Its type.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub event_type: Option<String>,

    /// Its tags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 255)))]
    pub tags: Vec<String>,

    /// Its headers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,

    /// Its payload, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8_192))]
    pub payload: Option<String>,
}

/// The policy for missed ticks.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissedTicks {
    /// None is appended.
    Skip,
    /// One is appended, in place of all.
    Once,
    /// All are appended, oldest first.
    All,
}

/// The queues and schedules that the spec declares, or has declared.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobsStatus {
    /// The queues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<Declaration>,

    /// The schedules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<Declaration>,

    /// The generation of the spec that the states refer to.
    pub observed_generation: i64,

    /// The time of the last edit by a manager of `spec.queues`, as of that generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_edit: Option<Time>,

    /// When jobs were declared for which the log has no placeholder, as while the cluster is paused. Their queues will start there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deferred_since: Option<Time>,
}

/// The state of a declared queue or schedule.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Declaration {
    /// Its name.
    pub name: String,

    /// Whether the log has it as declared.
    pub state: DeclarationState,

    /// Why it is not as declared, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// Whether the log has a queue or schedule as declared.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeclarationState {
    /// It will be created, changed or deleted.
    Pending,
    /// It waits for a confirmation or a correction: see `status.changes`.
    Blocked,
    /// It is as declared.
    Applied,
    /// The log has rejected the declaration, and keeps what it had.
    Rejected,
    /// The queue was removed from the spec, and is kept with its jobs.
    Retained,
}
