//! The example's key-value store, with the two commands that the suite adds.

use crate::kv::Store;
use serde_json::Value;
use std::error::Error;
use synod_client::machine::{ApplyError, Machine};
use synod_client::{Client, Consistency, Entry};

pub(crate) struct TestMachine {
    store: Store,
    client: Client,
}

impl TestMachine {
    pub(crate) fn new(client: Client) -> TestMachine {
        TestMachine { store: Store::default(), client }
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        self.store.0.get(key).cloned()
    }
}

impl Machine for TestMachine {
    type Output = Option<String>;

    fn apply(&mut self, entry: &Entry) -> Result<Option<String>, ApplyError> {
        let command: Value = serde_json::from_slice(&entry.payload).unwrap_or_default();
        if let Some(key) = command["fail"].as_str() {
            self.store.0.insert(key.to_owned(), "half".to_owned());
            // A panic without the message of the panic hook.
            std::panic::resume_unwind(Box::new("the command says so"));
        }
        if command["tail"] == true {
            let client = self.client.clone();
            tokio::spawn(async move { client.tail(Consistency::Linearizable).await });
            return Ok(None);
        }
        self.store.apply(entry)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.store.snapshot()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.store.restore(state)
    }
}
