//! What clients ask of streams and queues. Few tags are used, so that conditions conflict and groups block.

use crate::random::Random;
use crate::terms::HASHER;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use synod_log::Index;
use synod_log::query::{Query, QueryItem, TermHash, TermQuery};
use synod_log::queues::{Acknowledgement, QueueAction, QueueConfig, Receipt, Settlement};
use synod_log::value::{Condition, Entry, Preconditions};

/// Number of queues; the odd ones have ordered groups.
pub const QUEUES: u64 = 2;
const TAGS: u64 = 7;
const GROUPS: u64 = 3;

/// A receipt that a client holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldJob {
    /// The number of its queue.
    pub queue: u64,
    /// The job's index.
    pub index: u64,
    /// The receipt's token.
    pub token: u64,
}

/// The tags of an append's entries, and its preconditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Events {
    /// Determines the types, the tags and the query.
    pub seed: u64,
    /// The condition's `after`, if there is one.
    pub after: Option<u64>,
    /// Whether the condition ignores trimmed entries.
    pub retained_only: bool,
    /// Whether the entry at `after` must match the condition's query.
    pub exact: bool,
    /// The job that the append completes.
    pub ack: Option<HeldJob>,
}

/// A request to a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueRequest {
    /// Create the queue.
    Create,
    /// Delete the queue.
    Delete,
    /// Claim jobs.
    Claim {
        /// Maximum number of jobs.
        max: u32,
        /// A fault: the scan loses this many entries at its start, as if an earlier claim had been lost.
        gap: u64,
    },
    /// Settle a job in the way that the number selects.
    Settle(HeldJob, u64),
    /// Requeue all dead letters.
    Requeue,
    /// Discard all dead letters.
    Discard,
}

fn event_type(random: &mut Random) -> String {
    format!("type-{}", random.below(2))
}

fn tags(random: &mut Random, count: u64) -> Vec<String> {
    (0..count).map(|_| format!("tag-{}", random.below(TAGS))).collect()
}

impl HeldJob {
    pub(crate) fn receipt(&self) -> Receipt {
        Receipt { index: Index(self.index), token: self.token }
    }
}

impl QueueRequest {
    /// The action for this queue; `None` for a claim, which the resolver prepares.
    pub(crate) fn action(self, queue: u64) -> Option<QueueAction> {
        Some(match self {
            QueueRequest::Create => QueueAction::Create { config: queue_config(queue), after: None },
            QueueRequest::Delete => QueueAction::Delete,
            QueueRequest::Claim { .. } => return None,
            QueueRequest::Settle(job, kind) => QueueAction::Settle(vec![job.receipt()], settlement(kind)),
            QueueRequest::Requeue => QueueAction::Requeue(None),
            QueueRequest::Discard => QueueAction::Discard(None),
        })
    }
}

impl Events {
    /// Returns the entry with the type and the tags of this position in the append.
    pub(crate) fn tag(&self, entry: Entry, part: usize) -> Entry {
        let random = &mut Random::new(self.seed.wrapping_add(1 + part as u64));
        let event_type = if random.chance(700) { event_type(random) } else { String::new() };
        let count = random.below(3);
        let mut tags = tags(random, count);
        tags.extend(random.chance(600).then(|| format!("group-{}", random.below(GROUPS))));
        entry.with_tags(&event_type, &tags).expect("tags within their bounds")
    }

    pub(crate) fn query(&self) -> Query {
        let random = &mut Random::new(self.seed);
        let items = if random.chance(30) { 0 } else { 1 + random.below(4) / 3 };
        let item = |_| {
            let count = if random.chance(50) { 0 } else { 1 + random.below(2) };
            let types = (count == 0 || random.chance(300)).then(|| event_type(random));
            QueryItem { types: types.into_iter().collect(), tags: tags(random, count) }
        };
        Query::new((0..items).map(item).collect()).expect("a query within its bounds")
    }

    pub(crate) fn preconditions(&self) -> Option<Box<Preconditions>> {
        let condition = self.after.map(|after| Condition {
            categories: Vec::new(),
            fail_if: self.query().terms(HASHER),
            after: Index(after),
            retained_only: self.retained_only,
            exact: self.exact,
            state_token: 0,
            state_index: Index(0),
        });
        let ack = self.ack.map(|job| Acknowledgement {
            queue: queue_name(job.queue),
            receipts: vec![job.receipt()],
            keeps_leases: false,
        });
        (condition.is_some() || ack.is_some())
            .then(|| Box::new(Preconditions { condition, ack, ..Preconditions::default() }))
    }
}

pub(crate) fn queue_name(queue: u64) -> String {
    format!("queue-{queue}")
}

/// A configuration whose quotas and attempts are soon used up.
pub(crate) fn queue_config(queue: u64) -> QueueConfig {
    let item = QueryItem { types: vec![format!("type-{}", queue % 2)], tags: Vec::new() };
    QueueConfig {
        order_by: if queue % 2 == 1 { "group-".into() } else { String::new() },
        lease: Duration::from_secs(1),
        max_attempts: 2,
        backoff: Duration::from_millis(100),
        max_in_flight: 6,
        max_dead_letters: 4,
        ..QueueConfig::new(Query { items: vec![item] })
    }
}

fn settlement(kind: u64) -> Settlement {
    match kind % 10 {
        0 => Settlement::Retry { delay: None, error: "failed".into() },
        1 => Settlement::Retry { delay: Some(Duration::ZERO), error: "failed".into() },
        2 => Settlement::Extend(None),
        3 => Settlement::DeadLetter("rejected".into()),
        4 => Settlement::Release,
        _ => Settlement::Ack,
    }
}

/// Whether an entry matches, decided from its type and tags themselves.
pub(crate) fn matches(query: &TermQuery, entry: &Entry) -> bool {
    let (event_type, tags) = (
        entry.event_type().map(|name| HASHER.event_type(name)),
        Vec::from_iter(entry.tags().map(|name| HASHER.tag(name))),
    );
    let matches_item = |item: &QueryItem<TermHash>| {
        (item.types.is_empty() || event_type.is_some_and(|term| item.types.contains(&term)))
            && item.tags.iter().all(|tag| tags.contains(tag))
    };
    query.items.is_empty() || query.items.iter().any(matches_item)
}
