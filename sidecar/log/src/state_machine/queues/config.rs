//! The configuration of a queue.

use crate::codec::{DecodeError, Reader, Writer};
use crate::entry::Entry;
use crate::limits;
use crate::query::{Query, TermHash};
use crate::settings::nanos;
use crate::state_machine::outcome::CommandError;
use alloc::string::String;
use core::time::Duration;

pub(super) const LEASE_RULE: &str = "a lease must be between 1 s and 24 h";

pub(super) fn require(holds: bool, rule: &'static str) -> Result<(), CommandError> {
    if holds { Ok(()) } else { Err(CommandError::Queue(rule)) }
}

/// The configuration of a queue. Durations are in log time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueConfig {
    /// The entries that are jobs; at most [`limits::QUEUE_QUERY_BYTES`].
    pub query: Query,
    /// A tag prefix that puts jobs into ordered groups; empty for none.
    pub order_by: String,
    /// How long a worker has for a job; within [`limits::QUEUE_LEASE`].
    pub lease: Duration,
    /// Number of attempts after which a job becomes a dead letter.
    pub max_attempts: u32,
    /// The delay after the first failed attempt; it doubles with each further one.
    pub backoff: Duration,
    /// The longest such delay.
    pub max_backoff: Duration,
    /// Number of jobs at which the queue takes no further ones from the log.
    pub max_in_flight: u32,
    /// Number of dead letters at which the queue takes no further jobs from the log.
    pub max_dead_letters: u32,
}

impl QueueConfig {
    /// Returns the default configuration of a queue with this query.
    pub fn new(query: Query) -> QueueConfig {
        QueueConfig {
            query,
            order_by: String::new(),
            lease: Duration::from_secs(30),
            max_attempts: 5,
            backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(600),
            max_in_flight: 1_000,
            max_dead_letters: 1_000,
        }
    }

    /// The tag that names the entry's group, if it is in one.
    pub fn group_tag<'a>(&self, entry: &'a Entry) -> Option<&'a str> {
        entry.tags().find(|tag| !self.order_by.is_empty() && tag.starts_with(&self.order_by))
    }

    /// The entry's group. Groups whose hashes collide are ordered as one.
    pub fn group(&self, entry: &Entry) -> Option<TermHash> {
        self.group_tag(entry).map(TermHash::tag)
    }

    /// The delay after this many failed attempts, at least one.
    pub(super) fn delay(&self, attempts: u32) -> Duration {
        self.backoff.saturating_mul(2_u32.saturating_pow(attempts.saturating_sub(1))).min(self.max_backoff)
    }

    /// The configuration after an update to `next`; `None` if that has another query or order. A quota never falls: the
    /// rows may be in use, and a worker that declares its queue must not undo what an administrator raised.
    pub(super) fn update(&self, next: QueueConfig) -> Option<QueueConfig> {
        ((&self.query, &self.order_by) == (&next.query, &next.order_by)).then(|| QueueConfig {
            max_in_flight: self.max_in_flight.max(next.max_in_flight),
            max_dead_letters: self.max_dead_letters.max(next.max_dead_letters),
            ..next
        })
    }

    pub(super) fn validate(&self) -> Result<(), CommandError> {
        self.query.check_shape()?;
        let is_quota = |quota: u32| (1..=limits::QUEUE_ROWS).contains(&(quota as usize));
        let delays = Duration::from_millis(1)..=limits::QUEUE_DELAY;
        let rules = [
            (self.query.size() <= limits::QUEUE_QUERY_BYTES, "a queue's query has at most 16 KiB"),
            (self.order_by.len() <= limits::TAG_BYTES, "`order_by` is a tag prefix of at most 255 bytes"),
            (limits::QUEUE_LEASE.contains(&self.lease), LEASE_RULE),
            ((1..=1_000_000).contains(&self.max_attempts), "`max_attempts` must be between 1 and 1,000,000"),
            (delays.contains(&self.backoff), "`backoff` must be between 1 ms and 24 h"),
            (
                (self.backoff..=limits::QUEUE_DELAY).contains(&self.max_backoff),
                "`max_backoff` must be between `backoff` and 24 h",
            ),
            (is_quota(self.max_in_flight), "`max_in_flight` must be between 1 and 65,536"),
            (is_quota(self.max_dead_letters), "`max_dead_letters` must be between 1 and 65,536"),
        ];
        rules.into_iter().try_for_each(|(holds, rule)| require(holds, rule))
    }

    pub(super) fn write(&self, w: &mut Writer) {
        self.query.write(w, |w, name| w.short_bytes(name.as_bytes()));
        w.short_bytes(self.order_by.as_bytes());
        [self.lease, self.backoff, self.max_backoff].into_iter().for_each(|span| w.u64(nanos(span)));
        [self.max_attempts, self.max_in_flight, self.max_dead_letters].into_iter().for_each(|n| w.u32(n));
    }

    pub(super) fn read(r: &mut Reader) -> Result<QueueConfig, DecodeError> {
        let config = QueueConfig {
            query: Query::read(r, |r| r.short_text("type or tag", limits::TAG_BYTES))?,
            order_by: r.short_text("tag prefix", limits::TAG_BYTES)?,
            lease: Duration::from_nanos(r.u64()?),
            backoff: Duration::from_nanos(r.u64()?),
            max_backoff: Duration::from_nanos(r.u64()?),
            max_attempts: r.u32()?,
            max_in_flight: r.u32()?,
            max_dead_letters: r.u32()?,
        };
        config.validate().map_err(|_| DecodeError::OutOfBounds { what: "queue", found: 0 })?;
        Ok(config)
    }
}
