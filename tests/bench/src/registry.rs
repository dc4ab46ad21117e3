//! A service registry: many holders of locks under one prefix, and a watcher.

use crate::cluster::{Cluster, Setup};
use crate::figure::{self, Bound, Figure};
use anyhow::{Context, ensure};
use clap::Args;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use std::time::Duration;
use synod_client::{Client, LockEvent, LockGuard, LockOptions, RequestError};
use tokio::time::{Instant, timeout, timeout_at};

const TTL: Duration = Duration::from_secs(10);
const PREFIX: &str = "service/";
/// The holders share this many connections.
const CLIENTS: usize = 50;

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    setup: Setup,
    /// The number of holders.
    #[arg(long, default_value_t = 5_000, value_name = "N")]
    holders: usize,
    /// The number of further holders that die, one after the other.
    #[arg(long, default_value_t = 3, value_name = "N")]
    deaths: usize,
}

struct Watcher {
    events: BoxStream<'static, Result<LockEvent, RequestError>>,
    names: BTreeSet<String>,
}

impl Watcher {
    async fn follow_until(&mut self, is_done: impl Fn(&BTreeSet<String>) -> bool) -> anyhow::Result<()> {
        while !is_done(&self.names) {
            match self.events.try_next().await?.context("the watch has ended")? {
                LockEvent::Snapshot(held) => self.names = held.into_iter().map(|lock| lock.name).collect(),
                LockEvent::Acquired(lock) => drop(self.names.insert(lock.name)),
                LockEvent::Ended(lock) => drop(self.names.remove(&lock.name)),
                LockEvent::Stale => {}
            }
        }
        Ok(())
    }
}

async fn register(client: &Client, name: String) -> Result<LockGuard, RequestError> {
    client.lock(name).acquire(LockOptions { ttl: Some(TTL), value: "10.0.0.1:8080".into() }).await
}

/// The worst case: the holder dies as soon as its TTL has begun. Returns the seconds until the watcher knows.
async fn time_a_death(client: Client, watcher: &mut Watcher) -> anyhow::Result<f64> {
    let name = format!("{PREFIX}victim");
    let _guard = register(&client, name.clone()).await?;
    let died = Instant::now();
    // A closed client neither renews nor releases.
    client.close().await;
    timeout(TTL, watcher.follow_until(|names| names.contains(&name))).await??;
    timeout(6 * TTL, watcher.follow_until(|names| !names.contains(&name))).await??;
    ensure!(died.elapsed() > TTL / 2, "the lock was released, and did not expire");
    Ok(died.elapsed().as_secs_f64())
}

pub(crate) async fn run(options: &Options) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(&options.setup).await?;
    let leader = cluster.leader().await?;
    // A client of a socket cannot move to another member, so all are at the two that survive.
    let connect = |number: usize| cluster.members[(leader + 1 + number % 2) % 3].client();
    let clients = (0..CLIENTS).map(connect).collect::<Result<Vec<_>, _>>()?;
    let registrations =
        (0..options.holders).map(|number| register(&clients[number % CLIENTS], format!("{PREFIX}{number}")));
    let guards: Vec<LockGuard> =
        futures::stream::iter(registrations).buffer_unordered(CLIENTS).try_collect().await?;
    let mut watcher = Watcher { events: connect(0)?.watch_locks(PREFIX), names: BTreeSet::new() };
    timeout(TTL, watcher.follow_until(|names| names.len() == options.holders))
        .await
        .context("the watcher does not see all holders")??;

    let mut slowest = 0.0_f64;
    for number in 0..options.deaths {
        slowest = slowest.max(time_a_death(connect(number)?, &mut watcher).await?);
    }
    ensure!(cluster.leader().await? == leader, "the leader has changed by itself: the machine is overloaded");
    // Unlike a kill, a pause resets no connection, so the others must wait for their election timeout.
    cluster.members[leader].pause()?;
    timeout_at(Instant::now() + 2 * TTL, watcher.follow_until(|_| false)).await.unwrap_or(Ok(()))?;
    cluster.members[leader].end();

    let work = format!("a registry of {} holders, TTL {TTL:?}", options.holders);
    let lost = guards.iter().filter(|guard| !guard.is_held()).count();
    let figures = [
        ("seconds from a death to the watcher, slowest", TTL.as_secs_f64() + 1.0, slowest),
        (
            "holders that the watcher lacks after a failover",
            0.0,
            (options.holders - watcher.names.len()) as f64,
        ),
        ("holders that have given up their lock", 0.0, lost as f64),
    ];
    let figures =
        figures.map(|(what, most, value)| Figure::new(&work, what, Some(Bound::AtMost(most)), vec![value]));
    println!("{}", figure::table(&figures));
    Ok(())
}
