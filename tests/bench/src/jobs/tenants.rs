//! What one tenant's backlog and failures cost the others.

use super::queues::{job, job_rate, start};
use super::{Options, ratio};
use crate::figure::{Bound, Figure};
use anyhow::Context;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};
use synod_client::{Consistency, Queue, QueueOptions};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::sleep;

const WORKERS: u32 = 8;
const JOB_TIME: Duration = Duration::from_millis(50);
const SMALL_TENANTS: u64 = 20;

/// Reports the index of each job that it starts. Its claims do not wait, so that an idle worker shows as an empty claim.
async fn work(
    queue: Queue,
    starts: UnboundedSender<u64>,
    empty_claims: Arc<AtomicU32>,
) -> anyhow::Result<()> {
    loop {
        let jobs = queue.claim(1, Duration::ZERO).await?;
        let Some(job) = jobs.first() else {
            empty_claims.fetch_add(1, Relaxed);
            continue;
        };
        starts.send(job.entry.index)?;
        sleep(JOB_TIME).await;
        queue.ack(&jobs).await?;
    }
}

pub(super) async fn fairness(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let settings = QueueOptions {
        order_by: Some("tenant:".into()),
        max_per_group: Some(WORKERS),
        ..QueueOptions::default()
    };
    let (subject, queue) = start(options, settings).await?;
    subject.fill(options.waiting, |_| job().tag("tenant:big")).await?;
    let (filled, (sender, mut starts), empty_claims) =
        (Instant::now(), unbounded_channel(), Arc::<AtomicU32>::default());
    let mut workers: JoinSet<_> =
        (0..WORKERS).map(|_| work(queue.clone(), sender.clone(), empty_claims.clone())).collect();
    drop(sender);
    while queue.get(Consistency::Linearizable).await?.scanned < options.waiting {
        sleep(JOB_TIME).await;
    }
    let (scan_time, mut worst) = (filled.elapsed(), 0_u32);
    for tenant in 1..=SMALL_TENANTS {
        // The jobs that start during the append count too.
        while starts.try_recv().is_ok() {}
        subject.fill(1, |_| job().tag(format!("tenant:{tenant}"))).await?;
        let mut place = 1;
        while starts.recv().await.context("the workers have ended")? != options.waiting + tenant {
            place += 1;
        }
        worst = worst.max(place);
    }
    if let Some(ended) = workers.try_join_next() {
        ended??;
    }
    let work = format!("a tenant's only job behind {}", options.waiting);
    Ok(vec![
        Figure::new(
            &work,
            "its place among the next starts, worst of 20",
            Some(Bound::AtMost(16.0)),
            vec![worst.into()],
        ),
        Figure::new(&work, "empty claims", Some(Bound::AtMost(0.0)), vec![empty_claims.load(Relaxed).into()]),
        Figure::new(
            &work,
            "scan of the backlog after its last append, s",
            None,
            vec![scan_time.as_secs_f64()],
        ),
    ])
}

/// The rate of a queue that has had 30,000 jobs, which have all failed or all succeeded.
async fn rate_after(options: &Options, have_failed: bool) -> anyhow::Result<f64> {
    let (subject, queue) = start(options, QueueOptions::default()).await?;
    subject.fill(30_000, |_| job()).await?;
    let mut settled = 0;
    while settled < 30_000 {
        let jobs = queue.claim(500, Duration::from_secs(10)).await?;
        match (have_failed, settled < 20_000) {
            (true, true) => queue.retry(&jobs, Some(Duration::from_hours(24)), "unreachable").await?,
            (true, false) => queue.dead_letter(&jobs, "rejected").await?,
            (false, _) => queue.ack(&jobs).await?,
        };
        settled += jobs.len();
    }
    job_rate(options, &subject.client, 4, 100).await
}

pub(super) async fn beside_failures(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let (beside, alone) = (rate_after(options, true).await?, rate_after(options, false).await?);
    Ok(ratio("jobs beside 20,000 retrying and 10,000 dead ones", beside, "without them", alone, 0.9).into())
}
