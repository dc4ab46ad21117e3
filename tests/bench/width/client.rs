//! The client that protocol.py describes, with the Rust SDK.

use anyhow::{Context, Result, bail};
use futures::future::try_join_all;
use futures::{StreamExt, TryStream, TryStreamExt};
use serde::Deserialize;
use serde_json::json;
use std::collections::HashMap;
use std::convert::Infallible;
use std::future::ready;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use synod_client::machine::{ApplyError, Machine, MachineError, Replica, ReplicaOptions};
use synod_client::{
    Aggregate, AppendOptions, Client, Consistency, Entry, ListOptions, LockOptions, NewEntry, Query,
    ReadOptions, RequestError, ScheduleConfig, Snapshot, TableEvent, Until, WorkOptions,
};
use tokio::sync::Notify;

const OPERATIONS: &str = "append submit append_many delay read subscribe load streams decide resume get put rows \
                          watch claim work status jobs lock advance schedule propose replay";

#[derive(Deserialize)]
struct Request {
    operation: String,
    calls: Vec<Call>,
    seconds: f64,
}

#[derive(Deserialize)]
struct Call {
    name: String,
    key: String,
    number: u64,
    count: u32,
    texts: Vec<String>,
}

impl Call {
    fn entry(&self) -> NewEntry {
        NewEntry::new(self.texts[0].clone())
    }
}

#[derive(Default)]
struct Counter(u64);

impl Aggregate for Counter {
    fn evolve(&mut self, _: &Entry) {
        self.0 += 1;
    }
}

impl Machine for Counter {
    type Output = u64;

    fn apply(&mut self, _: &Entry) -> Result<u64, ApplyError> {
        self.0 += 1;
        Ok(self.0)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_be_bytes().into()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), MachineError> {
        self.0 = u64::from_be_bytes(state.try_into()?);
        Ok(())
    }
}

/// The client, and what it keeps between calls.
struct Session {
    log: Client,
    snapshots: HashMap<String, Snapshot<Counter>>,
    proposer: Option<Replica<Counter>>,
}

impl Session {
    async fn run(&mut self, operation: &str, call: &Call) -> Result<u64> {
        let (log, name, count) = (&self.log, call.name.as_str(), u64::from(call.count));
        Ok(match operation {
            "append" => log.stream(name).append(call.entry(), None).await?.last_index,
            "submit" => {
                let stream = log.stream(name);
                let results = try_join_all(call.texts.iter().map(|text| stream.append(text.clone(), None)));
                results.await?.iter().map(|appended| appended.last_index).max().unwrap_or_default()
            }
            "append_many" => {
                let entries = call.texts.iter().map(|text| NewEntry::new(text.clone()).tag(name));
                log.append_entries(entries.collect(), AppendOptions::default()).await?.last_index
            }
            "delay" => {
                let entry = call.entry().delay(Duration::from_secs(call.number));
                log.stream(name).append(entry, None).await?.last_index
            }
            "read" => {
                let options = ReadOptions { limit: Some(count), ..ReadOptions::default() };
                payload_bytes(log.read(call.number, options)).await?
            }
            "subscribe" => {
                let until = Until::Index(call.number + count - 1);
                payload_bytes(log.subscribe_until(call.number, until).await?).await?
            }
            "load" => log.stream(name).load().await?.0.iter().map(|entry| entry.payload.len() as u64).sum(),
            "streams" => {
                let options = ListOptions { category: Some(name.into()), ..ListOptions::default() };
                log.streams(options).await?.len() as u64
            }
            "decide" => {
                let decide = |_: &Counter| Ok::<_, Infallible>(vec![call.entry()]);
                log.stream(name).decide(decide).await?.snapshot.state.0
            }
            "resume" => self.resume(call).await?,
            "get" => log.table(name).get(&call.key).await?.map_or(0, |row| row.value.len() as u64),
            "put" => log.table(name).put(&call.key, call.texts[0].clone(), None).await?,
            "rows" => log.table(name).list("").await?.len() as u64,
            "watch" => match log.table(name).watch("").try_next().await? {
                Some(TableEvent::Snapshot(rows)) => rows.len() as u64,
                other => bail!("the watch has begun with {other:?}"),
            },
            "claim" => {
                let queue = log.queue(name);
                let jobs = queue.claim(call.count, Duration::from_secs(5)).await?;
                (jobs.len() - queue.ack(&jobs).await?.len()) as u64
            }
            "work" => self.work(name, count).await?,
            "status" => {
                let queue = log.queue(name).get(Consistency::Linearizable).await?;
                queue.backlog + queue.scheduled
            }
            "jobs" => {
                let jobs = log.queue(name).jobs(None).take(call.count as usize);
                jobs.try_collect::<Vec<_>>().await?.len() as u64
            }
            "lock" => self.lock(name).await?,
            "advance" => log.consumers().advance(name, call.number).await?,
            "schedule" => {
                log.put_schedule(name, ScheduleConfig::new("0 0 29 2 *", call.entry())).await?.into()
            }
            "propose" => self.propose(call).await?,
            "replay" => self.replay(name).await?,
            _ => bail!("there is no operation {operation}"),
        })
    }

