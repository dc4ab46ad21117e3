//! The configuration and the state of a queue.

use crate::read::system_time;
use crate::{Query, RequestError};
use std::time::{Duration, SystemTime};
use synod_proto::{duration, v1};

/// Options of a queue. `None` keeps the value of a queue that exists, and is the default for a new one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueueOptions {
    /// How long a worker has for a job unless it extends the lease: 1 s to 24 h; default 30 s.
    pub lease: Option<Duration>,
    /// A job becomes a dead letter when this many attempts have failed or timed out: 1 to 1,000,000; default 30.
    pub max_attempts: Option<u32>,
    /// The delay after the first failed attempt, doubled after each further one: 1 ms to 24 h; default 1 s.
    pub backoff: Option<Duration>,
    /// The longest such delay: up to 24 h; default 10 minutes.
    pub max_backoff: Option<Duration>,
    /// A tag prefix, such as `tenant:`. Jobs with the same tag of this prefix are a group, and groups take turns. It can be
    /// changed only together with `after`, and an empty one removes the groups.
    pub order_by: Option<String>,
    /// How many jobs of one group are leased or retrying at once; default 1. Only with 1 do they run in order.
    pub max_per_group: Option<u32>,
    /// The type of the entry that the log appends to a job's streams when it becomes a dead letter; by default, or if empty, none.
    pub dead_letter_type: Option<String>,
    /// How many jobs are leased or prefetched at once; default 1,000.
    pub max_in_flight: Option<u32>,
    /// With this many dead letters the queue takes no new jobs; default 65,536.
    pub max_dead_letters: Option<u32>,
    /// A dead letter is removed at this age: 1 s to 365 days. Zero, the default, keeps it. Not with [`OnDeadLetter::Block`].
    pub dead_letter_ttl: Option<Duration>,
    /// Only entries after this index are jobs; by default all that the log has. If the queue exists, a creation applies
    /// it to what its query adds. An update seeks, so finished jobs after the index run again; the queue must be paused,
    /// and have no leased job.
    pub after: Option<u64>,
    /// The longest run of one attempt: 1 s to 30 days; default 1 hour, or `lease` if that is longer.
    pub timeout: Option<Duration>,
    /// How many jobs all workers together may have at once, up to 65,536; 0, the default, is no limit.
    pub max_leased: Option<u32>,
    /// How many jobs are leased per second, from 0.001 to 1,000,000; 0, the default, is no limit.
    pub rate: Option<f64>,
    /// What an ordered group does when one of its jobs becomes a dead letter; by default it continues.
    pub on_dead_letter: Option<OnDeadLetter>,
    /// Whether a job runs, without its payload, after an erasure has redacted its entry. By default it is cancelled.
    pub run_redacted: Option<bool>,
}

/// What an ordered group does when one of its jobs becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDeadLetter {
    /// Its next job runs.
    Continue,
    /// It waits until the dead letter is retried or cancelled.
    Block,
}

impl OnDeadLetter {
    /// Returns `continue` or `block`.
    pub fn as_str(self) -> &'static str {
        match self {
            OnDeadLetter::Continue => "continue",
            OnDeadLetter::Block => "block",
        }
    }
}

impl QueueOptions {
    /// The given options whose zero the member would otherwise take for "unchanged".
    pub(super) fn update_mask(&self) -> Vec<String> {
        let given = [
            ("order_by", self.order_by.is_some()),
            ("lease", self.lease.is_some()),
            ("backoff", self.backoff.is_some()),
            ("max_backoff", self.max_backoff.is_some()),
            ("timeout", self.timeout.is_some()),
        ];
        given.into_iter().filter(|(_, is_given)| *is_given).map(|(name, _)| name.to_owned()).collect()
    }

    pub(super) fn into_wire(self, query: Option<Query>) -> Result<v1::QueueConfig, RequestError> {
        let on_dead_letter = match self.on_dead_letter {
            None => v1::OnDeadLetter::Unspecified,
            Some(OnDeadLetter::Continue) => v1::OnDeadLetter::Continue,
            Some(OnDeadLetter::Block) => v1::OnDeadLetter::Block,
        };
        let query = query.map(Query::into_wire).transpose()?;
        Ok(v1::QueueConfig {
            all_entries: query.as_ref().is_some_and(|query| query.items.is_empty()),
            query,
            lease: self.lease.map(duration),
            max_attempts: positive("max_attempts", self.max_attempts)?,
            backoff: self.backoff.map(duration),
            max_backoff: self.max_backoff.map(duration),
            order_by: self.order_by.unwrap_or_default(),
            max_in_flight: positive("max_in_flight", self.max_in_flight)?,
            max_dead_letters: positive("max_dead_letters", self.max_dead_letters)?,
            timeout: self.timeout.map(duration),
            max_leased: self.max_leased,
            rate: self.rate,
            on_dead_letter: on_dead_letter.into(),
            run_redacted: self.run_redacted,
            max_per_group: positive("max_per_group", self.max_per_group)?,
            dead_letter_type: self.dead_letter_type,
            dead_letter_ttl: self.dead_letter_ttl.map(duration),
        })
    }
}

