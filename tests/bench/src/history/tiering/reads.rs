//! Scans and loads of evicted entries.

use super::log::{PROBE_ENTRIES, PROBES, TieredLog};
use super::store::{DELAY, request_price};
use crate::figure::{Bound, median};
use crate::history::{MIB, Rows};
use crate::relay::Traffic;
use anyhow::{Context, ensure};
use futures::TryStreamExt;
use std::ops::Range;
use std::time::Instant;
use synod_client::{Entry, ReadOptions};

pub(super) struct Scan {
    indexes: Range<u64>,
    rate: f64,
    traffic: Traffic,
}

async fn scan(
    log: &TieredLog,
    indexes: Range<u64>,
    check: impl Fn(&Entry) -> anyhow::Result<()>,
) -> anyhow::Result<Scan> {
    log.store.relay.take_traffic();
    let (began, count) = (Instant::now(), indexes.end - indexes.start);
    let options = ReadOptions { limit: Some(count), ..ReadOptions::default() };
    let mut entries = std::pin::pin!(log.subject.client.read(indexes.start, options));
    for index in indexes.clone() {
        let entry = entries.try_next().await?.filter(|entry| entry.index == index);
        check(&entry.with_context(|| format!("the scan lacks entry {index}"))?)?;
    }
    Ok(Scan {
        indexes,
        rate: count as f64 / began.elapsed().as_secs_f64(),
        traffic: log.store.relay.take_traffic(),
    })
}

/// Scans the newer half of the sealed entries, while the volume still has room for them.
pub(super) async fn scan_local(log: &TieredLog) -> anyhow::Result<Scan> {
    let sealed = log.status().await?.0.sealed_through;
    scan(log, sealed / 2 + 1..sealed + 1, |_| Ok(())).await
}

pub(super) async fn scan_cold(log: &TieredLog, local: Scan) -> anyhow::Result<Rows> {
    let cold = scan(log, local.indexes.clone(), |_| Ok(())).await?;
    let mut rows = Rows::new(format!("a scan of {} entries", cold.indexes.end - cold.indexes.start));
    for (name, scan) in [("local", &local), ("cold", &cold)] {
        rows.add(&format!("{name}, entries a second"), None, scan.rate);
        rows.add(&format!("{name}, MiB fetched"), None, scan.traffic.fetched as f64 / MIB);
    }
    let is_comparable = local.traffic.fetched < cold.traffic.fetched / 100;
    rows.add("cold over local", Some(Bound::AtLeast(0.5)), is_comparable.then(|| cold.rate / local.rate));
    Ok(rows)
}

pub(super) async fn verify(log: &TieredLog) -> anyhow::Result<Rows> {
    let Scan { rate, traffic, .. } = scan(log, 1..log.entries() + 1, |entry| log.check(entry)).await?;
    let mut rows = Rows::new(format!("all {} entries, read and compared", log.entries()));
    rows.add("entries a second", None, rate);
    rows.add("MiB fetched", None, traffic.fetched as f64 / MIB);
    rows.add("GET requests", None, traffic.reads as f64);
    rows.add("these requests, US cents", None, 100.0 * request_price(&traffic));
    Ok(rows)
}

pub(super) async fn load(log: &TieredLog) -> anyhow::Result<Rows> {
    let (mut millis, mut traffic) = (Vec::new(), Vec::new());
    log.store.relay.take_traffic();
    for probe in 0..PROBES {
        let began = Instant::now();
        let (entries, _) = log.subject.client.stream(format!("probe:{probe}")).load().await?;
        millis.push(began.elapsed().as_secs_f64() * 1e3);
        traffic.push(log.store.relay.take_traffic());
        ensure!(entries.len() as u64 == PROBE_ENTRIES, "probe:{probe} has {} entries", entries.len());
        entries.iter().try_for_each(|entry| log.check(entry))?;
    }
    let mean = |value: fn(&Traffic) -> f64| traffic.iter().map(value).sum::<f64>() / PROBES as f64;
    let mut rows = Rows::new(format!("a cold load of {PROBE_ENTRIES} scattered entries"));
    rows.add("slowest, ms", None, millis.iter().copied().fold(0.0, f64::max));
    rows.add("p50, ms", None, median(millis.clone()));
    rows.add("p50, round trips", Some(Bound::AtMost(5.0)), median(millis) / DELAY.as_millis() as f64);
    rows.add("MiB fetched", Some(Bound::AtMost(4.0)), mean(|traffic| traffic.fetched as f64) / MIB);
    rows.add("GET requests", None, mean(|traffic| traffic.reads as f64));
    rows.add("US dollars for a million loads", None, 1e6 * mean(request_price));
    Ok(rows)
}
