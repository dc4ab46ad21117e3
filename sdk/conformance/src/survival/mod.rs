//! The survival test: each adapter runs a subscription, a replica, a worker, a lock, a table watch and a paused queue of
//! ticks, directly and through the proxy. All of them share one cluster, and none is restarted between its events.

mod balancer;
mod events;

use crate::adapter::Adapter;
use crate::cluster::Cluster;
use crate::remote::Transport;
use anyhow::{Context, bail, ensure};
use balancer::{Balancer, Route};
use events::{EVENTS, Event, World};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use synod_client::{AppendOptions, Consistency, Entry, NewEntry, Query, QueueOptions};

/// How long a client may take to continue after an event.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(45);

/// An adapter with its subscription, replica, worker, lock and table watch.
struct Survivor {
    /// Also the name of its queue, lock and checkpoints, the type of its jobs and the tag of their results.
    name: String,
    adapter: Adapter,
    subscription: Value,
    /// The call that waits for the subscription's next entry: some SDKs reconnect only during one.
    waiting: u64,
    /// How many handlers had started before the current event. A released job starts twice.
    started: u64,
    /// The token of the lock that it holds.
    token: Value,
    /// The call that waits for the same lock.
    lock_waiter: u64,
    /// The call that waits for the table's next change.
    table_waiter: u64,
}

