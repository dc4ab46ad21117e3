//! Makes the suite's calls with the SDK.

use crate::arguments::{self, Arguments, Payload, StartArgument};
use crate::coordination::{Coordination, schedule_call};
use crate::decisions::decide;
use crate::problem::Problem;
use crate::projections::project;
use crate::queues::Queues;
use crate::replicas::Replicas;
use futures::{StreamExt, TryStreamExt};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;
use synod_client::{
    AppendOptions, Cancellation, Client, ConnectionEvent, Deduplication, IdempotencyKey, ListOptions,
    LoadOptions, NewEntry, ReadOptions, RegisterOptions, SubscribeOptions, Subscription,
};

/// A subscription, and whether it was closed. Closing one is dropping it.
type Stream = Arc<tokio::sync::Mutex<Option<Subscription>>>;

#[derive(Default)]
struct State {
    events: Vec<&'static str>,
    /// Entries to append at the next lost connection.
    on_lost: Option<Vec<NewEntry>>,
    clients: HashMap<String, Client>,
    streams: Vec<Stream>,
}

/// The client, and what calls leave open.
#[derive(Clone)]
pub(crate) struct Adapter {
    client: Client,
    state: Arc<Mutex<State>>,
    queues: Arc<Queues>,
    coordination: Arc<Coordination>,
    replicas: Arc<Replicas>,
}

