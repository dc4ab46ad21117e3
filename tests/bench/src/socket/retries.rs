//! Repeats the same appends many times through every member, while leaders are killed.

use super::{Options, cluster, print_results};
use anyhow::bail;
use futures::{StreamExt, TryStreamExt};
use std::collections::HashMap;
use std::time::Duration;
use synod_client::{AppendOptions, Deduplication, IdempotencyKey, ReadOptions};
use tokio::time::Instant;

/// Number of appends; each is retried until the total number of retries is reached.
const KEYS: u64 = 20_000;
/// Number of parallel retries.
const IN_FLIGHT: usize = 512;
/// Time between two kills of a leader.
const KILL_INTERVAL: Duration = Duration::from_secs(4);

pub(super) async fn run(options: &Options) -> anyhow::Result<()> {
    let mut cluster = cluster(options).await?;
    let clients: Result<Vec<_>, _> = cluster.members.iter().map(|member| member.client()).collect();
    let clients = clients?;
    let retries = options.retries;
    let tries = futures::stream::iter(0..retries + KEYS).map(|n| {
        let client = clients[usize::try_from(n % 3).unwrap_or(0)].clone();
        let name = format!("append {}", n % KEYS);
        let deduplication = Deduplication::Key(IdempotencyKey::new(name.clone()));
        let how = AppendOptions {
            deduplication,
            timeout: Some(Duration::from_secs(60)),
            ..AppendOptions::default()
        };
        async move { client.append_with(vec![name.into()], how).await }
    });
    let began = Instant::now();
    let mut tries = Box::pin(tries.buffer_unordered(IN_FLIGHT));
    let (mut completed, mut repeated, mut unknown, mut changes) = (0_u64, 0_u64, 0_u64, 0_u64);
    let mut indexes: HashMap<u64, u64> = HashMap::new();
    let mut next_kill = began + KILL_INTERVAL;
    while let Some(outcome) = tries.next().await {
        match outcome {
            Ok(appended) => {
                completed += 1;
                repeated += u64::from(appended.repeated);
                *indexes.entry(appended.first_index).or_insert(0) += 1;
            }
            Err(error) => {
                unknown += 1;
                eprintln!("a try failed: {error}");
            }
        }
        if Instant::now() >= next_kill {
            let leader = cluster.leader().await?;
            cluster.restart(leader..leader + 1)?;
            changes += 1;
            next_kill = Instant::now() + KILL_INTERVAL;
        }
    }
    drop(tries);
    let entries: Vec<_> = clients[0].read(1, ReadOptions::default()).try_collect().await?;
    let mut counts: HashMap<_, u64> = HashMap::new();
    for entry in &entries {
        *counts.entry(entry.payload.clone()).or_insert(0) += 1;
    }
    let duplicates = counts.values().filter(|count| **count > 1).count();
    let results = serde_json::json!({
        "retries": retries, "answered": completed, "answered_as_repeats": repeated, "unknown": unknown, "leaders_killed": changes,
        "entries": entries.len(), "duplicates": duplicates, "seconds": began.elapsed().as_secs_f64(),
    });
    print_results("retries", &results)?;
    if duplicates > 0 || indexes.len() as u64 != KEYS {
        bail!("{duplicates} duplicates, {} indexes for {KEYS} appends", indexes.len());
    }
    Ok(())
}
