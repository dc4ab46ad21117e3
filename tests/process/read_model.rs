//! A read model in memory.

use std::collections::BTreeMap;
use synod_client::{Batch, Client, Entry, ProjectOptions, Query, ReadModel, RequestError, Until};

#[derive(Clone, Default)]
pub(crate) struct MemoryModel {
    position: String,
    pub(crate) entries: BTreeMap<u64, Entry>,
    pub(crate) resets: u32,
}

impl MemoryModel {
    pub(crate) async fn catch_up(&mut self, client: &Client, query: Query) -> Result<(), RequestError> {
        client.project(query, self, ProjectOptions { until: Until::Tail, ..ProjectOptions::default() }).await
    }
}

impl ReadModel for MemoryModel {
    type Error = RequestError;

    async fn position(&mut self) -> Result<String, RequestError> {
        Ok(self.position.clone())
    }

    async fn apply(&mut self, batch: Batch) -> Result<bool, RequestError> {
        assert_eq!(std::mem::replace(&mut self.position, batch.position), batch.previous);
        for entry in batch.entries {
            assert!(self.entries.insert(entry.index, entry).is_none(), "an entry was applied twice");
        }
        Ok(true)
    }

    async fn redact(&mut self, entries: Vec<Entry>) -> Result<(), RequestError> {
        for entry in entries {
            self.entries.entry(entry.index).and_modify(|stored| *stored = entry);
        }
        Ok(())
    }

    async fn reset(&mut self, previous: String) -> Result<bool, RequestError> {
        assert_eq!(previous, self.position);
        *self = MemoryModel { resets: self.resets + 1, ..MemoryModel::default() };
        Ok(true)
    }
}
