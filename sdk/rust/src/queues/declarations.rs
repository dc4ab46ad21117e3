//! The queries with which a client has created its queues. Its claims carry them, so that it gets no job that it does not know.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use synod_proto::v1::Query;

/// By the name of the queue.
#[derive(Debug, Default)]
pub(crate) struct Declarations(Mutex<HashMap<String, Query>>);

impl Declarations {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Query>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds to what the client has declared for this queue, as a creation adds to the queue's query.
    pub(super) fn insert(&self, queue: &str, added: Query) {
        let mut all = self.lock();
        let declared = all.entry(queue.to_owned()).or_insert_with(|| added.clone());
        // A query without items matches everything.
        if declared.items.is_empty() || added.items.is_empty() {
            return declared.items.clear();
        }
        for item in added.items {
            if !declared.items.contains(&item) {
                declared.items.push(item);
            }
        }
    }

    /// Forgets the declaration, after this client has deleted the queue.
    pub(super) fn remove(&self, queue: &str) {
        self.lock().remove(queue);
    }

    /// The `queries` of a claim on these queues.
    pub(super) fn of<'a>(&self, queues: impl Iterator<Item = &'a String>) -> Vec<Query> {
        let all = self.lock();
        if all.is_empty() {
            return Vec::new();
        }
        queues.map(|name| all.get(name).cloned().unwrap_or_default()).collect()
    }
}
