//! Sustained appends while the members seal.

use super::subject::{BATCH, Subject, random_bytes, with_samples};
use super::{Options, Rows};
use crate::cluster::Setup;
use crate::figure::{Bound, Figure};
use crate::measure::{Call, Span, WARM_UP, measure};
use anyhow::ensure;
use std::time::Duration;
use synod_client::Client;

const ENTRY_BYTES: usize = 100;

#[derive(Clone, Copy)]
struct Load {
    clients: u32,
    batch: usize,
    seconds: u64,
}

#[derive(Clone)]
struct Append {
    client: Client,
    batch: usize,
}

impl Call for Append {
    async fn once(&mut self) -> Result<(), String> {
        let mut bytes = random_bytes(self.batch * ENTRY_BYTES);
        let entries = (0..self.batch).map(|_| bytes.split_to(ENTRY_BYTES)).collect();
        self.client.append_many(entries).await.map(drop).map_err(|error| error.to_string())
    }
}

struct Run {
    rate: f64,
    memory: f64,
    /// Unsealed entries over time.
    backlog: Vec<f64>,
}

async fn sustain(setup: &Setup, Load { clients, batch, seconds }: Load) -> anyhow::Result<Run> {
    let subject = Subject::start(setup, 3).await?;
    let span = Span { warm_up: WARM_UP, measured: Duration::from_secs(seconds), rate: None };
    let load = measure(vec![Append { client: subject.client.clone(), batch }], clients, span);
    let unsealed = async || {
        let status = subject.leader().status().await?;
        Ok(status.last_index.saturating_sub(status.history.unwrap_or_default().sealed_through) as f64)
    };
    let (stats, backlog) = with_samples(load, Duration::from_millis(250), unsealed).await?;
    ensure!(stats.failed == 0, "{} appends failed", stats.failed);
    Ok(Run { rate: stats.rate() * batch as f64, memory: subject.peak_memory(), backlog })
}

pub(super) async fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let single = Load { clients: 256, batch: 1, seconds: options.seconds };
    let batches = Load {
        clients: 16,
        batch: BATCH as usize,
        seconds: options.batch_seconds.unwrap_or(options.seconds),
    };
    let mut figures = Vec::new();
    for (load @ Load { clients, batch, seconds }, target) in [(single, 0.85), (batches, 0.65)] {
        let run = sustain(&options.setup, load).await?;
        let baseline = options.measure_baseline(async |setup| sustain(setup, load).await).await?;
        let mut rows =
            Rows::new(format!("{clients} clients, {batch} × {ENTRY_BYTES} random bytes, {seconds} s"));
        rows.compare(
            "entries a second",
            Bound::AtLeast(target),
            run.rate,
            baseline.as_ref().map(|run| run.rate),
        );
        rows.add_trend("unsealed entries", &run.backlog);
        rows.compare_memory(run.memory, baseline.map(|run| run.memory));
        figures.extend(rows.figures);
    }
    Ok(figures)
}
