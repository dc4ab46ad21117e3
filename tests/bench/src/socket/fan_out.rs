//! Measures one writer with many readers.

use super::{Options, cluster, print_results};
use crate::cluster::Cluster;
use bytes::Bytes;
use futures::StreamExt;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_client::{Client, Until};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Number of parallel appends.
const IN_FLIGHT: usize = 1_024;

/// The most subscriptions that share a client's connection.
const SUBSCRIPTIONS_PER_CONNECTION: usize = 8;

/// What a writer and its readers did.
#[derive(Debug, Serialize)]
pub(crate) struct FanOutResult {
    readers: usize,
    pub(crate) appended: u64,
    pub(crate) appended_per_second: f64,
    failed: u64,
    pub(crate) given_per_second: f64,
    last_reader_behind_s: f64,
    in_order: bool,
}

/// Gets every entry up to the end, and counts them. Returns whether they came in order, without a gap.
async fn read(client: Client, given: Arc<AtomicU64>, end: Arc<AtomicU64>) -> bool {
    let Ok(mut entries) = client.subscribe_until(1, Until::Never).await else { return false };
    let mut next = 1;
    while let Some(Ok(entry)) = entries.next().await {
        if entry.index != next {
            return false;
        }
        given.fetch_add(1, Ordering::Relaxed);
        if next >= end.load(Ordering::Relaxed) {
            return true;
        }
        next += 1;
    }
    false
}

/// Appends at full rate at the leader for `span`, while `readers` subscribers receive every entry.
pub(crate) async fn measure(
    cluster: &Cluster,
    readers: usize,
    span: Duration,
) -> anyhow::Result<FanOutResult> {
    let writer = cluster.members[cluster.leader().await?].client()?;
    let (given, end) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(u64::MAX)));
    let mut all = JoinSet::new();
    // The readers are distributed over the members, each with a connection of its own as far as members take them.
    let clients = readers.min(100).max(readers / SUBSCRIPTIONS_PER_CONNECTION);
    let clients: Result<Vec<Client>, _> =
        (0..clients).map(|n| Client::connect(&cluster.members[n % cluster.members.len()].socket)).collect();
    for client in clients?.iter().cycle().take(readers) {
        all.spawn(read(client.clone(), given.clone(), end.clone()));
    }
    let began = Instant::now();
    let appends = futures::stream::repeat_with(|| writer.append(Bytes::from_static(&[b'x'; 100])))
        .take_while(|_| std::future::ready(began.elapsed() < span))
        .buffered(IN_FLIGHT)
        .fold((0_u64, 0_u64), |(done, failed), outcome| {
            std::future::ready(if outcome.is_ok() { (done + 1, failed) } else { (done, failed + 1) })
        });
    let (appended, failed) = appends.await;
    let writing = began.elapsed().as_secs_f64();
    // A reader that is already past the end notices it with one more entry.
    end.store(writer.append("the last").await?.last_index, Ordering::Relaxed);
    writer.append("one more").await?;
    let in_order = all.join_all().await.into_iter().all(|in_order| in_order);
    let reading = began.elapsed().as_secs_f64();
    Ok(FanOutResult {
        readers,
        appended,
        appended_per_second: appended as f64 / writing,
        failed,
        given_per_second: given.load(Ordering::Relaxed) as f64 / reading,
        last_reader_behind_s: reading - writing,
        in_order,
    })
}

pub(super) async fn run(options: &Options) -> anyhow::Result<()> {
    let mut all = Vec::new();
    for readers in [0, 10, 100] {
        let fan = measure(&cluster(options).await?, readers, options.span()).await?;
        print_results("fan-out", &fan)?;
        all.push(fan);
    }
    crate::report::record("fan-out", &all)
}
