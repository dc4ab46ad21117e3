//! Where queues have finished jobs, so that a new queue does not repeat them by accident (docs: design/queues.md,
//! "Widening a queue").

use super::Queues;
use super::queue::Queue;
use crate::model::limits;
use crate::model::query::{QueryItem, TermQuery};
use crate::model::range::Range;
use crate::model::terms::{TermHash, TermHasher};
use crate::types::Index;
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The entries that one query of a queue has matched, up to the queue's last acknowledged job.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FinishedJobs {
    /// The queue's name.
    #[n(0)]
    pub queue: String,
    /// The part of the log to which the query applied.
    #[n(1)]
    pub range: Range,
    /// Hashes, because this outlives its queue, and the name of a stream may have to be erased.
    #[n(2)]
    terms: TermQuery,
}

impl FinishedJobs {
    /// The queries for the entries that `other` matches too. There are several, so that none has more items than a client's.
    pub fn intersections(&self, other: &TermQuery) -> Vec<TermQuery> {
        if other.matches_all() {
            return [self.terms.clone()].into();
        }
        if self.terms.matches_all() {
            return [other.clone()].into();
        }
        let mut queries = Vec::new();
        for own in &self.terms.items {
            let items = Vec::from_iter(other.items.iter().filter_map(|item| intersection(own, item)));
            if !items.is_empty() {
                queries.push(TermQuery { items });
            }
        }
        queries
    }
}

/// The item for the entries that match both; `None` if they have no type in common.
fn intersection(one: &QueryItem<TermHash>, other: &QueryItem<TermHash>) -> Option<QueryItem<TermHash>> {
    let tags = [&one.tags[..], &other.tags].concat();
    if one.types.is_empty() || other.types.is_empty() {
        return Some(QueryItem { types: [&one.types[..], &other.types].concat(), tags });
    }
    let types = Vec::from_iter(one.types.iter().copied().filter(|name| other.types.contains(name)));
    (!types.is_empty()).then_some(QueryItem { types, tags })
}

fn finished_by(name: &str, queue: &Queue, hasher: TermHasher) -> Vec<FinishedJobs> {
    let (mut finished, mut through) = (Vec::new(), queue.last_acknowledged);
    for (position, version) in queue.filter.versions.iter().enumerate().rev() {
        // The oldest query also stands for those that the queue has dropped, and for what it did before a seek.
        let after = if position == 0 { Index(0) } else { version.after };
        if after < through {
            finished.push(FinishedJobs {
                queue: name.into(),
                range: Range { after, through },
                terms: version.query.terms(hasher),
            });
            through = after;
        }
    }
    finished
}

impl Queues {
    /// What the present queues and the last deleted ones have finished, from the end of the log backwards.
    pub fn finished_jobs(&self, hasher: TermHasher) -> Vec<FinishedJobs> {
        let mut finished = Vec::from_iter(self.deleted.iter().cloned());
        for (name, queue) in &self.by_name {
            finished.extend(finished_by(name, queue, hasher));
        }
        finished.sort_by_key(|jobs| core::cmp::Reverse(jobs.range.through));
        finished
    }

    /// Deletes a queue. Returns whether it existed.
    pub(crate) fn remove(&mut self, name: &str, hasher: TermHasher) -> bool {
        let Some(queue) = self.by_name.remove(name) else { return false };
        self.deleted.extend(finished_by(name, &queue, hasher));
        self.deleted.drain(..self.deleted.len().saturating_sub(limits::DELETED_QUERIES));
        true
    }
}
