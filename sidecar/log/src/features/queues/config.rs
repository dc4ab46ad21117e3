//! The configuration of a queue.

use super::grant_version::GrantVersion;
use crate::model::entry::Entry;
use crate::model::errors::CommandError;
use crate::model::jobs::QueryVersion;
use crate::model::limits;
use crate::model::query::Query;
use crate::model::settings::nanos;
use crate::types::Index;
use crate::types::settings::Settings;
use alloc::boxed::Box;
use alloc::string::String;
use core::ops::RangeInclusive;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3_600);
const MIN_STOP_TIME: Duration = Duration::from_secs(5);
const DEAD_LETTER_TTL: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(365 * 86_400);
pub(super) const LEASE_RULE: &str = "`lease` must be between 1 s and 24 h";

pub(super) fn require(holds: bool, rule: &'static str) -> Result<(), CommandError> {
    if holds { Ok(()) } else { Err(CommandError::Queue(rule)) }
}

/// A duration below `range` that every member derives alike.
fn jitter(job: Index, attempts: u32, range: Duration) -> Duration {
    Duration::from_nanos(xxh3_64_with_seed(&job.0.to_le_bytes(), attempts.into()) % nanos(range).max(1))
}

/// The configuration of a queue. Durations are in log time.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueueConfig {
    /// The entries that are jobs; at most [`limits::QUEUE_QUERY_BYTES`].
    #[n(0)]
    pub query: Query,
    /// A tag prefix that puts jobs into groups; empty for none.
    #[n(1)]
    pub order_by: String,
    /// Maximum number of one group's jobs that are leased or retrying. Only with 1 do they run in order.
    #[n(2)]
    pub max_per_group: u32,
    /// The type of the entry that reports a new dead letter; empty for none.
    #[n(3)]
    pub dead_letter_type: String,
    /// How long a worker has for a job; within [`limits::QUEUE_LEASE`].
    #[n(4)]
    pub lease: Duration,
    /// Number of attempts after which a job becomes a dead letter.
    #[n(5)]
    pub max_attempts: u32,
    /// The delay after the first failed attempt; it doubles with each further one.
    #[n(6)]
    pub backoff: Duration,
    /// The longest such delay.
    #[n(7)]
    pub max_backoff: Duration,
    /// Number of leased and available jobs at which the queue takes no further ones from the log.
    #[n(8)]
    pub max_in_flight: u32,
    /// Number of dead letters at which the queue takes no further jobs from the log.
    #[n(9)]
    pub max_dead_letters: u32,
    /// The longest run of one attempt, within [`limits::JOB_TIMEOUT`]; see [`QueueConfig::attempt_timeout`].
    #[n(10)]
    pub timeout: Option<Duration>,
    /// Maximum number of leased jobs; 0 for no limit.
    #[n(11)]
    pub max_leased: u32,
    /// Maximum number of leases in 1,000 seconds; 0 for no limit.
    #[n(12)]
    pub millirate: u32,
    /// Whether a group waits behind its dead letter.
    #[n(13)]
    pub blocks_on_dead_letter: bool,
    /// Whether a job runs without its payload after an erasure, instead of being cancelled.
    #[n(14)]
    pub runs_redacted: bool,
    /// Whether a grant that is limited to categories has declared the query, which is then too wide without that grant.
    #[n(15)]
    pub needs_grant: bool,
    /// The newest version of the owner's grant that a member has loaded, if the query depends on it.
    #[n(16)]
    pub grant_version: Option<GrantVersion>,
    /// What a creation has added to the query, until the queue has all of its earlier matches (docs: design/queues.md,
    /// "Widening a queue").
    #[n(17)]
    pub widening: Option<Box<QueryVersion>>,
    /// The age at which a dead letter is removed; `None` keeps it.
    #[n(18)]
    pub dead_letter_ttl: Option<Duration>,
    /// What creations have put into the query since an update last replaced it; `None` for nothing. See
    /// [`QueueConfig::has_replaced`].
    #[n(19)]
    pub created: Option<Box<Query>>,
}

impl QueueConfig {
    /// With the default backoff, a job is retried for about three hours.
    const DEFAULT_MAX_ATTEMPTS: u32 = 30;
    /// The default `max_attempts` of the queues that were created up to 0.5.0.
    pub const FORMER_MAX_ATTEMPTS: u32 = 5;

    /// Returns the default configuration of a queue with this query.
    pub fn new(query: Query) -> QueueConfig {
        QueueConfig {
            query,
            order_by: String::new(),
            max_per_group: 1,
            dead_letter_type: String::new(),
            lease: Duration::from_secs(30),
            max_attempts: QueueConfig::DEFAULT_MAX_ATTEMPTS,
            backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(600),
            max_in_flight: 1_000,
            max_dead_letters: limits::QUEUE_RECORDS as u32,
            timeout: None,
            max_leased: 0,
            millirate: 0,
            blocks_on_dead_letter: false,
            runs_redacted: false,
            needs_grant: false,
            grant_version: None,
            widening: None,
            dead_letter_ttl: None,
            created: None,
        }
    }

