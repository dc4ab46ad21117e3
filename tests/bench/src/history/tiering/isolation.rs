//! The latency of appends and recent reads at a fixed rate, while other clients load evicted streams as fast as they can.

use super::log::{ENTRY_BYTES, PROBE_ENTRIES, TieredLog, random};
use crate::figure::{Bound, add_round};
use crate::history::Rows;
use crate::history::subject::{random_bytes, stream_tag};
use crate::measure::{Call, Span, WARM_UP, measure};
use anyhow::ensure;
use futures::TryStreamExt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use synod_client::{Client, Query, ReadOptions, RequestError};
use tokio::task::JoinSet;

const COLD_READERS: u64 = 32;
const ROUNDS: usize = 3;
/// Requests a second, of each kind.
const RATE: f64 = 500.0;

#[derive(Clone)]
pub(super) enum Request {
    Append(Client),
    /// Ten entries from this index.
    Read(Client, u64),
}

impl Call for Request {
    async fn once(&mut self) -> Result<(), String> {
        match self {
            Request::Append(client) => {
                client.append(random_bytes(ENTRY_BYTES)).await.map(drop).map_err(|error| error.to_string())
            }
            Request::Read(client, from) => {
                read(client, *from, 10, None).await.map_err(|error| error.to_string())
            }
        }
    }
}

async fn read(client: &Client, from: u64, limit: u64, query: Option<Query>) -> Result<(), RequestError> {
    let options = ReadOptions { limit: Some(limit), query, ..ReadOptions::default() };
    client.read(from, options).map_ok(drop).try_collect().await
}

/// The p99 of appends and of recent reads, in milliseconds.
async fn measure_p99(client: &Client, measured: Duration) -> anyhow::Result<[f64; 2]> {
    let recent = client.append_many(vec![random_bytes(ENTRY_BYTES); 10]).await?.first_index;
    let run = |request| measure(vec![request], 16, Span { warm_up: WARM_UP, measured, rate: Some(RATE) });
    let (appends, reads) =
        tokio::try_join!(run(Request::Append(client.clone())), run(Request::Read(client.clone(), recent)))?;
    ensure!(
        appends.failed + reads.failed == 0,
        "{} appends and {} reads failed",
        appends.failed,
        reads.failed
    );
    Ok([appends.millis(0.99), reads.millis(0.99)])
}

/// The readers count their successful loads, and end when the set is dropped.
fn start_cold_readers(log: &TieredLog, loads: &Arc<AtomicU64>) -> anyhow::Result<JoinSet<()>> {
    let (mut readers, streams) = (JoinSet::new(), log.streams());
    for _ in 0..COLD_READERS {
        let (client, loads) = (log.subject.leader().client()?, loads.clone());
        readers.spawn(async move {
            for position in u64::from(uuid::Uuid::new_v4().as_fields().0).. {
                let query = Query::tags([stream_tag(random(position) % streams)]);
                loads.fetch_add(
                    u64::from(read(&client, 1, PROBE_ENTRIES, Some(query)).await.is_ok()),
                    Relaxed,
                );
            }
        });
    }
    Ok(readers)
}

async fn run_round(log: &TieredLog, measured: Duration, mut rows: Rows) -> anyhow::Result<Rows> {
    let (client, loads) = (&log.subject.client, Arc::default());
    let alone = measure_p99(client, measured).await?;
    log.store.relay.take_traffic();
    let readers = start_cold_readers(log, &loads)?;
    let beside = measure_p99(client, measured).await?;
    let seconds = (WARM_UP + measured).as_secs_f64();
    // The ratios say little unless the readers make progress.
    rows.add("cold loads a second", Some(Bound::AtLeast(10.0)), loads.load(Relaxed) as f64 / seconds);
    rows.add("their GET requests a second", None, log.store.relay.take_traffic().reads as f64 / seconds);
    log.store.relay.set_hanging(true);
    let hanging = measure_p99(client, measured).await;
    drop(readers);
    log.store.relay.set_hanging(false);
    let hanging = hanging?;
    for (kind, name) in ["appends", "recent reads"].into_iter().enumerate() {
        rows.add(&format!("{name} alone, p99 ms"), None, alone[kind]);
        for (case, p99) in [("beside the readers", beside), ("with a hanging store", hanging)] {
            rows.add(
                &format!("{name} {case}, times that"),
                Some(Bound::AtMost(1.3)),
                p99[kind] / alone[kind],
            );
        }
    }
    Ok(rows)
}

pub(super) async fn run(log: &TieredLog, measured: Duration) -> anyhow::Result<Rows> {
    log.store.lower_priority()?;
    let mut rows = Rows::new(format!("{COLD_READERS} cold readers"));
    for _ in 0..ROUNDS {
        // Earlier writes and requests must not slow the baseline.
        tokio::process::Command::new("sync").status().await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let round = run_round(log, measured, Rows::new(rows.work.clone())).await?;
        add_round(&mut rows.figures, round.figures);
    }
    Ok(rows)
}
