//! Keeps the jobs of a declaration that is not applied yet. docs: design/operator-rules.md, "Queues and schedules".
//!
//! Each type that the spec gives a queue, and that the queue lacks, gets a *placeholder*: a queue without workers, which starts where
//! the type was declared. So the log itself remembers that position, and retention keeps the entries. When the queue may take the
//! type, a *backfill* gives it those entries, and deletes the placeholder.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};
use synod_proto::admin::v1::{Backfill, JobDeclarationResults, PLACEHOLDER_PREFIX, QueryVersion, QueueStart};
use synod_proto::v1::Query;

use super::selectors::{Selector, Selectors};

/// The most bytes of a queue's name that the name of its placeholder repeats.
const MAX_NAME_BYTES: usize = 128;

/// Where a placeholder starts.
#[derive(Clone, Debug, PartialEq)]
pub enum Origin {
    /// At the end that the log had when the spec was edited.
    Declaration,
    /// At the beginning of the log.
    Beginning,
    /// At the oldest unfinished job of another queue.
    Source(QueueStart),
}

/// A placeholder to create.
#[derive(Clone, Debug, PartialEq)]
pub struct NewPlaceholder {
    /// The queue for which it holds jobs.
    pub queue: String,
    /// The entries that it holds.
    pub query: Query,
    /// Where it starts.
    pub origin: Origin,
}

/// The changes of the placeholders. They come before any change of a declared queue.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Placeholders {
    /// Those to create, by name.
    pub new: BTreeMap<String, NewPlaceholder>,
    /// Those whose declaration was reverted.
    pub obsolete: Vec<String>,
    /// The index of [`Origin::Declaration`].
    pub declared_after: u64,
}

/// What one declared queue needs of placeholders.
pub(super) struct Demand<'a> {
    pub(super) queue: &'a str,
    /// The origin that follows from its `start`.
    pub(super) start: Origin,
    /// The entries that are its jobs since their declaration.
    pub(super) wanted: Selectors,
    /// Those of them that need a placeholder, and its origin.
    pub(super) missing: (Selectors, Origin),
    /// Those of them that it takes when this review is applied.
    pub(super) permitted: Selectors,
}

impl Placeholders {
    /// All placeholders of the log count as obsolete until a demand needs them.
    pub(super) fn new(log: &JobDeclarationResults) -> Placeholders {
        let obsolete = log.existing_queues.keys().filter(|name| is_placeholder(name)).cloned().collect();
        Placeholders { new: BTreeMap::new(), obsolete, declared_after: log.declared_after }
    }

    /// Whether nothing is to be created or deleted.
    pub fn is_empty(&self) -> bool {
        self.new.is_empty() && self.obsolete.is_empty()
    }

    /// Keeps or creates the placeholders of a queue. Returns the backfill that is due, if any.
    pub(super) fn provide(&mut self, log: &JobDeclarationResults, demand: &Demand<'_>) -> Option<Backfill> {
        let mut own = existing(log, demand);
        let (missing, origin) = &demand.missing;
        for selector in &missing.0 {
            let name = prefix(demand.queue, origin)
                + &short_hash(
                    &serde_json::json!([selector.event_type, selector.tags, selector.categories]).to_string(),
                );
            if !log.existing_queues.contains_key(&name) {
                let new = NewPlaceholder {
                    queue: demand.queue.to_owned(),
                    query: selector.to_query(),
                    origin: origin.clone(),
                };
                self.new.insert(name.clone(), new);
                own.push((name, selector.clone(), self.declared_after));
            }
        }
        let mut backfill = Backfill::default();
        for (name, held, after) in own {
            // The query may have been edited while it waited. The entries that match both versions stay jobs.
            let wanted = Vec::from_iter(demand.wanted.0.iter().filter(|wanted| wanted.overlaps(&held)));
            if wanted.is_empty() {
                continue;
            }
            self.obsolete.retain(|other| *other != name);
            // A backfill deletes the placeholder, so it waits until the queue may take all that it wants of it.
            if !wanted.iter().all(|wanted| demand.permitted.includes(wanted)) {
                continue;
            }
            inject!(WideningStartsWhenApplied, after = self.declared_after);
            for wanted in wanted {
                let common = Selector {
                    event_type: held.event_type.clone().or_else(|| wanted.event_type.clone()),
                    tags: &held.tags | &wanted.tags,
                    categories: &held.categories | &wanted.categories,
                };
                let after = end_of_handover(log, demand.queue, &common, after);
                backfill.queries.push(QueryVersion { after, query: Some(common.to_query()) });
            }
            backfill.placeholders.push(name);
        }
        (!backfill.queries.is_empty()).then_some(backfill)
    }
}

pub(super) fn is_placeholder(queue: &str) -> bool {
    queue.starts_with(PLACEHOLDER_PREFIX)
}

/// The name, the selector and the start of each placeholder that the log has for the queue.
fn existing(log: &JobDeclarationResults, demand: &Demand<'_>) -> Vec<(String, Selector, u64)> {
    let prefixes = [prefix(demand.queue, &Origin::Declaration), prefix(demand.queue, &demand.start)];
    let mut found = Vec::new();
    for (name, queue) in &log.existing_queues {
        if prefixes.iter().any(|prefix| name.starts_with(prefix))
            && let Some(version) = queue.versions.first()
            && let Some(selector) = Selectors::of(version.query.as_ref()).0.pop_first()
        {
            found.push((name.clone(), selector, version.after));
        }
    }
    found
}

/// The origin is part of the name, so that a `start` that is corrected does not get the jobs of the mistaken one.
fn prefix(queue: &str, origin: &Origin) -> String {
    let origin = match origin {
        Origin::Declaration => "declaration".to_owned(),
        Origin::Beginning => "beginning".to_owned(),
        Origin::Source(start) => format!("queue {}", start.source),
    };
    // A slash would put the name under the prefix of a grant.
    let readable = queue[..queue.floor_char_boundary(MAX_NAME_BYTES)].replace('/', ".");
    format!("{PLACEHOLDER_PREFIX}{readable}.{}", short_hash(&format!("{queue}\n{origin}")))
}

fn short_hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..5])
}

/// Where `queue` begins to take entries that it has wanted since `after`. If they have moved to it from another queue, that one
/// has run them while the move waited, so `queue` begins exactly where the other has stopped.
fn end_of_handover(log: &JobDeclarationResults, queue: &str, selector: &Selector, after: u64) -> u64 {
    inject!(MovedJobsRunTwice, return after);
    let mut end = after;
    for (name, other) in &log.existing_queues {
        // A queue that still takes these entries shares them, and has not handed them over.
        if name == queue || Selectors::of(other.query.as_ref()).includes(selector) {
            continue;
        }
        // Follow the other queue's versions for as long as they have taken the entries without a break.
        let mut taken_through = after;
        for (version, next) in other.versions.iter().zip(other.versions.iter().skip(1)) {
            if version.after <= taken_through && Selectors::of(version.query.as_ref()).includes(selector) {
                taken_through = taken_through.max(next.after);
            }
        }
        end = end.max(taken_through);
    }
    end
}
