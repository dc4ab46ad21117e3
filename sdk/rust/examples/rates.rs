//! Prints a table of rates: one client at the leader of three members on this machine, entries of 100 bytes, and 1, 64 and
//! 256 tasks at once.
//!
//! `SYNOD=target/release/synod cargo run --release -p synod-client --features testing --example rates [SECONDS]`

use bytes::Bytes;
use futures::TryStreamExt;
use std::error::Error;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use synod_client::testing::Cluster;
use synod_client::{AppendOptions, Client, ReadOptions, Until};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Entries that are there to be read.
const STORED: u64 = 20_000;
const TASKS: [usize; 3] = [1, 64, 256];

#[derive(Clone, Copy)]
enum Work {
    Append,
    Read,
    Subscribe,
}

impl Work {
    /// Does it once, and counts each entry.
    async fn once(self, log: &Client, number: u64, done: &AtomicU64) -> Outcome<()> {
        let count = |_| {
            done.fetch_add(1, Ordering::Relaxed);
            ready(Ok(()))
        };
        match self {
            Work::Append => {
                log.append(Bytes::from_static(&[0; 100])).await?;
                done.fetch_add(1, Ordering::Relaxed);
            }
            Work::Read => {
                let one = ReadOptions { limit: Some(1), ..ReadOptions::default() };
                log.read(number % STORED + 1, one).try_for_each(count).await?;
            }
            Work::Subscribe => {
                log.subscribe_until(1, Until::Index(STORED)).await?.try_for_each(count).await?
            }
        }
        Ok(())
    }
}

/// Entries a second, if so many tasks repeat the work for this time, and until there is an entry.
async fn rate(log: &Client, work: Work, tasks: usize, time: Duration) -> Outcome<f64> {
    let (done, next) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let began = Instant::now();
    let mut running = tokio::task::JoinSet::new();
    for _ in 0..tasks {
        let (log, done, next) = (log.clone(), done.clone(), next.clone());
        running.spawn(async move {
            loop {
                if let Err(error) = work.once(&log, next.fetch_add(1, Ordering::Relaxed), &done).await {
                    return error;
                }
            }
        });
    }
    // Many subscriptions may need longer than a short time for their first entry.
    while done.load(Ordering::Relaxed) == 0 || began.elapsed() < time {
        // A task ends only if it fails.
        if let Ok(Some(failed)) = tokio::time::timeout(time, running.join_next()).await {
            return Err(failed?);
        }
    }
    #[allow(clippy::cast_precision_loss)]
    let entries = done.load(Ordering::Relaxed) as f64;
    Ok(entries / began.elapsed().as_secs_f64())
}

/// Measures each work for this time, with each number of tasks.
pub(crate) async fn table(cluster: &Cluster, time: Duration) -> Outcome<String> {
    let log = cluster.client(cluster.leader().await?)?;
    for _ in 0..STORED / 1_000 {
        log.append_with(vec![Bytes::from_static(&[0; 100]); 1_000], AppendOptions::default()).await?;
    }
    let mut table = "| entries a second | 1 task | 64 | 256 |\n|---|---:|---:|---:|\n".to_owned();
    for (name, work) in
        [("appended", Work::Append), ("read one by one", Work::Read), ("subscribed to", Work::Subscribe)]
    {
        table += &format!("| {name} |");
        for tasks in TASKS {
            table += &format!(" {:.0} |", rate(&log, work, tasks, time).await?);
        }
        table += "\n";
    }
    Ok(table)
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let seconds = std::env::args().nth(1).map_or(Ok(5.0), |seconds| seconds.parse())?;
    let cluster = Cluster::start(3).await?;
    print!("{}", table(&cluster, Duration::try_from_secs_f64(seconds)?).await?);
    Ok(())
}
