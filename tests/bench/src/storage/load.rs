//! Appends that continue while something else is measured, and the log for the measurement.

use anyhow::bail;
use bytes::Bytes;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use synod_client::Client;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The time at which an append was sent, and its duration.
pub(crate) type Sample = (Instant, Duration);

/// The result of the appends in one period.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct AppendStats {
    pub(crate) entries_per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
}

/// The content of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch {
    pub(crate) entry_bytes: usize,
    pub(crate) entries: usize,
}

/// Appends in the background. Each client makes one request after the other.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    clients: JoinSet<Vec<Sample>>,
}

impl Load {
    pub(crate) fn start(client: &Client, clients: u32, shape: Batch) -> Load {
        let (stop, mut tasks) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        let entries = vec![Bytes::from(vec![b'x'; shape.entry_bytes]); shape.entries];
        for _ in 0..clients {
            let (client, stop, entries) = (client.clone(), stop.clone(), entries.clone());
            tasks.spawn(async move {
                let mut samples = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let sent = Instant::now();
                    match client.append_many(entries.clone()).await {
                        Ok(_) => samples.push((sent, sent.elapsed())),
                        Err(error) => eprintln!("an append failed: {error}"),
                    }
                }
                samples
            });
        }
        Load { stop, clients: tasks }
    }

    /// Stops the clients, and returns every completed append.
    pub(crate) async fn stop(self) -> Vec<Sample> {
        self.stop.store(true, Ordering::Relaxed);
        self.clients.join_all().await.into_iter().flatten().collect()
    }
}

/// The result of the appends that were sent between two points in time; `None` if there were none.
pub(crate) fn append_stats(samples: &[Sample], (from, to): (Instant, Instant)) -> Option<AppendStats> {
    let within = samples.iter().filter(|(sent, _)| (from..to).contains(sent));
    let mut latencies: Vec<Duration> = within.map(|(_, latency)| *latency).collect();
    latencies.sort_unstable();
    let last = latencies.len().checked_sub(1)?;
    let at =
        |permille: usize| latencies[(latencies.len() * permille / 1_000).min(last)].as_secs_f64() * 1_000.0;
    Some(AppendStats {
        entries_per_second: latencies.len() as f64 / (to - from).as_secs_f64(),
        p50_ms: at(500),
        p99_ms: at(990),
        max_ms: at(1_000),
    })
}

/// Appends until the log has `mib` MiB of payload, and returns its exact size in bytes.
///
/// # Errors
/// If a request would exceed 1 MiB, or an append fails.
pub(crate) async fn fill_bytes(client: &Client, mib: u64, fillers: u32, shape: Batch) -> anyhow::Result<u64> {
    let bytes = shape.entry_bytes as u64 * shape.entries as u64;
    if bytes > 1 << 20 {
        bail!("a request of {bytes} bytes is too large: at most 1 MiB, so use a smaller --batch");
    }
    let requests = (mib << 20).div_ceil(bytes);
    fill(client, requests, fillers, shape).await?;
    Ok(requests * bytes)
}

/// Appends with this many requests.
///
/// # Errors
/// If an append fails.
pub(crate) async fn fill(client: &Client, requests: u64, fillers: u32, shape: Batch) -> anyhow::Result<()> {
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
