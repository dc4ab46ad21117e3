//! The suite's calls on locks, tables and schedules.

use crate::arguments::{Arguments, epoch_millis, millis};
use crate::calls::unknown_call;
use crate::problem::Problem;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::time::Duration;
use synod_client::{
    Client, LockEvent, LockGuard, LockHolder, LockOptions, LockState, LockToken, MissedTicks, RequestError,
    Row, RowChange, Schedule, ScheduleConfig, TableEvent,
};

const MISSED_TICKS: [(&str, MissedTicks); 3] =
    [("skip", MissedTicks::Skip), ("once", MissedTicks::Once), ("all", MissedTicks::All)];

type Watch = BoxStream<'static, Result<Value, RequestError>>;

/// The acquired locks by token, and the open watches by name.
#[derive(Default)]
pub(crate) struct Coordination {
    /// A name stays after its guard was released.
    names: Mutex<HashMap<u64, String>>,
    guards: Mutex<HashMap<u64, LockGuard>>,
    watches: Mutex<HashMap<String, Watch>>,
}

impl Coordination {
    pub(crate) fn lock_token(&self, token: u64) -> Result<LockToken, Problem> {
        let name = self.names.lock().get(&token).cloned().ok_or_else(|| Problem::usage("no such lock"))?;
        Ok(LockToken { name, token })
    }

    pub(crate) async fn lock_call(
        &self,
        call: &str,
        client: &Client,
        arguments: &Arguments,
    ) -> Result<Value, Problem> {
        let (lock, token) = (client.lock(&arguments.name), arguments.lock.unwrap_or_default());
        match call {
            "lock_acquire" => {
                let options = LockOptions {
                    ttl: arguments.ttl_ms.map(Duration::from_millis),
                    value: arguments.value.clone().into(),
                };
                let guard = match arguments.r#try {
                    true => lock.try_acquire(options, Duration::from_millis(arguments.wait_ms)).await?,
                    false => Some(lock.acquire(options).await?),
                };
                let Some(guard) = guard else { return Ok(json!({"token": 0})) };
                let token = guard.token();
                self.names.lock().insert(token, arguments.name.clone());
                self.guards.lock().insert(token, guard);
                Ok(json!({"token": token}))
            }
            "lock_release" => {
                let guard = self.guards.lock().remove(&token);
                if let Some(guard) = guard {
                    guard.release().await?;
                }
                Ok(json!({}))
            }
            "lock_resume" | "lock_set_value" => {
                let Some(mut guard) = self.guards.lock().remove(&token) else {
                    return Ok(json!({"held": false}));
                };
                let result = match call {
                    "lock_resume" => guard.resume().await.map(|is_held| json!({"held": is_held})),
                    _ => guard.set_value(arguments.value.clone()).await.map(|()| json!({})),
                };
                self.guards.lock().insert(token, guard);
                Ok(result?)
            }
            "lock_state" => {
                Ok(json!({"lost": !self.guards.lock().get(&token).is_some_and(LockGuard::is_held)}))
            }
            "lock_get" => Ok(lock_to_json(lock.get(arguments.consistency.into()).await?)),
            "locks" => {
                let locks = client.locks_with_prefix(&arguments.prefix, arguments.consistency.into()).await?;
                Ok(json!({"locks": Vec::from_iter(locks.into_iter().map(Some).map(lock_to_json))}))
            }
            "lock_watch" => self.next(&arguments.watch, lock.watch().map_ok(state_to_json).boxed()).await,
            "locks_watch" => {
                let mut tokens = Map::new();
                let watch = client
                    .watch_locks(&arguments.prefix)
                    .map_ok(move |event| apply_to_holders(event, &mut tokens));
                self.next(&arguments.watch, watch.boxed()).await
            }
            _ => unknown_call(call),
        }
    }

    pub(crate) async fn table_call(
        &self,
        call: &str,
        client: &Client,
        arguments: &Arguments,
    ) -> Result<Value, Problem> {
        let (table, key) = (client.table(&arguments.name), arguments.key.as_deref().unwrap_or_default());
        match call {
            "table_put" => {
                Ok(json!({"version": table.put(key, arguments.value.clone(), arguments.expected).await?}))
            }
            "table_delete" => Ok(table.delete(key, arguments.expected).await.map(|_| json!({}))?),
            "table_get" => {
                let row = table.get_with(key, arguments.consistency.into()).await?;
                Ok(json!({"row": row.as_ref().map(row_to_json)}))
            }
            "table_list" => {
                let rows = table.list(&arguments.prefix).await?;
                let rows = rows.iter().filter(|row| row.key > arguments.after_name).take(arguments.limit());
                Ok(json!({"rows": Vec::from_iter(rows.map(row_to_json))}))
            }
            "table_watch" => {
                let mut values = Map::new();
                let watch = table.watch(&arguments.prefix).map_ok(move |event| apply(event, &mut values));
                self.next(&arguments.watch, watch.boxed()).await
            }
            _ => unknown_call(call),
        }
    }

    pub(crate) async fn watch_call(&self, call: &str, name: &str) -> Result<Value, Problem> {
        let watch = self.watches.lock().remove(name).ok_or_else(|| Problem::usage("no such watch"))?;
        match call {
            "watch_next" => self.next(name, watch).await,
            "watch_close" => Ok(json!({})),
            _ => unknown_call(call),
        }
    }

    async fn next(&self, name: &str, mut watch: Watch) -> Result<Value, Problem> {
        let value = watch.try_next().await?.unwrap_or_default();
        self.watches.lock().insert(name.to_owned(), watch);
        Ok(value)
    }
}

