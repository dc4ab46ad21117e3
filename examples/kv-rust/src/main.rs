//! A replicated key-value store behind HTTP, to copy. Run one beside each member of a log.
use axum::extract::{Path, State};
use axum::{Router, http::StatusCode, routing::get, routing::put};
use serde_json::{Map, from_slice, from_value, json};
use std::{collections::BTreeMap, error::Error};
use synod_client::machine::{ApplyError, Machine, Replica};
use synod_client::{Client, Entry};
use tokio::signal::unix::{SignalKind, signal};

#[derive(Default)]
struct Store(BTreeMap<String, String>);

impl Machine for Store {
    type Output = ();
    fn apply(&mut self, entry: &Entry) -> Result<(), ApplyError> {
        // Every replica skips what is no JSON object. An object that only a later release understands stops this one.
        let command: Map<_, _> = from_slice(&entry.payload).map_err(ApplyError::invalid_entry)?;
        let values: BTreeMap<_, _> =
            from_value(command.into()).map_err(|error| ApplyError::Fatal(error.into()))?;
        Ok(self.0.extend(values))
    }
    fn snapshot(&self) -> Vec<u8> {
        json!(self.0).to_string().into_bytes()
    }
    fn restore(&mut self, state: &[u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        Ok(self.0 = from_slice(state)?)
    }
    fn digest(&self) -> Option<Vec<u8>> {
        Some(self.snapshot()) // the map is sorted, so equal states have equal snapshots
    }
}

type Answer<T> = Result<T, (StatusCode, String)>;

async fn set(State(store): State<Replica<Store>>, Path((key, value)): Path<(String, String)>) -> Answer<()> {
    let command = json!({ key: value }).to_string();
    store.propose(command).await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

async fn show(State(store): State<Replica<Store>>, Path(key): Path<String>) -> Answer<String> {
    let value = store.query(|store| store.0.get(&key).cloned().unwrap_or_default()).await;
    value.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "0.0.0.0:8080".into());
    let store = Replica::start(Client::connect_from_env()?, Store::default()).await?;
    let pages = Router::new().route("/{key}/{value}", put(set)).route("/{key}", get(show));
    let mut end = signal(SignalKind::terminate())?;
    let server = axum::serve(tokio::net::TcpListener::bind(address).await?, pages.with_state(store.clone()));
    let server = server.with_graceful_shutdown(async move { end.recv().await.unwrap_or_default() });
    tokio::select! { served = server => Ok(served?), error = store.stopped() => Err(error.into()) }
}
