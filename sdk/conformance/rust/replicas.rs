//! The calls that start and use replicas of the suite's machine.

use crate::arguments::Arguments;
use crate::calls::unknown_call;
use crate::machine::{Shape, TestMachine};
use crate::problem::Problem;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use synod_client::machine::{Replica, ReplicaOptions};
use synod_client::{AppendOptions, Client, Deduplication, IdempotencyKey, NewEntry, Position};

/// How long `machine_status` waits without `timeout_ms`. It is the default timeout of a client.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

/// A replica, and the statuses that its listener has received.
#[derive(Clone)]
struct Started {
    replica: Replica<TestMachine>,
    changes: Arc<Mutex<Vec<&'static str>>>,
}

/// The replicas by their names.
#[derive(Default)]
pub(crate) struct Replicas(Mutex<HashMap<String, Started>>);

fn replica_options(arguments: &Arguments) -> Result<ReplicaOptions, Problem> {
    let defaults = ReplicaOptions::default();
    let position = arguments.log_id.clone().zip(arguments.index);
    Ok(ReplicaOptions {
        query: arguments.query()?,
        tombstones: arguments.tombstones.clone(),
        release: arguments.release.clone(),
        position: position.map(|(log_id, index)| Position { log_id, index }),
        position_time: arguments.position_time.map(Into::into),
        checkpoint_name: arguments.name.clone(),
        checkpoint_every: arguments.checkpoint_every.or(defaults.checkpoint_every),
        checkpoint_interval: arguments
            .checkpoint_interval_ms
            .map(Duration::from_millis)
            .or(defaults.checkpoint_interval),
        ..defaults
    })
}

impl Replicas {
    async fn start(&self, client: Client, arguments: &Arguments) -> Result<Value, Problem> {
        let changes = Arc::new(Mutex::new(Vec::new()));
        let received = changes.clone();
        let options =
            replica_options(arguments)?.on_status(move |status| received.lock().push(status.as_str()));
        let shape = Shape {
            has_digest: arguments.digest,
            has_scratch: arguments.scratch,
            is_streamed: arguments.streamed,
            quirk: arguments.quirk,
        };
        let replica = Replica::start_with(client.clone(), TestMachine::new(client, shape), options).await?;
        let checkpoint = replica.started_at();
        self.0.lock().insert(arguments.replica.clone(), Started { replica, changes });
        Ok(json!({"checkpoint": checkpoint}))
    }

    pub(crate) async fn call(
        &self,
        call: &str,
        client: Client,
        arguments: &Arguments,
    ) -> Result<Value, Problem> {
        if call == "machine_start" {
            return self.start(client, arguments).await;
        }
        let started = self.0.lock().get(&arguments.replica).cloned();
        let Started { replica, changes } = started.ok_or_else(|| Problem::usage("no such replica"))?;
        let replica = arguments.timeout().into_iter().fold(replica, Replica::timeout);
        match call {
            "machine_propose" => {
                let key = arguments.key.clone().map(IdempotencyKey::new);
                let deduplication = key.map_or(Deduplication::Session, Deduplication::Key);
                let options = AppendOptions { deduplication, ..AppendOptions::default() };
                let command = NewEntry {
                    event_type: arguments.r#type.clone(),
                    tags: arguments.tags.clone(),
                    ..NewEntry::new(arguments.command.to_string())
                };
                Ok(json!({"result": replica.propose_with(command, options).await?}))
            }
            "machine_query" => {
                let read = |machine: &TestMachine| machine.get(arguments.key.as_deref().unwrap_or_default());
                let value =
                    if arguments.local { replica.query_local(read)? } else { replica.query(read).await? };
                Ok(json!({"value": value}))
            }
            "machine_status" => {
                if arguments.wait {
                    replica.wait_until_current(arguments.timeout().unwrap_or(STATUS_TIMEOUT)).await?;
                }
                let status = replica.status().as_str();
                Ok(json!({"status": status, "changes": *changes.lock(), "checkpoint": replica.checkpoint()}))
            }
            "machine_stop" => {
                replica.close();
                Ok(json!({}))
            }
            _ => unknown_call(call),
        }
    }
}
