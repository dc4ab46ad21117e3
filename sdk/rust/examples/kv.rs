//! A replicated key-value store, to copy: `kv set KEY VALUE`, `kv delete KEY`, `kv get KEY`.

use serde_json::{Value, from_slice, json};
use std::collections::BTreeMap;
use std::error::Error;
use synod_client::machine::{ApplyError, Machine, Replica};
use synod_client::{Client, Entry};

#[derive(Default)]
pub(crate) struct Store(pub(crate) BTreeMap<String, String>);

impl Machine for Store {
    type Output = Option<String>; // the key's value before the command

    fn apply(&mut self, entry: &Entry) -> Result<Option<String>, ApplyError> {
        // Every replica skips what is no command.
        let command: Value = from_slice(&entry.payload).map_err(ApplyError::invalid_entry)?;
        match (command["set"][0].as_str(), command["set"][1].as_str(), command["delete"].as_str()) {
            (Some(key), Some(value), _) => Ok(self.0.insert(key.into(), value.into())),
            (_, _, Some(key)) => Ok(self.0.remove(key)),
            // A later release may know this command, and skipping it here would leave the replicas with different states.
            _ if command.is_object() => Err(ApplyError::Fatal(format!("unknown command: {command}").into())),
            _ => Err(ApplyError::invalid_entry("a command is a JSON object")),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        json!(self.0).to_string().into_bytes()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.0 = from_slice(state)?;
        Ok(())
    }

    fn digest(&self) -> Option<Vec<u8>> {
        // The map is sorted, so equal states have equal snapshots.
        Some(self.snapshot())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let store = Replica::start(Client::connect_from_env()?, Store::default()).await?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let value = match arguments[..] {
        ["set", key, value] => store.propose(json!({"set": [key, value]}).to_string()).await?,
        ["delete", key] => store.propose(json!({"delete": key}).to_string()).await?,
        ["get", key] => store.query(|store| store.0.get(key).cloned()).await?,
        _ => return Err("usage: kv set KEY VALUE | delete KEY | get KEY".into()),
    };
    println!("{}", value.as_deref().unwrap_or("(none)"));
    Ok(())
}