    /// The tag that names the entry's group, if it is in one.
    pub fn group_tag<'a>(&self, entry: &'a Entry) -> Option<&'a str> {
        entry.tags().find(|tag| !self.order_by.is_empty() && tag.starts_with(&self.order_by))
    }

    /// The longest run of one attempt: by default an hour, or the lease if that is longer.
    pub fn attempt_timeout(&self) -> Duration {
        self.timeout.unwrap_or(DEFAULT_TIMEOUT.max(self.lease))
    }

    /// The lease with which an attempt begins.
    pub fn first_lease(&self) -> Duration {
        self.lease.min(self.attempt_timeout())
    }

    fn longest_delay(&self, attempts: u32) -> Duration {
        self.backoff.saturating_mul(2_u32.saturating_pow(attempts.saturating_sub(1))).min(self.max_backoff)
    }

    /// The delay after this many failed attempts at a job: exponential backoff, less a jitter of up to a quarter.
    pub fn retry_delay(&self, job: Index, attempts: u32) -> Duration {
        let longest = self.longest_delay(attempts);
        longest - jitter(job, attempts, longest / 4)
    }

    /// The delay after a lease has expired. The job may have killed its worker, and with it the jobs that ran beside it, so
    /// these must not stay together: full jitter.
    pub fn redelivery_delay(&self, job: Index, attempts: u32) -> Duration {
        jitter(job, attempts, self.longest_delay(attempts).min(self.lease))
    }

    /// How long a job waits after an attempt that has reached its timeout without a word from its worker.
    ///
    /// The SDKs give such a handler one more lease to return, and then end the worker once its other jobs are finished. If the
    /// worker got the job again meanwhile, it would wait for that attempt too, and take no job for a whole timeout. With a timeout
    /// of at most one lease, the worker may just as well have died, so the job does not wait.
    pub(super) fn stop_time(&self) -> Duration {
        if self.attempt_timeout() > self.lease { self.lease.max(MIN_STOP_TIME) } else { Duration::ZERO }
    }

    /// The query once its widening has been applied.
    pub fn widened_query(&self) -> Query {
        self.widening.as_ref().map_or_else(|| self.query.clone(), |added| self.query.union(&added.query))
    }

    /// The format level that the log must have before a queue gets this configuration.
    pub(super) fn level(&self) -> u32 {
        if self.created.is_some() {
            Settings::DECLARATIONS_LEVEL
        } else if self.dead_letter_ttl.is_some() {
            Settings::DEAD_LETTER_TTL_LEVEL
        } else {
            Settings::MIN_FORMAT_LEVEL
        }
    }

    pub(super) fn validate(&self) -> Result<(), CommandError> {
        if let Some(added) = &self.widening {
            QueueConfig::new(added.query.clone()).validate()?;
            QueueConfig { query: self.widened_query(), widening: None, ..self.clone() }.validate()?;
        }
        if let Some(created) = &self.created {
            QueueConfig::new(Query::clone(created)).validate()?;
        }
        self.query.check_shape()?;
        let is_quota = |quota: u32| (1..=limits::QUEUE_RECORDS).contains(&(quota as usize));
        let delays = Duration::from_millis(1)..=limits::QUEUE_DELAY;
        let has_only_typed_jobs =
            !self.query.matches_all() && self.query.items.iter().all(|item| !item.types.is_empty());
        let rules = [
            (self.query.size() <= limits::QUEUE_QUERY_BYTES, "a queue's query has at most 16 KiB"),
            (self.order_by.len() <= limits::TAG_BYTES, "`order_by` is a tag prefix of at most 255 bytes"),
            (is_quota(self.max_per_group), "`max_per_group` must be between 1 and 65,536"),
            (
                self.max_per_group == 1 || !self.order_by.is_empty(),
                "`max_per_group` needs `order_by`, the tag prefix of the groups",
            ),
            (
                Entry::default().with_tags(&self.dead_letter_type, &[]).is_ok()
                    && !self.dead_letter_type.starts_with(Entry::SYSTEM_TYPE_PREFIX),
                "`dead_letter_type` must be a valid type of at most 255 bytes that does not begin with `synod.`",
            ),
            (
                self.dead_letter_type.is_empty() || has_only_typed_jobs,
                "`dead_letter_type` needs a query that names the types of its jobs: an entry without a type may be the row of a \
                 table, which the new entry would replace",
            ),
            (limits::QUEUE_LEASE.contains(&self.lease), LEASE_RULE),
            ((1..=1_000_000).contains(&self.max_attempts), "`max_attempts` must be between 1 and 1,000,000"),
            (delays.contains(&self.backoff), "`backoff` must be between 1 ms and 24 h"),
            (
                (self.backoff..=limits::QUEUE_DELAY).contains(&self.max_backoff),
                "`max_backoff` must be between `backoff` and 24 h",
            ),
            (is_quota(self.max_in_flight), "`max_in_flight` must be between 1 and 65,536"),
            (is_quota(self.max_dead_letters), "`max_dead_letters` must be between 1 and 65,536"),
            (
                self.timeout.is_none_or(|span| limits::JOB_TIMEOUT.contains(&span)),
                "`timeout` must be between 1 s and 30 days",
            ),
            (self.max_leased as usize <= limits::QUEUE_RECORDS, "`max_leased` must be at most 65,536"),
            (self.millirate <= 1_000_000_000, "`rate` must be at most 1,000,000"),
            (
                self.dead_letter_ttl.is_none_or(|ttl| DEAD_LETTER_TTL.contains(&ttl)),
                "`dead_letter_ttl` must be between 1 s and 365 days, or 0 to keep dead letters",
            ),
            (
                self.dead_letter_ttl.is_none() || !self.blocks_on_dead_letter,
                "`dead_letter_ttl` cannot be combined with `on_dead_letter` BLOCK, because an expiry would let a group pass \
                 its failed job: set `dead_letter_ttl` to 0, or `on_dead_letter` to CONTINUE",
            ),
        ];
        rules.into_iter().try_for_each(|(holds, rule)| require(holds, rule))
    }
}
