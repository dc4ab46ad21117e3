//! A tiered log of one member, and its entries, each of which is a function of its number.

use super::store::{Store, request_price, storage_price};
use crate::cluster::{Setup, bytes_on_disk, poll_until};
use crate::figure::Bound;
use crate::history::subject::{Subject, stream_tag};
use crate::history::{MIB, Rows};
use crate::relay::Traffic;
use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt};
use serde_json::json;
use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};
use synod_client::{AppendError, AppendOptions, Entry, NewEntry, Reason};
use synod_proto::v1::{HistoryStatus, TieringStatus};

const BATCH: u64 = 1_000;
const BATCHES_IN_FLIGHT: usize = 4;
const EVENT_TYPE: &str = "paid";
pub(super) const ENTRY_BYTES: usize = 100;
/// This many streams, `probe:N`, have exactly [`PROBE_ENTRIES`] entries, spread evenly over the older nine tenths of the log.
pub(super) const PROBES: u64 = 40;
pub(super) const PROBE_ENTRIES: u64 = 30;
/// How long an append is retried while the disk is full.
const FULL_DISK_TIMEOUT: Duration = Duration::from_secs(60);

/// The output of SplitMix64 at a position.
pub(super) fn random(position: u64) -> u64 {
    let bits = (position + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

fn payload(number: u64) -> [u8; ENTRY_BYTES] {
    let mut bytes = [0; ENTRY_BYTES];
    for (chunk, position) in bytes.chunks_mut(8).zip(number * 16 + 1..) {
        chunk.copy_from_slice(&random(position).to_le_bytes()[..chunk.len()]);
    }
    bytes
}

pub(super) struct TieredLog {
    pub(super) subject: Subject,
    pub(super) store: Store,
    /// The number of entries when it is full.
    capacity: u64,
    /// The number of each batch, in the order of the log. A retry can reorder them.
    batches: Vec<u64>,
    /// Entries a second, of each tenth.
    rates: Vec<f64>,
    /// The requests of each call of `fill`.
    uploads: Vec<Traffic>,
    rejections: Cell<u32>,
    peak_memory: Cell<f64>,
}

impl TieredLog {
    pub(super) async fn start(
        setup: &Setup,
        s3: &Path,
        entries: u64,
        seal_bytes: u64,
    ) -> anyhow::Result<TieredLog> {
        let (store, subject) = (Store::start(setup, s3).await?, Subject::start(setup, 1).await?);
        // Without the daily verification of the archive, whose first run would fall into one of the measurements.
        subject
            .cluster
            .configure_backup(&json!({"location": store.location(), "maintenanceInterval": "24h"}))?;
        subject.command(&["admin", "settings", &format!("--seal-bytes={seal_bytes}")]).await?;
        poll_until("tiering is enabled", || async { subject.command(&["tiering", "enable"]).await.ok() })
            .await?;
        let capacity = entries.next_multiple_of(10 * BATCH);
        let (batches, rates, uploads, rejections, peak_memory) = Default::default();
        Ok(TieredLog { subject, store, capacity, batches, rates, uploads, rejections, peak_memory })
    }

    pub(super) fn entries(&self) -> u64 {
        self.batches.len() as u64 * BATCH
    }

    pub(super) fn streams(&self) -> u64 {
        self.capacity / 100
    }

    /// Random, because the postings of streams that take turns would compress unusually well.
    fn tag(&self, number: u64) -> String {
        let distance = self.capacity * 9 / 10 / (PROBES * PROBE_ENTRIES);
        match number.is_multiple_of(distance) && number / distance < PROBES * PROBE_ENTRIES {
            true => format!("probe:{}", number / distance % PROBES),
            false => stream_tag(random(number * 16) % self.streams()),
        }
    }

    /// Compares an entry with what was appended at its index.
    pub(super) fn check(&self, entry: &Entry) -> anyhow::Result<()> {
        let position = entry.index - 1;
        let batch = self.batches.get((position / BATCH) as usize).context("an entry was never appended")?;
        let number = batch * BATCH + position % BATCH;
        let is_intact = entry.payload[..] == payload(number)
            && entry.tags == [self.tag(number)]
            && entry.event_type.as_deref() == Some(EVENT_TYPE);
        ensure!(is_intact, "entry {} differs from what was appended", entry.index);
        Ok(())
    }

    /// Returns the batch's last index.
    async fn append(&self, batch: u64) -> anyhow::Result<u64> {
        let entry =
            |number| NewEntry::new(payload(number).to_vec()).event_type(EVENT_TYPE).tag(self.tag(number));
        let began = Instant::now();
        loop {
            let entries = (batch * BATCH..(batch + 1) * BATCH).map(entry).collect();
            match self.subject.client.append_entries(entries, AppendOptions::default()).await {
                Err(AppendError::NotAppended(error))
                    if error.reason == Reason::DiskFull && began.elapsed() < FULL_DISK_TIMEOUT =>
                {
                    self.rejections.update(|count| count + 1);
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                appended => return Ok(appended?.last_index),
            }
        }
    }

    /// Appends some tenths of the entries, and waits until the archive has the files.
    pub(super) async fn fill(&mut self, tenths: u64) -> anyhow::Result<()> {
        self.store.relay.take_traffic();
        for _ in 0..tenths {
            let (began, first, count) = (Instant::now(), self.entries() / BATCH, self.capacity / 10);
            let appends = futures::stream::iter(first..first + count / BATCH)
                .map(async |batch| self.append(batch).await.map(|index| (index, batch)));
            let mut appended: Vec<_> = appends.buffered(BATCHES_IN_FLIGHT).try_collect().await?;
            let rate = count as f64 / began.elapsed().as_secs_f64();
            appended.sort_unstable();
            self.batches.extend(appended.into_iter().map(|(_, batch)| batch));
            self.rates.push(rate);
            eprintln!(
                "{} entries, {rate:.0} a second; MiB: {} on the volume, {} unverified, {:.0} peak memory; CPU s: member {}, store {}",
                self.entries(),
                bytes_on_disk(&self.subject.leader().dir)? >> 20,
                self.status().await?.1.unverified_bytes >> 20,
                self.peak_memory() / MIB,
                self.subject.leader().usage().cpu,
                self.store.cpu_seconds(),
            );
        }
        self.settle("the files are verified", |tiering| {
            tiering.remote_files > 0 && tiering.unverified_bytes == 0
        })
        .await?;
        self.uploads.push(self.store.relay.take_traffic());
        Ok(())
    }

    pub(super) async fn status(&self) -> anyhow::Result<(HistoryStatus, TieringStatus)> {
        let mut history = self.subject.leader().status().await?.history.context("the member has no log")?;
        let tiering = history.tiering.take().context("this version has no tiering")?;
        Ok((history, tiering))
    }

    /// Waits until the condition holds, and no file has been sealed, merged or evicted for a while.
    async fn settle(&self, what: &str, holds: fn(&TieringStatus) -> bool) -> anyhow::Result<()> {
        let (began, mut before) = (Instant::now(), self.status().await?.1);
        loop {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let now = self.status().await?.1;
            if now == before && holds(&now) {
                return Ok(());
            }
            ensure!(began.elapsed() < Duration::from_mins(3), "{what}: not in time: {now:?}");
            before = now;
        }
    }

    pub(super) async fn evict_all(&self) -> anyhow::Result<()> {
        self.subject.command(&["tiering", "enable", "--local-bytes=0"]).await?;
        self.settle("the files are evicted", |tiering| tiering.local_files == 0).await
    }

    /// The largest resident memory in bytes, of the processes that ran at this or an earlier call.
    pub(super) fn peak_memory(&self) -> f64 {
        self.peak_memory.update(|peak| peak.max(self.subject.peak_memory()));
        self.peak_memory.get()
    }

    pub(super) async fn capacity(&self) -> anyhow::Result<Rows> {
        let (history, tiering) = self.status().await?;
        let (first, last) = self.rates.first().zip(self.rates.last()).context("the log is empty")?;
        let mut rows = Rows::new(format!("{} entries, one member", self.entries()));
        rows.add("entries a second, first tenth", None, *first);
        rows.add("entries a second, last tenth", None, *last);
        rows.add("last over first", Some(Bound::AtLeast(0.9)), last / first);
        rows.add("requests rejected for a full disk", None, f64::from(self.rejections.get()));
        rows.add("peak memory, MiB", Some(Bound::AtMost(256.0)), self.peak_memory() / MIB);
        rows.add("history files", None, history.files as f64);
        rows.add("history, MiB", None, history.bytes as f64 / MIB);
        rows.add("on the volume, MiB", None, bytes_on_disk(&self.subject.leader().dir)? as f64 / MIB);
        rows.add(
            "local tables, bytes an entry",
            None,
            tiering.table_bytes as f64 / history.sealed_through as f64,
        );
        Ok(rows)
    }

    pub(super) async fn cost(&self) -> anyhow::Result<Rows> {
        let sum = |field: fn(&Traffic) -> u64| self.uploads.iter().map(field).sum::<u64>();
        let (sent, stored) = (sum(|traffic| traffic.sent), self.status().await?.1.remote_bytes);
        let mut rows = Rows::new(format!("storing {} entries", self.entries()));
        rows.add("PUT and LIST requests", None, sum(|traffic| traffic.writes) as f64);
        rows.add("GET and HEAD requests", None, sum(|traffic| traffic.reads) as f64);
        rows.add("uploaded, MiB", None, sent as f64 / MIB);
        rows.add("read back, MiB", None, sum(|traffic| traffic.fetched) as f64 / MIB);
        rows.add(
            "these requests, US cents",
            None,
            100.0 * self.uploads.iter().map(request_price).sum::<f64>(),
        );
        rows.add("history files, US cents a month", None, 100.0 * storage_price(stored));
        rows.add("all uploads, without `keep`, US cents a month", None, 100.0 * storage_price(sent));
        Ok(rows)
    }
}
