//! `journal write`: a writer for tests of the log itself, whose every outcome is on record.

use crate::output::{json_line, now_ms, sha256, stop_signal};
use bytes::Bytes;
use clap::Args;
use futures::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::time::Duration;
use synod_client::{AppendError, AppendOptions, Client, Deduplication, IdempotencyKey};
use tokio::time::{Instant, MissedTickBehavior, interval};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The writer's name, part of every entry; keep it free of spaces.
    #[arg(long, value_name = "W")]
    id: String,
    /// Stop after this many entries.
    #[arg(long, value_name = "N", required_unless_present = "until_signal")]
    count: Option<u64>,
    /// Run until SIGTERM or SIGINT, or until --count entries.
    #[arg(long)]
    until_signal: bool,
    /// Maximum entries per second; unlimited by default.
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// Maximum number of in-flight appends.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=4096))]
    in_flight: u16,
    /// The timeout of each append, in seconds. Retries never duplicate an entry.
    #[arg(long, default_value_t = 10, value_name = "SECONDS")]
    timeout: u64,
    /// The name of this run, part of every entry [default: the time and the process].
    #[arg(long, value_name = "NAME")]
    run: Option<String>,
    /// Give each entry an idempotency key, so that a killed writer can be restarted with the same --id
    /// and --run without appending duplicates.
    #[arg(long, requires = "run")]
    keyed: bool,
    /// The first entry's number: with --keyed, the first whose outcome is not known from an earlier start.
    #[arg(long, default_value_t = 1, value_name = "SEQ", value_parser = clap::value_parser!(u64).range(1..))]
    first: u64,
    /// An index that was in the log before the run was started for the first time.
    #[arg(long, default_value_t = 0, value_name = "INDEX", requires = "keyed")]
    minted_at: u64,
}

impl Options {
    /// How to append the entry `seq`; `last` is the last index that is known of.
    fn append_options(&self, seq: u64, payload: &[u8], last: u64) -> AppendOptions {
        let deduplication = if self.keyed {
            // An earlier start may have tried as many as it had in flight; the others are new now.
            let again = seq < self.first + u64::from(self.in_flight);
            let index = if again { self.minted_at } else { last.max(self.minted_at) };
            Deduplication::Key(IdempotencyKey::new(Sha256::digest(payload).to_vec()).minted_at(index))
        } else {
            Deduplication::Session
        };
        AppendOptions {
            timeout: Some(Duration::from_secs(self.timeout)),
            deduplication,
            ..Default::default()
        }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    writer: &'a str,
    seq: u64,
    index: Option<u64>,
    sha256: String,
    outcome: &'static str,
    at_ms: u64,
    /// An earlier try, or an earlier start, had appended it.
    duplicate: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
}

pub(crate) async fn run(client: Client, options: Options) -> anyhow::Result<()> {
    let run = options.run.clone().unwrap_or_else(|| format!("{}-{}", now_ms(), std::process::id()));
    let most = options.count.map_or(u64::MAX, |count| count.saturating_add(options.first - 1));
    let mut rate_limit = options.rate.map(|rate| {
        let mut rate_limit = interval(Duration::from_secs(1) / rate);
        // No catch-up burst after a delay.
        rate_limit.set_missed_tick_behavior(MissedTickBehavior::Delay);
        rate_limit
    });
    let mut stop = std::pin::pin!(stop_signal());
    let mut stopping = false;
    let mut seq = options.first - 1;
    let mut last = 0;
    let mut tally = [0_u64; 3];
    let mut in_flight = FuturesUnordered::new();
    let began = Instant::now();
    while !in_flight.is_empty() || (seq < most && !stopping) {
        let can_send = in_flight.len() < usize::from(options.in_flight) && seq < most && !stopping;
        tokio::select! {
            _ = &mut stop, if !stopping => stopping = true,
            Some((seq, sha256, outcome)) = in_flight.next(), if !in_flight.is_empty() => {
                last = last.max(report(&options.id, seq, sha256, outcome, &mut tally)?);
            }
            () = tick(&mut rate_limit), if can_send => {
                seq += 1;
                let payload = Bytes::from(format!("writer={} seq={seq} run={run}", options.id));
                let append_options = options.append_options(seq, &payload, last);
                let client = &client;
                in_flight.push(async move {
                    let digest = sha256(&payload);
                    (seq, digest, client.append_with(vec![payload], append_options).await)
                });
            }
        }
    }
    drop(in_flight);
    client.close().await;
    let [ok, unknown, rejected] = tally;
    let seconds = began.elapsed().as_secs_f64();
    eprintln!("{ok} acknowledged, {unknown} unknown, {rejected} rejected in {seconds:.1} s");
    Ok(())
}

async fn tick(rate_limit: &mut Option<tokio::time::Interval>) {
    if let Some(rate_limit) = rate_limit {
        rate_limit.tick().await;
    }
}

/// Prints an outcome. Returns its last index, or 0 if it has none.
fn report(
    writer: &str,
    seq: u64,
    sha256: String,
    outcome: Result<synod_client::Appended, AppendError>,
    tally: &mut [u64; 3],
) -> anyhow::Result<u64> {
    let (last, duplicate) = outcome.as_ref().map_or((0, false), |a| (a.last_index, a.duplicate));
    let (index, outcome, slot, reason) = match outcome {
        Ok(appended) => (Some(appended.first_index), "ok", 0, None),
        Err(AppendError::OutcomeUnknown(error)) => (None, "unknown", 1, Some(error.kind().word())),
        Err(AppendError::NotAppended(error)) => (None, "rejected", 2, Some(error.kind().word())),
        Err(AppendError::ConditionFailed { .. }) => (None, "rejected", 2, Some("CONDITION_FAILED")),
    };
    tally[slot] += 1;
    json_line(&Line { writer, seq, index, sha256, outcome, at_ms: now_ms(), duplicate, reason })?;
    Ok(last)
}
