//! The example's key-value store, with the commands, optional methods and quirks that the suite adds.

use crate::kv::Store;
use serde::Deserialize;
use serde_json::Value;
use std::io::{Cursor, Read};
use synod_client::machine::{ApplyError, Machine, MachineError};
use synod_client::{Client, Consistency, Entry};

/// The first byte of a snapshot in the new format.
const FORMAT_MARK: &[u8] = b"#";

/// A way in which the machine of one release differs from that of the others.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Quirk {
    SkipsDelete,
    UpperCase,
    NewFormat,
    BrokenSnapshot,
}

/// What the arguments of `machine_start` say about the machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) has_digest: bool,
    pub(crate) has_scratch: bool,
    pub(crate) is_streamed: bool,
    pub(crate) quirk: Option<Quirk>,
}

pub(crate) struct TestMachine {
    store: Store,
    client: Client,
    shape: Shape,
}

impl TestMachine {
    pub(crate) fn new(client: Client, shape: Shape) -> TestMachine {
        TestMachine { store: Store::default(), client, shape }
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        self.store.0.get(key).cloned()
    }

    fn encode(&self) -> Vec<u8> {
        match self.shape.quirk {
            Some(Quirk::NewFormat | Quirk::BrokenSnapshot) => [FORMAT_MARK, &self.store.snapshot()].concat(),
            _ => self.store.snapshot(),
        }
    }

    fn decode(&mut self, state: &[u8]) -> Result<(), MachineError> {
        let unmarked = state.strip_prefix(FORMAT_MARK).filter(|_| self.shape.quirk == Some(Quirk::NewFormat));
        self.store.restore(unmarked.unwrap_or(state))
    }
}

impl Machine for TestMachine {
    type Output = Option<String>;

    fn apply(&mut self, entry: &Entry) -> Result<Option<String>, ApplyError> {
        if entry.tombstone.is_some() {
            self.store.0.extend(entry.tags.iter().map(|tag| (tag.clone(), "ended".to_owned())));
            return Ok(None);
        }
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
        match (self.shape.quirk, command["set"][0].as_str(), command["set"][1].as_str()) {
            (Some(Quirk::SkipsDelete), ..) if command["delete"].is_string() => {
                Err(ApplyError::invalid_entry("this release has no delete"))
            }
            (Some(Quirk::UpperCase), Some(key), Some(value)) => {
                Ok(self.store.0.insert(key.to_owned(), value.to_uppercase()))
            }
            // The example fails on an unknown command, but the cases share their log with entries of any shape.
            _ => self.store.apply(entry).map_err(|_| ApplyError::invalid_entry("neither set nor delete")),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        assert!(!self.shape.is_streamed, "a streamed machine was asked for bytes");
        self.encode()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), MachineError> {
        assert!(!self.shape.is_streamed, "a streamed machine was given bytes");
        self.decode(state)
    }

    fn digest(&self) -> Option<Vec<u8>> {
        self.shape.has_digest.then(|| self.store.digest()).flatten()
    }

    fn scratch(&self) -> Result<Option<TestMachine>, MachineError> {
        Ok(self.shape.has_scratch.then(|| TestMachine::new(self.client.clone(), self.shape)))
    }

    fn is_streamed(&self) -> bool {
        self.shape.is_streamed
    }

    fn snapshot_stream(&self) -> Result<Box<dyn Read + Send>, MachineError> {
        Ok(Box::new(Cursor::new(self.encode())))
    }

    fn restore_from(&mut self, state: &mut dyn Read) -> Result<(), MachineError> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes)?;
        self.decode(&bytes)
    }
}