/// Rejects an explicit 0, which the member would take for "unchanged".
fn positive(option: &str, count: Option<u32>) -> Result<u32, RequestError> {
    if count == Some(0) {
        return Err(RequestError::invalid_argument(&format!("`{option}` is at least 1")));
    }
    Ok(count.unwrap_or(0))
}

/// A queue: its configuration, as in [`QueueOptions`], and its state.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct QueueStatus {
    /// Its name.
    pub name: String,
    /// The entries that are jobs.
    pub query: Query,
    /// How long a worker has for a job.
    pub lease: Duration,
    /// Attempts before a job becomes a dead letter.
    pub max_attempts: u32,
    /// The delay after the first failed attempt.
    pub backoff: Duration,
    /// The longest delay after a failed attempt.
    pub max_backoff: Duration,
    /// The tag prefix of its ordered groups.
    pub order_by: Option<String>,
    /// How many jobs of one group are leased or retrying at once.
    pub max_per_group: u32,
    /// The type of the entry that reports a dead letter.
    pub dead_letter_type: Option<String>,
    /// How many jobs are leased or prefetched at once.
    pub max_in_flight: u32,
    /// With this many dead letters it takes no new jobs.
    pub max_dead_letters: u32,
    /// The age at which a dead letter is removed.
    pub dead_letter_ttl: Option<Duration>,
    /// The longest run of one attempt.
    pub timeout: Duration,
    /// How many jobs all workers together may have at once; 0 is no limit.
    pub max_leased: u32,
    /// How many jobs are leased per second; 0 is no limit.
    pub rate: f64,
    /// What an ordered group does when one of its jobs becomes a dead letter.
    pub on_dead_letter: OnDeadLetter,
    /// Whether a job runs, without its payload, after an erasure has redacted its entry. By default it is cancelled.
    pub run_redacted: bool,
    /// Whether claims get no jobs.
    pub paused: bool,
    /// Number of jobs that are not due yet; counted up to about 1,000,000.
    pub scheduled: u64,
    /// Number of jobs that were cancelled since it was created.
    pub cancelled: u64,
    /// Number of unfinished jobs, leased and retrying ones included, dead letters and scheduled jobs not; counted up to about 1,000,000.
    pub backlog: u64,
    /// Number of jobs that workers have.
    pub leased: u32,
    /// Number of jobs that wait for a retry, or are snoozed.
    pub retrying: u32,
    /// Whether `backlog` and `scheduled` are estimates.
    pub estimated: bool,
    /// The outcomes of the jobs before this index are unknown.
    pub outcomes_from: u64,
    /// Number of records of replicated state that it uses.
    pub records: u32,
    /// At this number of records it takes no new jobs. It depends on what other queues use.
    pub record_limit: u32,
    /// Number of dead letters.
    pub dead_letters: u32,
    /// Number of dead letters that have expired since it was created.
    pub expired_dead_letters: u64,
    /// Number of jobs that were acknowledged since it was created.
    pub acknowledged: u64,
    /// Every matching entry up to this index is tracked or finished.
    pub scanned: u64,
    /// The index of the oldest unfinished job.
    pub oldest_index: Option<u64>,
    /// The time of that job's entry.
    pub oldest_time: Option<SystemTime>,
    /// Why it takes no new jobs, and what to do.
    pub stalled: Option<String>,
}

impl From<v1::Queue> for QueueStatus {
    fn from(queue: v1::Queue) -> QueueStatus {
        let config = queue.config.unwrap_or_default();
        let span = |wire: Option<_>| wire.as_ref().and_then(synod_proto::span).unwrap_or_default();
        QueueStatus {
            name: queue.name,
            run_redacted: config.run_redacted(),
            on_dead_letter: match config.on_dead_letter() {
                v1::OnDeadLetter::Block => OnDeadLetter::Block,
                _ => OnDeadLetter::Continue,
            },
            query: Query::from_wire(config.query.unwrap_or_default()),
            lease: span(config.lease),
            max_attempts: config.max_attempts,
            backoff: span(config.backoff),
            max_backoff: span(config.max_backoff),
            order_by: Some(config.order_by).filter(|prefix| !prefix.is_empty()),
            max_in_flight: config.max_in_flight,
            max_dead_letters: config.max_dead_letters,
            timeout: span(config.timeout),
            max_leased: config.max_leased.unwrap_or_default(),
            rate: config.rate.unwrap_or_default(),
            paused: queue.paused,
            scheduled: queue.scheduled,
            cancelled: queue.cancelled,
            backlog: queue.backlog,
            leased: queue.leased,
            retrying: queue.retrying,
            estimated: queue.estimated,
            outcomes_from: queue.outcomes_from,
            records: queue.records,
            record_limit: queue.record_limit,
            max_per_group: config.max_per_group.max(1),
            dead_letter_type: config.dead_letter_type.filter(|name| !name.is_empty()),
            dead_letter_ttl: Some(span(config.dead_letter_ttl)).filter(|ttl| !ttl.is_zero()),
            dead_letters: queue.dead_letters,
            expired_dead_letters: queue.expired_dead_letters,
            acknowledged: queue.acknowledged,
            scanned: queue.scanned,
            oldest_index: Some(queue.oldest_index).filter(|index| *index > 0),
            oldest_time: queue.oldest_time.and_then(system_time),
            stalled: Some(queue.stalled).filter(|why| !why.is_empty()),
        }
    }
}