    async fn resume(&mut self, call: &Call) -> Result<u64> {
        let (stream, snapshot) = (self.log.stream(&call.name), self.snapshots.remove(&call.name));
        let decide = |_: &Counter| Ok::<_, Infallible>(vec![call.entry()]);
        let snapshot = stream.decide_with(snapshot, AppendOptions::default(), decide).await?.snapshot;
        let count = snapshot.state.0;
        self.snapshots.insert(call.name.clone(), snapshot);
        Ok(count)
    }

    async fn work(&self, queue: &str, count: u64) -> Result<u64> {
        let (handled, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(Notify::new()));
        let handler = {
            let (handled, stop) = (handled.clone(), stop.clone());
            move |_| {
                if handled.fetch_add(1, Ordering::Relaxed) + 1 == count {
                    stop.notify_one();
                }
                ready(Ok(()))
            }
        };
        self.log.queue(queue).work_with(WorkOptions { concurrency: 16 }, stop.notified(), handler).await?;
        Ok(handled.load(Ordering::Relaxed))
    }

    async fn lock(&self, name: &str) -> Result<u64> {
        let held = self.log.lock(name).acquire(LockOptions::default()).await?;
        let token = held.token();
        held.release().await?;
        Ok(token)
    }

    async fn propose(&mut self, call: &Call) -> Result<u64> {
        let replica = match self.proposer.take() {
            Some(replica) => replica,
            None => self.start_replica(&call.name, &call.name).await?,
        };
        Ok(self.proposer.insert(replica).propose(call.entry().event_type(&call.name)).await?)
    }

    async fn replay(&self, name: &str) -> Result<u64> {
        let replica = self.start_replica(name, "event").await?;
        let count = replica.query(|counter| counter.0).await?;
        replica.close();
        Ok(count)
    }

    async fn start_replica(&self, name: &str, entry_type: &str) -> Result<Replica<Counter>> {
        let query = Some(Query::types([entry_type]));
        let options = ReplicaOptions { query, checkpoint_name: name.into(), ..ReplicaOptions::default() };
        Ok(Replica::start_with(self.log.clone(), Counter::default(), options).await?)
    }
}

async fn payload_bytes(entries: impl TryStream<Ok = Entry, Error = RequestError>) -> Result<u64> {
    Ok(entries.try_fold(0, |bytes, entry| ready(Ok(bytes + entry.payload.len() as u64))).await?)
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut session = Session { log: Client::connect_from_env()?, snapshots: HashMap::new(), proposer: None };
    writeln!(io::stdout(), "{}", json!(Vec::from_iter(OPERATIONS.split_whitespace())))?;
    for line in io::stdin().lines() {
        let request: Request = serde_json::from_str(&line?).context("the request is invalid")?;
        let (mut results, began) = (Vec::new(), Instant::now());
        for call in &request.calls {
            results.push(session.run(&request.operation, call).await?);
            if began.elapsed().as_secs_f64() >= request.seconds {
                break;
            }
        }
        writeln!(io::stdout(), "{}", json!({"results": results, "seconds": began.elapsed().as_secs_f64()}))?;
    }
    Ok(())
}