pub(crate) async fn schedule_call(
    call: &str,
    client: &Client,
    arguments: &Arguments,
) -> Result<Value, Problem> {
    let (name, consistency) = (&arguments.name, arguments.consistency.into());
    match call {
        "schedule_put" => {
            let entry = arguments.entries.first().ok_or_else(|| Problem::usage("an entry is required"))?;
            let mut config = ScheduleConfig::new(&arguments.cron, entry.entry());
            config.skip_if_unfinished_in.clone_from(&arguments.skip_if_unfinished_in);
            config.time_zone.clone_from(&arguments.time_zone);
            if let Some((_, missed)) = MISSED_TICKS.into_iter().find(|(word, _)| *word == arguments.missed) {
                config.missed = missed;
            }
            Ok(json!({"created": client.put_schedule(name, config).await?}))
        }
        "schedule_get" => Ok(schedule_to_json(&client.schedule(name, consistency).await?)),
        "schedule_delete" => Ok(client.delete_schedule(name).await.map(|()| json!({}))?),
        "schedules" => {
            let schedules = client.schedules(consistency).await?;
            Ok(json!({"schedules": Vec::from_iter(schedules.iter().map(schedule_to_json))}))
        }
        _ => unknown_call(call),
    }
}

fn text(bytes: &[u8]) -> Value {
    String::from_utf8_lossy(bytes).into()
}

fn apply(event: TableEvent, values: &mut Map<String, Value>) -> Value {
    let (reset, stale) = (matches!(event, TableEvent::Snapshot(_)), event == TableEvent::Stale);
    match event {
        TableEvent::Snapshot(rows) => {
            *values = rows.into_iter().map(|row| (row.key, text(&row.value))).collect()
        }
        TableEvent::Changes(changes) => {
            for change in changes {
                match change {
                    RowChange::Put(row) => drop(values.insert(row.key, text(&row.value))),
                    RowChange::Delete { key, .. } => drop(values.remove(&key)),
                }
            }
        }
        TableEvent::Stale | TableEvent::Resumed => {}
    }
    json!({"reset": reset, "stale": stale, "values": values})
}

fn apply_to_holders(event: LockEvent, tokens: &mut Map<String, Value>) -> Value {
    let (reset, stale) = (matches!(event, LockEvent::Snapshot(_)), event == LockEvent::Stale);
    match event {
        LockEvent::Snapshot(held) => {
            *tokens = held.into_iter().map(|lock| (lock.name, lock.token.into())).collect()
        }
        LockEvent::Acquired(lock) => drop(tokens.insert(lock.name, lock.token.into())),
        LockEvent::Ended(lock) => drop(tokens.remove(&lock.name)),
        LockEvent::Stale => {}
    }
    json!({"reset": reset, "stale": stale, "tokens": tokens})
}

fn state_to_json(state: LockState) -> Value {
    let mut json = lock_to_json(state.holder);
    json["stale"] = state.is_stale.into();
    json
}

fn lock_to_json(holder: Option<LockHolder>) -> Value {
    let Some(LockHolder { name, token, value, ttl, waiters, holder, waiter_ids, .. }) = holder else {
        return json!({"token": 0});
    };
    json!({
        "name": name, "token": token, "value": text(&value), "ttl_ms": millis(ttl), "waiters": waiters,
        "holder": holder, "waiter_ids": waiter_ids,
    })
}

fn row_to_json(row: &Row) -> Value {
    json!({"key": row.key, "value": text(&row.value), "version": row.version})
}

fn schedule_to_json(Schedule { name, config, next_time, last_index, .. }: &Schedule) -> Value {
    json!({
        "name": name,
        "cron": config.cron,
        "time_zone": config.time_zone,
        "skip_if_unfinished_in": config.skip_if_unfinished_in.as_deref().unwrap_or_default(),
        "missed": MISSED_TICKS.iter().find(|(_, missed)| *missed == config.missed).map(|(word, _)| word),
        "text": text(&config.entry.payload),
        "next_ms": next_time.map(epoch_millis),
        "last_index": last_index,
    })
}