impl Adapter {
    pub(crate) fn new(client: Client) -> Adapter {
        let mut events = client.connection_events();
        let adapter = Adapter {
            client,
            state: Arc::default(),
            queues: Arc::default(),
            coordination: Arc::default(),
            replicas: Arc::default(),
        };
        let listener = adapter.clone();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                listener.state().events.push(match event {
                    ConnectionEvent::Connected => "connected",
                    ConnectionEvent::Lost => "lost",
                    _ => "unreachable",
                });
                let entries = listener.state().on_lost.take_if(|_| event == ConnectionEvent::Lost);
                if let Some(entries) = entries {
                    // The case reads the log to see the result.
                    drop(listener.client.append_entries(entries, AppendOptions::default()).await);
                }
            }
        });
        adapter
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) async fn close(&self) {
        self.client.close().await;
    }

    fn client(&self, arguments: &Arguments) -> Result<Client, Problem> {
        let client = match &arguments.client {
            Some(name) => {
                self.state().clients.get(name).cloned().ok_or_else(|| Problem::usage("no such client"))?
            }
            None => self.client.clone(),
        };
        Ok(arguments.timeout().into_iter().fold(client, Client::timeout))
    }

    pub(crate) async fn call(&self, call: &str, arguments: Value) -> Result<Value, Problem> {
        let arguments = if arguments.is_null() { json!({}) } else { arguments };
        let arguments: Arguments = serde_json::from_value(arguments).map_err(Problem::usage)?;
        let result = async {
            match call.split_once('_').map_or(call, |(group, _)| group) {
                "append" => self.append(&arguments).await,
                "project" => project(&self.client(&arguments)?, &arguments).await,
                "decide" => {
                    decide(&self.client(&arguments)?, &arguments, self.append_options(&arguments)?).await
                }
                "client" | "on" => self.connection(call, &arguments).await,
                "read" | "subscribe" => self.read(call, &arguments).await,
                "delete" | "streams" | "types" => self.streams(call, &arguments).await,
                "load" => self.load(&arguments).await,
                "queue" | "queues" => self.queues.call(call, &self.client(&arguments)?, &arguments).await,
                "worker" => self.queues.worker_call(call, &self.client(&arguments)?, &arguments).await,
                "lock" | "locks" => {
                    self.coordination.lock_call(call, &self.client(&arguments)?, &arguments).await
                }
                "table" => self.coordination.table_call(call, &self.client(&arguments)?, &arguments).await,
                "watch" => self.coordination.watch_call(call, &arguments.watch).await,
                "schedule" | "schedules" => schedule_call(call, &self.client(&arguments)?, &arguments).await,
                "consumer" | "consumers" => self.consumer(call, &arguments).await,
                "checkpoint" | "checkpoints" => self.checkpoint(call, &arguments).await,
                "machine" => self.replicas.call(call, self.client(&arguments)?, &arguments).await,
                _ => self.cluster(call, &arguments).await,
            }
        };
        run_with_timeout(arguments.cancel_after_ms.map(Duration::from_millis), result)
            .await
            .ok_or(Problem::Cancelled)?
    }

    async fn connection(&self, call: &str, arguments: &Arguments) -> Result<Value, Problem> {
        match call {
            "client_open" => {
                let client = arguments.socket.as_ref().map_or_else(Client::connect_from_env, Client::connect);
                let client = client.and_then(|client| {
                    arguments.log_id.iter().try_fold(client, |client, id| client.with_log_id(id))
                });
                let client =
                    arguments.timeout().into_iter().fold(client.map_err(Problem::usage)?, Client::timeout);
                self.state().clients.insert(arguments.name.clone(), client);
            }
            "client_close" => self.client(arguments)?.close().await,
            "on_connection" => {
                self.state().on_lost = Some(arguments.entries.iter().map(Payload::entry).collect())
            }
            _ => return unknown_call(call),
        }
        Ok(json!({}))
    }

    fn append_options(&self, arguments: &Arguments) -> Result<AppendOptions, Problem> {
        let Arguments { fence, minted_at, .. } = *arguments;
        let deduplication = match (&arguments.key, minted_at) {
            (Some(key), _) => Deduplication::Key(
                minted_at.into_iter().fold(IdempotencyKey::new(key.clone()), IdempotencyKey::minted_at),
            ),
            (None, Some(_)) => return Err(Problem::usage("only a key has a minted_at")),
            (None, None) => Deduplication::Session,
        };
        let lease = arguments.lease.as_deref().map(|receipts| self.queues.jobs(receipts)).transpose()?;
        let ack = arguments.ack.as_deref().map(|receipts| self.queues.jobs(receipts)).transpose()?;
        let (condition, conditions) = (arguments.condition()?, arguments.conditions());
        let cancel =
            arguments.cancel.clone().map(|jobs| Cancellation { queue: jobs.queue, indexes: jobs.indexes });
        let lock = arguments.lock.map(|token| self.coordination.lock_token(token)).transpose()?;
        Ok(AppendOptions {
            fence,
            deduplication,
            timeout: None,
            condition,
            conditions,
            ack,
            lease,
            cancel,
            lock,
        })
    }

    async fn append(&self, arguments: &Arguments) -> Result<Value, Problem> {
        let options = self.append_options(arguments)?;
        let (entries, due) = (arguments.entries.iter().map(Payload::entry), arguments.due()?);
        let entries = entries.map(|entry| NewEntry { due: entry.due.or(due), ..entry }).collect();
        let client = self.client(arguments)?;
        let done = match arguments.tag() {
            Some(tag) => client.stream(tag).append_with(entries, arguments.expected, options).await?,
            None => client.append_entries(entries, options).await?,
        };
        let count = done.last_index - done.first_index + 1;
        Ok(json!({"first_index": done.first_index, "count": count, "duplicate": done.duplicate}))
    }

    async fn streams(&self, call: &str, arguments: &Arguments) -> Result<Value, Problem> {
        let (client, consistency) = (self.client(arguments)?, arguments.consistency.into());
        match call {
            "delete" => {
                let stream = client.stream(arguments.tag().unwrap_or_default());
                let done = match arguments.erase {
                    true => stream.erase(arguments.expected).await?,
                    false => stream.delete(arguments.expected).await?,
                };
                Ok(json!({"index": done.first_index}))
            }
            "streams" => {
                let (category, after) = (arguments.category.clone(), arguments.after_name.clone());
                let limit = arguments.limit.and_then(|limit| limit.try_into().ok());
                let streams = client.streams(ListOptions { category, after, limit, consistency }).await?;
                let streams =
                    streams.iter().map(|stream| json!({"name": stream.name, "version": stream.version}));
                Ok(json!({"streams": Vec::from_iter(streams)}))
            }
            "types" => Ok(json!({"types": client.types(consistency).await?})),
            _ => unknown_call(call),
        }
    }

    async fn load(&self, arguments: &Arguments) -> Result<Value, Problem> {
        let client = self.client(arguments)?;
        let mut options = LoadOptions { consistency: arguments.consistency.into(), ..LoadOptions::default() };
        if let StartArgument::Index(start) = arguments.start {
            options.start = start;
        }
        let (name, (entries, index)) = match arguments.tag() {
            Some(tag) => ("version", client.stream(tag).load_with(options).await?),
            None => ("through", client.load_with(arguments.required_query()?, options).await?),
        };
        let entries: Vec<Value> = entries.into_iter().map(arguments::entry_to_json).collect();
        Ok(json!({"entries": entries, name: index}))
    }

    async fn read_entries(&self, arguments: &Arguments) -> Result<Value, Problem> {
        let (client, query) = (self.client(arguments)?, arguments.query()?);
        let Arguments { limit, reverse, consistency, retained_only, raw, .. } = *arguments;
        let options = ReadOptions {
            limit,
            reverse,
            consistency: consistency.into(),
            query,
            retained_only,
            raw,
            ..ReadOptions::default()
        };
        let entries = match arguments.tag() {
            Some(tag) => client.stream(tag).read(arguments.from, options),
            None => client.read(arguments.from, options),
        };
        let entries: Vec<Value> = entries.map_ok(arguments::entry_to_json).try_collect().await?;
        Ok(json!({"entries": entries}))
    }

    async fn read(&self, call: &str, arguments: &Arguments) -> Result<Value, Problem> {
        let (client, query) = (self.client(arguments)?, arguments.query()?);
        let Arguments { retained_only, raw, .. } = *arguments;
        let options = SubscribeOptions {
            until: arguments.until(),
            require_leader: arguments.require_leader,
            query,
            retained_only,
            raw,
            ..SubscribeOptions::default()
        };
        let open = async {
            match arguments.tag() {
                Some(tag) => client.stream(tag).subscribe_with(arguments.start(), options).await,
                None => client.subscribe_with(arguments.start(), options).await,
            }
        };
        let stream = |number: usize| self.state().streams.get(number).cloned();
        let named =
            || arguments.subscription().and_then(stream).ok_or_else(|| Problem::usage("no such stream"));
        match call {
            "read" => self.read_entries(arguments).await,
            "subscribe" => {
                take_entries(&mut open.await?, arguments.take.unwrap_or(usize::MAX), arguments).await
            }
            "subscribe_open" => {
                let stream = Arc::new(tokio::sync::Mutex::new(Some(open.await?)));
                let mut state = self.state();
                state.streams.push(stream);
                Ok(json!({"stream": state.streams.len() - 1}))
            }
            "subscribe_take" => {
                let stream = named()?;
                match stream.lock().await.as_mut() {
                    Some(subscription) => take_entries(subscription, arguments.count, arguments).await,
                    None => Ok(json!({"entries": []})),
                }
            }
            "subscribe_through" => {
                let state =
                    |open: &Subscription| json!({"through": open.through(), "stale": open.is_stale()});
                Ok(named()?.lock().await.as_ref().map_or(json!({}), state))
            }
            "subscribe_close" => {
                let streams = match arguments.subscription() {
                    Some(number) => stream(number).into_iter().collect(),
                    None => self.state().streams.clone(),
                };
                for stream in streams {
                    *stream.lock().await = None;
                }
                Ok(json!({}))
            }
            _ => unknown_call(call),
        }
    }

    async fn cluster(&self, call: &str, arguments: &Arguments) -> Result<Value, Problem> {
        let (client, consistency) = (self.client(arguments)?, arguments.consistency.into());
        match call {
            "tail" => Ok(json!({"index": client.tail(consistency).await?})),
            "bounds" => {
                let bounds = client.bounds(consistency).await?;
                Ok(json!({"first_index": bounds.first_index, "last_index": bounds.last_index}))
            }
            "status" => {
                let status = client.status().await?;
                let word = |name: String| name.to_lowercase();
                let (state, role) = (word(format!("{:?}", status.state)), word(format!("{:?}", status.role)));
                Ok(json!({"state": state, "role": role, "member": status.name, "log_id": status.log_id}))
            }
            "role" => match client.watch_role().try_next().await? {
                Some(role) => Ok(json!({"leads": role.leads, "fencing_epoch": role.fencing_epoch})),
                None => Err(Problem::Other("the stream ended without a role".into())),
            },
            "log_id" => Ok(json!({"log_id": client.log_id().await?})),
            "events" => Ok(json!(self.state().events)),
            _ => unknown_call(call),
        }
    }

    async fn consumer(&self, call: &str, arguments: &Arguments) -> Result<Value, Problem> {
        let consumers = self.client(arguments)?.consumers();
        let (name, index) = (arguments.name.clone(), arguments.index.unwrap_or(0));
        match call {
            "consumer_register" => {
                let expiry = arguments.expiry_ms.map(Duration::from_millis);
                let options = RegisterOptions { index: arguments.index, expiry };
                let done = consumers.register_with(name, options).await?;
                Ok(json!({"index": done.index, "created": done.created}))
            }
            "consumer_advance" => Ok(json!({"index": consumers.advance(name, index).await?})),
            "consumer_seek" => Ok(json!({"index": consumers.seek(name, index).await?})),
            "consumer_delete" => {
                consumers.delete(name).await?;
                Ok(json!({}))
            }
            "consumer_get" => {
                let found = consumers.get(name, arguments.consistency.into()).await?;
                Ok(arguments::consumer_to_json(&found))
            }
            "consumers" => {
                let list = consumers.list(arguments.consistency.into()).await?;
                let list: Vec<Value> = list.consumers.iter().map(arguments::consumer_to_json).collect();
                Ok(json!({"consumers": list}))
            }
            _ => unknown_call(call),
        }
    }

    async fn checkpoint(&self, call: &str, arguments: &Arguments) -> Result<Value, Problem> {
        let mut checkpoints = self
            .client(arguments)?
            .checkpoints()
            .named(&arguments.name)
            .consistency(arguments.consistency.into());
        if let Some(timeout) = arguments.timeout() {
            checkpoints = checkpoints.timeout(timeout);
        }
        match call {
            "checkpoint_save" => {
                let state = Cursor::new(arguments.state());
                let saved = checkpoints.save(arguments.index.unwrap_or(0), state).await?;
                Ok(arguments::checkpoint_to_json(&saved))
            }
            "checkpoint_fetch" => {
                let fetched = match arguments.index {
                    Some(index) => checkpoints.fetch(Some(index)).await?,
                    None => match checkpoints.fetch_newest().await? {
                        Some(fetched) => fetched,
                        None => return Ok(json!({})),
                    },
                };
                let mut state = Vec::new();
                let mut formatted = arguments::checkpoint_to_json(&fetched.copy_to(&mut state).await?);
                formatted["state"] = arguments::state_to_json(&state);
                Ok(formatted)
            }
            "checkpoint_delete" => Ok(checkpoints.delete().await.map(|()| json!({}))?),
            "checkpoints" => {
                let list = checkpoints.list().await?;
                let list = list.iter().map(|listed| {
                    let mut formatted = arguments::checkpoint_to_json(&listed.checkpoint);
                    formatted["valid_through"] = listed.valid_through.into();
                    formatted
                });
                Ok(json!({"checkpoints": Vec::from_iter(list)}))
            }
            _ => unknown_call(call),
        }
    }
}

/// Takes `count` entries, fewer if the subscription ends.
async fn take_entries(
    subscription: &mut Subscription,
    count: usize,
    arguments: &Arguments,
) -> Result<Value, Problem> {
    let mut entries = Vec::new();
    while entries.len() < count {
        let entry =
            run_with_timeout(arguments.timeout(), subscription.recv()).await.ok_or(Problem::Timeout)??;
        let Some(entry) = entry else { break };
        entries.push(arguments::entry_to_json(entry));
    }
    Ok(json!({"entries": entries, "caught_up": subscription.caught_up(), "through": subscription.through()}))
}

pub(crate) fn unknown_call(call: &str) -> Result<Value, Problem> {
    Err(Problem::usage(format!("there is no call {call}")))
}

/// Drops `work` after `limit`.
async fn run_with_timeout<T>(limit: Option<Duration>, work: impl Future<Output = T>) -> Option<T> {
    match limit {
        None => Some(work.await),
        Some(limit) => tokio::time::timeout(limit, work).await.ok(),
    }
}
