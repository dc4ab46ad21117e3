//! Rows with a TTL: the time from each put to its expiry marker, by the times of the two entries.

use super::subject::{BATCH, Subject};
use super::{MIB, Options, Rows};
use crate::figure::{Bound, Figure};
use anyhow::Context;
use futures::TryStreamExt;
use std::collections::HashMap;
use std::time::Duration;
use synod_client::{AppendOptions, NewEntry};
use tokio::time::Instant;

async fn put_rows(subject: &Subject, options: &Options) -> anyhow::Result<()> {
    let (start, span) = (Instant::now(), Duration::from_secs(options.row_seconds));
    for first in (0..options.rows).step_by(BATCH as usize) {
        tokio::time::sleep_until(start + span.mul_f64(first as f64 / options.rows as f64)).await;
        let keys = first..options.rows.min(first + BATCH);
        let rows = keys.map(|key| NewEntry::new("valid").tag(format!("session:{key}"))).collect();
        subject.client.append_entries(rows, AppendOptions::default()).await?;
    }
    Ok(())
}

/// For each row, the seconds by which it has outlived its TTL.
async fn measure_lateness(subject: &Subject, options: &Options) -> anyhow::Result<Vec<f64>> {
    let mut entries = subject.client.subscribe(1).await?;
    let (mut living, mut lateness) = (HashMap::new(), Vec::new());
    while (lateness.len() as u64) < options.rows {
        let entry = entries.try_next().await?.context("the subscription has ended")?;
        let time = entry.time.context("an entry has no time")?;
        if entry.tombstone.is_none() {
            living.insert(entry.tags, time);
            continue;
        }
        let put = living.remove(&entry.tags).context("a row has expired twice")?;
        lateness.push(time.duration_since(put)?.as_secs_f64() - options.row_ttl as f64);
    }
    Ok(lateness)
}

pub(super) async fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let Options { rows: count, row_seconds, row_ttl, .. } = *options;
    let subject = Subject::start(&options.setup, 3).await?;
    let rules = subject.leader().dir.with_extension("retention.yaml");
    std::fs::write(&rules, format!("rules: [{{category: session, maxAge: {row_ttl}s}}]"))?;
    subject.command(&["retention", "set", &rules.to_string_lossy(), "--yes"]).await?;
    let ((), mut lateness) =
        tokio::try_join!(put_rows(&subject, options), measure_lateness(&subject, options))?;
    lateness.sort_by(f64::total_cmp);

    let mut rows = Rows::new(format!("{count} rows in {row_seconds} s, with a TTL of {row_ttl} s"));
    rows.add(
        "rows that expired early",
        Some(Bound::AtMost(0.0)),
        lateness.partition_point(|late| *late < 0.0) as f64,
    );
    rows.add("lateness, median, s", None, lateness[lateness.len() / 2]);
    let allowed = (row_ttl as f64 * 0.05).max(5.0);
    rows.add(
        "lateness, 99th percentile, s",
        Some(Bound::AtMost(allowed)),
        lateness[lateness.len() * 99 / 100],
    );
    rows.add("peak memory, MiB", None, subject.peak_memory() / MIB);
    Ok(rows.figures)
}
