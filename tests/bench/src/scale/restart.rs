//! Fills a log, and measures how long its members take to start.

use crate::cluster::{Cluster, Member, POLL_INTERVAL};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_client::{AppendOptions, Client, Consistency};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The content of one request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    pub(super) entry_bytes: usize,
    pub(super) entries: usize,
}

/// Appends with this many requests.
///
/// # Errors
/// If an append fails.
pub(super) async fn fill(client: &Client, requests: u64, fillers: u32, shape: Batch) -> anyhow::Result<()> {
    let Batch { entry_bytes: size, entries: batch } = shape;
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for _ in 0..fillers {
        let (client, next) = (client.clone(), next.clone());
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= requests {
                    return Ok::<_, anyhow::Error>(());
                }
                // Every request has different content, so that no system benefits from repetition.
                let byte =
                    |at: usize| (number as usize).wrapping_mul(31).wrapping_add(at * 7 + (at >> 8)) as u8;
                let entry: Bytes = (0..size).map(byte).collect::<Vec<u8>>().into();
                client.append_many(vec![entry; batch]).await?;
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(())
}

#[derive(Debug)]
pub(super) struct StartTimes {
    /// After the kill of one follower: from the start of its process until a client can read the whole log from it.
    pub(super) follower_seconds: f64,
    /// After the kill of all members: from the start of their processes until an append is acknowledged, including an
    /// election.
    pub(super) cluster_seconds: f64,
}

pub(super) async fn measure(cluster: &mut Cluster, entries: u64) -> anyhow::Result<StartTimes> {
    let follower = (cluster.leader().await? + 1) % cluster.members.len();
    let began = cluster.restart(follower..follower + 1)?;
    wait_until_readable(&cluster.members[follower], entries).await?;
    let follower_seconds = began.elapsed().as_secs_f64();
    let everyone = 0..cluster.members.len();
    let began = cluster.restart(everyone)?;
    let long_timeout = AppendOptions { timeout: Some(Duration::from_secs(60)), ..AppendOptions::default() };
    cluster.members[follower].client()?.append_with(vec!["first".into()], long_timeout).await?;
    let cluster_seconds = began.elapsed().as_secs_f64();
    cluster.wait_replicated().await?;
    Ok(StartTimes { follower_seconds, cluster_seconds })
}

/// Waits until clients can read this many entries from a member.
async fn wait_until_readable(member: &Member, entries: u64) -> anyhow::Result<()> {
    let client = member.client()?;
    let began = Instant::now();
    loop {
        match client.tail(Consistency::Sequential).await {
            Ok(last) if last >= entries => return Ok(()),
            Err(error) if began.elapsed() > Duration::from_secs(60) => return Err(error.into()),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}