fn eventually(mut holds: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    while !holds()? {
        ensure!(Instant::now() < deadline, "no progress in {RECOVERY_TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

impl Survivor {
    fn start(&mut self, world: &World) -> anyhow::Result<()> {
        // With one attempt, a job for which an event has used one shows as a dead letter.
        let options = QueueOptions { max_attempts: Some(1), ..QueueOptions::default() };
        world
            .runtime
            .block_on(world.log.queue(&self.name).create_with(Query::types([&self.name]), options))?;
        self.subscription =
            self.call("subscribe_open", json!({"query": [{"types": ["round"]}], "require_leader": true}))?["stream"].take();
        self.call("machine_start", json!({"name": self.name, "checkpoint_every": 20}))?;
        // One handler stays free, so that a claim is waiting too.
        let idle = format!("idle queue of {}", self.name);
        self.call("queue_create", json!({"name": idle, "query": [{"types": ["never"]}]}))?;
        self.call("worker_start", json!({"queues": [idle, self.name], "concurrency": 2}))?;
        self.wait_for_lock()?;
        self.token = self.receive(self.lock_waiter)?["token"].take();
        self.call("lock_watch", json!({"name": self.name, "watch": "lock"}))?;
        self.call("locks_watch", json!({"prefix": self.name, "watch": "prefix"}))?;
        self.wait_for_lock()?;
        self.call("table_watch", json!({"name": "rounds", "watch": "table"}))?;
        self.wait_for_row()?;
        self.call("queue_create", json!({"name": self.tick_queue(), "query": [{"types": ["tick"]}]}))?;
        self.call("queue_pause", json!({"name": self.tick_queue()}))?;
        self.put_schedule()?;
        self.wait_for_entry()
    }

    fn tick_queue(&self) -> String {
        format!("ticks of {}", self.name)
    }

    /// All clients put the same schedule, as the replicas of an application do.
    fn put_schedule(&mut self) -> anyhow::Result<Value> {
        let entries = json!([{"text": command("tick", 0), "type": "tick"}]);
        self.call(
            "schedule_put",
            json!({"name": "ticks", "cron": "* * * * * *", "missed": "all", "entries": entries}),
        )
    }

    /// The schedule has a tick after this index, which is cancelled. The queue delivers the others only once it is resumed.
    fn check_ticks(&mut self, after: u64) -> anyhow::Result<()> {
        ensure!(self.put_schedule()?["created"] == false, "the schedule was lost");
        let (name, mut last) = (self.tick_queue(), Value::Null);
        eventually(|| {
            last = self.call("schedule_get", json!({"name": "ticks"}))?["last_index"].take();
            Ok(last.as_u64() > Some(after))
        })?;
        ensure!(self.call("queue_claim", json!({"name": name}))?["jobs"] == json!([]), "the pause has ended");
        self.call("queue_cancel", json!({"name": name, "indexes": [last]}))?;
        self.call("queue_resume", json!({"name": name}))?;
        let claimed = self.call("queue_claim", json!({"name": name, "max": 1_000, "wait_ms": 30_000}))?;
        let jobs =
            claimed["jobs"].as_array().filter(|jobs| !jobs.is_empty()).context("no tick is delivered")?;
        ensure!(jobs.iter().all(|job| job["entry"]["index"] != last), "a cancelled tick is delivered");
        let outcome = self.call("queue_outcome", json!({"name": name, "index": last}))?;
        ensure!(outcome["outcome"] == "cancelled", "a cancelled tick has {outcome}");
        self.check_lease(&jobs[0])?;
        self.call("queue_pause", json!({"name": name})).map(drop)
    }

    /// An append that requires a tick's lease leaves its receipt valid, and a snooze then makes the tick wait.
    fn check_lease(&mut self, job: &Value) -> anyhow::Result<()> {
        let (name, receipts) = (self.tick_queue(), [&job["receipt"]]);
        self.call("append", json!({"entries": [command("progress", 0)], "lease": receipts}))?;
        let snooze = json!({"name": name, "receipts": receipts, "action": "snooze", "delay_ms": 3_600_000});
        self.call("queue_settle", snooze)?;
        let found = self.call("queue_job", json!({"name": name, "index": job["entry"]["index"]}))?;
        ensure!(found["job"]["state"] == "retrying", "a snoozed tick is {found}");
        Ok(())
    }

    fn wait_for_lock(&mut self) -> anyhow::Result<()> {
        let arguments = json!({"name": self.name, "ttl_ms": RECOVERY_TIMEOUT.as_millis()});
        self.lock_waiter = self.adapter.call("lock_acquire", &arguments)?;
        Ok(())
    }

    fn wait_for_row(&mut self) -> anyhow::Result<()> {
        self.table_waiter = self.adapter.call("watch_next", &json!({"watch": "table"}))?;
        Ok(())
    }

    fn wait_for_entry(&mut self) -> anyhow::Result<()> {
        let arguments = json!({"stream": self.subscription, "count": 1, "timeout_ms": 600_000});
        self.waiting = self.adapter.call("subscribe_take", &arguments)?;
        Ok(())
    }

    fn call(&mut self, name: &str, arguments: Value) -> anyhow::Result<Value> {
        let id = self.adapter.call(name, &arguments)?;
        self.receive(id)
    }

    fn receive(&mut self, id: u64) -> anyhow::Result<Value> {
        let response = self.adapter.receive(id)?;
        response.get("ok").cloned().with_context(|| response["error"].to_string())
    }

    fn check_subscription(&mut self, round: u64) -> anyhow::Result<()> {
        let taken = self.receive(self.waiting);
        self.wait_for_entry()?;
        let entry = taken?["entries"][0].take();
        ensure!(entry["text"] == command("round", round), "round {round} delivered {entry}");
        Ok(())
    }

    fn check_table(&mut self, round: u64) -> anyhow::Result<()> {
        eventually(|| {
            let update = self.receive(self.table_waiter)?;
            self.wait_for_row()?;
            // An outage adds updates that only report it and its end.
            let has_round = |round| update["values"] == json!({"last": command("round", round)});
            let is_unchanged = has_round(round - 1) || round == 1 && update["values"] == json!({});
            ensure!(
                update["reset"] == false && (is_unchanged || has_round(round) && update["stale"] == false),
                "{update}"
            );
            Ok(has_round(round))
        })
    }

    /// The watch of a prefix shows the lock's present holder, and an append is decided by the second of its conditions.
    fn check_prefix_and_conditions(&mut self) -> anyhow::Result<()> {
        let expected = json!({&self.name: self.token});
        eventually(|| Ok(self.call("watch_next", json!({"watch": "prefix"}))?["tokens"] == expected))?;
        let append = json!({"entries": [command("never", 0)], "versions": {"absent": 0, "rounds:last": 0}});
        let id = self.adapter.call("append", &append)?;
        let response = self.adapter.receive(id)?;
        ensure!(response["error"]["kind"] == "condition_failed", "{response}");
        Ok(())
    }

    /// The lock is still held, then passes to its waiter, and the watch shows that.
    fn check_lock(&mut self) -> anyhow::Result<()> {
        let held = json!({"lock": self.token});
        ensure!(self.call("lock_state", held.clone())?["lost"] == false, "it was lost");
        ensure!(
            self.call("lock_get", json!({"name": self.name}))?["token"] == self.token,
            "it has passed on"
        );
        self.call("lock_release", held)?;
        self.token = self.receive(self.lock_waiter)?["token"].take();
        eventually(|| Ok(self.call("watch_next", json!({"watch": "lock"}))?["token"] == self.token))?;
        self.check_prefix_and_conditions()?;
        self.wait_for_lock()
    }

    fn check_replica(&mut self, round: u64) -> anyhow::Result<()> {
        let wanted = round.to_string();
        eventually(|| {
            Ok(self.call("machine_query", json!({"key": "round", "local": true}))?["value"] == wanted)
        })
    }

    /// Waits until the worker has finished a job for each round so far, with exactly one result each.
    fn check_worker(&self, world: &World, rounds: u64) -> anyhow::Result<()> {
        eventually(|| {
            let queue = world.runtime.block_on(world.log.queue(&self.name).get(Consistency::Linearizable))?;
            ensure!(queue.dead_letters == 0, "a job has used an attempt");
            Ok(queue.acknowledged == rounds)
        })?;
        let results = world.runtime.block_on(world.log.load(Query::tags([&self.name])))?.0.len();
        ensure!(results as u64 == rounds, "{rounds} jobs have {results} results");
        Ok(())
    }

    /// Waits until the replica and the subscription have a round, and its job is claimed.
    fn await_start(&mut self, round: u64) -> anyhow::Result<()> {
        self.check_subscription(round).context("subscription")?;
        self.check_replica(round).context("replica")?;
        self.check_table(round).context("table")?;
        eventually(|| Ok(self.call("worker_state", json!({}))?["started"].as_u64() > Some(self.started)))
            .context("worker")
    }
}

/// Every payload is a command of the replicas' machine.
fn command(key: &str, round: u64) -> String {
    json!({"set": [key, round.to_string()]}).to_string()
}

/// Appends an entry for the subscriptions, replicas and table watches, and a delayed job for each worker.
fn append_round(world: &World, survivors: &[Survivor], round: u64, job: Duration) -> anyhow::Result<()> {
    let jobs = survivors.iter().map(|Survivor { name, .. }| {
        NewEntry::new(command("job", round))
            .event_type(name)
            .delay(Duration::from_millis(100))
            .header("result", name)
            .header("sleep-ms", job.as_millis().to_string())
    });
    let entries = Vec::from_iter(
        jobs.chain([NewEntry::new(command("round", round)).event_type("round").tag("rounds:last")]),
    );
    eventually(|| {
        match world.runtime.block_on(world.log.append_entries(entries.clone(), AppendOptions::default())) {
            // The members notice freed space with their next check.
            Err(synod_client::AppendError::NotAppended(error)) if !error.is_final() => Ok(false),
            appended => Ok(appended.map(|_| true)?),
        }
    })
}

/// Checks that each second so far has one tick. Returns the index of the last.
fn check_schedule(world: &World) -> anyhow::Result<u64> {
    let ticks = world.runtime.block_on(world.log.load(Query::types(["tick"])))?.0;
    let second =
        |tick: &Entry| tick.headers.get("tick")?.strip_suffix('Z')?.rsplit(':').next()?.parse::<u8>().ok();
    let seconds: Vec<u8> = ticks.iter().map(second).collect::<Option<_>>().context("a tick has no time")?;
    ensure!(seconds.is_sorted_by(|a, b| (a + 1) % 60 == *b), "a tick is missing or repeated: {seconds:?}");
    Ok(ticks.last().map_or(0, |tick| tick.index))
}

/// Runs `step` for all clients at once.
fn for_all<T: Send>(
    survivors: &mut [Survivor],
    step: impl Fn(&mut Survivor) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    std::thread::scope(|scope| {
        let step = &step;
        let threads = Vec::from_iter(
            survivors.iter_mut().map(|one| scope.spawn(move || step(one).context(one.name.clone()))),
        );
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|_| bail!("a check panicked")))
            .collect()
    })
}

/// Runs an event between two rounds, and prints its row of the table. Returns whether all clients survived.
fn run_event(
    world: &mut World,
    survivors: &mut [Survivor],
    event: &Event,
    round: u64,
) -> anyhow::Result<bool> {
    world.balancer.reconnect(Route { member: Some(event.member), ..Route::default() });
    // A claim whose response is lost uses an attempt, so no job is appended while an old connection may still have one.
    for_all(survivors, |one| {
        one.started = one.call("worker_state", json!({}))?["started"].as_u64().unwrap_or_default();
        one.call("tail", json!({}))
    })?;
    append_round(world, survivors, round, event.job)?;
    for_all(survivors, |one| one.await_start(round))?;
    (event.run)(world)?;
    let last_tick = check_schedule(world)?;
    // The long jobs end first, for the same reason.
    let long_jobs = for_all(survivors, |one| Ok(one.check_worker(world, round)))?;
    append_round(world, survivors, round + 1, Duration::ZERO)?;
    let results = for_all(survivors, |one| {
        Ok([
            one.check_subscription(round + 1),
            one.check_replica(round + 1),
            one.check_worker(world, round + 1),
            one.check_lock(),
            one.check_table(round + 1),
            one.check_ticks(last_tick),
        ])
    })?;
    check_schedule(world)?;
    let (mut counts, all) = ([0; 6], survivors.len());
    for ((one, [subscription, replica, worker, lock, table, ticks]), long_job) in
        survivors.iter().zip(results).zip(long_jobs)
    {
        let results = [
            subscription.context("subscription"),
            replica.context("replica"),
            long_job.and(worker).context("worker"),
            lock.context("lock"),
            table.context("table"),
            ticks.context("ticks"),
        ];
        for (count, result) in counts.iter_mut().zip(results) {
            match result {
                Ok(()) => *count += 1,
                Err(error) => println!("  FAIL  {}: {error:#}", one.name),
            }
        }
    }
    println!("| {} | {} |", event.name, counts.map(|count| format!("{count} of {all}")).join(" | "));
    Ok(counts == [all; 6])
}

/// Runs the events whose names contain one of `only`, or all. Returns whether every client survived them.
pub(crate) fn run(adapters: &[String], only: &[String]) -> anyhow::Result<bool> {
    let (mut cluster, runtime) = (Cluster::start(Transport::Direct)?, tokio::runtime::Runtime::new()?);
    let remote = cluster.remote.as_mut().context("the cluster has no client port")?;
    let balancer =
        runtime.block_on(Balancer::start(remote.endpoint.trim_start_matches("https://").parse()?))?;
    // The others may not have loaded the access file yet.
    balancer.reconnect(Route { member: Some(0), ..Route::default() });
    remote.endpoint = format!("https://{}", balancer.address);
    let direct = remote.environment();
    remote.start_proxy(&cluster.program)?;
    let mut survivors = Vec::new();
    for command in adapters.split(|word| word == "--") {
        for (transport, environment) in [("direct", direct.clone()), ("proxy", remote.environment())] {
            let (name, adapter) =
                (format!("{} ({transport})", command.join(" ")), Adapter::start(command, environment)?);
            survivors.push(Survivor {
                name,
                adapter,
                subscription: Value::Null,
                waiting: 0,
                started: 0,
                token: Value::Null,
                lock_waiter: 0,
                table_waiter: 0,
            });
        }
    }
    let log = runtime.block_on(async { cluster.dev.client(0) })?;
    let mut world = World { cluster, balancer, direct, log, runtime };
    for_all(&mut survivors, |one| one.start(&world))?;
    println!(
        "| event | subscriptions | replicas | workers | locks | tables | ticks |\n|---|---|---|---|---|---|---|"
    );
    let is_wanted =
        |event: &&Event| only.is_empty() || only.iter().any(|text| event.name.contains(text.as_str()));
    ensure!(EVENTS.iter().any(|event| is_wanted(&event)), "no event has this text in its name");
    for (event, round) in EVENTS.iter().filter(is_wanted).zip((1..).step_by(2)) {
        if !run_event(&mut world, &mut survivors, event, round).context(event.name)? {
            return Ok(false);
        }
    }
    Ok(true)
}
